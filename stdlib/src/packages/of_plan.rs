//! Tries the `ensure packages` steps of a plan as dry runs, so that a mistyped or conflicting package stops the run before
//! any drain. A step cannot check this itself, because the answer depends on the steps before it.

use std::path::Path;
use std::time::Duration;

use dsl::program::{VerbKind, VerbProperty};
use engine::claim::ClaimName;
use engine::inventory::Node;
use engine::plan::effects::{Certainty, HostChange, HostEffects};
use engine::plan::{Plan, Step, StepId};
use engine::problem::{Failure, Finding};
use indexmap::IndexMap;
use runtime::action::Context;
use runtime::failed_read::retried;
use runtime::{local_files, throttling};

use super::NodePackages;
use super::dry_run::{self, InstallRefusal};
use super::ensure::{names, of_user};
use crate::args::{EnsurePackagesArgs, VerbArgs};
use crate::checks::nameless;
use crate::finding::PACKAGE;
use crate::host::{Host, together};
use crate::verb::Result;

/// How many nodes are asked at once. After a finding kup stops asking, so that a typo does not flood the mirror.
const AT_ONCE: usize = 32;

/// The time for one step, which may include the download of an index.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Words in the names of packages that add a repository, such as `epel-release` and `cuda-keyring`.
const REPOSITORY_WORDS: [&str; 5] = ["apt", "keyring", "release", "repo", "repos"];

/// The effects of the earlier steps on a node.
#[derive(Clone, Default)]
struct EarlierEffects {
    /// Whether each package that they name is installed afterwards.
    packages: IndexMap<String, bool>,
    /// Whether one of them may change the repositories or other packages.
    is_unknown: bool,
}

/// A step to try.
struct DryRunRequest {
    id: StepId,
    names: Vec<String>,
    installs: bool,
    earlier: EarlierEffects,
}

/// Returns the findings, each with its step and whether it prevents the run.
pub(crate) async fn check(cx: &Context, plan: &Plan) -> Vec<(StepId, bool, Finding)> {
    if !plan.steps.iter().any(EnsurePackagesArgs::is_of) {
        return Vec::new();
    }

    let requests: Vec<(&str, Vec<DryRunRequest>)> = requests(plan, &cx.playbook_dir).into_iter().collect();
    let mut found: IndexMap<(&str, bool), (StepId, bool, Finding)> = IndexMap::new();
    for batch in requests.chunks(AT_ONCE) {
        let mut asks = Vec::new();
        for (name, requests) in batch {
            let is_refused =
                requests.iter().any(|one| found.contains_key(&(plan.step(one.id).text.as_str(), true)));
            if !is_refused && let Some(node) = cx.inventory.nodes.get(*name) {
                asks.push(first_finding(cx, plan, node, requests));
            }
        }
        for (id, refuses, finding) in together(asks).await.into_iter().flatten() {
            found.entry((plan.step(id).text.as_str(), refuses)).or_insert((id, refuses, finding));
        }
    }
    found.into_values().collect()
}

/// Returns the steps to try on each node, in their order.
fn requests<'p>(plan: &'p Plan, playbook_dir: &Path) -> IndexMap<&'p str, Vec<DryRunRequest>> {
    let mut requests: IndexMap<&str, Vec<DryRunRequest>> = IndexMap::new();
    let mut nodes: IndexMap<&str, EarlierEffects> = IndexMap::new();
    let mut has_local_command = false;
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.work.is_wanted()) {
        let effects = local_files::effects(step, playbook_dir);
        let Some(node) = step.node.as_deref() else {
            // It may publish a package, or configure the nodes with another tool.
            has_local_command |= !effects.only(&[HostChange::Files]);
            continue;
        };
        let earlier = nodes.entry(node).or_default();
        earlier.is_unknown |= has_local_command || may_change_packages(step, &effects);
        let Some(wanted) = EnsurePackagesArgs::of_step(step) else { continue };

        // The step itself reports an invalid name.
        let Ok(names) = names(&wanted) else { continue };
        let installs = wanted.installed;
        let request = DryRunRequest { id, names: names.clone(), installs, earlier: earlier.clone() };
        requests.entry(node).or_default().push(request);
        for name in names {
            earlier.is_unknown |= name.split('-').any(|word| REPOSITORY_WORDS.contains(&word));
            // A conditional installation must not count against later steps.
            if !(installs && step.maybe) {
                earlier.packages.insert(name, installs);
            }
        }
    }
    requests
}

