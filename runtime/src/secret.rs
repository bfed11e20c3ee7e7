//! Secrets during a run. They are read from their source when a verb needs them, and masked in all later
//! output. Plans and journals contain the source of a secret, never its content.
//!
//! Verbs read the real output of their tools. Their results are masked before they reach the scheduler and the journal:
//! ```text
//! text, failure, result   password=***                   for people, and for later steps
//! state of a step         password=***kup:$TOKEN#0***    the verb gets it back with the secret
//! ```

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use dsl::program::ExprKind;
use dsl::value::{Secret, Value};
use indexmap::IndexSet;

use crate::credentials;
pub use crate::credentials::MASK;
use crate::credentials::replacements::{Replacements, encoded, printed};
use crate::port::Output;
use engine::check::{Check, WorkResult};
use engine::plan::Plan;
use engine::problem::Failure;
use engine::text::with_texts;

/// Reads secrets from their source.
#[async_trait]
pub trait SecretSource: Send + Sync {
    /// Returns the content of a secret. An error message never contains any part of it.
    async fn read(&self, secret: &Secret) -> Result<String, String>;
}

/// The secrets of a run.
pub struct Secrets {
    source: Arc<dyn SecretSource>,
    known: Mutex<KnownSecrets>,
}

#[derive(Clone)]
struct KnownSecrets {
    /// The texts to mask. Each has its mark for states.
    marks: Replacements,
    /// The text of each mark.
    texts: Replacements,
}

/// The texts of all secrets that this process has read.
static READ: Mutex<Replacements> = Mutex::new(Replacements::new());

/// Returns a text without the secrets that this process has read. This is for logs and messages that belong to no step.
pub fn without_secrets(text: &str) -> String {
    let text = READ.lock().unwrap_or_else(PoisonError::into_inner).mask(text.to_string());
    credentials::mask(&text).into_owned()
}

/// The beginning of the marks that replace secrets in the states of steps.
const MARK: &str = "***kup:";

/// The end of the mark for a whole secret. The marks of its lines and other forms have higher numbers.
const WHOLE: &str = "#0***";

/// The minimum length of a secret, and of a line that is masked separately.
pub const MIN_LENGTH: usize = 4;

impl Secrets {
    /// Creates the secrets of a run.
    pub fn new(source: Arc<dyn SecretSource>) -> Secrets {
        let known = KnownSecrets { marks: Replacements::new(), texts: Replacements::new() };
        Secrets { source, known: Mutex::new(known) }
    }

    /// Creates secrets that cannot be read, for planning and for runs without secrets.
    pub fn closed() -> Secrets {
        Secrets::new(Arc::new(Closed))
    }

    /// Returns a copy that knows the secrets read so far, but cannot read any.
    pub(crate) fn closed_copy(&self) -> Secrets {
        Secrets { source: Arc::new(Closed), known: Mutex::new(self.known().clone()) }
    }

    /// Returns a secret that kup has already read.
    pub fn remembered(&self, secret: &Secret) -> Option<String> {
        self.known().texts.all.get(&format!("{MARK}{}{WHOLE}", place(secret))).cloned()
    }

    /// Reads a secret from its source. From now on it is masked.
    pub async fn reveal(&self, secret: &Secret) -> Result<String, Failure> {
        let content = self.source.read(secret).await.map_err(|why| {
            Failure::last(format!("cannot read a secret: {why}"))
                .with_hint("store it where the playbook expects it, then run `kup resume`")
        })?;
        self.remember(secret, &content);
        Ok(content)
    }

    /// Masks the content of a secret from now on.
    pub fn remember(&self, secret: &Secret, content: &str) {
        let place = place(secret);
        let lines = content.lines().map(str::trim).filter(|line| line.len() >= MIN_LENGTH);
        let parts = std::iter::once(content).chain(lines).filter(|part| !part.is_empty());
        let forms = parts.flat_map(printed).chain(encoded(content));
        let mut known = self.known();
        let mut read = READ.lock().unwrap_or_else(PoisonError::into_inner);
        for (i, text) in forms.enumerate() {
            let mark = format!("{MARK}{place}#{i}***");
            known.marks.add(&text, &mark);
            known.texts.add(&mark, &text);
            if text.len() >= MIN_LENGTH {
                read.add(&text, MASK);
            }
        }
    }

