//! A plan as a change request in Markdown: what a board needs for its decision, what the person on call needs in the night, and an
//! appendix with each step.

use dsl::value::Value;
use dsl::window::Window;
use engine::plan;
use indexmap::{IndexMap, IndexSet};
use operations::options::RunOptions;
use operations::plan::checks::drains::order_line;
use operations::plan::laws;
use operations::plan::planning::Planned;
use operations::plan::reasons::{Reason, Topic};
use operations::plan::way_back::RUN;
use operations::plan::windows::seconds;
use operations::wording::count;
use stdlib::drain_forecast::Impact;

use super::impact::{self, interruptions};
use super::markdown::{Page, literal, prose, sentence};
use super::{PlanView, accepted, node_kinds, safeguards};

/// How many applications the request has before its appendix. Those that stop are never in the appendix.
const APPLICATIONS_SHOWN: usize = 15;

/// Stands in the place of something that only the user knows.
const BLANK: &str = "(fill in)";

/// The parts of a change request that only its author knows.
pub(crate) struct People {
    pub(crate) ticket: Option<String>,
    pub(crate) owner: Option<String>,
    pub(crate) approver: Option<String>,
    pub(crate) on_call: Option<String>,
    pub(crate) reason: Option<String>,
}

impl PlanView<'_> {
    /// Returns the change request.
    pub(crate) fn change_request(&self, people: &People) -> String {
        let mut page = Page::default();
        let mut appendix = Page::default();

        self.summary(&mut page, people);
        self.open_points(&mut page, &mut appendix);
        if self.planned.plan.has_work() {
            self.rehearsal(&mut page);
        }
        self.impact(&mut page, &mut appendix);
        if self.planned.plan.has_work() {
            self.schedule(&mut page);
            self.procedure(&mut page);
            self.when_to_stop(&mut page, people);
            self.backup(&mut page);
            self.ways_back(&mut page);
            self.verification(&mut page);
        } else {
            page.paragraph(&sentence(super::nothing(self.planned)));
        }

        self.details(&mut appendix);
        format!("{}# Appendix\n\n{}", page.text, appendix.text.trim_end())
    }

    /// Adds the title, and the table with the people, the risk and the main facts of the change.
    fn summary(&self, page: &mut Page, people: &People) {
        let Planned { plan, session, cluster, times, .. } = self.planned;
        let title = match self.upgrade() {
            Some((now, new)) => format!("Kubernetes {now} to {new}"),
            None => plan.title.clone(),
        };
        page.paragraph(&format!("# {}: {}", literal(&cluster.short()), literal(&title)));
        if let Some(status) = self.status() {
            page.paragraph(&format!("Status: {}", prose(status)));
        }

        let reason = people.reason.clone().or_else(|| self.end_of_support());
        let (rating, risks) = self.risk();
        let risks: Vec<String> = risks.iter().map(|risk| sentence(risk)).collect();
        page.facts(&[
            ("ticket", or_blank(people.ticket.as_deref())),
            ("owner", or_blank(people.owner.as_deref())),
            ("approver", or_blank(people.approver.as_deref())),
            ("on call", or_blank(people.on_call.as_deref())),
            ("reason", or_blank(reason.as_deref())),
            ("risk", format!("**{rating}**. {}", risks.join(" "))),
            ("preflight", prose(&self.verdict.text())),
            ("duration", times.as_ref().map(|times| times.with_range()).unwrap_or_default()),
            ("cluster", literal(&cluster.with_size(&session.inventory))),
            ("left out", literal(&session.inventory.excluded.join(", "))),
            ("only", literal(&session.inventory.only.join(", "))),
            ("parameters", literal(&plan::params(plan))),
            ("values for some steps", literal(&plan::own_values(plan).join("; "))),
            ("tables", prose(&stdlib::tables::Tables::in_use().notes().join("; "))),
        ]);
    }

    /// Returns the usual reason for an upgrade to a new minor version.
    fn end_of_support(&self) -> Option<String> {
        let (now, new) = self.upgrade()?;
        if now.minor() >= new.minor() || !now.vendor.is_empty() {
            return None;
        }

        let day = stdlib::release::end_of_support(now.minor())?;
        Some(format!("Kubernetes {} gets no security fixes after {day}.", now.minor()))
    }

    /// Adds the blockers, the warnings and the accepted findings. Long lists of applications continue in the appendix.
    fn open_points(&self, page: &mut Page, appendix: &mut Page) {
        let plan = &self.planned.plan;
        let warnings = &self.verdict.warnings;
        // The warnings are sorted by their topic, the most urgent one first.
        let (urgent, others) = warnings.split_at(warnings.partition_point(|why| why.topic < Topic::Check));

        let mut points = Vec::new();
        for blocker in &self.verdict.blockers {
            points.push(format!("**forbids the run** {}", open_point(blocker, appendix)));
        }
        for warning in urgent {
            points.push(open_point(warning, appendix));
        }
        if let Some(outage) = impact::single_replicas(self.planned) {
            points.push(prose(&outage.line()));
        }
        for finding in &plan.accepted {
            points.push(literal(&accepted(finding)));
        }
        for note in laws::notes(plan, &self.request.sources) {
            points.push(prose(&note));
        }
        points.extend(others.iter().map(|why| prose(&why.line())));

        page.heading("Open points");
        if points.is_empty() {
            page.paragraph("kup has found none.");
        } else {
            page.list(&points);
        }
    }

    /// Adds the result of the plan's rehearsal, and the command for a rehearsal with faults.
    fn rehearsal(&self, page: &mut Page) {
        let Planned { rehearsed, is_rehearsed, .. } = self.planned;
        let has_findings = self.verdict.is_blocked() || !rehearsed.warnings.is_empty();
        let result = if !is_rehearsed {
            "kup has not rehearsed this plan."
        } else if has_findings {
            "kup has rehearsed these steps on a small simulated cluster; the open points have its findings."
        } else {
            "On a small simulated cluster, these steps broke no safety rule."
        };
        let notes: String = rehearsed.notes.iter().map(|note| sentence(note) + " ").collect();
        page.paragraph(&format!(
            "**Rehearsal:** {result} {notes}To rehearse on a copy of the cluster, with faults:"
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

    /// Adds the table of the applications that lose pods, and the other interruptions.
    fn impact(&self, page: &mut Page, appendix: &mut Page) {
        let drains = &self.planned.drains;
        let all = &drains.applications;
        // The worst ones come first. Each one that can stop is on the page, however many there are.
        let stopping = all.iter().rposition(|app| app.at_worst == 0).map_or(0, |last| last + 1);
        let (first, more) = all.split_at(stopping.max(APPLICATIONS_SHOWN).min(all.len()));

        page.heading("Impact");
        if !first.is_empty() {
            impact_table(page, first);
            page.paragraph(
                "The last column is the likely time. kup chooses the next node during the run, so tell the owners of an \
                 application the whole time of the change.",
            );
        }
        if !more.is_empty() {
            appendix.heading("More applications");
            impact_table(appendix, more);
        }

        let mut notes = Vec::new();
        if !more.is_empty() {
            notes.push(format!("the appendix has {}", count(more.len(), "more application")));
        }
        notes.extend(impact::chosen_losses(self.planned));
        notes.extend(interruptions(self.planned));
        notes.extend(drains.order.as_ref().map(order_line));
        if notes.is_empty() {
            page.paragraph("kup knows of no interruption.");
        } else {
            page.list(&notes.iter().map(|note| sentence(note)).collect::<Vec<String>>());
        }
    }

    /// Adds the windows, the duration and the expected end, if the plan has an estimate.
    fn schedule(&self, page: &mut Page) {
        let Planned { plan, times, cluster, .. } = self.planned;
        let Some(times) = times else { return };

        let mut rows = vec![
            ("window", prose(&windows(self.planned))),
            ("duration", times.with_range()),
            ("of this", times.parts().unwrap_or_default()),
        ];
        if let Some(asks) = plan.approval_count() {
            rows.push(("approvals", format!("the run {asks}, and waits for the answer")));
        }
        if let Some(clock) = &times.in_windows {
            let at_worst = clock.ends_at_worst.as_deref().unwrap_or("unknown");
            let closes =
                "kup finishes the nodes that it has begun. The others wait until the window opens again.";
            rows.push(("expected end", clock.ends.clone()));
            rows.push(("end in the worst case", at_worst.to_string()));
            rows.push(("if the window closes", closes.to_string()));
            if cluster.simulated {
                rows.push(("dates", "those of the simulated cluster".to_string()));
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

    fn procedure(&self, page: &mut Page) {
        let kinds: Vec<String> =
            node_kinds::all(self.planned, self.is_shipped()).iter().map(kind_item).collect();
        page.heading("Procedure");
        page.list(&kinds);
        let extras = self.planned.own_steps();
        if !extras.is_empty() {
            let extras = prose(&extras.join(", "));
            page.paragraph(&format!(
                "Beyond the Kubernetes documentation, kup {extras}: `kup doc control-plane-steps`."
            ));
        }
        if self.planned.plan.params.get("smooth") == Some(&Value::Bool(true)) {
            page.paragraph(
                "`smooth` adds flags to the API servers, which stay after the run: `kup doc control-plane`.",
            );
        }

        page.paragraph(&format!(
            "{}. This command runs only the reviewed plan. It refuses if the steps have changed, or if the forecast has become worse. It tolerates two differences. An outage in the table may last twice as long, because chance decides how often a pod moves. And an application with several replicas may always lack one pod, or a quarter of them:",
            self.counts()
        ));
        page.code(&PlanView { args: &self.args.clone().with_exact_version(), ..*self }.run_command());
    }

    fn when_to_stop(&self, page: &mut Page, people: &People) {
        let stops: Vec<String> =
            safeguards::stops(&self.planned.plan).iter().map(|text| prose(text)).collect();
        page.heading("When to stop");
        page.list(&stops);

        let who = match people.owner.as_ref().or(people.on_call.as_ref()) {
            Some(name) => literal(name),
            None => "The owner".to_string(),
        };
        page.paragraph(&format!(
            "Also pause if an application has fewer ready pods than this request says. {who} then decides whether to continue or to go back."
        ));
        page.commands(&[
            ("show the progress, the harm so far, and the next command", self.global.complete("kup status")),
            ("let running steps finish, and start no new ones", self.global.complete("kup pause")),
            ("continue", self.global.complete("kup resume")),
        ]);
    }

    fn backup(&self, page: &mut Page) {
        page.heading("Backup");
        let Some(backup) = self.afterwards().backup() else {
            return page.paragraph("The run saves no snapshot of etcd on the machine that runs kup.");
        };

        page.paragraph(&format!(
            "The run saves etcd in this file, on the machine that runs kup. `{RUN}` is the ID of the run, which `kup runs` shows. \
             The file has all Secrets, but not the data in volumes."
        ));
        page.code(&backup.file);

        let warning = "Restore it only if objects of the cluster are lost. The API is down meanwhile, and all later writes are lost";
        match &backup.restore {
            Some(command) => {
                page.paragraph(&format!("{warning}:"));
                page.code(command);
                page.paragraph("If no API server answers, this command also needs a hosts file and `--no-cluster`: `kup doc maintain`.");
            }
            None => {
                page.paragraph(&format!("{warning}. kup cannot write the command for this snapshot: {BLANK}"))
            }
        }
    }

    /// Adds the way back from each phase of the run, and from the loss of a control plane node.
    fn ways_back(&self, page: &mut Page) {
        page.heading("Way back");
        let phases = self.afterwards().phases();
        for phase in &phases {
            let when = sentence(&phase.when);
            let loses =
                if phase.loses.is_empty() { "Nothing is lost.".to_string() } else { sentence(&phase.loses) };
            match &phase.command {
                Some(command) => {
                    page.paragraph(&format!("**{when}** It takes {}. {loses}", phase.takes));
                    page.code(command);
                }
                None => page.paragraph(&format!("**{when}** There is no way back. {loses}")),
            }
        }

        if phases.iter().any(|phase| phase.is_new_run) {
            let extensions = if self.planned.plan.attachments.is_empty() {
                ""
            } else {
                " They do not have the steps of your extensions."
            };
            page.paragraph(&format!(
                "The commands with `kup run` start a new run, which needs Ready nodes; `--without NODE` leaves a broken worker out.{extensions} \
                 If the upgrade is paused, end it first:"
            ));
            page.code(&self.global.complete("kup abort --why 'going back'"));
        }

        if let Some(replace) = self.afterwards().replacement() {
            page.paragraph(
                "**If a control plane node is lost.** Do not restart another one. Start its machine again if you can, and enter \
                 `kup resume`. Otherwise replace it with this command, and start the upgrade again. After that, only the workers \
                 can go back, because the new node has no manifests of the old version.",
            );
            page.code(&replace);
        }
    }

    fn verification(&self, page: &mut Page) {
        let verifications = safeguards::verifications(&self.planned.plan, self.has_overlap());
        page.heading("Verification");
        page.list(&verifications.iter().map(|text| prose(text)).collect::<Vec<String>>());

        page.paragraph("On the morning after:");
        let mut commands = vec![
            ("it must say `done`, and name no exception", self.global.complete("kup status")),
            ("the record for the ticket", self.global.complete("kup report") + " > report.html"),
        ];
        if let Some(command) = self.afterwards().validation() {
            commands.push(("check health, versions, DNS and workloads again", command));
        }
        page.commands(&commands);
    }

    fn details(&self, appendix: &mut Page) {
        if let Some(times) = &self.planned.times {
            let mut rows = Vec::new();
            for stage in &times.stages {
                rows.push([literal(&stage.name), literal(&stage.nodes), literal(&stage.takes.text())]);
            }
            appendix.heading("Stages");
            appendix.table(["stage", "nodes", "takes"], &rows);
        }

        appendix.heading("Steps");
        appendix.paragraph(&format!("The SHA-256 of the plan is {}.", self.planned.hash()));
        appendix.code(&self.steps());
    }
}

/// Escapes what the author has given, or leaves a place to fill in.
fn or_blank(text: Option<&str>) -> String {
    text.map_or(BLANK.to_string(), literal)
}

fn impact_table(page: &mut Page, apps: &[Impact]) {
    let rows: Vec<[String; 4]> = apps.iter().map(|app| impact::row(app).map(|cell| literal(&cell))).collect();
    page.table(impact::COLUMNS, &rows);
}

/// Describes a kind of node as an item of a list, with its order and its steps below it.
fn kind_item(kind: &node_kinds::NodeKind) -> String {
    let mut item = format!("**{}** {}", kind.name, literal(&kind.nodes)).trim_end().to_string();
    let steps = format!("steps: {}", kind.steps.join("; "));
    for line in kind.order.iter().chain([&steps]) {
        item += &format!("\n  - {}", literal(line));
    }
    item
}

/// Describes a warning as an item of a list, with the entries that stand out. The appendix gets all entries, if there are more.
fn open_point(warning: &Reason, appendix: &mut Page) -> String {
    let mut point = prose(&Reason { entries: Vec::new(), ..warning.clone() }.line());
    for line in warning.entry_lines(usize::MAX) {
        point += &format!("\n  - {}", prose(&line));
    }

    if warning.entries.iter().any(|entry| !entry.stands_out) {
        appendix.heading(&prose(&format!("{}: {}", warning.about, warning.text)));
        appendix.list(&warning.entries.iter().map(|entry| prose(&entry.line())).collect::<Vec<String>>());
    }
    point
}

/// Describes the maintenance windows: for which stages they are, and when they open or close.
fn windows(planned: &Planned) -> String {
    let now = seconds(planned.session.ports.clock.wall());
    let mut stages_of: IndexMap<String, IndexSet<String>> = IndexMap::new();
    for (gate, window) in planned.plan.needed_windows() {
        let stages = stages_of.entry(window).or_default();
        // The key of a gate begins with its stage.
        let stage = planned.plan.gate_key(gate).split('/').next().unwrap_or_default();
        if !stage.is_empty() {
            stages.insert(stage.to_string());
        }
    }
    if stages_of.is_empty() {
        return "none, so changes start at once".to_string();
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
    let window = Window::parse(window).ok()?;
    let state = window.at(now);
    if state.until == i64::MAX {
        return None;
    }

    let word = if state.open { "closes" } else { "opens" };
    Some(format!("{word} {}", window.local_time(state.until)))
}