/// Returns whether a step may change repositories or packages in a way that kup cannot foresee. An unknown binary may, so a
/// missing package is then a warning that says so.
fn may_change_packages(step: &Step, effects: &HostEffects) -> bool {
    if EnsurePackagesArgs::is_of(step) {
        return !step.later.is_empty();
    }
    [HostChange::Repositories, HostChange::Packages, HostChange::Holds]
        .iter()
        .any(|change| effects.does(*change) != Certainty::No)
        || (step.kind == VerbKind::File && step.written_file().is_none())
        || ClaimName::Repository.is_in(&step.ensures)
        || step.has(VerbProperty::ChangesPackages)
}

/// Tries the steps of a node until one fails, because the later ones build on it.
async fn first_finding(
    cx: &Context,
    plan: &Plan,
    node: &Node,
    requests: &[DryRunRequest],
) -> Option<(StepId, bool, Finding)> {
    let host = Host::named(cx, node);
    for request in requests {
        let answer = throttling::timeout(TIMEOUT, retried(&cx.ports, || request.refusal(&host))).await;
        let refusal = match answer.unwrap_or_else(|| Err(Failure::last("the dry run timed out"))) {
            Ok(None) => continue,
            Ok(Some(refusal)) => refusal,
            Err(failure) => {
                let text = format!("kup cannot check these packages: {failure}");
                return Some((request.id, false, nameless(text).with_hint(failure.hint)));
            }
        };

        let Failure { message, hint, .. } = refusal.failure(&node.name, &request.names, request.installs);
        if request.may_be_repaired() {
            let text = format!("{message}; the step will fail unless an earlier step fixes this");
            return Some((request.id, false, nameless(text)));
        }
        let name = if let InstallRefusal::Missing(name) = &refusal { name } else { request.names.first()? };
        return Some((request.id, is_expected(plan, request.id), PACKAGE.at(name, message).with_hint(hint)));
    }
    None
}

/// Returns whether a step is unconditional, or depends on a change that the plan has found.
fn is_expected(plan: &Plan, id: StepId) -> bool {
    let mut triggers = plan.triggers.iter().filter(|trigger| trigger.dependents.contains(&id));
    !plan.step(id).maybe || triggers.any(|trigger| plan.step(trigger.source).changes())
}

impl DryRunRequest {
    fn may_be_repaired(&self) -> bool {
        // A new package can take the place of the one that others depend on.
        self.earlier.is_unknown || (!self.installs && !self.earlier_names(true).is_empty())
    }

    fn earlier_names(&self, installed: bool) -> Vec<String> {
        let named = self.earlier.packages.iter().filter(|(_, state)| **state == installed);
        named.map(|(name, _)| name.clone()).collect()
    }

    /// Tries the step together with the earlier ones of its kind.
    async fn refusal(&self, host: &Host) -> Result<Option<InstallRefusal>> {
        let packages = of_user(host).await?;
        let mut names = [self.earlier_names(self.installs), self.names.clone()].concat();
        names.sort();
        names.dedup();
        let installed = packages.installed(&names).await?;
        names.retain(|name| installed.iter().any(|package| package.name == *name) != self.installs);
        if names.is_empty() {
            return Ok(None);
        }
        if !self.installs {
            return Ok(dry_run::removal(&packages, &names).await?.into_iter().next());
        }

        // The run updates the index first, so an outdated one proves nothing.
        match self.try_installation(&packages, &names, false).await {
            Ok(refusal) if refusal.is_none() || self.may_be_repaired() => Ok(refusal),
            Ok(_) | Err(_) => self.try_installation(&packages, &names, true).await,
        }
    }

    async fn try_installation(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Option<InstallRefusal>> {
        let removed = self.earlier_names(false);
        let refusals = packages.tool.try_install(packages, names, is_fresh).await?;
        Ok(refusals.into_iter().find(|refusal| !removed.iter().any(|name| refusal.is_conflict_with(name))))
    }
}
