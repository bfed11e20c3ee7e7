//! The words for the notices of operations.

use dsl::diagnostic::Diagnostic;
use dsl::source::Sources;
use dsl::wording::and_more;
use operations::wording::first_of;
use operations::{Notice, NoticeListener, one_line, printable};
use stdlib::tables::Tables;

use crate::report::diagnostics::{draw, explanation, first_code};
use crate::style::{OutputStyle, RED, RESET, YELLOW};
use crate::terminal::console::Console;

impl NoticeListener for Console {
    /// Prints a notice of an operation in words.
    #[expect(clippy::too_many_lines, reason = "one arm for each notice")]
    fn notice(&self, notice: Notice<'_>) {
        match notice {
            Notice::Error(error) => self.error(error),
            Notice::Diagnostics { sources, found } => self.diagnostics(sources, found),

            Notice::Tables(tables) => self.tables(tables),
            Notice::StoredTableUnusable { why } => {
                self.warn_always(&format!("{why}; the run continues with this kup's data tables"))
            }
            Notice::SnapshotLost { path } => {
                self.warn_always(&one_line(&format!("the run's snapshot {path} is missing or has changed")))
            }
            Notice::TablesChanged => {
                self.note("the data tables have changed; the run keeps the ones it started with")
            }

            Notice::LastRunIsSimulated { real_run, cluster } => {
                self.note(&format!("this run is simulated; the last real run is {real_run} on {cluster}"))
            }
            Notice::SimulatedRunIgnored { run } => self.note(&format!(
                "the newer run {run} is simulated, so kup shows the unfinished real run"
            )),
            Notice::RemoteRun(text) => self.note(text),
            Notice::EarlierRun { run, title, subject } => {
                self.note(&format!("the last run that changes {subject} is {run} ({title})"))
            }
            Notice::DamagedRunIgnored { run } => self.warn_always(&format!(
                "the newer run {run} has an empty or damaged journal, so kup uses the previous run"
            )),
            Notice::UnreadableRunIgnored(error) | Notice::RunOnOtherCluster(error) => {
                self.warn_always(&error.message)
            }
            Notice::ClusterUnverified { cluster } => self.warn_always(&format!(
                "the selected context is unreachable, so kup cannot verify that it is the run's cluster, {cluster}"
            )),
            Notice::UnreadableRunKept { run } => {
                self.say(&format!("{}: cannot be read, so it was kept", printable(run)))
            }

            Notice::WaitsForSecrets { why } => self.alarm(&one_line(why)),
            Notice::RequestIgnored { why } => {
                self.alarm(&format!("ignored a command from another machine: {}", one_line(why)))
            }
            Notice::RequestKept => {
                self.say("no kup process is executing this run; the next `kup run --key` will apply this request")
            }

            Notice::SlowChecks(text) => self.waiting(&format!("checking the cluster: {}", one_line(text))),
            Notice::SshWarning { text } => self.warn(text),
            Notice::PasswordNeeded { nodes } => self.alarm(&self.layout().wrap(
                "",
                &format!(
                    "sudo requires a password on {}. In a script, use `--sudo-password 'env(NAME)'`.",
                    one_line(&first_of(nodes))
                ),
            )),
            Notice::WrongPassword => self.alarm("sudo rejected the password, try again"),

            Notice::UnusedAnswer { line } => {
                self.warn(&format!("the answer for `{line}` matches no command in the plan"))
            }
            Notice::MissedFault { why } => self.warn(why),
            Notice::SimulatedCrash => {
                self.end_run();
                self.alarm("the simulated machine running kup crashed (F42); continue with `kup resume`")
            }
            Notice::RealRunWouldStop(error) => self.warn(&format!(
                "on real machines, kup would stop here: {}; {}",
                error.message,
                error.hints.join("; ")
            )),
            Notice::RebuildFailed { step, why, others } => self.alarm(&rebuild_failed(step, why, others)),
            Notice::BrokenLaw { sentence } => {
                self.alarm(&format!("{RED}safety rule violated{RESET}: {}", one_line(sentence)))
            }

            Notice::Leftovers { lines, command, is_over } => {
                for line in lines {
                    self.warn_always(&format!("left behind: {line}"));
                }
                match command {
                    Some(command) if is_over => self.next(command),
                    Some(command) => {
                        self.note(&one_line(&format!("to clean up leftovers after this run: {command}")));
                    }
                    None => {}
                }
            }

            Notice::Reconnecting { cluster } => self.say(&format!("cluster: {cluster}")),
            Notice::StoredOptionsUsed { options } => {
                self.note(&one_line(&format!("using the run's options: {}", options.join(" "))))
            }
            Notice::StoredOptionsMissing { run, options } => self.warn_always(&format!(
                "run {run} used {}; kup does not reuse options stored by another machine",
                options.join(", ")
            )),
            Notice::NewAddress { node, address } => {
                self.note(&one_line(&format!("{node} has a new address: {address}")))
            }

            Notice::LaterRun { text } => self.warn_always(&format!("since this run started, {text}")),
            Notice::LaterRunsUnknown { why } => {
                self.warn_always(&format!("cannot check the cluster for later runs from other machines: {why}"))
            }
            Notice::SkewUnknown { why } => {
                self.warn_always(&one_line(&format!("rolling back without a version skew check: {why}")))
            }

            Notice::WaitsForLock { why } => self.say(&one_line(why)),
            Notice::LockLost { to } => {
                self.alarm(&format!("the cluster lock was taken over by {}", printable(to)))
            }
            Notice::ApprovalCode { code, question, key } => self.alarm(&format!(
                "{YELLOW}code {code}{RESET} approves: {} ({})",
                one_line(question),
                one_line(key)
            )),

            Notice::LogsIncomplete { why } => {
                self.warn(&format!("this run's logs are incomplete: {why}"))
            }
            Notice::NoSocketForRun { why } => {
                self.say(&format!("other kup commands cannot control this run: {why}"))
            }
            Notice::NoSocketForPause { why } => {
                self.say(&format!("other commands cannot reach this process: {why}"))
            }

            Notice::TelemetryFailed { why } => self.warn(&format!("OpenTelemetry: {why}")),
            Notice::SimulationDoesNotNotify => {
                self.say("the cluster is simulated, so no alerts are silenced and no owners are notified")
            }
            Notice::NotSilenced { node, why } => {
                self.warn_always(&format!("could not silence alerts for {node}: {why}"))
            }
            Notice::UnknownOwner { namespace, annotation, owner } => self.warn_always(&format!(
                "`{annotation}` on namespace {namespace} is `{owner}`, but the `--notify` file defines no such owner"
            )),
            Notice::OwnersNotNotified { namespace, why } => {
                self.warn_always(&format!("the owners of namespace {namespace} were not notified: {why}"))
            }
            Notice::OwnersNotFound { node, why } => {
                self.warn_always(&format!("the owners of the pods on {node} were not notified: {why}"))
            }

            Notice::NoWindowParameter => self
                .warn("the playbook has no `window` parameter, so a run continues after its window closes"),
            Notice::ExtensionsExcluded(paths) => {
                let names = Vec::from_iter(paths.iter().map(|path| path.display().to_string())).join(", ");
                self.note(&format!("the values file's extensions do not fit this playbook, so it runs without them: {names}"))
            }
            Notice::PatchMayBeOld { why } | Notice::AcceptanceExpired(why) => self.warn_always(why),
            Notice::ReleasesUnreadable { file, why } => {
                self.warn_always(&format!("cannot read `{file}` from `releases`: {why}"))
            }

            Notice::GateWritten { file, version } => {
                self.say(&format!("wrote `open = \"{version}\"` to `{}`; commit it", file.display()))
            }
            Notice::ClusterBusy { cluster } => self.say(&format!("{cluster} is waiting: another kup process is working on it")),
            Notice::JobsUnknown => self.note(
                "no kubeconfig found, so use these manifests only for new Jobs: reapplying them would \
                 close open waves",
            ),
            Notice::CredentialInManifests { name, variable } => self.warn(&format!(
                "the manifests contain `set.{name}` in plain text; read it from a Secret with `jobs.env.{variable}` instead"
            )),
            Notice::NoVolumeForSnapshots => self.note(
                "the playbook takes snapshots, but `jobs.snapshots` sets no volume for them, so a check \
                 will block every cluster; see `kup doc fleets`",
            ),
            Notice::NoCredentials { namespace, clusters } => {
                self.note(&format!("namespace `{namespace}` has no Secret for {}", clusters.join(", ")))
            }
        }
    }
}

