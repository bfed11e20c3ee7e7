//! A plan as a change request in Markdown: what a board needs for its decision, and what the person on call needs in the night.

use dsl::maintenance_window::MaintenanceWindow;
use dsl::value::Value;
use engine::plan;
use indexmap::{IndexMap, IndexSet};
use operations::options::{GlobalOptions, RunOptions};
use operations::plan::checks::drains::order_line;
use operations::plan::forecast::Forecast;
use operations::plan::issue::{IssueSource, NoteKind, PlanIssue, Topic};
use operations::plan::maintenance_windows::seconds;
use operations::plan::review::PlanReview;
use operations::plan::rollback_options::RUN;
use operations::record::cluster_summary::ClusterSummary;
use operations::wording::count;
use stdlib::drain_forecast::WorkloadImpact;
use stdlib::release;
use stdlib::tables::Tables;

use super::impact::{self, COMPLETE_LIST, MOST_WORKLOADS, interruptions};
use super::markdown::{MarkdownPage, literal, prose, sentence};
use super::{PlanView, node_kinds, procedure, safeguards};

/// How many workloads the request has before its appendix. Those that stop can extend this to [`MOST_WORKLOADS`].
const WORKLOADS_SHOWN: usize = 15;

/// Stands in the place of something that only the user knows.
const BLANK: &str = "(fill in)";

/// The parts of a change request that only its author knows.
pub(crate) struct AuthorFields {
    pub(crate) ticket: Option<String>,
    pub(crate) owner: Option<String>,
    pub(crate) approver: Option<String>,
    pub(crate) on_call: Option<String>,
    pub(crate) reason: Option<String>,
}

