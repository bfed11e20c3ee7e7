//! The variables of a script: the run, and the stage, node, step and attempt that the script belongs to. They
//! never contain a secret.

use dsl::eval::ClusterFacts;
use dsl::value::Value;
use dsl::vocabulary::fact_names;
use engine::inventory::Inventory;
use engine::plan::{Plan, ScopeId, ScopeKind, StepId};
use indexmap::IndexMap;

use crate::credentials;
use crate::session::Session;

/// Values by their names.
pub(super) type Variables = IndexMap<String, Value>;

/// The context in which a script runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScriptContext<'a> {
    pub(super) scope: Option<ScopeId>,
    pub(super) step: Option<StepId>,
    pub(super) node: Option<&'a str>,
    pub(super) attempt: u32,
    pub(super) event: &'a str,
    pub(super) reason: &'a str,
    pub(super) output: &'a str,
    /// How many more attempts may follow a failed request that the script tolerates. With `None`, even an error is final.
    pub(super) retries: Option<u32>,
    /// Whether the script fails if its last request does.
    pub(super) needs_delivery: bool,
}

impl ScriptContext<'_> {
    /// Returns the node that a script runs for.
    pub(super) fn node<'p>(&'p self, plan: &'p Plan) -> Option<&'p str> {
        self.node.or_else(|| plan.step(self.step?).node.as_deref())
    }

    /// Returns the variables of a script. The arguments come last, so they override variables with the same name.
    pub(super) fn values(&self, plan: &Plan, session: &Session, args: &Variables) -> Variables {
        let text = |text: &str| Value::Text(text.to_string());
        let node = |name: &str| facts(&session.inventory, name);

        let step = self.step.map(|id| plan.step(id));
        let scope = step.map(|step| step.scope).or(self.scope);

        let simulated = Value::Bool(session.ports.http.is_none());
        let run =
            record([("id", text(&session.run_id)), ("title", text(&plan.title)), ("simulated", simulated)]);
        let of_step = step.map(|step| {
            record([
                ("key", text(&step.key)),
                ("text", text(&credentials::mask(&step.text))),
                ("verb", text(&step.action)),
            ])
        });

        let mut variables = IndexMap::from([
            ("run".to_string(), run),
            ("params".to_string(), Value::Record(plan.params.clone())),
            ("stage".to_string(), scope.and_then(|s| stage(plan, s)).map_or(Value::None, text)),
            ("node".to_string(), self.node(plan).map_or(Value::None, node)),
            ("step".to_string(), of_step.unwrap_or(Value::None)),
            ("attempt".to_string(), Value::Number(self.attempt.into())),
            ("event".to_string(), text(self.event)),
            ("reason".to_string(), text(self.reason)),
            ("output".to_string(), text(self.output)),
        ]);

        for (name, value) in args {
            let seen = if let Value::Node(of) = value { node(of) } else { value.clone() };
            variables.insert(name.clone(), seen);
        }
        variables
    }
}

fn record<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Record(fields.into_iter().map(|(name, value)| (name.to_string(), value)).collect())
}

fn facts(inventory: &Inventory, node: &str) -> Value {
    let fact = |name: &str| (name.to_string(), inventory.fact(node, name).unwrap_or(Value::None));
    let mut facts: IndexMap<String, Value> = fact_names().map(fact).collect();
    facts.insert("name".to_string(), Value::Text(node.to_string()));
    let labels = inventory.nodes.get(node).into_iter().flat_map(|node| &node.labels);
    let labels = labels.map(|(name, value)| (name.clone(), Value::Text(value.clone())));
    facts.insert("labels".to_string(), Value::Record(labels.collect()));
    Value::Record(facts)
}

/// Returns the name of the stage that contains a scope.
pub(super) fn stage(plan: &Plan, scope: ScopeId) -> Option<&str> {
    let ScopeKind::Stage(name) = &plan.scope(plan.stage_of(scope)?).kind else { return None };
    Some(name)
}
