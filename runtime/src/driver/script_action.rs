//! Scripts as actions: runs a script, sends the requests that it makes, and returns its verdict as the result
//! of the step.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Secret, Value};
use http::Uri;

use super::executor::Executor;
use super::script_context::{ScriptContext, Variables};
use crate::action::{Action, Check, Context, Progress};
use crate::address::Address;
use crate::port::{HttpClient, Ports};
use crate::script::{
    self, Placeholders, ScriptAnswer, ScriptRequest, ScriptResult, ScriptSource, ScriptVerdict, masked,
};
use crate::secret::{MASK, Secrets};
use engine::plan::{Plan, ResultUse, ScriptGate, StepId};
use engine::problem::Failure;
use engine::scheduler::ActionCall;

/// The maximum number of redirects to follow.
const REDIRECTS: usize = 5;

/// The longest delay that a server can ask for with `Retry-After`, in seconds.
const MAX_RETRY_AFTER: u64 = 300;

/// How the failure of a hook begins whose script has tolerated a failed request.
pub const NOT_SENT: &str = "the message was not sent";

/// The names and values of the headers of a request.
type HttpHeaders = Vec<(String, String)>;

/// A script with all its input.
pub(super) struct Script {
    source: Arc<ScriptSource>,
    variables: Variables,
    node: Option<String>,
    hosts: Arc<[String]>,
    /// The placeholders for secrets in `variables`.
    placeholders: Placeholders,
    secrets: Arc<Secrets>,
    /// Whether kup has masked a secret in a response or in the verdict.
    has_masked: AtomicBool,
    /// See [`ScriptContext::retries`].
    retries: Option<AtomicU32>,
    /// See [`ScriptContext::needs_delivery`].
    needs_delivery: bool,
}

impl Script {
    /// Returns the script of an action with its input, or `None` if the action is a native verb.
    pub(super) fn of(
        executor: &Executor,
        name: &str,
        call: &ActionCall,
        context: ScriptContext,
    ) -> Option<Script> {
        let Executor { plan, session, .. } = executor;
        let source = ScriptSource::of(plan, name)?;
        let mut placeholders = Placeholders::default();
        let variables = context.values(plan, session, &call.args);
        Some(Script {
            source: source.into(),
            variables: variables.into_iter().map(|(name, value)| (name, placeholders.put(value))).collect(),
            node: context.node(plan).map(str::to_string),
            hosts: plan.hosts.as_slice().into(),
            placeholders,
            secrets: session.secrets.clone(),
            has_masked: AtomicBool::new(false),
            retries: context.retries.map(AtomicU32::new),
            needs_delivery: context.needs_delivery,
        })
    }

    /// Runs the script until it has a verdict. The text of the verdict begins with the messages that the script
    /// printed. An error is the reason why the script failed. Placeholders for secrets are masked.
    async fn decide(&self, cx: &Context) -> Result<ScriptVerdict, Failure> {
        let (mut answers, mut said) = (Vec::new(), Vec::new());
        let result = self.run(&cx.ports, &mut answers, &mut said).await;
        let last = answers.pop().unwrap_or_default();
        let ScriptAnswer { status, error, .. } = &last;

        // A script such as `notify slack` only reports a failed request. Its `retry` applies too, and the last result counts.
        let is_lost = !error.is_empty() && matches!(status, 0 | 408 | 429 | 500..);
        let verdict = match result {
            Ok(ScriptVerdict::Go(_)) if is_lost && self.take_retry() => {
                wait_for_rate_limit(&cx.ports, &last).await;
                return Err(Failure::transient(error));
            }
            Ok(ScriptVerdict::Go(_)) if self.needs_delivery && !error.is_empty() => {
                return Err(Failure::last(format!("{NOT_SENT}: {}", masked(error))));
            }
            // A server can also send this result as a string.
            Ok(ScriptVerdict::Go(text)) if text == "false" && !cx.gives => {
                ScriptVerdict::Stop("its script returned false".to_string())
            }
            Ok(verdict) => verdict,
            Err(why) => {
                // A script that reads the `json` of a failed request does not say why it is missing.
                let why = if why.contains(error.as_str()) { why } else { format!("{why}, after {error}") };
                let text = format!("its script failed: {}", masked(&script::with_messages(why, &said)));
                if self.take_retry() {
                    wait_for_rate_limit(&cx.ports, &last).await;
                }
                return Err(if self.retries.is_some() {
                    Failure::transient(text)
                } else {
                    Failure::last(text)
                });
            }
        };
        Ok(verdict.map(|last| {
            let texts = said.into_iter().chain([last]).filter(|text| !text.is_empty());
            let text = texts.collect::<Vec<_>>().join("; ");
            self.has_masked.fetch_or(self.has_secret(&text), Ordering::Relaxed);
            masked(&text)
        }))
    }