impl PlanView<'_> {
    /// Returns the change request. With `has_steps`, its appendix lists every step and command.
    pub(crate) fn change_request(&self, author_fields: &AuthorFields, has_steps: bool) -> String {
        // The commands are entered days later, when the current context may be a different one.
        let context = self.global.context.as_deref().or(self.review.cluster.context()).map(String::from);
        let global = GlobalOptions { context, ..self.global.clone() };
        PlanView { global: &global, ..*self }.document(author_fields, has_steps)
    }

    /// Completes a command that acts on the planned run.
    fn for_run(&self, command: &str) -> String {
        self.global.complete_before_run(command, self.args)
    }

    fn document(&self, author_fields: &AuthorFields, has_steps: bool) -> String {
        let mut page = MarkdownPage::default();
        let mut appendix = MarkdownPage::default();

        self.summary(&mut page, author_fields);
        self.open_points(&mut page, &mut appendix);
        if self.review.plan.has_work() {
            self.rehearsal(&mut page);
        }
        self.impact(&mut page, &mut appendix);
        if self.review.plan.has_work() {
            self.schedule(&mut page);
            self.procedure(&mut page);
            self.when_to_stop(&mut page, author_fields);
            self.backup(&mut page);
            self.rollback_options(&mut page);
            self.verification(&mut page);
        } else {
            page.paragraph(&sentence(super::nothing(self.review)));
        }

        if has_steps {
            appendix.heading("Steps");
            appendix.code(&self.steps());
        }
        if !appendix.text.is_empty() {
            page.paragraph(&format!("# Appendix\n\n{}", appendix.text));
        }
        page.text.trim_end().to_string()
    }

    /// Adds the title, and the table with the people, the risk and the main facts of the change.
    fn summary(&self, page: &mut MarkdownPage, author_fields: &AuthorFields) {
        let PlanReview { plan, session, cluster, forecast: Forecast { times, .. }, .. } = self.review;
        let title = match self.upgrade() {
            Some((now, new)) => format!("Kubernetes {now} to {new}"),
            None => plan.title.clone(),
        };
        page.paragraph(&format!("# {}: {}", literal(&cluster.short()), literal(&title)));
        if let Some(status) = self.status() {
            page.paragraph(&format!("Status: {}", prose(status)));
        }

        let reason = author_fields.reason.clone().or_else(|| self.end_of_support());
        let versions = ClusterSummary::of(&session.inventory);
        let (rating, risks) = self.risk();
        let risks: Vec<String> = risks.iter().map(|risk| sentence(risk)).collect();
        page.facts(&[
            ("ticket", or_blank(author_fields.ticket.as_deref())),
            ("owner", or_blank(author_fields.owner.as_deref())),
            ("approver", or_blank(author_fields.approver.as_deref())),
            ("on call", or_blank(author_fields.on_call.as_deref())),
            ("reason", or_blank(reason.as_deref())),
            ("risk", format!("**{rating}**. {}", risks.join(" "))),
            ("preflight", prose(&self.review.issues.verdict())),
            ("duration", times.as_ref().map(|times| times.with_range()).unwrap_or_default()),
            ("cluster", literal(&cluster.with_size(&session.inventory))),
            (
                "versions",
                if versions.has_versions() { literal(&versions.to_string()) } else { String::new() },
            ),
            ("excluded", literal(&session.inventory.excluded.join(", "))),
            ("only", literal(&session.inventory.only.join(", "))),
            ("parameters", literal(&plan::params(plan))),
            ("per-step overrides", literal(&plan::own_values(plan).join("; "))),
            ("hooks", literal(&self.hooks().join(", "))),
            ("tables", prose(&Tables::in_use().notes().join("; "))),
            ("plan hash", self.review.hash().to_string()),
        ]);
    }

    /// Returns the usual reason for an upgrade to a new minor version.
    fn end_of_support(&self) -> Option<String> {
        let (now, new) = self.upgrade()?;
        if now.minor() >= new.minor() || !now.vendor.is_empty() {
            return None;
        }

        let day = release::end_of_support(now.minor())?;
        Some(format!("Kubernetes {} stops receiving security fixes after {day}.", now.minor()))
    }

    /// Adds the blockers, the warnings and the accepted findings. Long lists of workloads continue in the appendix.
    fn open_points(&self, page: &mut MarkdownPage, appendix: &mut MarkdownPage) {
        let issues = &self.review.issues;
        let warnings = issues.warnings();
        // The warnings are sorted by their topic, the most urgent one first.
        let (urgent, others) = warnings.split_at(warnings.partition_point(|why| why.topic < Topic::Check));

        let mut points = Vec::new();
        for blocker in &issues.blockers() {
            points.push(format!("**blocks the run** {}", open_point(blocker, appendix)));
        }
        for warning in urgent {
            points.push(open_point(warning, appendix));
        }
        if let Some(outage) = impact::single_replicas(self.review) {
            points.push(prose(&outage.line()));
        }
        points.extend(self.accepted().map(|line| literal(&line)));
        // The other notes are in the sections on the rehearsal and the impact.
        for note in issues.notes(|kind| matches!(kind, NoteKind::General | NoteKind::SafetyRules)) {
            points.push(prose(&note));
        }
        points.extend(others.iter().map(|why| prose(&why.line())));

        page.heading("Open issues");
        if points.is_empty() {
            page.paragraph("None found.");
        } else {
            page.list(&points);
        }
    }

    /// Adds the result of the plan's rehearsal, and the command for a rehearsal with faults.
    fn rehearsal(&self, page: &mut MarkdownPage) {
        let rehearsed = &self.review.rehearsed;
        let has_findings =
            self.review.issues.is_blocked() || self.review.issues.has_source(&IssueSource::Rehearsal);
        let result = if !rehearsed.has_run {
            "kup has not rehearsed this plan."
        } else if has_findings {
            "These steps were rehearsed on a small simulated cluster; the findings are listed under Open issues."
        } else {
            "These steps violated no safety rules on a small simulated cluster."
        };
        let notes: String = rehearsed.notes.iter().map(|note| format!("Note: {}. ", prose(note))).collect();
        page.paragraph(&format!(
            "**Rehearsal:** {result} {notes}To rehearse on a copy of the cluster with injected faults:"
        ));

        let options = RunOptions {
            hosts: None,
            no_cluster: false,
            approval_codes: false,
            fault: Vec::new(),
            seed: None,
            ..self.args.clone()
        };
        page.code(&options.with_exact_version().command("rehearse", self.global));
    }

    /// Adds the table of the workloads that lose pods, and the other interruptions.
    fn impact(&self, page: &mut MarkdownPage, appendix: &mut MarkdownPage) {
        let drains = &self.review.forecast.drains;
        let all = &drains.workloads;
        // The worst ones come first.
        let stopping = all.iter().rposition(|workload| workload.at_worst == 0).map_or(0, |last| last + 1);
        let (first, more) = all.split_at(stopping.clamp(WORKLOADS_SHOWN, MOST_WORKLOADS).min(all.len()));
        let (more, unlisted) = more.split_at(MOST_WORKLOADS.min(more.len()));

        let mut notes = Vec::new();
        page.heading("Impact");
        if !first.is_empty() {
            impact_table(page, first);
            let caveat = "The times in the last column are estimates. kup picks the node order during the run, so \
                          give workload owners the full change window";
            notes.push(caveat.to_string());
        }
        if !more.is_empty() {
            appendix.heading("More workloads");
            impact_table(appendix, more);
            notes.push(format!("the appendix lists {}", count(more.len(), "more workload")));
        }
        notes.extend(impact::count_of_rest(unlisted).map(|rest| format!("{rest}; {COMPLETE_LIST}")));
        notes.extend(impact::chosen_losses(self.review));
        notes.extend(interruptions(self.review));
        notes.extend(drains.order.as_ref().map(order_line));
        if notes.is_empty() {
            page.paragraph("No disruption is expected.");
        } else {
            page.list(&notes.iter().map(|note| sentence(note)).collect::<Vec<String>>());
        }
    }

    /// Adds the windows, the duration and the expected end, if the plan has an estimate.
    fn schedule(&self, page: &mut MarkdownPage) {
        let PlanReview { plan, cluster, forecast: Forecast { times, .. }, .. } = self.review;
        let Some(times) = times else { return };

        let parts = times.parts().map(|parts| format!(": {parts}")).unwrap_or_default();
        let stages = times.stages.iter().map(|stage| format!("{} {}", stage.name, stage.takes.text()));
        let mut rows = vec![
            ("window", prose(&windows(self.review))),
            ("duration", times.with_range() + &parts),
            ("stages", literal(&Vec::from_iter(stages).join("; "))),
        ];
        if let Some(asks) = plan.approval_count() {
            rows.push(("approvals", format!("the run {asks}; it waits for each approval")));
        }
        if let Some(clock) = &times.in_windows {
            let at_worst = clock.ends_at_worst.as_deref().unwrap_or("unknown");
            let closes = "kup finishes the nodes in progress. The rest wait for the next window.";
            rows.push(("expected end", clock.ends.clone()));
            rows.push(("worst-case end", at_worst.to_string()));
            rows.push(("if the window closes", closes.to_string()));
            if cluster.simulated {
                rows.push(("dates", "based on the simulated clock".to_string()));
            }
        }
        page.heading("Schedule");
        page.facts(&rows);

        let mut explanation = prose(&times.explanation());
        if let Some(text) = times.not_included() {
            explanation += &format!(" {}", sentence(&text));
        }
        page.paragraph(&explanation);
    }

    fn procedure(&self, page: &mut MarkdownPage) {
        let mut nodes = Vec::new();
        for (kind, names) in node_kinds::all(self.review) {
            nodes.push(format!("**{kind}** {}", literal(&names)));
        }
        let updates = node_kinds::os_updates(&self.review.plan, node_kinds::MOST_UPDATES);
        nodes.extend(updates.iter().map(|line| literal(line)));
        page.heading("Procedure");
        if !nodes.is_empty() {
            page.list(&nodes);
        }

        for (number, phase) in (1..).zip(procedure::phases(self.review)) {
            page.text += &format!("**{number}. {}**\n", literal(&phase.name));
            page.list(&phase.items.iter().map(procedure_item).collect::<Vec<String>>());
        }

        let mut text = self.counts() + ".";
        if !self.review.own_steps.is_empty() {
            let extras = prose(&self.review.own_steps.join(", "));
            text +=
                &format!(" In addition to the upstream procedure, kup {extras}. See `kup doc how-it-works`.");
        }
        if self.review.plan.params.get("graceful_shutdown") == Some(&Value::Bool(true)) {
            text += " `graceful_shutdown` adds API server flags that remain after the run.";
        }
        let args = &self.args.clone().with_exact_version();
        page.paragraph(&format!("{text} To list every step and command:"));
        page.code(&(args.command("plan", self.global) + " --steps"));

        page.paragraph(
            "The command below runs only the reviewed plan, and fails if the steps have changed or the \
             forecast has gotten worse. It tolerates two differences: an outage in the table may last up \
             to twice as long, because a pod can be evicted more than once, and a workload with several \
             replicas may always have one pod or 25% of its pods unavailable.",
        );
        page.code(&PlanView { args, ..*self }.run_command());
    }

    fn when_to_stop(&self, page: &mut MarkdownPage, author_fields: &AuthorFields) {
        let stops: Vec<String> =
            safeguards::stops(&self.review.plan).iter().map(|text| prose(text)).collect();
        page.heading("When to stop");
        page.list(&stops);

        let who = match author_fields.owner.as_ref().or(author_fields.on_call.as_ref()) {
            Some(name) => literal(name),
            None => "The owner".to_string(),
        };
        page.paragraph(&format!(
            "Pause the run yourself if a workload has fewer ready pods than forecast above. {who} then \
             decides whether to continue or roll back."
        ));
        page.commands(&[
            ("show progress, downtime so far, and what to do next", self.for_run("kup status")),
            ("pause once the running steps finish", self.for_run("kup pause")),
            ("continue", self.for_run("kup resume")),
        ]);
    }

    fn backup(&self, page: &mut MarkdownPage) {
        page.heading("Backup");
        let Some(backup) = self.afterwards().backup() else {
            return page.paragraph("The run does not save an etcd snapshot on the machine that runs kup.");
        };

        page.paragraph(&format!(
            "The run saves an etcd snapshot to this file on the machine that runs kup. `{RUN}` is the run \
             ID, as shown by `kup runs`. The snapshot contains all Secrets, but no volume data."
        ));
        page.code(&backup.file);

        let warning = "Restore it only if cluster objects have been lost. The API is down during the restore, and all writes since the snapshot are lost";
        match &backup.restore {
            Some(command) => {
                page.paragraph(&format!("{warning}. If no API server is reachable, the command below also needs a hosts file and `--no-cluster`; see `kup doc maintain`."));
                page.code(command);
            }
            None => page.paragraph(&format!(
                "{warning}. kup cannot generate the restore command for this snapshot: {BLANK}"
            )),
        }
    }

    /// Adds the way back from each phase of the run, and from the loss of a control plane node.
    fn rollback_options(&self, page: &mut MarkdownPage) {
        page.heading("Rollback");
        let phases = self.afterwards().phases();
        for phase in &phases {
            let when = sentence(&phase.when);
            let loses =
                if phase.loses.is_empty() { "Nothing is lost.".to_string() } else { sentence(&phase.loses) };
            match &phase.command {
                Some(command) => {
                    let permits = phase
                        .permissions
                        .iter()
                        .map(|all| format!(" As in the upgrade, kup will {}.", literal(all)));
                    let permits: String = permits.collect();
                    page.paragraph(&format!("**{when}** It takes {}. {loses}{permits}", phase.takes));
                    page.code(&if phase.is_new_run { command.clone() } else { self.for_run(command) });
                }
                None => page.paragraph(&format!("**{when}** Rollback is not possible. {loses}")),
            }
        }

        if phases.iter().any(|phase| phase.is_new_run) {
            let extensions = if self.review.plan.attachments.is_empty() {
                ""
            } else {
                " They include your extensions only through `--with` or `--values`."
            };
            page.paragraph(&format!(
                "The `kup run` commands start a new run.{extensions} Nodes to be downgraded may be \
                 NotReady, but must be reachable; exclude a dead worker with `--without NODE`. If the \
                 upgrade is paused, abort it first:"
            ));
            page.code(&self.for_run("kup abort --why 'rolling back'"));
        }

        if let Some(replace) = self.afterwards().replacement() {
            page.paragraph(
                "**If a control plane node is lost.** Do not restart any other control plane node. If you \
                 can, bring the machine back up and resume the run. Otherwise, replace it with the \
                 command below and start the upgrade again. After that, only the workers can be \
                 downgraded, because the new node has no manifests from the old version.",
            );
            page.code(&replace);
        }
    }

    fn verification(&self, page: &mut MarkdownPage) {
        let verifications = safeguards::verifications(&self.review.plan);
        page.heading("Verification");
        page.list(&verifications.iter().map(|text| prose(text)).collect::<Vec<String>>());

        page.paragraph("After the change:");
        let mut commands = vec![
            ("must report `done` with no exceptions", self.for_run("kup status")),
            ("save a report for the ticket", self.for_run("kup report") + " > report.html"),
        ];
        if let Some(command) = self.afterwards().validation() {
            commands.push(("check health, versions, DNS and workloads again", command));
        }
        page.commands(&commands);
    }
}