fn rebuild_failed(step: &str, why: &str, others: usize) -> String {
    let step = one_line(step);
    let why = one_line(why);
    let more = and_more(1 + others, 1).map(|more| format!(", {more}")).unwrap_or_default();
    format!(
        "{YELLOW}warning{RESET}: the simulated cluster was rebuilt from the journal, but `{step}` failed on replay{more}: {why}\n  the replay's timing or the playbook's files differ from the run's; \
         revert any edits, or run the playbook from the start"
    )
}

impl Console {
    /// Prints diagnostics, and the command that explains the first one.
    pub(crate) fn diagnostics(&self, sources: &Sources, found: &[Diagnostic]) {
        if let Some(code) = first_code(found) {
            self.alarm(&self.drawn(sources, found));
            self.say(&explanation(code));
        }
    }

    /// Returns diagnostics as text. Their sentences wrap at a terminal, and the quoted lines stay as they are.
    pub(crate) fn drawn(&self, sources: &Sources, found: &[Diagnostic]) -> String {
        let text = draw(sources, found);
        if self.style != OutputStyle::Human {
            return text;
        }

        let layout = self.layout();
        let mut lines = Vec::new();
        for line in text.split('\n') {
            lines.push(if line.contains('|') { line.to_string() } else { layout.line(line) });
        }
        lines.join("\n")
    }

    /// Names the tables that are not built in, and warns of the files that are too old.
    pub(crate) fn tables(&self, tables: &Tables) {
        for note in tables.notes() {
            self.note(&one_line(&note));
        }
        for unused in &tables.unused {
            self.warn_always(unused);
        }
    }
}
