//! `kup upgrade` without a version: makes a plan for the latest usable patch of each minor version, and prints the verdicts.

use dsl::value::Minor;
use dsl::written::WantedVersion;
use engine::params;
use jiff::civil::Date;
use operations::advice::before_run::CommandFix;
use operations::environment::Environment;
use operations::options::RunOptions;
use operations::plan::issue::PlanIssue;
use operations::plan::offers::{self, OpenOffer};
use operations::plan::params::today;
use operations::plan::request::RunRequest;
use operations::prepare::{Connection, Connector};
use operations::record::cluster_summary::ClusterSummary;
use operations::upgrade::cluster_kind::{ClusterKind, KnownCluster, read_cluster};
use operations::upgrade::target::{UpgradeTarget, must_be_supported, reachable_minors};
use operations::wording::count;
use operations::{Exit, Result, one_line};
use serde::Serialize;
use stdlib::release::{missing_release, support_ended};

use crate::cli::Cli;
use crate::cli::args::RunArgs;
use crate::report::plan::summary::cluster_heading;
use crate::report::typed_line;
use crate::run::findings::shows_summary;
use crate::style::{BOLD, GREEN, OutputStyle, RED, RESET, YELLOW};
use crate::terminal::Console;

/// The verdict of a version for which kup has no plan.
const NOT_CHECKED: &str = "not_checked";

/// A version that the cluster can reach. `docs/json.md` documents its fields.
#[derive(Serialize)]
struct VersionRow {
    version: String,
    /// The number of minor versions between the cluster and this version.
    minors: u32,
    playbook: Option<String>,
    /// The verdict of its plan, or `not_checked`.
    verdict: &'static str,
    /// The blockers and warnings of the upgrade, or the reason why it was not checked.
    reasons: Vec<String>,
    /// The last day of its support by the Kubernetes project, if this day is over.
    support_ended: Option<Date>,
    /// Whether it brings older nodes to the minor version that the control plane has reached.
    #[serde(skip)]
    catches_up: bool,
    #[serde(skip)]
    args: Option<RunOptions>,
    /// The options that settle all that blocks the upgrade. At a terminal, `kup upgrade` asks for them.
    #[serde(skip)]
    decisions: Vec<OpenOffer>,
    /// The duration of the upgrade.
    #[serde(skip)]
    takes: Option<String>,
}

/// Prints the versions that a cluster can reach. If kup cannot make plans, for example without ssh, it still prints them all.
pub(super) fn list(cli: &Cli, typed: &RunArgs) -> Result<Exit> {
    let args = &typed.options();
    let mut cluster = read_cluster(&cli.context, args)?;
    must_be_supported(&cluster)?;
    let mut connector = Connector::new(true);
    cluster.ask_about_all_minors(&cli.context, args, &mut connector)?;
    let cluster = &cluster;
    let console = cli.console;
    let environment = Environment::new(&cli.context, args)?;
    let mut rows: Vec<VersionRow> =
        reachable_minors(cluster).map(|minor| VersionRow::new(cluster, minor, typed)).collect();

    let support = support_text(support_ended(cluster.version.minor(), today()));
    let kind = format!(" ({}){support}", cluster.kind.name());
    let has_summary = shows_summary(console);
    if has_summary {
        console.result(&cluster_heading(console.layout(), &cluster.name, &cluster.inventory, &kind));
    } else {
        console.result_for_people(&format!("cluster: {}", cluster.name.with_size(&cluster.inventory)));
        let version =
            ClusterSummary::of(&cluster.inventory).if_mixed().unwrap_or_else(|| cluster.version.to_string());
        console.result_for_people(&format!("version: {version}{kind}"));
    }
    if rows.is_empty() {
        warn_of_old_tables(console);
        console.say("no newer version is known to kup; if one exists, pass it to `kup upgrade`");
        return Ok(Exit::Done);
    }
    if has_summary {
        console.result("");
    }

    let mut printed = 0;
    let checked = environment.block_on(async {
        let mut connection = connector.connect(&cli.context, &environment, args).await?;
        for row in &mut rows {
            console.waiting(&format!("  checking {}", row.version));
            row.check(&environment, &mut connection).await?;
            row.print(console);
            printed += 1;
        }
        Ok(connection.context.global)
    });
    // After an error, the other versions still get their rows.
    for row in &rows[printed..] {
        row.print(console);
    }
    if has_summary {
        console.result("");
    }

    warn_of_old_tables(console);
    if !support.is_empty() && [ClusterKind::Eks, ClusterKind::Gke, ClusterKind::Aks].contains(&cluster.kind) {
        console.note("these are upstream support dates; your provider may support a version for longer");
    }

    cluster.must_have_read(reachable_minors(cluster))?;
    let global = checked?;
    for row in rows {
        if row.minors > 1 || row.verdict == NOT_CHECKED {
            continue;
        }
        let Some(args) = row.args else { continue };
        if has_summary {
            // This command shows its plan, and asks.
            console.next(&args.command("run", &global));
            continue;
        }
        let decided = CommandFix::of_offers(&row.decisions).apply(&args);
        console.propose(&decided.label(&args), &decided.command("plan", &global));
    }
    Ok(Exit::Done)
}

