//! The command line, as clap reads it.

mod approved;
mod plan;
mod run;

use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::Resettable::Reset;
use clap::{Arg, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use operations::options::{GlobalOptions, RunOptions};
use operations::{Context, Exit};

use self::approved::ApprovedPlan;
pub(crate) use self::plan::PlanForm;
pub(crate) use self::run::{RunArgs, VERSION_OR_FILE};

/// The file of a fleet, if no other one is named.
pub(crate) const FLEET: &str = "fleet.toml";

/// Upgrade Kubernetes clusters, with a check at every step.
#[derive(Debug, Parser)]
#[command(name = "kup", version, after_help = Exit::table(), max_term_width = 100)]
pub(crate) struct Args {
    /// Options of every command.
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    /// The command.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Reads the number of an option. Such an option needs `allow_negative_numbers`, or clap reads `-4` as another option.
fn whole_number<N: FromStr>(text: &str) -> Result<N, &'static str> {
    text.parse().map_err(|_| "expected a non-negative integer")
}

/// Options of every command.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// When to use color; auto enables it on a terminal unless NO_COLOR is set.
    #[arg(long, global = true, value_enum, default_value_t = ColorMode::Auto, value_name = "WHEN")]
    pub(crate) color: ColorMode,
    /// Print one line per event; the default when stdout is not a terminal.
    #[arg(long, global = true)]
    pub(crate) plain: bool,
    /// Print one JSON object per line; see `kup doc json`.
    #[arg(long, global = true, conflicts_with = "plain")]
    pub(crate) json: bool,
    /// Print only errors and requested data.
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,
    /// Print every step of a run with its full result.
    #[arg(long, short, global = true, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// Select the cluster with a values file.
    // `RunArgs` has the same option with another description, and clap fills in both.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) values: Option<PathBuf>,
    /// Path to the kubeconfig [default: $KUBECONFIG or ~/.kube/config].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use [default: the current context].
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Path to an SSH config file [default: your SSH config].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ssh_config: Option<PathBuf>,
    /// Prompt once for the nodes' sudo password; see `kup doc ssh`.
    #[arg(long, global = true, conflicts_with = "sudo_password")]
    pub(crate) ask_sudo_password: bool,
    /// Read the sudo password from `env(NAME)`, `file(PATH)` or `command(LINE)`.
    #[arg(long, global = true, value_name = "PLACE")]
    pub(crate) sudo_password: Option<String>,
    /// Config file for Alertmanager silences and notifications to pod owners; see `kup doc monitoring` [default: $KUP_NOTIFY].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) notify: Option<PathBuf>,
    /// Directory in which runs are stored [default: $KUP_STATE_DIR, $XDG_STATE_HOME/kup or ~/.local/state/kup].
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) state_dir: Option<PathBuf>,
    /// Store the run in Secrets in this namespace, so any machine can access it; see `kup doc automation`.
    #[arg(long, global = true, value_name = "NAMESPACE")]
    pub(crate) journal: Option<String>,
    /// The options that the values file has given.
    #[arg(skip)]
    pub(crate) named: Option<operations::options::connection::NamedOptions>,
}

impl GlobalArgs {
    /// Returns the options for the operations of a command.
    pub(crate) fn options(&self, command: &Command) -> GlobalOptions {
        GlobalOptions {
            kubeconfig: self.kubeconfig.clone(),
            context: self.context.clone(),
            ssh_config: self.ssh_config.clone(),
            ask_sudo_password: self.ask_sudo_password,
            sudo_password: self.sudo_password.clone(),
            notify: self.notify.clone(),
            state_dir: self.state_dir.clone(),
            journal: self.journal.clone(),
            values: self.values.clone(),
            named: self.named.clone(),
            cluster: command.cluster(),
        }
    }
}

/// When to color the output. The members have no comments, because clap would print them.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum ColorMode {
    #[default]
    Auto,
    Always,
    Never,
}