    /// Counts a failed attempt. Returns whether another one follows.
    fn take_retry(&self) -> bool {
        let take =
            |left: &AtomicU32| left.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
        self.retries.as_ref().is_some_and(|left| take(left).is_ok())
    }

    /// Runs the script, and answers its requests until it has a verdict. Only a real run has an HTTP client.
    async fn run(
        &self,
        ports: &Ports,
        answers: &mut Vec<ScriptAnswer>,
        said: &mut Vec<String>,
    ) -> Result<ScriptVerdict, String> {
        // A script cannot wait. It ends with a request, and then runs again with all the answers so far.
        loop {
            let source = self.source.clone();
            let variables = self.variables.clone();
            let given = answers.clone();
            let run = move || script::run(&source, &variables, &given);
            // A simulated run must be reproducible, so its scripts do not run on another thread.
            let result = match &ports.http {
                None => Ok(run()),
                Some(_) => tokio::task::spawn_blocking(run).await,
            };

            let (result, messages) = result.map_err(|_| "internal error".to_string())?;
            *said = messages;
            match result {
                ScriptResult::Decided(verdict) => return Ok(verdict),
                ScriptResult::Broken(why) => return Err(why),
                ScriptResult::Wants(ScriptRequest::Kube(path)) => {
                    answers.push(read(ports, &masked(&path)).await)
                }
                ScriptResult::Wants(ScriptRequest::Http { post, url, headers, body }) => match &ports.http {
                    Some(http) => answers.push(self.send(http.as_ref(), post, &url, &headers, &body).await?),
                    None => {
                        // A simulation does not read secrets, so it does not know the host of a secret address.
                        if !self.has_secret(authority(&url)) {
                            allowed(&url, &self.hosts, self.has_secret(&url))?;
                        }
                        let method = if post { "POST" } else { "GET" };
                        if let Some(mock) = &ports.http_mock
                            && let Some(answer) = mock.answer(method, &masked(&url), self.node.as_deref())
                        {
                            answers.push(with_address(answer, &masked(&url)));
                            continue;
                        }

                        // The simulator could only invent an answer, so the script ends here.
                        let what = if body.is_empty() { String::new() } else { format!(": {body}") };
                        return Ok(ScriptVerdict::Go(format!(
                            "simulated, so not sent: {method} {url}{what}"
                        )));
                    }
                },
            }
        }
    }

    /// Sends an HTTP request of the script, with its secrets.
    async fn send(
        &self,
        http: &dyn HttpClient,
        post: bool,
        url: &str,
        headers: &[(String, String)],
        body: &str,
    ) -> Result<ScriptAnswer, String> {
        // The script knows only placeholders. Read the secrets that the request contains, and put them in.
        let texts = headers.iter().map(|(_, value)| value.as_str()).chain([url, body]);
        let revealed = self.reveal(texts.collect()).await?;
        let fill = |text: &str| self.placeholders.fill(text, |secret| revealed[secret].clone());

        let address = fill(url);
        allowed(&address, &self.hosts, self.has_secret(url))?;
        let headers: HttpHeaders = headers.iter().map(|(name, value)| (name.clone(), fill(value))).collect();
        // The host is not secret, because the playbook lists it.
        let shown = if self.has_secret(authority(url)) {
            Address(&address).server().to_string()
        } else {
            masked(url)
        };
        let answer = if post {
            http.send("POST", &address, &headers, &fill(body)).await
        } else {
            self.get(http, address, headers).await
        };

        let answer = with_address(answer, &shown);

        // The server may repeat a secret in its answer, so secrets are masked.
        let body = self.secrets.mask_data(answer.body.clone());
        self.has_masked.fetch_or(body != answer.body, Ordering::Relaxed);
        let error = self.secrets.mask(answer.error);
        Ok(ScriptAnswer { body, error, ..answer })
    }

