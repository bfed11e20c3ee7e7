//! A plan as a change request in Markdown: what a board needs for its decision, what the person on call needs in the night, and an
//! appendix with each step.

use dsl::value::Value;
use dsl::window::Window;
use engine::plan;
use indexmap::{IndexMap, IndexSet};
use operations::options::RunOptions;
use operations::plan::planning::Planned;
use operations::plan::reasons::{Reason, Topic, most_urgent};
use operations::plan::way_back::RUN;
use operations::plan::windows::seconds;
use operations::plan::{drain_problems, laws};
use operations::wording::count;
use stdlib::drain_forecast::Impact;

use super::impact::{self, interruptions};
use super::markdown::{Page, literal, prose, sentence};
use super::review::accepted;
use super::{PlanView, node_kinds, safeguards};

/// How many warnings of checks the request has before its appendix. Pauses and losses of data are never in the appendix.
const WARNINGS_SHOWN: usize = 8;

/// The same for applications. Those that stop are never in the appendix.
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

    fn summary(&self, page: &mut Page, people: &People) {
        let Planned { plan, session, cluster, times, .. } = self.planned;
        let title =
            self.upgrade().map_or(plan.title.clone(), |(now, new)| format!("Kubernetes {now} to {new}"));
        page.paragraph(&format!("# {}: {}", literal(&cluster.short()), literal(&title)));
        self.status().into_iter().for_each(|status| page.paragraph(&format!("Status: {}", prose(status))));
        let given = |text: &Option<String>| text.as_deref().map_or(BLANK.to_string(), literal);
        let (rating, reasons) = self.risk();
        let reasons: Vec<String> = reasons.iter().map(|reason| sentence(reason)).collect();
        page.facts(&[
            ("ticket", given(&people.ticket)),
            ("owner", given(&people.owner)),
            ("approver", given(&people.approver)),
            ("on call", given(&people.on_call)),
            ("reason", given(&people.reason.clone().or_else(|| self.end_of_support()))),
            ("risk", format!("**{rating}**. {}", reasons.join(" "))),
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
        let (now, _) =
            self.upgrade().filter(|(now, new)| now.minor() < new.minor() && now.vendor.is_empty())?;
        let day = stdlib::release::end_of_support(now.minor())?;
        Some(format!("Kubernetes {} gets no security fixes after {day}.", now.minor()))
    }

    fn open_points(&self, page: &mut Page, appendix: &mut Page) {
        let Planned { plan, rehearsed, is_rehearsed, .. } = self.planned;
        let verdict = self.verdict;
        let blockers = verdict.blockers.iter();
        let mut points: Vec<String> =
            blockers.map(|why| format!("**forbids the run** {}", open_point(why, appendix))).collect();
        let (first, others) =
            verdict.warnings.split_at(verdict.warnings.partition_point(|why| why.topic < Topic::Check));
        points.extend(first.iter().map(|why| open_point(why, appendix)));
        points.extend(impact::single_replicas(self.planned).map(|why| prose(&why.line())));
        points.extend(plan.accepted.iter().map(|finding| literal(&accepted(finding))));
        points.extend(laws::notes(plan, &self.request.sources).iter().map(|note| prose(note)));

        let (shown, more) = most_urgent(others, WARNINGS_SHOWN);
        points.extend(shown.iter().map(|why| prose(&why.line())));
        let more: Vec<String> = more.iter().map(|why| prose(&why.line())).collect();
        if !more.is_empty() {
            points.push(format!("and {} more in the appendix", more.len()));
            appendix.heading("More open points");
            appendix.list(&more);
        }
        page.heading("Open points");
        match points.is_empty() {
            true => page.paragraph("kup has found none."),
            false => page.list(&points),
        }
        if !plan.has_work() {
            return;
        }
        let has_findings = verdict.is_blocked() || !rehearsed.warnings.is_empty();
        let result = match (is_rehearsed, has_findings) {
            (false, _) => "kup has not rehearsed this plan.",
            (true, true) => {
                "kup has rehearsed these steps on a small simulated cluster; the open points have its findings."
            }
            (true, false) => "On a small simulated cluster, these steps broke no safety rule.",
        };
        let notes: String = rehearsed.notes.iter().map(|note| sentence(note) + " ").collect();
        page.paragraph(&format!(
            "**Rehearsal:** {result} {notes}To rehearse on a copy of the cluster, with faults:"
        ));
        let options =
            RunOptions { hosts: None, no_cluster: false, approval_codes: false, ..self.args.clone() };
        page.code(&RunOptions { fault: Vec::new(), seed: None, ..options }.command("rehearse", self.global));
    }

    fn impact(&self, page: &mut Page, appendix: &mut Page) {
        let drains = &self.planned.drains;
        let table = |page: &mut Page, apps: &[Impact]| {
            let rows: Vec<[String; 4]> =
                apps.iter().map(|app| impact::row(app).map(|cell| literal(&cell))).collect();
            page.table(impact::COLUMNS, &rows);
        };
        page.heading("Impact");
        let stopping =
            drains.applications.iter().rposition(|app| app.at_worst == 0).map_or(0, |last| last + 1);
        let (first, more) =
            drains.applications.split_at(stopping.max(APPLICATIONS_SHOWN).min(drains.applications.len()));
        let mut notes = interruptions(self.planned);
        if !first.is_empty() {
            table(page, first);
            page.paragraph(
                "The last column is the likely time. kup chooses the next node during the run, so tell the owners of an \
                 application the whole time of the change.",
            );
        }
        if !more.is_empty() {
            notes.insert(0, format!("the appendix has {}", count(more.len(), "more application")));
            appendix.heading("More applications");
            table(appendix, more);
        }
        notes.extend(drains.order.as_ref().map(drain_problems::order_line));
        match notes.is_empty() {
            true => page.paragraph("kup knows of no interruption."),
            false => page.list(&notes.iter().map(|note| sentence(note)).collect::<Vec<String>>()),
        }
    }

    fn schedule(&self, page: &mut Page) {
        let Planned { plan, times, cluster, .. } = self.planned;
        let Some(times) = times else { return };
        let mut rows = vec![
            ("window", prose(&windows(self.planned))),
            ("duration", times.with_range()),
            ("of this", times.parts().unwrap_or_default()),
            (
                "approvals",
                plan.approval_count()
                    .map(|asks| format!("the run {asks}, and waits for the answer"))
                    .unwrap_or_default(),
            ),
        ];
        if let Some(clock) = &times.in_windows {
            let closes =
                "kup finishes the nodes that it has begun. The others wait until the window opens again.";
            rows.extend([
                ("expected end", clock.ends.clone()),
                (
                    "end in the worst case",
                    clock.ends_at_worst.clone().unwrap_or_else(|| "unknown".to_string()),
                ),
                ("if the window closes", closes.to_string()),
            ]);
            rows.extend(cluster.simulated.then(|| ("dates", "those of the simulated cluster".to_string())));
        }
        page.heading("Schedule");
        page.facts(&rows);
        let without = times.not_included().map(|text| format!(" {}", sentence(&text))).unwrap_or_default();
        page.paragraph(&format!("{}{without}", prose(&times.explanation())));
    }

    fn procedure(&self, page: &mut Page) {
        let describe = |kind: node_kinds::NodeKind| {
            let steps = format!("steps: {}", kind.steps.join("; "));
            let lines: String =
                kind.order.iter().chain([&steps]).map(|line| format!("\n  - {}", literal(line))).collect();
            format!("**{}** {}", kind.name, literal(&kind.nodes)).trim_end().to_string() + &lines
        };
        page.heading("Procedure");
        page.list(&node_kinds::all(self.planned).into_iter().map(describe).collect::<Vec<String>>());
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
        let who = people
            .owner
            .as_ref()
            .or(people.on_call.as_ref())
            .map_or("The owner".to_string(), |name| literal(name));
        page.heading("When to stop");
        page.list(
            &safeguards::stops(&self.planned.plan).iter().map(|text| prose(text)).collect::<Vec<String>>(),
        );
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
        page.heading("Verification");
        page.list(
            &safeguards::verifications(&self.planned.plan)
                .iter()
                .map(|text| prose(text))
                .collect::<Vec<String>>(),
        );
        page.paragraph("On the morning after:");
        let mut commands = vec![
            ("it must say `done`, and name no exception", self.global.complete("kup status")),
            ("the record for the ticket", self.global.complete("kup report") + " > report.html"),
        ];
        commands.extend(
            self.afterwards()
                .validation()
                .map(|command| ("check health, versions, DNS and workloads again", command)),
        );
        page.commands(&commands);
    }

    fn details(&self, appendix: &mut Page) {
        if let Some(times) = &self.planned.times {
            let rows = times
                .stages
                .iter()
                .map(|stage| [&stage.name, &stage.nodes, &stage.takes.text()].map(|cell| literal(cell)));
            appendix.heading("Stages");
            appendix.table(["stage", "nodes", "takes"], &rows.collect::<Vec<_>>());
        }
        appendix.heading("Steps");
        appendix.paragraph(&format!("The SHA-256 of the plan is {}.", self.planned.hash()));
        appendix.code(&self.steps());
    }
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
    let mut parts_of: IndexMap<String, IndexSet<String>> = IndexMap::new();
    for (gate, text) in planned.plan.needed_windows() {
        let stage = planned.plan.gate_key(gate).split('/').next().unwrap_or_default();
        parts_of.entry(text).or_default().insert(stage.to_string());
    }
    if parts_of.is_empty() {
        return "none, so changes start at once".to_string();
    }
    let describe = |(text, parts): (String, IndexSet<String>)| {
        let parts: Vec<String> = parts.into_iter().filter(|stage| !stage.is_empty()).collect();
        let parts = if parts.is_empty() { String::new() } else { format!(" for {}", parts.join(", ")) };
        let next = Window::parse(&text).ok().filter(|window| window.at(now).until < i64::MAX).map(|window| {
            let word = if window.at(now).open { "closes" } else { "opens" };
            format!(", {word} {}", window.local_time(window.at(now).until))
        });
        format!("{text}{parts}{}", next.unwrap_or_default())
    };
    parts_of.into_iter().map(describe).collect::<Vec<_>>().join("; ")
}
