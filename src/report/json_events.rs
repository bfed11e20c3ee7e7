//! The events of a run as JSON, one object on each line. An object has the fields that the event has in the
//! journal, and what a reader needs who does not have the plan. `docs/json.md` documents them, with the comments of the
//! type `Event`.

use dsl::value::Value;
use engine::event::{Event, FiredHook, Outcome};
use engine::excluded_nodes::NodeExceptions;
use engine::plan::{Gate, Plan, ScopeId, ScopeKind, StepId};
use engine::problem::{AcceptedFinding, Failure};
use operations::record::cluster_name::ClusterName;
use operations::wording::utc_time;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::EventPrinter;
use super::finding::FindingLine;
use super::json::{VERSION, line, plain};
use super::text::node_of_hook;

/// The reporter for programs.
#[derive(Debug)]
pub(super) struct JsonEvents {
    /// The cluster, for the events that start and continue the run.
    pub(super) cluster: Option<ClusterName>,
    /// The exceptions so far, for the event that ends the run.
    pub(super) except: NodeExceptions,
}

impl EventPrinter for JsonEvents {
    fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) -> String {
        self.except.add(plan, event);

        // Copy the fields that the event has in the journal.
        let mut object = LineFields::default();
        object.put("v", VERSION.into());
        object.put("at", at.into());
        for (name, value) in fields(event) {
            match event {
                Event::HookStarted { fired, .. }
                | Event::HookWaiting { fired, .. }
                | Event::HookEnded { fired, .. } => {
                    object.put_field_of_hook(plan, event, fired, &name, value)
                }
                _ => object.put_field(plan, event, &name, value),
            }
        }

        // Some events get fields that the journal does not have in this form.
        match event {
            Event::RunStarted => {
                object.put("title", json!(plan.title));
                object.put("steps", plan.steps.len().into());
            }
            Event::StepWaiting { reason, .. } if !reason.causes().is_empty() => {
                object.put("causes", json!(reason.causes()))
            }
            Event::RunFinished { outcome: Outcome::Done } if !self.except.is_empty() => {
                object.put("except", json!(self.except))
            }
            Event::FindingAccepted(AcceptedFinding { found: false, .. }) => object.put("found", false.into()),
            _ => {}
        }
        if let Event::RunStarted | Event::RunResumed { .. } = event
            && let Some(cluster) = &self.cluster
        {
            object.put("cluster", json!(cluster));
        }

        if let Some(time) = time {
            object.put("time", utc_time(time, 3).into());
        }
        line(&object.0)
    }
}

/// The fields of a line, in their order.
#[derive(Default)]
struct LineFields(Map<String, Json>);

impl LineFields {
    fn put(&mut self, name: &str, value: Json) {
        self.0.insert(name.to_string(), value);
    }

    /// Adds a field of an event. An index into the plan becomes the names that a reader needs.
    fn put_field(&mut self, plan: &Plan, event: &Event, name: &str, value: Json) {
        // Only `step`, `scope` and `to` use this.
        let index = value.as_u64().unwrap_or_default() as u32;
        match name {
            "step" => {
                let step = plan.step(StepId(index));
                self.put("step", json!(step.key));
                self.put("action", json!(step.action));
                self.put("text", json!(step.text));
                self.put("node", json!(step.node));
            }
            "scope" => {
                let scope = plan.scope(ScopeId(index));
                let (kind, name) = kind_and_name(plan, &scope.kind);
                self.put("scope", json!(scope.key));
                self.put("kind", kind.into());
                self.put("name", name.into());
            }
            "to" => self.put("to", json!(plan.step(StepId(index)).key)),
            "gate" => self.put("gate", plan.gate_key(read::<Gate>(value)).into()),

            "failure" => self.put("failure", failure(&read(value))),
            "value" => self.put("value", plain(&read::<Value>(value))),
            "before" if matches!(event, Event::Measured(_) | Event::NodeTested(_)) => self.put(name, value),
            // Only kup needs these, to continue the work or to undo it.
            "before" | "handle" | "edits" | "awaited" | "causes" => {}
            _ => self.put(name, value),
        }
    }

    /// The same for an event about a hook. Its scope and its step are what has triggered the hook.
    fn put_field_of_hook(&mut self, plan: &Plan, event: &Event, fired: &FiredHook, name: &str, value: Json) {
        match name {
            "hook" => self.put("on", json!(plan.hooks[fired.hook as usize].text)),
            "scope" => {
                self.put("scope", json!(plan.scope(fired.scope).key));
                self.put("node", json!(node_of_hook(plan, fired)));
            }
            "step" => self.put("step", json!(fired.step.map(|step| &plan.step(step).key))),
            "attempt" => self.put("attempt", json!(fired.step.map(|_| fired.attempt))),
            "end" if value == "broke" => self.put("end", "failed".into()),
            _ => self.put_field(plan, event, name, value),
        }
    }
}

