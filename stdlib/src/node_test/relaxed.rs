//! Says in the plan which losses a node test will accept only because kup does not know what a binary does.

use std::path::Path;

use engine::node_test::NodeTestFacts;
use engine::plan::effects::{Certainty, HostChange, HostEffects};
use engine::plan::{Plan, StepId};
use engine::problem::Finding;
use indexmap::{IndexMap, IndexSet};
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::local_files;

use super::compare::STORAGE_SERVICES;
use super::facts::{MOUNT, PORT, ROUTE, SERVICE};
use super::{intended_changes, on_host};
use crate::checks::nameless;
use crate::host::{Host, failure, together};

/// The groups of facts that an argument can name, each with the change that removes such a fact.
const NAMED: [(&str, HostChange); 4] = [
    (MOUNT, HostChange::Unmount),
    (PORT, HostChange::ClosePort),
    (ROUTE, HostChange::RemoveRoute),
    (SERVICE, HostChange::Stop),
];

/// The changes that have no subject.
const SETTINGS: [(HostChange, &str); 4] = [
    (HostChange::Kubelet, "new kubelet settings"),
    (HostChange::Runtime, "new runtime settings"),
    (HostChange::StaticPods, "closed control plane ports"),
    (HostChange::HugePages, "fewer huge pages"),
];

/// Returns a warning for each mount, port, route or service of a tested node that an unknown binary names.
pub(crate) async fn warnings(cx: &Context, plan: &Plan) -> Vec<(StepId, Finding)> {
    let mut nodes = Vec::new();
    for (name, turn) in intended_changes::of_plan(plan) {
        let effects = turn.asked(plan, &cx.playbook_dir, &Default::default()).effects;
        if effects.commands().iter().any(|command| command.is_unknown_with_arguments())
            && let (Some(test), Some(node)) = (turn.last_test, cx.inventory.nodes.get(&name))
        {
            nodes.push((test, Host::named(cx, node), effects));
        }
    }
    nodes.retain(|(_, host, _)| host.has_systemd());
    nodes.sort_by_key(|(test, ..)| *test);
    let all_facts = together(nodes.iter().map(|(_, host, _)| on_host::ask(host)).collect()).await;

    let mut texts: IndexMap<String, StepId> = IndexMap::new();
    for ((test, _, effects), facts) in nodes.iter().zip(all_facts) {
        // The plan also warns that it cannot test such a host.
        for text in named_facts(effects, &facts.or_log().unwrap_or_default()) {
            texts.entry(text).or_insert(*test);
        }
    }
    let hint = "to keep this check, pass the name in another way, such as a configuration file";
    texts
        .into_iter()
        .map(|(text, test)| (test, nameless(failure::printable(&text)).with_hint(hint)))
        .collect()
}

fn named_facts(effects: &HostEffects, facts: &NodeTestFacts) -> Vec<String> {
    let mut texts = Vec::new();
    for (group, change) in NAMED {
        for name in facts.get(group).into_iter().flat_map(|known| known.keys()) {
            let matters =
                if group == SERVICE { STORAGE_SERVICES.contains(&name.as_str()) } else { name != "/" };
            if matters
                && effects.does_to(change, Some(name)) == Certainty::Unknown
                && let Some(command) = effects.cause(change, Some(name))
            {
                texts.push(format!(
                    "kup does not know what `{}` does with the {group} {name}, so the node test may accept its loss",
                    command.binary()
                ));
            }
        }
    }
    texts
}

/// Returns a note for each step that may change the settings of a tested node with an unknown binary.
pub fn notes(plan: &Plan, playbook_dir: &Path) -> IndexSet<String> {
    let tested: IndexSet<&str> = plan
        .steps
        .iter()
        .filter(|step| !step.is_turned_off())
        .filter_map(|step| step.tested_node())
        .collect();
    let mut lines = IndexSet::new();
    let mut notes = IndexSet::new();
    for step in plan.steps.iter().filter(|step| step.is_custom() && step.changes()) {
        if !step.changed_node().is_some_and(|node| tested.contains(node)) || !lines.insert(step.span) {
            continue;
        }

        let effects = local_files::effects(step, playbook_dir);
        let answer = |change| match change {
            HostChange::Kubelet | HostChange::Runtime => {
                intended_changes::may_configure(step, &effects, change)
            }
            _ => effects.does_to(change, None),
        };
        let accepted = SETTINGS.iter().filter(|(change, _)| answer(*change) == Certainty::Unknown);
        let accepted = Vec::from_iter(accepted.map(|(_, what)| *what)).join(" and ");
        if !accepted.is_empty() {
            let step = step.short_text();
            notes.insert(format!(
                "kup cannot tell all that `{step}` does, so the node test accepts {accepted}"
            ));
        }
    }
    notes
}