    /// Sends a GET request, and follows its redirects as long as they lead to hosts that the playbook lists.
    async fn get(
        &self,
        http: &dyn HttpClient,
        mut address: String,
        mut headers: HttpHeaders,
    ) -> ScriptAnswer {
        let mut answer = http.send("GET", &address, &headers, "").await;
        for _ in 0..REDIRECTS {
            if !matches!(answer.status, 301 | 302 | 303 | 307 | 308) || answer.location.is_empty() {
                return answer;
            }
            let next = redirected(&address, &answer.location);
            if let Err(why) = listed(&next, &self.hosts) {
                return ScriptAnswer { error: format!("HTTP status {}, and {why}", answer.status), ..answer };
            }

            if authority(&next) != authority(&address) {
                // These headers were meant for the first server only.
                headers
                    .retain(|(name, _)| !["authorization", "cookie"].contains(&name.to_lowercase().as_str()));
            }

            answer = http.send("GET", &next, &headers, "").await;
            address = next;
        }
        ScriptAnswer { error: format!("more than {REDIRECTS} redirects"), ..answer }
    }

    /// Reads the secrets whose placeholders occur in the given texts.
    async fn reveal(&self, texts: Vec<&str>) -> Result<HashMap<Secret, String>, String> {
        let mut known = HashMap::new();
        for secret in texts.into_iter().flat_map(|text| self.placeholders.of(text)) {
            if !known.contains_key(secret) {
                let content = self.secrets.reveal(secret).await.map_err(|failure| failure.message)?;
                known.insert(secret.clone(), content);
            }
        }
        Ok(known)
    }

    /// Returns whether a text contains the placeholder of a secret.
    fn has_secret(&self, text: &str) -> bool {
        !self.placeholders.of(text).is_empty()
    }
}

/// Delays the next attempt for the seconds that an HTTP 429 asks for.
async fn wait_for_rate_limit(ports: &Ports, answer: &ScriptAnswer) {
    if answer.status == 429
        && let Ok(seconds) = answer.retry_after.trim().parse::<u64>()
    {
        ports.clock.sleep(Duration::from_secs(seconds.min(MAX_RETRY_AFTER))).await;
    }
}

/// Adds the address to the error of a failed request. It leaves out the login and the query, which often contain a token.
fn with_address(mut answer: ScriptAnswer, url: &str) -> ScriptAnswer {
    if !(200..300).contains(&answer.status) {
        let url = Address(url).without_login();
        answer.error = format!("{} ({})", answer.problem(), url.split(['?', '#']).next().unwrap_or_default());
    }
    answer
}

/// Returns [`ScriptContext::retries`] for an attempt of a step. The `retry` of a stage or playbook never repeats a POST request.
pub(super) fn retries_left(plan: &Plan, id: StepId, attempt: u32) -> Option<u32> {
    let step = plan.step(id);
    let text = plan.scripts.get(&step.action).filter(|_| step.retry.times > 0)?;
    if plan.retried_scripts.contains(&id) {
        return Some((step.retry.times + 1).saturating_sub(attempt));
    }
    (!script::posts(text)).then_some(0)
}

/// Marks the steps whose script can make the run wait or stop, so that a rollback treats them like `wait until`.
pub(super) fn mark_gates(plan: &mut Plan) {
    for (name, text) in plan.scripts.iter().filter(|(_, text)| script::is_gate(text)) {
        let gate = if script::posts(text) { ScriptGate::Posts } else { ScriptGate::Reads };
        let waits_or_stops = script::waits_or_stops(text);
        for step in plan.steps.iter_mut().filter(|step| step.action == *name && !step.can_change()) {
            // For a `let`, the result `false` is only a value.
            if waits_or_stops || step.gives.is_none() {
                step.script_gate.get_or_insert(gate);
            }
        }
    }
}