/// Returns the word for a kind of scope, and the name of the scope if it has one.
fn kind_and_name<'p>(plan: &'p Plan, kind: &'p ScopeKind) -> (&'static str, &'p str) {
    match kind {
        ScopeKind::Playbook => ("playbook", plan.title.as_str()),
        ScopeKind::Stage(name) => ("stage", name.as_str()),
        ScopeKind::Each(_) => ("each", ""),
        ScopeKind::Lane { of, .. } => ("lane", of.as_str()),
        ScopeKind::Task(name) => ("task", name.as_str()),
        ScopeKind::When(when) => ("when", when.text.as_str()),
        ScopeKind::Parallel => ("parallel", ""),
    }
}

/// Returns the fields of an event. Steps and scopes are indexes, because this is not a journal.
fn fields(event: &Event) -> Map<String, Json> {
    match serde_json::to_value(event) {
        Ok(Json::Object(fields)) => fields,
        other => unreachable!("an event is an object, and not {other:?}"),
    }
}

fn read<T: DeserializeOwned>(value: Json) -> T {
    serde_json::from_value(value).expect("this is a part of an event, which serde has just written")
}

fn failure(failure: &Failure) -> Json {
    let Failure { class, message, output, hint, findings, .. } = failure;
    let mut object = json!({"class": class, "message": message, "output": output, "hint": **hint});
    if !hint.remedies().is_empty() {
        object["remedies"] = json!(hint.remedies());
    }
    if let [_, causes @ ..] = &failure.reason().parts()[..]
        && !causes.is_empty()
    {
        object["causes"] = json!(causes);
    }
    if let Some(cause) = &failure.cause {
        object["culprit"] = json!(cause);
    }
    if !findings.is_empty() {
        object["findings"] = findings.iter().map(|finding| json!(FindingLine::from(finding))).collect();
    }
    object
}

#[cfg(test)]
mod tests {
    use engine::keys::PlanKeys;
    use expect_test::expect_file;

    use super::*;

    /// Returns a plan with the steps and scopes of the documentation.
    fn plan() -> Plan {
        let step = |key: &str, action: &str, text: &str, node: Option<&str>| {
            json!({
                "key": key, "action": action, "text": text, "node": node, "args": {}, "effect": "reads", "long": false,
                "timeout": 0, "retry": {"times": 0, "min": 0, "max": 0}, "undo": "nothing", "needs": [], "ensures": [],
                "follows": [], "prepares": false, "preflight": false, "work": "runs", "scope": 0, "vertex": 0,
                "span": [0, 0, 0]
            })
        };
        let scope = |key: &str, kind: Json| json!({"key": key, "kind": kind, "open": 0, "close": 0});
        let when = json!({"kind": {"literal": {"bool": true}}, "ty": "bool", "span": [0, 0, 0]});
        let plan = json!({
            "title": "Upgrade a kubeadm cluster",
            "params": {},
            "steps": [
                step("workers/w1/drain", "drain", "drain", Some("w1")),
                step("workers/w1/uncordon", "uncordon", "uncordon", Some("w1")),
                step("preflight/check-machines", "check machines", "check machines to=v1.34.4", None),
                step("workers/w2/drain", "drain", "drain", Some("w2")),
                step("workers/w1/reboot", "reboot", "reboot", Some("w1")),
                step("workers/w1/install-kubelet", "install", "install kubelet version=v1.37.3", Some("w1")),
            ],
            "scopes": [
                scope("workers/each", json!({"each": {"lanes": [], "windows": [1], "canary": 1, "soak": 0}})),
                scope("workers/w1", json!({"lane": {"of": "w1", "is_node": true}})),
                scope("workers/w3", json!({"lane": {"of": "w3", "is_node": true}})),
                scope("workers/w1/when", json!({"when": {"cond": when, "text": "todo.wanted", "is": true}})),
            ],
            "applications": {},
            "vertices": [],
            "edges": [],
            "on_failure": "rollback",
            "hooks": [{"on": "step", "when": "failed", "text": "step failed", "steps": []}],
        });
        let mut plan: Plan = serde_json::from_value(plan).unwrap();
        let last = plan.steps[2].clone();
        plan.steps.resize(93, last);
        plan
    }

