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
use operations::plan::reviewed::Reviewed;
use operations::{Context, Exit};

use self::approved::ApprovedPlan;
pub(crate) use self::plan::PlanForm;
pub(crate) use self::run::{RunArgs, VERSION_OR_FILE};

/// The file of a fleet, if no other one is named.
pub(crate) const FLEET: &str = "fleet.toml";

/// Upgrades Kubernetes clusters, and checks each step.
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
    text.parse().map_err(|_| "write a number of at least 0")
}

/// Options of every command.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// When to color the output; auto means on a terminal, unless NO_COLOR is set.
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, value_name = "WHEN")]
    pub(crate) color: Color,
    /// Prints one line for each event; the default if stdout is not a terminal.
    #[arg(long, global = true)]
    pub(crate) plain: bool,
    /// Prints one JSON object in each line; see `kup doc json`.
    #[arg(long, global = true, conflicts_with = "plain")]
    pub(crate) json: bool,
    /// Prints only results and errors.
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,
    /// Prints a row for each step of a run, and all details of its result.
    #[arg(long, short, global = true, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// The kubeconfig [default: $KUBECONFIG or ~/.kube/config].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig [default: its current context].
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// The configuration for ssh [default: your own].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ssh_config: Option<PathBuf>,
    /// Asks once for the sudo password of the nodes; see `kup doc access`.
    #[arg(long, global = true, conflicts_with = "sudo_password")]
    pub(crate) ask_sudo_password: bool,
    /// Where the sudo password is: `env(NAME)`, `file(PATH)` or `command(LINE)`.
    #[arg(long, global = true, value_name = "PLACE")]
    pub(crate) sudo_password: Option<String>,
    /// A file for silences in Alertmanager and messages to the owners of pods; see `kup doc monitoring` [default: $KUP_NOTIFY].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) notify: Option<PathBuf>,
    /// The folder for runs [default: $KUP_STATE_DIR, $XDG_STATE_HOME/kup or ~/.local/state/kup].
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) state_dir: Option<PathBuf>,
    /// Keeps the run in Secrets of this namespace, for all machines; see `kup doc run-in-a-job`.
    #[arg(long, global = true, value_name = "NAMESPACE")]
    pub(crate) journal: Option<String>,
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
            cluster: command.cluster(),
        }
    }
}

/// When to color the output. The members have no comments, because clap would print them.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum Color {
    #[default]
    Auto,
    Always,
    Never,
}