/// Returns the messages that scripts cannot send, each with the reason: the secret with the address is
/// missing, or the playbook does not list its host. Secrets that come from a command are not checked, because
/// this would run the command.
pub async fn unsendable(plan: &Plan, secrets: &Secrets) -> Vec<(String, String)> {
    // Only scripts send messages, and a plan without them can have many steps.
    if plan.scripts.is_empty() {
        return Vec::new();
    }

    // Each step of the plan and of its hooks: its verb, its arguments, and its text for the user.
    let of_hooks = plan.hooks.iter().flat_map(|hook| hook.steps.iter().map(move |step| (&hook.text, step)));
    let of_hooks = of_hooks.map(|(on, step)| (&step.action, &step.args, format!("on {on}: {}", step.text)));
    let of_steps = plan.steps.iter().map(|step| (&step.action, &step.args, step.text.clone()));

    let mut found = Vec::new();
    for (action, args, text) in of_hooks.chain(of_steps) {
        let sends_requests = plan.scripts.get(action).is_some_and(|script| script.as_str().contains("http_"));
        if !sends_requests {
            continue;
        }

        // Any text or secret among the arguments can be an address.
        for value in args.values() {
            let address = match value {
                Value::Secret(Secret::Command(_)) => continue,
                Value::Secret(secret) => secrets.reveal(secret).await.map_err(|failure| failure.message),
                Value::Text(text) => Ok(text.clone()),
                _ => continue,
            };
            let why = match address {
                Err(why) => why,
                Ok(address) if address.starts_with("http://") || address.starts_with("https://") => {
                    let is_secret = matches!(value, Value::Secret(_));
                    let Err(why) = allowed(&address, &plan.hosts, is_secret) else {
                        continue;
                    };
                    why
                }
                Ok(_) => continue,
            };

            let message = (text.clone(), why);
            if !found.contains(&message) {
                found.push(message);
            }
        }
    }
    found
}

/// The error for a secret address whose host is not listed.
const UNLISTED: &str =
    "the playbook does not list this URL's host; add it to `hosts` in the `playbook` block";

/// Returns an address without its path.
fn authority(url: &str) -> &str {
    let begin = url.find("://").map_or(0, |at| at + 3);
    let end = url[begin..].find(['/', '?', '#']).map_or(url.len(), |at| begin + at);
    &url[..end]
}

/// Returns the target address of a redirect.
fn redirected(from: &str, location: &str) -> String {
    if location.contains("://") {
        return location.to_string();
    }
    if location.starts_with("//") {
        let scheme = from.split("//").next().unwrap_or_default();
        return format!("{scheme}{location}");
    }
    if location.starts_with('/') {
        return format!("{}{location}", authority(from));
    }
    let path = from.split(['?', '#']).next().unwrap_or_default();
    let folder = path[authority(from).len()..].rsplit_once('/').map_or("", |(folder, _)| folder);
    format!("{}{folder}/{location}", authority(from))
}

/// Does the same as [`listed`], but the error for a secret address does not name its host.
fn allowed(url: &str, hosts: &[String], is_secret: bool) -> Result<(), String> {
    listed(url, hosts).map_err(|why| if is_secret { UNLISTED.to_string() } else { why })
}

/// Checks that the playbook lists the host of an address.
fn listed(url: &str, hosts: &[String]) -> Result<(), String> {
    let uri: Uri = url.parse().map_err(|_| format!("`{url}` is not a URL"))?;
    let scheme = uri.scheme_str().unwrap_or_default();
    let host = uri.host().unwrap_or_default();
    let usual = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return Err(format!("`{url}` does not start with `http://` or `https://`")),
    };

    let port = uri.port_u16().unwrap_or(usual);
    let named = if port == usual { host.to_string() } else { format!("{host}:{port}") };
    let forms = [named.clone(), format!("{host}:{port}")];
    if hosts.iter().any(|listed| forms.iter().any(|form| listed.eq_ignore_ascii_case(form))) {
        return Ok(());
    }
    Err(format!(
        "the playbook does not list the host `{named}`; add `hosts \"{named}\"` to the `playbook` block"
    ))
}