/// Warns if the list may lack the newest release.
fn warn_of_old_tables(console: Console) {
    if let Some(why) = missing_release(today()) {
        console.warn(&format!("{why}; update kup, or update its data tables with `kup tables`"));
    }
}

/// Returns the end of the line of a version. It is empty while the version has support.
fn support_text(ended: Option<Date>) -> String {
    ended.map_or(String::new(), |day| format!("; {YELLOW}support ended on {day}{RESET}"))
}

impl VersionRow {
    fn new(cluster: &KnownCluster, minor: Minor, args: &RunArgs) -> VersionRow {
        let version = minor.to_string();
        let minors = minor.minor - cluster.version.minor;
        let mut row = VersionRow {
            version,
            minors,
            playbook: None,
            verdict: NOT_CHECKED,
            reasons: Vec::new(),
            support_ended: support_ended(minor, today()),
            catches_up: minors == 0 && cluster.versions().any(|version| version.minor() < minor),
            args: None,
            decisions: Vec::new(),
            takes: None,
        };

        let args = UpgradeTarget::choose(cluster, &WantedVersion::Minor(minor)).and_then(|target| {
            row.version = target.version.clone();
            row.playbook = Some(format!("std/{}", target.playbook.name));
            target.options(&args.upgrade(&target.version)?)
        });
        match args {
            Ok(args) => row.args = Some(args),
            Err(error) => row.reasons = [vec![error.message], error.hints].concat(),
        }
        row
    }

    /// Makes the plan, and keeps its verdict.
    async fn check(&mut self, environment: &Environment, connection: &mut Connection) -> Result<()> {
        let Some(args) = &self.args else { return Ok(()) };
        // All plans share one connection, and the hosts file can be a pipe.
        let mut request =
            RunRequest::read(&connection.context, &RunOptions { hosts: None, sim: None, ..args.clone() })?;
        request.environment = environment.clone();

        let given = request.given()?;
        let open = params::open(&request.program, &given);
        self.reasons.extend(open.map(|param| format!("add `--set {}=VALUE`: {}", param.name, param.doc)));
        if !self.reasons.is_empty() {
            return Ok(());
        }

        let review = connection.review(&request, &given).await?;
        self.decisions = offers::open(&review, &given);
        self.decisions.retain(|open| open.is_needed);
        self.takes = review.forecast.times.as_ref().map(|times| times.whole.text());

        let issues = &review.issues;
        let reasons = if issues.is_blocked() { issues.blockers() } else { issues.warnings() };
        self.reasons = reasons.iter().map(PlanIssue::line).collect();
        self.verdict = issues.verdict_word();
        Ok(())
    }

    fn print(&self, console: Console) {
        /// How many reasons a row shows. The plan has all of them.
        const SHOWN: usize = 3;
        if console.style == OutputStyle::Json {
            return console.result(&typed_line("upgrade_target", self));
        }

        let distance = match self.minors {
            0 if self.catches_up => "catch up".to_string(),
            0 => "patch".to_string(),
            minors => count(minors as usize, "minor"),
        };
        let verdict = match self.verdict {
            "not_ready" => format!("blocked by {}", count(self.reasons.len(), "issue")),
            "ready_with_warnings" => format!("ready with {}", count(self.reasons.len(), "warning")),
            word => word.replace('_', " "),
        };

        let support = support_text(self.support_ended);
        let head = format!("  {BOLD}{:<9}{RESET}  {distance:<8}  ", self.version);
        let layout = console.layout();
        let has_summary = shows_summary(console);
        let verdict = if has_summary { self.summary(&verdict) } else { verdict };
        console.result(&layout.wrap(&head, &format!("{verdict}{support}")));

        // Warnings are long, and most of them are the same for all versions.
        if self.is_ready() || (has_summary && !self.decisions.is_empty()) {
            return;
        }
        for reason in self.reasons.iter().take(SHOWN) {
            console.result(&layout.wrap("      ", &one_line(reason)));
        }
    }

    fn is_ready(&self) -> bool {
        matches!(self.verdict, "ready" | "ready_with_warnings")
    }

    /// Returns the verdict for a terminal, where a missing decision is only a question.
    fn summary(&self, verdict: &str) -> String {
        let takes = self.takes.as_ref().map(|takes| format!(", {takes}")).unwrap_or_default();
        match self.verdict {
            _ if !self.decisions.is_empty() => {
                format!("{YELLOW}ready after {}{RESET}{takes}", count(self.decisions.len(), "question"))
            }
            "ready" => format!("{GREEN}{verdict}{RESET}{takes}"),
            "ready_with_warnings" => format!("{YELLOW}{verdict}{RESET}{takes}"),
            NOT_CHECKED => verdict.to_string(),
            _ => format!("{RED}{verdict}{RESET}"),
        }
    }
}