    /// Reads all secrets of a plan, so that a missing one is reported before anything is started.
    pub async fn reveal_all(&self, plan: &Plan) -> Result<(), Failure> {
        let mut result = Ok(());
        for secret in secrets_in(plan.values().chain(beside_results(plan))) {
            // The others must be known even if one is missing, because they are masked.
            result = result.and(self.reveal(secret).await.map(drop));
        }
        for secret in secrets_in(of_hooks(plan)) {
            // The hook reports it if it is missing, and the run continues.
            let _ = self.reveal(secret).await;
        }
        result
    }

    /// Reads the secrets of a plan that are in variables and files, because the answers of its probes can contain them.
    /// The commands of other secrets only run when the run starts.
    pub(crate) async fn reveal_for_plan(&self, plan: &Plan) {
        for secret in secrets_in(plan.values().chain(beside_results(plan)).chain(of_hooks(plan))) {
            if !matches!(secret, Secret::Command(_)) {
                // The run reports a missing secret.
                let _ = self.reveal(secret).await;
            }
        }
    }

    /// Returns why a run cannot start with the known secrets: one of them is so short that it also occurs by chance.
    /// Masking it would make the output unreadable, and change the results that later steps use.
    pub fn too_short(&self) -> Option<String> {
        let known = self.known();
        let mut short = known.texts.all.iter().filter(|(_, text)| text.chars().count() < MIN_LENGTH);
        let place = short.find_map(|(mark, _)| mark.strip_prefix(MARK)?.strip_suffix(WHOLE))?;
        Some(format!("the secret in {place} has fewer than {MIN_LENGTH} characters, so kup cannot mask it"))
    }

    fn known(&self) -> MutexGuard<'_, KnownSecrets> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a message in which all known secrets and recognizable credentials are masked.
    pub fn mask(&self, text: String) -> String {
        credentials::mask(&self.mask_data(text)).into_owned()
    }

    /// Masks only the known secrets. This is for a text that later steps use, which may need an address with its login.
    pub(crate) fn mask_data(&self, text: String) -> String {
        self.known().marks.mask(text)
    }

    /// Returns the output of a user's command with masked secrets. This must happen before it is truncated, because a part
    /// of a secret would not be recognized.
    pub fn mask_output(&self, output: Output) -> Output {
        Output { stdout: self.mask_data(output.stdout), stderr: self.mask_data(output.stderr), ..output }
    }

    /// Returns a value in which all known secrets are masked.
    pub(crate) fn mask_value(&self, value: Value) -> Value {
        with_texts(value, &|text| self.mask_data(text))
    }

    /// Returns the answer of a check in which all known secrets are masked.
    pub(crate) fn mask_check(&self, check: Check) -> Check {
        match check {
            Check::Done(note) => Check::Done(note.map(|text| self.mask(text.to_string()))),
            Check::Needs { current, desired, undo_state } => Check::Needs {
                current: self.mask(current),
                desired: self.mask(desired),
                undo_state: self.mask_state(undo_state),
            },
        }
    }

    /// Returns the state of a step for the journal. It has a mark in the place of each secret.
    pub(crate) fn mask_state(&self, state: Value) -> Value {
        let known = self.known();
        with_texts(state, &|text| known.marks.replace(text))
    }

    /// Returns the state of a step from the journal, with its secrets.
    pub(crate) fn restore_state(&self, state: Value) -> Result<Value, Failure> {
        let known = self.known();
        let is_whole = Cell::new(true);
        let state = with_texts(state, &|text| {
            let text = known.texts.replace(text);
            is_whole.set(is_whole.get() && !text.contains(MARK));
            text
        });
        match is_whole.get() {
            true => Ok(state),
            false => Err(Failure::last("the saved state contains a secret that kup can no longer read")
                .with_hint("store it where the playbook expects it, then run `kup resume`")),
        }
    }

    /// Masks the end of a secret at the beginning of a text, because verbs return only the end of a long output.
    fn mask_cut(&self, text: String) -> String {
        let known = self.known();
        let secrets = known.marks.all.keys();
        let ends = secrets.flat_map(|secret| secret.char_indices().skip(1).map(move |(at, _)| &secret[at..]));
        match ends.filter(|end| end.len() >= MIN_LENGTH && text.starts_with(*end)).map(str::len).max() {
            Some(cut) => format!("{MASK}{}", &text[cut..]),
            None => text,
        }
    }

    /// Masks the secrets in the end of a step.
    pub(crate) fn mask_returned(&self, WorkResult { value, warnings }: WorkResult) -> WorkResult {
        WorkResult { value: self.mask_value(value), warnings: self.mask_all(warnings) }
    }