/// Reads a path of the API server. Scripts cannot read Kubernetes Secrets, because their output may be displayed.
async fn read(ports: &Ports, path: &str) -> ScriptAnswer {
    let error_answer = |error: String| ScriptAnswer { error, ..ScriptAnswer::default() };
    let Some(kube) = &ports.kube else {
        return error_answer("this run has no cluster, only hosts".to_string());
    };

    if path.split(['/', '?']).any(|part| part == "secrets") {
        return error_answer("scripts cannot read Secrets".to_string());
    }
    let request = match http::Request::get(path).body(Vec::new()) {
        Ok(request) if path.starts_with('/') => request,
        Ok(_) | Err(_) => return error_answer(format!("`{path}` is not an API server path")),
    };

    match kube.request_text(request).await {
        Ok(body) => {
            ScriptAnswer { status: 200, body: without_managed_fields(body), ..ScriptAnswer::default() }
        }
        Err(kube::Error::Api(status)) => {
            ScriptAnswer { status: status.code, error: status.message.clone(), ..ScriptAnswer::default() }
        }
        Err(e) => error_answer(e.to_string()),
    }
}

/// Removes `managedFields` from an answer, as kubectl does. They make up half of it, and scripts do not need them.
fn without_managed_fields(body: String) -> String {
    let Ok(mut answer) = serde_json::from_str::<serde_json::Value>(&body) else { return body };
    let remove = |object: &mut serde_json::Value| {
        let metadata = object.get_mut("metadata").and_then(|metadata| metadata.as_object_mut());
        metadata.and_then(|metadata| metadata.shift_remove("managedFields"));
    };
    remove(&mut answer);
    if let Some(items) = answer.get_mut("items").and_then(|items| items.as_array_mut()) {
        items.iter_mut().for_each(remove);
    }
    answer.to_string()
}

#[async_trait]
impl Action for Script {
    async fn check(&self, _: &Context) -> Result<Check, Failure> {
        Ok(Check::Needs { current: String::new(), desired: String::new(), undo_state: Value::None })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress, Failure> {
        self.poll(cx, &Value::None).await
    }

    async fn poll(&self, cx: &Context, _: &Value) -> Result<Progress, Failure> {
        let verdict = self.decide(cx).await?;
        let passes_mask_on = cx.result_use != ResultUse::Condition && self.has_masked.load(Ordering::Relaxed);
        match verdict {
            ScriptVerdict::Go(text) if passes_mask_on && text.contains(MASK) => Err(Failure::last(
                "the script's result contains a secret, which kup never stores in a result",
            )
            .with_hint("pass the secret itself to the later step, with `secrets=` or `stdin=`")),
            ScriptVerdict::Go(text) => Ok(Progress::Done(Value::Text(text))),
            ScriptVerdict::Wait { reason, again } => {
                let again = Duration::from_millis(again);
                Ok(Progress::Pending { handle: Value::None, reason: reason.into(), again })
            }
            ScriptVerdict::Stop(reason) => Err(Failure::last(reason)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_leads_from_where_it_was_sent() {
        let from = "http://prom:9090/a//api/v1/query?query=up";
        for (location, to) in [
            ("https://prom/x", "https://prom/x"),
            ("//other/x", "http://other/x"),
            ("/api/v1/query?query=up", "http://prom:9090/api/v1/query?query=up"),
            ("query2", "http://prom:9090/a//api/v1/query2"),
        ] {
            assert_eq!(redirected(from, location), to, "{location}");
        }
    }

    #[test]
    fn a_script_reaches_only_hosts_that_are_listed() {
        let hosts = ["hooks.slack.com".to_string(), "prom:9090".to_string()];
        let said = |url: &str| listed(url, &hosts).err().unwrap_or_default();
        assert_eq!(said("https://hooks.slack.com/services/x"), "");
        assert_eq!(said("http://hooks.slack.com:80/"), "");
        assert_eq!(said("http://PROM:9090/api"), "");
        let add = |host: &str| {
            format!(
                "the playbook does not list the host `{host}`; add `hosts \"{host}\"` to the `playbook` block"
            )
        };
        assert_eq!(said("http://prom/api"), add("prom"));
        assert_eq!(said("https://hooks.slack.com:8443/"), add("hooks.slack.com:8443"));
        assert_eq!(said("https://hooks.slack.com@evil.example/"), add("evil.example"));
        assert_eq!(said("https://evil.example/?hooks.slack.com"), add("evil.example"));
        assert_eq!(
            said("ftp://prom:9090/"),
            "`ftp://prom:9090/` does not start with `http://` or `https://`"
        );
    }
}