    /// Returns the event of an example: a journal has the same fields, and writes some of them in another form.
    fn event(plan: &Plan, mut example: Json) -> Event {
        example["hook"] = 0.into();
        let is_of_step = example["type"] != "node_tested";
        for field in ["before", "handle", "value"].into_iter().filter(|_| is_of_step) {
            example.as_object_mut().unwrap().entry(field).or_insert("none".into());
        }
        if let Some(gate) = example.get_mut("gate") {
            *gate = json!({"scope": gate.as_str()});
        }
        let findings = example.pointer_mut("/failure/findings").and_then(Json::as_array_mut);
        for finding in findings.into_iter().flatten() {
            let (kind, place) = finding["finding"].as_str().unwrap().split_once('@').unwrap();
            *finding = json!({"kind": kind, "places": [place], "text": finding["message"]});
        }
        PlanKeys::new(plan).in_journal(|| serde_json::from_value(example)).unwrap()
    }

    /// The names in the enum `Event`, each with its comment. The fields of a variant follow it.
    fn comments() -> Vec<(&'static str, String)> {
        let (_, source) = include_str!("../../engine/src/event.rs").split_once("pub enum Event {\n").unwrap();
        let (source, _) = source.split_once("\n}\n").unwrap();
        let mut all = Vec::new();
        let mut comment = String::new();
        for line in source.lines().map(str::trim) {
            if let Some(text) = line.strip_prefix("/// ") {
                comment.push_str(text);
                comment.push(' ');
            } else if line.starts_with(char::is_alphabetic) {
                let name = line.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                all.push((name, std::mem::take(&mut comment)));
            }
        }
        all
    }

    /// The events that scripts use most. The page shows only their examples.
    const WITH_EXAMPLE: [&str; 10] = [
        "run_started",
        "step_waiting",
        "step_done",
        "step_failed",
        "command_sent",
        "measured",
        "window_awaited",
        "approval_asked",
        "run_paused",
        "run_finished",
    ];

    /// The page has the descriptions of `event.rs`, and each example is what kup prints.
    #[test]
    fn the_documentation_describes_each_event_as_kup_prints_it() {
        const TABLE: &str = "| event | meaning and other fields |\n| --- | --- |\n";
        let page = include_str!("../../docs/json.md");
        let (before, rest) = page.split_once(TABLE).unwrap();
        let after = &rest[rest.find("\n## ").unwrap()..];
        // The table above the events describes the fields that several events have.
        let described = before.rsplit("\n## ").next().unwrap().lines().filter(|line| line.starts_with("| `"));
        let described = described.filter_map(|line| line.split('|').nth(1));
        let described: Vec<&str> = described.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        let plan = plan();
        let comments = comments();
        let mut rows = String::new();
        let mut examples = String::new();
        for event_and_fields in comments.chunk_by(|_, (name, _)| name.starts_with(char::is_lowercase)) {
            let ((name, comment), fields) = event_and_fields.split_first().unwrap();
            let (meaning, samples) =
                comment.split_once(" `{").unwrap_or_else(|| panic!("{name} has no example"));
            let mut row = String::new();
            for sample in samples.split(" `{") {
                let sample = format!("{{{}", sample.trim_end().trim_end_matches('`'));
                let line = JsonEvents { cluster: None, except: NodeExceptions::default() }.event(
                    &plan,
                    90_000,
                    None,
                    &event(&plan, serde_json::from_str(&sample).unwrap()),
                );
                let printed: Map<String, Json> = serde_json::from_str(&line).unwrap();
                row = format!("| `{}` | {meaning}", printed["type"].as_str().unwrap());
                // An event whose fields are in another type describes them itself.
                let is_explained = |key: &str| fields.is_empty() && meaning.contains(&format!("`{key}`"));
                for key in
                    printed.keys().filter(|key| !described.contains(&key.as_str()) && !is_explained(key))
                {
                    let field = fields.iter().find(|(name, _)| name == key);
                    let (_, comment) =
                        field.unwrap_or_else(|| panic!("`{key}` of {name} has no description"));
                    row.push_str(&format!(" `{key}`: {}", comment.trim_end()));
                }
                if WITH_EXAMPLE.contains(&printed["type"].as_str().unwrap()) {
                    examples.push_str(&format!("{line}\n"));
                }
            }
            rows.push_str(&format!("{row} |\n"));
        }
        let events = format!("{TABLE}{rows}\nFor example:\n\n```json\n{examples}```\n");
        expect_file!["../../docs/json.md"].assert_eq(&format!("{before}{events}{after}"));
    }
}