/// Escapes what the author has given, or leaves a place to fill in.
fn or_blank(text: Option<&str>) -> String {
    text.map_or(BLANK.to_string(), literal)
}

fn impact_table(page: &mut MarkdownPage, workloads: &[WorkloadImpact]) {
    let rows: Vec<[String; 4]> =
        workloads.iter().map(|workload| impact::row(workload).map(|cell| literal(&cell))).collect();
    page.table(impact::COLUMNS, &rows);
}

fn procedure_item(item: &procedure::ProcedureItem) -> String {
    let mut text = literal(&item.text);
    for line in &item.below {
        text += &format!("\n  - {}", literal(line));
    }
    text
}

/// Describes a warning as an item of a list, with the entries that stand out. The appendix gets the others.
fn open_point(warning: &PlanIssue, appendix: &mut MarkdownPage) -> String {
    let mut point = prose(&PlanIssue { entries: Vec::new(), ..warning.clone() }.line());
    for line in warning.entry_lines(MOST_WORKLOADS) {
        point += &format!("\n  - {}", prose(&line));
    }

    if warning.entries.iter().any(|entry| !entry.stands_out) {
        appendix.heading(&prose(&format!("{}: {}", warning.about, warning.text)));
        appendix.list(&Vec::from_iter(impact::entry_lines(warning).iter().map(|line| prose(line))));
    }
    point
}