    fn mask_all(&self, texts: Vec<String>) -> Vec<String> {
        texts.into_iter().map(|text| self.mask(text)).collect()
    }

    /// Returns a failure in which all known secrets are masked.
    pub(crate) fn mask_failure(&self, mut failure: Failure) -> Failure {
        let mask = |text: &str| self.mask(text.to_string());
        for finding in failure.findings.iter_mut().chain(&mut failure.warnings) {
            finding.text = self.mask(std::mem::take(&mut finding.text));
            finding.hint = finding.hint.map(mask);
        }
        Failure {
            message: self.mask(failure.message),
            causes: self.mask_all(failure.causes.into()).into(),
            output: self.mask_cut(self.mask(failure.output)),
            hint: failure.hint.map(mask),
            ..failure
        }
    }
}

/// Names the source of a secret. The name is part of the marks in journals, so it must not change.
pub(crate) fn place(secret: &Secret) -> String {
    match secret {
        Secret::Env(name) => format!("${name}"),
        Secret::File(path) => format!("`{path}`"),
        Secret::Command(line) => format!("the output of `{line}`"),
        Secret::OnHost { host, line, checksum } => format!("the output {checksum} of `{line}` on {host}"),
    }
}

struct Closed;

#[async_trait]
impl SecretSource for Closed {
    async fn read(&self, _: &Secret) -> Result<String, String> {
        Err("secrets are not available here".to_string())
    }
}

/// Returns the arguments of all hooks.
fn of_hooks(plan: &Plan) -> impl Iterator<Item = &Value> {
    plan.hooks.iter().flat_map(|hook| &hook.steps).flat_map(|step| step.args.values())
}

/// Returns the known parts of the arguments that also contain a step's result.
fn beside_results(plan: &Plan) -> Vec<&Value> {
    let mut values = Vec::new();
    for step in &plan.steps {
        let of_undo = step.undo.steps().iter().flat_map(|undo| undo.later.values());
        for argument in step.later.values().chain(of_undo) {
            argument.any(&mut |part| {
                if let ExprKind::Literal(value) = &part.kind {
                    values.push(value);
                }
                false
            });
        }
    }
    values
}

/// Returns the secrets in some values. Each is only read once, also if many steps use it.
fn secrets_in<'v>(values: impl Iterator<Item = &'v Value>) -> IndexSet<&'v Secret> {
    let mut found = IndexSet::new();
    values.for_each(|value| collect(value, &mut found));
    found
}