/// A command with its options.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Upgrades the cluster, or lists the versions that it can reach.
    Upgrade(UpgradeArgs),
    /// Converts an Ansible inventory to a hosts file, and prints it.
    Hosts(HostsArgs),
    /// Creates a playbook with a test; never replaces a file.
    New(NewArgs),
    /// Checks playbooks for mistakes, without a cluster.
    Check(CheckArgs),
    /// Finds removed APIs in manifests, without a cluster; exits with 4 if there are any.
    CheckApis {
        /// Files or folders with YAML or JSON; `-` is stdin.
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// The release that must serve the APIs, e.g. v1.37 [default: the newest one that kup knows].
        #[arg(long, visible_alias = "target", value_name = "VERSION")]
        to: Option<String>,
    },
    /// Formats playbooks.
    Fmt {
        /// Playbooks or folders; `-` formats stdin to stdout.
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Changes nothing; shows the differences, and exits with 2 if there are any.
        #[arg(long)]
        check: bool,
    },
    /// Runs the tests of playbooks, each on a simulated cluster; exits with 2 if one fails.
    Test {
        /// Files or folders [default: the current folder].
        #[arg(value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// A folder with libraries: `use lib/x` reads its `lib/x.kup`. Can be repeated.
        #[arg(long, value_name = "DIR")]
        path: Vec<PathBuf>,
        /// Adds an extension to the playbook: a file, or one that kup ships, e.g. `std/ceph`. Can be repeated.
        #[arg(long, value_name = "FILE")]
        with: Vec<PathBuf>,
        /// Replaces expected plans by the actual ones.
        #[arg(long)]
        update: bool,
    },
    /// Shows what an upgrade or a playbook would do, and changes nothing.
    Plan {
        /// The version or the playbook, the cluster and the parameters.
        #[command(flatten)]
        args: RunArgs,
        /// How the plan is shown.
        #[command(flatten)]
        form: PlanForm,
        /// Refuses a playbook whose own commands would already run for the plan, such as `unless=`.
        #[arg(long)]
        untrusted: bool,
    },
    /// Rehearses an upgrade or a playbook on a copy of the cluster, with faults.
    Rehearse(RehearseArgs),
    /// Prints a copy of the cluster, which `--sim` can simulate. It has no Secrets.
    Capture {
        /// Replaces all names, for example for a bug report.
        #[arg(long)]
        anonymous: bool,
        /// Copies a simulated cluster.
        #[arg(long, value_name = "SHAPE")]
        sim: Option<String>,
    },
    /// Runs a playbook.
    Run(RunCommand),
    /// Continues a run that is paused or was interrupted.
    Resume(ResumeArgs),
    /// Undoes the changes of a run, or of one node, in reverse order.
    Rollback {
        /// The run [default: the last one].
        run: Option<String>,
        /// Undoes only the last lane of this node, as far as it can be undone, and pauses the run.
        #[arg(long, value_name = "NODE", conflicts_with = "unreachable")]
        node: Option<String>,
        /// Undoes only the manifest or chart of this step, tests the cluster, and pauses the run.
        #[arg(long, value_name = "STEP", conflicts_with_all = ["node", "unreachable"])]
        step: Option<String>,
        /// The reason, for the journal and the report.
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
        /// Starts although kup cannot reach this node; its undos can then fail.
        #[arg(long, value_name = "NODE")]
        unreachable: Vec<String>,
        /// Does not ask before the start.
        #[arg(long, short)]
        yes: bool,
    },
    /// Approves what a run asks, and continues it.
    Approve(ApproveArgs),
    /// Pauses a run: running steps finish, and no new ones start.
    Pause {
        /// The run [default: the last one].
        run: Option<String>,
        /// The reason, for the journal and the report.
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Ends a run for good: running steps finish, and nothing is undone.
    Abort {
        /// The run [default: the last one].
        run: Option<String>,
        /// The reason, for the journal and the report.
        #[arg(long, value_name = "TEXT")]
        why: String,
        /// Does not ask before.
        #[arg(long, short)]
        yes: bool,
    },
    /// Skips one step of a run.
    Skip {
        /// The step's key, or the end of it: `workers/w1/drain`.
        step: String,
        /// The run [default: the last one].
        run: Option<String>,
        /// The reason, for the journal and the report.
        #[arg(long, value_name = "TEXT")]
        why: String,
    },
    /// Retries one failed step now; a paused run continues with it.
    Retry {
        /// The step's key, or the end of it: `workers/w1/drain`.
        step: String,
        /// The run [default: the last one].
        run: Option<String>,
        /// The reason, for the journal and the report.
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
    },
    /// Continues a run of a lost machine here, after its lock has expired.
    Takeover {
        /// The run [default: the last one].
        run: Option<String>,
        /// Takes the lock now, for this reason; the kup that holds it must not be running any more.
        #[arg(long, value_name = "WHY")]
        force: Option<String>,
        /// Does not ask before the start.
        #[arg(long, short)]
        yes: bool,
    },
    /// Shows how far a run is, what it waits for, and the next command.
    Status {
        /// The run [default: the last one].
        run: Option<String>,
    },
    /// Shows why a run or a node waits or failed, down to the root cause.
    Why {
        /// A run, a node, or both: `kup why`, `kup why w2`, `kup why RUN w2`.
        #[arg(value_name = "RUN NODE", num_args = 0..=2)]
        words: Vec<String>,
    },
    /// Prints the commands of a run with their full output.
    Logs {
        /// A run, a node, or both: `kup logs`, `kup logs w2`, `kup logs RUN w2`.
        #[arg(value_name = "RUN NODE", num_args = 0..=2)]
        words: Vec<String>,
        /// Keeps printing until the run pauses or ends.
        #[arg(long, short)]
        follow: bool,
    },
    /// Writes a run as one HTML page to stdout.
    Report {
        /// The run [default: the last one].
        run: Option<String>,
    },
    /// Follows a run: prints new events until no kup works on it.
    Watch {
        /// The run [default: the last one].
        run: Option<String>,
        /// Serves a live web page of the run, for this machine only.
        #[arg(long, conflicts_with = "json")]
        web: bool,
        /// The port of the web page [default: a free one].
        #[arg(long, value_name = "NUMBER", requires = "web")]
        port: Option<u16>,
    },
    /// Prints the events of a run from its journal.
    Show {
        /// The run [default: the last one].
        run: Option<String>,
    },
    /// Lists, removes and moves runs.
    Runs {
        /// The action [default: list the runs, newest last].
        #[command(subcommand)]
        action: Option<RunsAction>,
    },
    /// Upgrades many clusters in waves; see `kup doc fleets`.
    Fleet {
        /// The action.
        #[command(subcommand)]
        action: FleetAction,
    },
    /// Copies a package from git into lib/, and writes its hashes into kup.lock.
    Add {
        /// The repository and its tag, branch or commit; `URL//FOLDER@TAG` takes only a folder.
        #[arg(value_name = "URL@TAG")]
        source: String,
        /// The folder in lib/ [default: the last part of the address].
        #[arg(long)]
        name: Option<String>,
    },
    /// Updates packages; first shows what changes in their files and in your plans.
    Update(UpdateArgs),
    /// Removes a package from lib/ and kup.lock.
    Remove {
        /// The package.
        name: String,
        /// Does not ask before the change.
        #[arg(long, short)]
        yes: bool,
    },
    /// Lists the dated tables, such as bad releases, or takes newer ones.
    Tables {
        /// A folder or `URL@TAG` with newer tables; kup copies them into lib/tables.
        source: Option<String>,
        /// Writes the built-in tables into a folder.
        #[arg(long, value_name = "DIR", conflicts_with = "source")]
        write: Option<PathBuf>,
        /// Does not ask before it replaces lib/tables.
        #[arg(long, short)]
        yes: bool,
    },
    /// Prints a page of the manual, or searches it.
    Doc {
        /// A page, e.g. `troubleshooting`; a playbook, e.g. `std/kubeadm-minor`; a module, e.g. `std/kubeadm`;
        /// a verb, e.g. `drain`; or words to search for.
        #[arg(value_name = "TOPIC")]
        words: Vec<String>,
        /// Prints the source of the module or the page.
        #[arg(long)]
        source: bool,
        /// Writes the whole documentation as HTML pages into a folder.
        #[arg(long, value_name = "DIR", conflicts_with_all = ["words", "source", "json"])]
        site: Option<PathBuf>,
    },
    /// Prints the RBAC and sudo permissions that an upgrade or a playbook needs.
    #[command(mut_args(for_rbac))]
    Rbac {
        /// The version or the playbook, the cluster and the parameters.
        #[command(flatten)]
        args: RunArgs,
        /// The user to grant the permissions to.
        #[arg(long, default_value = "kup")]
        user: String,
    },
    /// Explains a mistake with an example; without a code, lists all codes.
    Explain {
        /// The code of the mistake, e.g. K0203.
        code: Option<String>,
    },
    /// Prints the completions of commands and options for a shell; see `kup doc install`.
    Completion {
        /// The shell.
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Writes the manual pages of kup into a folder.
    Man {
        /// The folder, e.g. /usr/local/share/man/man1.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Starts the language server for editors on stdin and stdout.
    Lsp {
        /// Ignored; some editors pass it.
        #[arg(long, hide = true)]
        stdio: bool,
    },
    /// Starts a server on stdin and stdout with which agents can only read and plan.
    Mcp {
        /// How ssh reaches the nodes for plans, e.g. `ubuntu@InternalIP`.
        #[arg(long, value_name = "DESTINATION", conflicts_with = "no_cluster")]
        ssh: Option<String>,
        /// The hosts file for plans; see `kup doc hosts`.
        #[arg(long, value_name = "FILE")]
        hosts: Option<PathBuf>,
        /// Plans use only the hosts file and no kubeconfig.
        #[arg(long, requires = "hosts")]
        no_cluster: bool,
        /// A folder with libraries: `use lib/x` reads its `lib/x.kup`. Can be repeated.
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
    /// Only shows the plan, as `kup plan` does.
    #[arg(long, conflicts_with_all = ["plan", "key"])]
    pub(crate) dry_run: bool,
    /// How the plan is shown.
    #[command(flatten)]
    pub(crate) form: PlanForm,
    /// The options of `kup run`.
    #[command(flatten)]
    pub(crate) run: RunCommand,
}

/// Adapts an option of `kup run` to `kup upgrade`, which chooses the playbook by the cluster.
fn for_upgrade(arg: Arg) -> Arg {
    let version = "The version to reach: v1.37.4, or v1.37 for its newest good patch";
    match arg.get_id().as_str() {
        "file" => arg.required_unless_present(Reset).value_name("VERSION").help(version),
        "path" | "no_cluster" => arg.hide(true),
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
    /// A file in INI or YAML, a folder, or the output of `ansible-inventory --list`; `-` is stdin.
    pub(crate) inventory: PathBuf,
    /// Writes the bastions and keys of the inventory to a new file for `--ssh-config`.
    #[arg(long, value_name = "FILE")]
    pub(crate) write_ssh_config: Option<PathBuf>,
    /// Sets a variable for all hosts, e.g. ansible_user=ops. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Vec<String>,
    /// Gives each host the name of the node with its address, in the cluster of the kubeconfig.
    #[arg(long)]
    pub(crate) match_nodes: bool,
    /// Also converts the hosts that are in no group of the cluster.
    #[arg(long)]
    pub(crate) all: bool,
}

/// The options of `kup run`.
#[derive(Debug, clap::Args)]
pub(crate) struct RunCommand {
    /// The version or the playbook, the cluster and the parameters.
    #[command(flatten)]
    pub(crate) args: RunArgs,
    /// Does not ask before the start.
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Runs only the approved plan: the steps must be the same, and the forecast not worse. `kup plan` prints the value.
    #[arg(long, value_name = "VALUE")]
    pub(crate) plan: Option<ApprovedPlan>,
    /// The second part of `--plan`, as kup 0.4.0 and 0.5.0 have printed it.
    #[arg(long, value_name = "VALUE", requires = "plan", hide = true)]
    pub(crate) forecast: Option<Reviewed>,
    /// Names the run. The same command later continues it, or reports how it ended.
    #[arg(long, value_name = "NAME")]
    pub(crate) key: Option<String>,
    /// If the run pauses, waits for `kup approve`, `kup resume` and similar commands, and continues.
    #[arg(long, requires = "key")]
    pub(crate) stay: bool,
}

/// The options of `kup resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct ResumeArgs {
    /// The run [default: the last one].
    pub(crate) run: Option<String>,
    /// Leaves a worker out of the rest of the run, for example a broken one. Can be repeated.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub(crate) without: Vec<String>,
    /// Changes a setting for the rest of the run, such as `drain_timeout=1h`. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Vec<String>,
    /// Accepts a finding of a failed check by its name, such as `disk-space@w3`. Can be repeated.
    #[arg(long, value_name = "FINDING")]
    pub(crate) accept: Vec<String>,
    /// The reason, for the journal and the report. With several findings: once for all, or once for each.
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Vec<String>,
    /// Does not ask before the start.
    #[arg(long, short)]
    pub(crate) yes: bool,
}

/// The options of `kup approve`.
#[derive(Debug, clap::Args)]
pub(crate) struct ApproveArgs {
    /// The run [default: the last one, after a question].
    pub(crate) run: Option<String>,
    /// Gives only the approval with this code, which `kup run --approval-codes` has printed.
    #[arg(long)]
    pub(crate) code: Option<String>,
    /// The reason, for the journal and the report.
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,
    /// Not necessary: kup does not ask if the run is named.
    #[arg(long, short, hide = true)]
    pub(crate) yes: bool,
}

/// The options of `kup new`.
#[derive(Debug, clap::Args)]
pub(crate) struct NewArgs {
    /// The new file.
    #[arg(default_value = "playbook.kup")]
    pub(crate) file: PathBuf,
    /// The playbook adds your own steps to the upgrade that kup ships. This is the usual way to begin.
    #[arg(long, group = "of_cluster")]
    pub(crate) extension: bool,
    /// The playbook upgrades a kubeadm cluster by one minor version.
    #[arg(long, group = "of_cluster")]
    pub(crate) upgrade: bool,
    /// The playbook updates the packages of the workers.
    #[arg(long, group = "of_cluster")]
    pub(crate) patch: bool,
    /// Also writes a hosts file, which says how ssh reaches each node, e.g. `ops@InternalIP`.
    #[arg(long, value_name = "DESTINATION", requires = "of_cluster")]
    pub(crate) ssh: Option<String>,
    /// The playbook restarts a service on your own hosts: how ssh reaches one, e.g. `ops@web1`. Can be repeated.
    #[arg(long, value_name = "DESTINATION", conflicts_with = "of_cluster")]
    pub(crate) host: Vec<String>,
}

/// The options of `kup check`.
#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// The playbooks; `-` is stdin.
    #[arg(required = true, value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// A folder with libraries: `use lib/x` reads its `lib/x.kup`. Can be repeated.
    #[arg(long, value_name = "DIR")]
    pub(crate) path: Vec<PathBuf>,
    /// Adds an extension to the playbook: a file, or one that kup ships, e.g. `std/ceph`. Can be repeated.
    #[arg(long, value_name = "FILE")]
    pub(crate) with: Vec<PathBuf>,
    /// Treats warnings as errors.
    #[arg(long, value_parser = ["warnings"], value_name = "WHAT")]
    pub(crate) deny: Option<String>,
    /// Fixes mistakes that have only one solution, and reports the changes.
    #[arg(long)]
    pub(crate) fix: bool,
    /// Prints findings in the format of a CI system.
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
    /// The number of rehearsals with faults; each has its own seed.
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    #[arg(value_parser = whole_number::<u64>, allow_negative_numbers = true)]
    pub(crate) seeds: u64,
    /// The number of faults in each rehearsal [default: one or two].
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
    let shape = "The cluster: a file from `kup capture`, or CONTROL_PLANES+WORKERS@VERSION [default: a copy of the cluster of the kubeconfig]";
    match arg.get_id().as_str() {
        "sim" => arg.help(shape),
        "seed" => {
            arg.requires(Reset).conflicts_with("seeds").help("Repeats only the rehearsal with this seed")
        }
        "answer" => arg.requires(Reset),
        "hosts" | "no_cluster" | "fault" | "approval_codes" => {
            arg.hide(true).conflicts_with_all(["file", "sim"])
        }
        _ => arg,
    }
}

/// Actions on stored runs.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum RunsAction {
    /// Removes the oldest runs that have ended.
    Prune {
        /// The number of ended runs to keep.
        #[arg(long, value_name = "NUMBER", default_value_t = 20)]
        #[arg(value_parser = whole_number::<usize>, allow_negative_numbers = true)]
        keep: usize,
    },
    /// Writes a run into one file, so that another machine can take it over.
    Pack {
        /// The run.
        run: String,
        /// The new file; never replaces one.
        file: PathBuf,
    },
    /// Adds a packed run to the runs of this machine.
    Unpack {
        /// The file from `kup runs pack`.
        file: PathBuf,
    },
    /// Repairs a node in the simulated cluster of a run: removes its faults, and starts what is down.
    Repair {
        /// The node.
        node: String,
        /// The run [default: the last one].
        run: Option<String>,
    },
}

/// Actions on fleets.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum FleetAction {
    /// Plans every cluster, and shows one table; changes nothing.
    Plan {
        /// The file of the fleet.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
    },
    /// Runs the waves on this machine, or continues them.
    Run {
        /// The file of the fleet.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
        /// Upgrades a cluster again whose run was rolled back. Can be repeated.
        #[arg(long, value_name = "CLUSTER")]
        again: Vec<String>,
        /// Does not ask before the start.
        #[arg(long, short)]
        yes: bool,
    },
    /// Does what the file allows now, and nothing if all is done; for cron and CI.
    Apply {
        /// The file of the fleet.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
        /// Upgrades a cluster again whose run was rolled back. Can be repeated.
        #[arg(long, value_name = "CLUSTER")]
        again: Vec<String>,
        /// Has no effect, because this command never asks.
        #[arg(long, short, hide = true)]
        yes: bool,
    },
    /// Shows the progress of the waves, what they wait for, and the next command.
    Status {
        /// The file of the fleet.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
        /// Prints metrics in the text format of Prometheus.
        #[arg(long, conflicts_with = "json")]
        metrics: bool,
    },
    /// Lets a closed wave start, after the wave before it is done.
    Open {
        /// The wave.
        wave: String,
        /// The file of the fleet.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
    },
    /// Prints a Kubernetes Job for each wave, to run the fleet on a management cluster.
    Manifests {
        /// The file of the fleet.
        #[arg(value_name = "FILE", default_value = FLEET)]
        file: PathBuf,
    },
}

/// The options of `kup update`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    /// The packages [default: all]. Without `@TAG`, a version tag moves to the newest one, and a branch to its last commit.
    #[arg(value_name = "NAME@TAG")]
    pub(crate) packages: Vec<String>,
    /// Shows what would change, and changes nothing.
    #[arg(long, conflicts_with_all = ["yes", "accept", "restore"])]
    pub(crate) dry_run: bool,
    /// Writes the files in lib/ into kup.lock as they are now; needs no network.
    #[arg(long, conflicts_with = "restore")]
    pub(crate) accept: bool,
    /// Discards changes in lib/, and fetches the commit in kup.lock again.
    #[arg(long)]
    pub(crate) restore: bool,
    /// A folder with libraries: `use lib/x` reads its `lib/x.kup`. Can be repeated.
    #[arg(long, value_name = "DIR")]
    pub(crate) path: Vec<PathBuf>,
    /// Does not ask before the change.
    #[arg(long, short)]
    pub(crate) yes: bool,
}

#[cfg(test)]
mod tests;