/// Describes the maintenance windows: for which stages they are, and when they open or close.
fn windows(review: &PlanReview) -> String {
    let now = seconds(review.session.ports.clock.wall());
    let mut stages_of: IndexMap<String, IndexSet<String>> = IndexMap::new();
    for (gate, window) in review.plan.needed_windows() {
        let stages = stages_of.entry(window).or_default();
        // The key of a gate begins with its stage.
        let stage = review.plan.gate_key(gate).split('/').next().unwrap_or_default();
        if !stage.is_empty() {
            stages.insert(stage.to_string());
        }
    }
    if stages_of.is_empty() {
        return "none; changes start immediately".to_string();
    }

    let mut all = Vec::new();
    for (window, stages) in stages_of {
        let mut text = window.clone();
        if !stages.is_empty() {
            text += &format!(" for {}", Vec::from_iter(stages).join(", "));
        }
        if let Some(change) = next_change(&window, now) {
            text += &format!(", {change}");
        }
        all.push(text);
    }
    all.join("; ")
}

/// Returns when a window opens or closes next, if it ever does.
fn next_change(window: &str, now: i64) -> Option<String> {
    let window = MaintenanceWindow::parse(window).ok()?;
    let state = window.at(now);
    if state.until == i64::MAX {
        return None;
    }

    let word = if state.open { "closes" } else { "opens" };
    Some(format!("{word} {}", window.local_time(state.until)))
}