fn collect<'v>(value: &'v Value, found: &mut IndexSet<&'v Secret>) {
    match value {
        Value::Secret(secret) => drop(found.insert(secret)),
        Value::List(items) => items.iter().for_each(|item| collect(item, found)),
        Value::Record(fields) => fields.values().for_each(|value| collect(value, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use indexmap::IndexMap;

    use super::*;

    struct Fixed(&'static str);

    #[async_trait]
    impl SecretSource for Fixed {
        async fn read(&self, _: &Secret) -> Result<String, String> {
            Ok(self.0.to_string())
        }
    }

    #[tokio::test]
    async fn what_was_read_is_hidden_whole_and_line_by_line() {
        let secrets = Secrets::new(Arc::new(Fixed("-----BEGIN-----\nhunter2hunter2\nab\n")));
        assert_eq!(secrets.mask("hunter2hunter2".into()), "hunter2hunter2", "it was not read yet");
        secrets.reveal(&Secret::Env("X".into())).await.expect("a secret");
        assert_eq!(secrets.mask("the key hunter2hunter2 is not a key".into()), "the key *** is not a key");
        assert_eq!(secrets.mask("a tab".into()), "a tab", "a short line is not a secret");
        let record = Value::Record(IndexMap::from([("out".into(), Value::Text("=hunter2hunter2".into()))]));
        assert_eq!(secrets.mask_value(record).to_string(), "{out: =***}");
        let failure = secrets.mask_failure(Failure::last("no hunter2hunter2").with_output("hunter2hunter2"));
        assert_eq!((failure.message.as_str(), failure.output.as_str()), ("no ***", "***"));
        let cut = |output: &str| secrets.mask_failure(Failure::last("no").with_output(output)).output;
        assert_eq!(cut("ter2hunter2\", {}"), "***\", {}", "the output was too long");
        assert_eq!(cut("er2 hunter2"), "er2 hunter2", "this is too short to be recognized");
    }

    #[tokio::test]
    async fn a_secret_is_hidden_in_the_forms_in_which_tools_print_it() {
        let secrets = Secrets::new(Arc::new(Fixed("it's <é> & \"me\"")));
        secrets.reveal(&Secret::Env("X".into())).await.unwrap();
        for text in [r#"it's <é> & \"me\""#, r#"it's \u003cé\u003e \u0026 \"me\""#, r#"it'\''s <é> & "me""#]
        {
            assert_eq!(secrets.mask(format!("<{text}>")), "<***>", "{text}");
        }
        let secrets = Secrets::new(Arc::new(Fixed("hunter2hunter2")));
        secrets.reveal(&Secret::Env("X".into())).await.unwrap();
        for (before, masked) in [("", "***cjI="), ("u:", "dTpo***Mg=="), ("me:", "bWU6***cjI=")] {
            assert_eq!(secrets.mask(STANDARD.encode(format!("{before}hunter2hunter2"))), masked, "{before}");
        }
    }

    #[test]
    fn secrets_that_begin_alike_or_overlap_are_hidden_completely() {
        let mut known = Replacements::new();
        for text in ["pass", "pass-1", "pass-10", "päss", "1-and-more"] {
            known.add(text, &text.len().to_string());
        }
        assert_eq!(known.mask("pass-2 pass-10pass-1 pä päss".into()), "***-2 ****** pä ***");
        assert_eq!(known.mask("<pass-1-and-more>".into()), "<***>");
        assert_eq!(known.replace("pass-2 pass-1-and-more".into()), "4-2 6-and-more");
    }

    #[tokio::test]
    async fn a_log_belongs_to_no_run_and_contains_no_secret_either() {
        let secrets = Secrets::new(Arc::new(Fixed("only-in-this-log")));
        assert_eq!(without_secrets("an only-in-this-log"), "an only-in-this-log");
        secrets.reveal(&Secret::Env("X".into())).await.unwrap();
        assert_eq!(without_secrets("an only-in-this-log"), "an ***");
    }

    #[tokio::test]
    async fn a_state_of_an_earlier_version_stays_as_it_is() {
        let state = Value::Text("password=*** # ***".into());
        assert_eq!(Secrets::closed().restore_state(state.clone()), Ok(state));
    }

    #[tokio::test]
    async fn a_verb_gets_its_state_back_with_the_secrets() {
        let source = Arc::new(Fixed("TOKEN \"x\""));
        let secrets = Secrets::new(source.clone());
        let secret = Secret::Env("TOKEN".into());
        let text = |text: &str| Value::Text(text.into());
        let state =
            Value::List(vec![text("TOKEN \"x\", # *** TOKEN"), Value::Path("/TOKEN \\\"x\\\"".into())]);
        assert_eq!(secrets.mask_state(state.clone()), state, "it was not read yet");
        secrets.reveal(&secret).await.unwrap();
        let masked = secrets.mask_state(state.clone());
        let marks = [text("***kup:$TOKEN#0***, # *** TOKEN"), Value::Path("/***kup:$TOKEN#1***".into())];
        assert_eq!(masked, Value::List(marks.into()));
        assert_eq!(secrets.restore_state(masked.clone()), Ok(state.clone()));
        // Another process continues the run.
        let later = Secrets::new(source);
        assert!(later.restore_state(masked.clone()).unwrap_err().message.contains("can no longer read"));
        later.reveal(&secret).await.unwrap();
        assert_eq!(later.restore_state(masked), Ok(state));
    }

    #[tokio::test]
    async fn a_secret_that_is_too_short_is_named_by_its_place() {
        for (content, expected) in [
            ("abc", Some("the secret in `t` has fewer than 4 characters, so kup cannot mask it")),
            ("abcd", None),
            ("long line\nab", None),
        ] {
            let secrets = Secrets::new(Arc::new(Fixed(content)));
            secrets.reveal(&Secret::File("t".into())).await.unwrap();
            assert_eq!(secrets.too_short().as_deref(), expected, "{content}");
        }
    }

    #[test]
    fn a_login_is_masked_in_messages_but_not_in_results() {
        let secrets = Secrets::closed();
        let text = "cannot read https://ann:pw@mirror.example/Packages";
        let failure = secrets.mask_failure(Failure::last(text));
        assert_eq!(failure.message, "cannot read https://***@mirror.example/Packages");
        assert_eq!(secrets.mask_value(Value::Text(text.into())), Value::Text(text.into()));
    }
}
