//! A plan for people: as a summary, with its details, as a change request, and with each of its steps.

mod change_request;
mod checks;
pub(crate) mod commands;
pub(crate) mod diffs;
pub(crate) mod impact;
mod markdown;
mod node_kinds;
mod procedure;
mod risk;
pub(crate) mod rollback;
mod safeguards;
mod section;
mod stages;
mod step_commands;
pub(crate) mod summary;
pub(crate) mod verdict;

use dsl::value::Version;
use engine::plan::{self, ExpectedWork};
use engine::problem::AcceptedFinding;
use engine::version_skew::versioned;
use indexmap::IndexSet;
use operations::library::shipped;
use operations::options::{GlobalOptions, RunOptions};
use operations::plan::checks::drains::slow_lines;
use operations::plan::forecast::Forecast;
use operations::plan::hash::SHOWN_DIGITS;
use operations::plan::request::RunRequest;
use operations::plan::review::PlanReview;
use operations::plan::reviewed::ReviewedForecast;
use operations::plan::rollback_options::FollowUpCommands;
use operations::printable;
use operations::wording::{count, first_of};

pub(crate) use self::change_request::AuthorFields;
use self::step_commands::CommandLines;
use crate::layout::Layout;

/// Returns the value of `--plan` for the hash of a plan and its forecast.
pub(crate) fn plan_value(hash: &str, forecast: Option<&ReviewedForecast>) -> String {
    match forecast {
        Some(forecast) => format!("{hash}.{forecast}"),
        None => hash.to_string(),
    }
}

/// A plan with all that its texts need.
pub(crate) struct PlanView<'a> {
    pub(crate) global: &'a GlobalOptions,
    pub(crate) args: &'a RunOptions,
    pub(crate) request: &'a RunRequest,
    pub(crate) review: &'a PlanReview,
    pub(crate) layout: Layout,
}

impl PlanView<'_> {
    /// Returns the command that runs only this plan, and only if its forecast has not become worse.
    pub(crate) fn run_command(&self) -> String {
        let run = self.args.command("run", self.global);
        format!(
            "{run} --plan {}",
            plan_value(&self.review.hash()[..SHOWN_DIGITS], ReviewedForecast::of(self.review).as_ref())
        )
    }

    /// Returns each step with its commands, and why drains are slow.
    pub(crate) fn steps(&self) -> String {
        let PlanReview { plan, session, forecast: Forecast { drains, .. }, .. } = self.review;
        let commands = CommandLines::of(self.review);
        let steps = with_later_values(&plan::show_steps(plan, &session.inventory, &|id| commands.under(id)));
        let mut text = format!("{steps}\n{}{}", plan::legend(plan), commands.footer());
        let slow = slow_lines(drains);
        if !slow.is_empty() {
            text.push_str(&format!("\nslow drains:\n  {}", slow.join("\n  ")));
        }
        printable(&text).trim_end().to_string()
    }

    /// Returns the version of the cluster and the target, if the plan upgrades it.
    pub(crate) fn upgrade(&self) -> Option<(&Version, &Version)> {
        let target = self.review.plan.target()?;
        let inventory = &self.review.session.inventory;
        let mut now = inventory.version.as_ref()?;
        if now >= target {
            // Only kubelets remain.
            let changes = self.review.plan.steps.iter().filter(|step| step.changes());
            let nodes = changes.flat_map(versioned).filter_map(|name| inventory.nodes.get(name));
            now = nodes.filter_map(|node| node.kubelet.as_ref()).min()?;
        }

        let touches_cluster = self.review.plan.steps.iter().any(|step| step.touches_cluster());
        if now < target && touches_cluster { Some((now, target)) } else { None }
    }

    /// Returns the status of a shipped playbook, such as `experimental. ...`.
    fn status(&self) -> Option<&str> {
        let sources = &self.request.sources;
        sources.files().next().and_then(|file| shipped::status(sources.text(file)))
    }

    /// Returns what the user has chosen for this run, besides the parameters.
    fn choices(&self) -> Vec<String> {
        let plan = &self.review.plan;
        let inventory = &self.review.session.inventory;
        let mut lines = Vec::new();
        lines.extend(plan::own_values(plan));
        lines.extend(self.accepted());

        if !inventory.excluded.is_empty() {
            lines.push(format!("excluded: {}", inventory.excluded.join(", ")));
        }
        if !inventory.only.is_empty() {
            lines.push(format!("only for {}", inventory.only.join(", ")));
        }

        if !plan.hooks.is_empty() {
            lines.push(format!("hooks: {}", first_of(&self.hooks())));
        }
        lines
    }

    /// Describes the accepted findings that a check reports. A note names the others, unless they come from a values file.
    fn accepted(&self) -> impl Iterator<Item = String> {
        let all = self.review.plan.accepted.iter().filter(|accepted| accepted.found);
        all.map(|AcceptedFinding { finding, by, why, .. }| format!("accepted: {finding} by {by}: {why}"))
    }

    fn hooks(&self) -> Vec<String> {
        let hooks = self.review.plan.hooks.iter().map(|hook| format!("on {}", hook.text));
        Vec::from_iter(hooks.collect::<IndexSet<String>>())
    }

    /// Counts the checks that have passed.
    fn passed_checks(&self) -> usize {
        let steps = self.review.plan.steps.iter();
        steps.filter(|step| !step.can_change() && matches!(step.work, ExpectedWork::Done(_))).count()
    }

    /// Counts the steps.
    fn counts(&self) -> String {
        let plan = &self.review.plan;
        let certain = plan.changes();
        let most = plan.steps.iter().filter(|step| step.changes()).count();
        // During the run, a `when` decides about the changes that are not certain.
        let mut text =
            if certain == most { count(most, "change") } else { format!("{certain} to {most} changes") };

        let done = plan.steps.iter().filter(|step| step.was_done()).count();
        if done > 0 {
            text += &format!(", {done} already done");
        }
        let passed = self.passed_checks();
        if passed > 0 {
            text += &format!(", {} passed", count(passed, "check"));
        }
        text
    }

    fn afterwards(&self) -> FollowUpCommands<'_> {
        FollowUpCommands {
            review: self.review,
            args: self.args,
            environment: &self.request.environment,
            global: self.global,
        }
    }
}

/// Explains the values in the text of a step that come from earlier steps. A stored plan has them between `‹` and `›`.
fn with_later_values(text: &str) -> String {
    text.replace('‹', "<").replace('›', ", known during the run>")
}

/// Returns why a run would change nothing.
pub(crate) fn nothing(review: &PlanReview) -> &'static str {
    if review.plan.steps.is_empty() {
        "nothing to do: the plan has no steps"
    } else {
        "nothing to change: every step is already done or not needed"
    }
}