/// A command with its options.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Upgrade the cluster, or list the available versions.
    Upgrade(UpgradeArgs),
    /// Convert an Ansible inventory to a hosts file.
    Hosts(HostsArgs),
    /// Create a playbook and its test from a template.
    New(NewArgs),
    /// Check playbooks for errors, without a cluster.
    Check(CheckArgs),
    /// Scan manifests for removed APIs; exits with 4 if any are found.
    CheckApis {
        /// YAML or JSON files, or directories; `-` reads stdin.
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Kubernetes version to check against, e.g. v1.37 [default: the latest known to kup].
        #[arg(long, visible_alias = "target", value_name = "VERSION")]
        to: Option<String>,
    },
    /// Format playbooks.
    Fmt {
        /// Playbooks or directories; `-` formats stdin to stdout.
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Print a diff instead of writing; exits with 2 if a file is not formatted.
        #[arg(long)]
        check: bool,
    },
    /// Run playbook tests on simulated clusters; exits with 2 on failure.
    Test {
        /// Files or directories [default: the current directory].
        #[arg(value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Library directory, where `use lib/x` finds `lib/x.kup`. Can be repeated.
        #[arg(long, value_name = "DIR")]
        path: Vec<PathBuf>,
        /// Add an extension, e.g. `std/ceph` or your own file. Can be repeated.
        #[arg(long, value_name = "FILE")]
        with: Vec<PathBuf>,
        /// Overwrite expected plans with the actual ones.
        #[arg(long)]
        update: bool,
    },
    /// Preview an upgrade or playbook without changing anything.
    Plan {
        /// The version or the playbook, the cluster and the parameters.
        #[command(flatten)]
        args: RunArgs,
        /// How the plan is shown.
        #[command(flatten)]
        form: PlanForm,
        /// Reject a playbook that runs its own commands during planning, such as `unless=`.
        #[arg(long)]
        untrusted: bool,
    },
    /// Simulate an upgrade or playbook on a copy of the cluster, with injected faults.
    Rehearse(RehearseArgs),
    /// Export the cluster, without Secrets, for use with `--sim`.
    Capture {
        /// Anonymize all names, e.g. for a bug report.
        #[arg(long)]
        anonymous: bool,
        /// Export a simulated cluster.
        #[arg(long, value_name = "SHAPE")]
        sim: Option<String>,
    },
    /// Run a playbook.
    Run(RunCommandArgs),
    /// Continue a paused or interrupted run.
    Resume(ResumeArgs),
    /// Roll back a run or a single node.
    Rollback {
        /// Run ID [default: the latest run].
        run: Option<String>,
        /// Roll back only this node's latest changes, as far as possible, then pause the run.
        #[arg(long, value_name = "NODE", conflicts_with = "unreachable")]
        node: Option<String>,
        /// Undo only this manifest or chart step, test the cluster, then pause the run.
        #[arg(long, value_name = "STEP", conflicts_with_all = ["node", "unreachable"])]
        step: Option<String>,
        /// Reason to record in the journal and report.
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
        /// Start even if this node is unreachable; undoing its steps may fail.
        #[arg(long, value_name = "NODE")]
        unreachable: Vec<String>,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Give a pending approval and continue the run.
    Approve(ApproveArgs),
    /// Pause a run once its running steps finish.
    Pause {
        /// Run ID [default: the latest run].
        run: Option<String>,
        /// Reason to record in the journal and report.
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Abort a run once its running steps finish, without rolling back.
    Abort {
        /// Run ID [default: the latest run].
        run: Option<String>,
        /// Reason to record in the journal and report.
        #[arg(long, value_name = "TEXT")]
        why: String,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Skip a step of a run.
    Skip {
        /// Step key or its suffix, e.g. `workers/w1/drain`.
        step: String,
        /// Run ID [default: the latest run].
        run: Option<String>,
        /// Reason to record in the journal and report.
        #[arg(long, value_name = "TEXT")]
        why: String,
    },
    /// Retry a failed step now, and continue the run if it is paused.
    Retry {
        /// Step key or its suffix, e.g. `workers/w1/drain`.
        step: String,
        /// Run ID [default: the latest run].
        run: Option<String>,
        /// Reason to record in the journal and report.
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Take over a run from a lost machine once its lock expires.
    Takeover {
        /// Run ID [default: the latest run].
        run: Option<String>,
        /// Take the lock immediately, giving a reason; the kup process that holds it must no longer be running.
        #[arg(long, value_name = "WHY")]
        force: Option<String>,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Show a run's progress and what to do next.
    Status {
        /// Run ID [default: the latest run].
        run: Option<String>,
    },
    /// Explain why a run or node is waiting or has failed.
    Why {
        /// A run, a node, or both: `kup why`, `kup why w2`, `kup why RUN w2`.
        #[arg(value_name = "RUN NODE", num_args = 0..=2)]
        words: Vec<String>,
    },
    /// Print a run's commands and their full output.
    Logs {
        /// A run, a node, or both: `kup logs`, `kup logs w2`, `kup logs RUN w2`.
        #[arg(value_name = "RUN NODE", num_args = 0..=2)]
        words: Vec<String>,
        /// Stream the log until the run pauses or finishes.
        #[arg(long, short)]
        follow: bool,
    },
    /// Save an HTML report of a run.
    Report {
        /// Run ID [default: the latest run].
        run: Option<String>,
    },
    /// Stream a run's events until it stops.
    Watch {
        /// Run ID [default: the latest run].
        run: Option<String>,
        /// Serve a live status page on localhost.
        #[arg(long, conflicts_with = "json")]
        web: bool,
        /// Port for the status page [default: any free port].
        #[arg(long, value_name = "NUMBER", requires = "web")]
        port: Option<u16>,
    },
    /// Print the events in a run's journal.
    Show {
        /// Run ID [default: the latest run].
        run: Option<String>,
    },
    /// List, prune, export and import runs.
    Runs {
        /// The action [default: list the runs, newest last].
        #[command(subcommand)]
        action: Option<RunsAction>,
    },
    /// Upgrade multiple clusters in waves; see `kup doc fleets`.
    Fleet {
        /// The action.
        #[command(subcommand)]
        action: FleetAction,
    },
    /// Vendor a package from Git into lib/ and pin it in kup.lock.
    Add {
        /// Repository URL with a tag, branch or commit; `URL//DIR@TAG` selects a subdirectory.
        #[arg(value_name = "URL@TAG")]
        source: String,
        /// Directory name under lib/ [default: the last part of the URL].
        #[arg(long)]
        name: Option<String>,
    },
    /// Update packages, after showing how their files and your plans change.
    Update(UpdateArgs),
    /// Remove a package from lib/ and kup.lock.
    Remove {
        /// Package name.
        name: String,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// List or update the data tables, such as known bad releases.
    Tables {
        /// Directory or `URL@TAG` with newer tables to copy into lib/tables.
        source: Option<String>,
        /// Export the built-in tables to a directory.
        #[arg(long, value_name = "DIR", conflicts_with = "source")]
        write: Option<PathBuf>,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Read or search the manual.
    Doc {
        /// A page, e.g. `troubleshooting`; a playbook, e.g. `std/kubeadm-minor`; a module, e.g. `std/kubeadm`;
        /// a verb, e.g. `drain`; or words to search for.
        #[arg(value_name = "TOPIC")]
        words: Vec<String>,
        /// Print the source of the module or page.
        #[arg(long)]
        source: bool,
        /// Write the manual as HTML to a directory.
        #[arg(long, value_name = "DIR", conflicts_with_all = ["words", "source", "json"])]
        site: Option<PathBuf>,
    },
    /// Print the RBAC and sudo permissions for an upgrade or playbook.
    #[command(mut_args(for_rbac))]
    Rbac {
        /// The version or the playbook, the cluster and the parameters.
        #[command(flatten)]
        args: RunArgs,
        /// User to grant the permissions to.
        #[arg(long, default_value = "kup")]
        user: String,
    },
    /// Explain an error code, or list all codes.
    Explain {
        /// Error code, e.g. K0203.
        code: Option<String>,
    },
    /// Generate shell completions; see `kup doc getting-started`.
    Completion {
        /// Shell to generate completions for.
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Write man pages to a directory.
    Man {
        /// Output directory, e.g. /usr/local/share/man/man1.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Start the language server on stdio.
    Lsp {
        /// Ignored; some editors pass it.
        #[arg(long, hide = true)]
        stdio: bool,
    },
    /// Start a read-only MCP server for AI agents on stdio.
    Mcp {
        /// SSH destination for nodes, e.g. `ubuntu@InternalIP`.
        #[arg(long, value_name = "DESTINATION", conflicts_with = "no_cluster")]
        ssh: Option<String>,
        /// Hosts file to use for plans; see `kup doc hosts`.
        #[arg(long, value_name = "FILE")]
        hosts: Option<PathBuf>,
        /// Plan with only the hosts file, without a kubeconfig.
        #[arg(long, requires = "hosts")]
        no_cluster: bool,
        /// Library directory, where `use lib/x` finds `lib/x.kup`. Can be repeated.
        #[arg(long, value_name = "DIR")]
        path: Vec<PathBuf>,
    },
}

impl Command {
    /// Chooses the cluster of a `--sim` without a shape, so that all messages and proposed commands name it.
    pub(crate) fn choose_shape(&mut self, cx: &Context) {
        match self {
            Command::Plan { args, .. }
            | Command::Rbac { args, .. }
            | Command::Rehearse(RehearseArgs { run: args, .. }) => args.choose_shape(cx, None),
            Command::Run(run) | Command::Upgrade(UpgradeArgs { run, .. }) => {
                run.args.choose_shape(cx, run.key.as_deref());
            }
            _ => {}
        }
    }

    /// Returns the options that choose the cluster of a new run, if the command has them.
    fn cluster(&self) -> String {
        match self {
            Command::Plan { args, .. }
            | Command::Rbac { args, .. }
            | Command::Rehearse(RehearseArgs { run: args, .. }) => args.options().cluster(),
            Command::Run(run) | Command::Upgrade(UpgradeArgs { run, .. }) => run.args.options().cluster(),
            Command::Capture { sim, .. } => {
                RunOptions { sim: sim.clone(), ..RunOptions::default() }.cluster()
            }
            _ => String::new(),
        }
    }
}

/// The options of `kup upgrade`.
#[derive(Debug, clap::Args)]
#[command(mut_args(for_upgrade))]
pub(crate) struct UpgradeArgs {
    /// Only show the plan, like `kup plan`.
    #[arg(long, conflicts_with_all = ["plan", "key"])]
    pub(crate) dry_run: bool,
    /// How the plan is shown.
    #[command(flatten)]
    pub(crate) form: PlanForm,
    /// The options of `kup run`.
    #[command(flatten)]
    pub(crate) run: RunCommandArgs,
}

impl UpgradeArgs {
    /// Returns whether an option asks for more than the list of versions.
    pub(crate) fn needs_version(&self) -> bool {
        self.run.yes || self.form.is_set() || self.run.key.is_some() || self.run.plan.is_some()
    }
}

/// Adapts an option of `kup run` to `kup upgrade`, which chooses the playbook by the cluster.
fn for_upgrade(arg: Arg) -> Arg {
    let version = "Target version: v1.37.4, or v1.37 for its latest usable patch";
    match arg.get_id().as_str() {
        "file" => arg.required_unless_present(Reset).value_name("VERSION").help(version),
        "target" | "path" | "no_cluster" => arg.hide(true),
        "steps" | "diff" | "markdown" | "downloads" => arg.conflicts_with_all(["plan", "key"]),
        _ => arg,
    }
}

/// Hides the options that do not affect permissions. `kup rbac` still accepts them, so that a command line can be reused.
fn for_rbac(arg: Arg) -> Arg {
    let is_relevant = ["file", "with", "path", "sim", "hosts", "user"].contains(&arg.get_id().as_str());
    arg.hide(!is_relevant)
}

/// The options of `kup hosts`.
#[derive(Debug, clap::Args)]
pub(crate) struct HostsArgs {
    /// INI or YAML file, directory, or `ansible-inventory --list` output; `-` reads stdin.
    pub(crate) inventory: PathBuf,
    /// Write the inventory's bastion and key settings to a new file for `--ssh-config`.
    #[arg(long, value_name = "FILE")]
    pub(crate) write_ssh_config: Option<PathBuf>,
    /// Set a variable for all hosts, e.g. ansible_user=ops. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Vec<String>,
    /// Name each host after the cluster node with the same address.
    #[arg(long)]
    pub(crate) match_nodes: bool,
    /// Include hosts that are not in a cluster group.
    #[arg(long)]
    pub(crate) all: bool,
}

/// The options of `kup run`.
#[derive(Debug, clap::Args)]
pub(crate) struct RunCommandArgs {
    /// The version or the playbook, the cluster and the parameters.
    #[command(flatten)]
    pub(crate) args: RunArgs,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Run only the approved plan, and fail if the steps changed or the forecast got worse. `kup plan --verbose` prints the value.
    #[arg(long, value_name = "VALUE")]
    pub(crate) plan: Option<ApprovedPlan>,
    /// Idempotency key for the run. Repeating the command continues the run or reports its result.
    #[arg(long, value_name = "NAME")]
    pub(crate) key: Option<String>,
    /// If the run pauses, wait for a command such as `kup approve` or `kup resume` instead of exiting.
    #[arg(long, requires = "key")]
    pub(crate) stay: bool,
}

/// The options of `kup resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct ResumeArgs {
    /// Run ID [default: the latest run].
    pub(crate) run: Option<String>,
    /// Exclude a worker or pool from the rest of the run. Can be repeated.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub(crate) without: Vec<String>,
    /// Change a setting for the rest of the run, e.g. `drain_timeout=1h`. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = operations::options::read_setting)]
    pub(crate) set: Vec<String>,
    /// Accept a finding from a failed check, e.g. `disk-space@w3`. Can be repeated.
    #[arg(long, value_name = "FINDING")]
    pub(crate) accept: Vec<String>,
    /// Reason to record in the journal and report. Give one for all findings, or one per finding.
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Vec<String>,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub(crate) yes: bool,
}

/// The options of `kup approve`.
#[derive(Debug, clap::Args)]
pub(crate) struct ApproveArgs {
    /// Run ID [default: the latest run, after confirmation].
    pub(crate) run: Option<String>,
    /// Give only the approval with this code, as printed by `kup run --approval-codes`.
    #[arg(long)]
    pub(crate) code: Option<String>,
    /// Reason to record in the journal and report.
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,
    /// Not necessary: kup does not ask if the run is named.
    #[arg(long, short, hide = true)]
    pub(crate) yes: bool,
}

/// The options of `kup new`.
#[derive(Debug, clap::Args)]
pub(crate) struct NewArgs {
    /// File to create; never overwrites an existing one.
    #[arg(default_value = "playbook.kup")]
    pub(crate) file: PathBuf,
    /// Add your own steps to the built-in upgrade. Recommended for most users.
    #[arg(long, group = "of_cluster")]
    pub(crate) extension: bool,
    /// Start from a full kubeadm minor upgrade.
    #[arg(long, group = "of_cluster")]
    pub(crate) upgrade: bool,
    /// Start from an OS package update of the workers.
    #[arg(long, group = "of_cluster")]
    pub(crate) patch: bool,
    /// Also write a hosts file with this SSH destination, e.g. `ops@InternalIP`.
    #[arg(long, value_name = "DESTINATION", requires = "of_cluster")]
    pub(crate) ssh: Option<String>,
    /// Start from a service restart on this non-Kubernetes host, e.g. `ops@web1`. Can be repeated.
    #[arg(long, value_name = "DESTINATION", conflicts_with = "of_cluster")]
    pub(crate) host: Vec<String>,
}

/// The options of `kup check`.
#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Playbooks to check; `-` reads stdin.
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Library directory, where `use lib/x` finds `lib/x.kup`. Can be repeated.
    #[arg(long, value_name = "DIR")]
    pub(crate) path: Vec<PathBuf>,
    /// Add an extension, e.g. `std/ceph` or your own file. Can be repeated.
    #[arg(long, value_name = "FILE")]
    pub(crate) with: Vec<PathBuf>,
    /// Treat warnings as errors.
    #[arg(long, value_parser = ["warnings"], value_name = "WHAT")]
    pub(crate) deny: Option<String>,
    /// Apply unambiguous fixes and list the changes.
    #[arg(long)]
    pub(crate) fix: bool,
    /// Print diagnostics as CI annotations.
    #[arg(long, value_parser = ["github"], value_name = "CI", conflicts_with = "json")]
    pub(crate) output: Option<String>,
}

/// The options of `kup rehearse`.
#[derive(Debug, clap::Args)]
#[command(mut_args(for_rehearsal))]
pub(crate) struct RehearseArgs {
    /// The version or the playbook, the cluster and the parameters.
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// Number of rehearsals with faults; each uses a different seed.
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    #[arg(value_parser = whole_number::<u64>, allow_negative_numbers = true)]
    pub(crate) seeds: u64,
    /// Number of faults per rehearsal [default: one or two].
    #[arg(long, value_name = "NUMBER", value_enum)]
    pub(crate) faults: Option<FaultCount>,
}

/// The number of faults in a rehearsal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FaultCount {
    #[value(name = "none")]
    Zero,
    One,
    Two,
}

impl FaultCount {
    pub(crate) fn number(self) -> u64 {
        match self {
            FaultCount::Zero => 0,
            FaultCount::One => 1,
            FaultCount::Two => 2,
        }
    }
}

/// Adapts an option of `kup run` to `kup rehearse`, which always simulates, and chooses the faults itself.
fn for_rehearsal(arg: Arg) -> Arg {
    let shape = "A file from `kup capture`, or CONTROL_PLANES+WORKERS@VERSION [default: a copy of the current cluster]";
    match arg.get_id().as_str() {
        "sim" => arg.help(shape),
        "seed" => {
            arg.requires(Reset).conflicts_with("seeds").help("Replay only the rehearsal with this seed")
        }
        "answer" => arg.requires(Reset),
        "hosts" | "no_cluster" | "fault" | "approval_codes" => {
            arg.hide(true).conflicts_with_all(["file", "sim", "values"])
        }
        _ => arg,
    }
}

/// Actions on stored runs.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum RunsAction {
    /// Delete the oldest finished runs.
    Prune {
        /// Number of finished runs to keep.
        #[arg(long, value_name = "NUMBER", default_value_t = 20)]
        #[arg(value_parser = whole_number::<usize>, allow_negative_numbers = true)]
        keep: usize,
    },
    /// Export a run to a file, so another machine can take it over.
    Pack {
        /// Run ID.
        run: String,
        /// File to create; never overwrites an existing one.
        file: PathBuf,
    },
    /// Import a packed run.
    Unpack {
        /// File created by `kup runs pack`.
        file: PathBuf,
    },
    /// Clear a simulated node's faults and restart what is down.
    Repair {
        /// Node name.
        node: String,
        /// Run ID [default: the latest run].
        run: Option<String>,
    },
}

/// Actions on fleets.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum FleetAction {
    /// Plan every cluster without changing anything.
    Plan {
        /// Fleet file.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
        /// Override a setting for all clusters. Can be repeated.
        #[arg(long, value_name = "NAME=VALUE", value_parser = operations::options::run::read_setting)]
        set: Vec<String>,
    },
    /// Start or continue the waves from this machine.
    Run {
        /// Fleet file.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
        /// Override a setting for all clusters. Can be repeated.
        #[arg(long, value_name = "NAME=VALUE", value_parser = operations::options::run::read_setting)]
        set: Vec<String>,
        /// Retry a cluster whose run was rolled back. Can be repeated.
        #[arg(long, value_name = "CLUSTER")]
        again: Vec<String>,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Reconcile the clusters with the fleet file; idempotent, for cron and CI.
    Apply {
        /// Fleet file.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
        /// Override a setting for all clusters. Can be repeated.
        #[arg(long, value_name = "NAME=VALUE", value_parser = operations::options::run::read_setting)]
        set: Vec<String>,
        /// Retry a cluster whose run was rolled back. Can be repeated.
        #[arg(long, value_name = "CLUSTER")]
        again: Vec<String>,
        /// Has no effect, because this command never asks.
        #[arg(long, short, hide = true)]
        yes: bool,
    },
    /// Show each wave's progress and what to do next.
    Status {
        /// Fleet file.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
        /// Print metrics in the Prometheus text format.
        #[arg(long, conflicts_with = "json")]
        metrics: bool,
    },
    /// Allow a closed wave to start once the previous wave is done.
    Open {
        /// Wave name.
        wave: String,
        /// Fleet file.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
    },
    /// Print one Job per wave, to run on a management cluster.
    Manifests {
        /// Fleet file.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
    },
}

/// The options of `kup update`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    /// Packages to update [default: all]. Without `@TAG`, a version tag moves to the latest version, and a branch to its latest commit.
    #[arg(value_name = "NAME@TAG")]
    pub(crate) packages: Vec<String>,
    /// Only show what would change.
    #[arg(long, conflicts_with_all = ["yes", "accept", "restore"])]
    pub(crate) dry_run: bool,
    /// Record local changes to lib/ in kup.lock; works offline.
    #[arg(long, conflicts_with = "restore")]
    pub(crate) accept: bool,
    /// Discard local changes to lib/ and fetch the locked commit again.
    #[arg(long)]
    pub(crate) restore: bool,
    /// Library directory, where `use lib/x` finds `lib/x.kup`. Can be repeated.
    #[arg(long, value_name = "DIR")]
    pub(crate) path: Vec<PathBuf>,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub(crate) yes: bool,
}

#[cfg(test)]
mod tests;
