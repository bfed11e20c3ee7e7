//! The arguments that `upgrade`, `plan`, `run`, `rehearse` and `rbac` share: a version or a playbook, its parameters and its
//! cluster.
//!
//! After you add a field to `RunArgs`, the compiler asks for it in `RunOptions`. It does not check
//! `with_paths` (for a path), `keyed_request` (if the option distinguishes runs with the same key), or
//! `for_rehearsal` (if `kup rehearse` must reject it). An option that only changes how a plan is shown
//! belongs in `PlanForm`. One that `kup plan` must not have belongs in `RunCommand`; add it to `EnteredCommand`,
//! `print_blockers` and `run_line` too, so that suggested commands keep it.

use std::path::PathBuf;

use dsl::program::TARGET;
use dsl::written::WantedVersion;
use operations::options::sim::{DEFAULT_SHAPE, is_shape_file};
use operations::options::{Job, RunOptions, UpgradeRequest, sets};
use operations::plan::default_cluster;
use operations::playbook::compile;
use operations::upgrade::parameter;
use operations::{Context, Error, Result};

use super::whole_number;

/// The name of the positional argument.
pub(crate) const VERSION_OR_FILE: &str = "VERSION|FILE";

/// A version or a playbook, with its parameters and its cluster.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// A version such as v1.37, or a playbook: a file or `std/NAME`.
    #[arg(value_name = VERSION_OR_FILE, required_unless_present_any = ["sim", "values"])]
    pub(crate) file: Option<PathBuf>,
    /// The playbook's target version, e.g. v1.37.
    #[arg(value_name = "TARGET", value_parser = version)]
    pub(crate) target: Option<String>,
    /// Maintenance window, e.g. "Thu 22:00-02:00 UTC". Time zones such as Europe/Berlin also work. Downloads and checks run before it opens.
    #[arg(long, value_name = "TIMES")]
    window: Option<String>,
    /// Number of failed workers to tolerate before pausing.
    #[arg(long, value_name = "NUMBER")]
    #[arg(value_parser = whole_number::<u32>, allow_negative_numbers = true)]
    failures: Option<u32>,
    /// Rollback window: how long `kup rollback` can restore the old version, e.g. 7d.
    #[arg(long, value_name = "DURATION")]
    rollback_window: Option<String>,
    /// Add an extension, e.g. `std/ceph` or your own file. Can be repeated.
    #[arg(long, value_name = "FILE")]
    pub(crate) with: Vec<PathBuf>,
    /// Change a setting, e.g. batch=3, canary=2 or soak=10m (`kup doc settings` lists more). Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = operations::options::read_setting)]
    pub(crate) set: Vec<String>,
    /// Set a parameter to the contents of a file. Can be repeated.
    #[arg(long, value_name = "NAME=FILE")]
    pub(crate) set_file: Vec<String>,
    /// TOML file with settings and the connection; options and $KUP_PARAM_name override it.
    #[arg(long, value_name = "FILE")]
    pub(crate) values: Option<PathBuf>,
    /// Library directory, where `use lib/x` finds `lib/x.kup`. Can be repeated.
    #[arg(long, value_name = "DIR")]
    pub(crate) path: Vec<PathBuf>,
    /// Exclude a worker or a node pool. Can be repeated.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub(crate) without: Vec<String>,
    /// Limit per-node steps to these nodes or pools, e.g. w6,w7 or control-plane.
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Use a simulated cluster, e.g. 1+2@v1.36.8. The cluster spec is CONTROL_PLANES+WORKERS@VERSION, hosts:NAME,NAME, a .toml file, or run:ID to reuse a simulated run's cluster.
    #[arg(long, value_name = "SHAPE", num_args = 0..=1, default_missing_value = DEFAULT_SHAPE)]
    pub(crate) sim: Option<String>,
    /// Inject a fault into the simulated cluster, e.g. F26@w2. Can be repeated.
    #[arg(long, value_name = "FAULT@NODE", requires = "sim")]
    pub(crate) fault: Vec<String>,
    /// Stub a command's output on simulated nodes, e.g. 'cat /etc/app/version=2.3'. Can be repeated.
    #[arg(long, value_name = "LINE=TEXT", requires = "sim")]
    pub(crate) answer: Vec<String>,
    /// Random seed for the simulation [default: 0].
    #[arg(long, value_name = "NUMBER", requires = "sim")]
    #[arg(value_parser = whole_number::<u64>, allow_negative_numbers = true)]
    pub(crate) seed: Option<u64>,
    /// Accept a finding for this run, e.g. `disk-space@w3`. Can be repeated.
    #[arg(long, value_name = "FINDING")]
    pub(crate) accept: Vec<String>,
    /// Reason for `--accept`, shown in the plan and report. Give one for all findings, or one per finding.
    #[arg(long, value_name = "TEXT", requires = "accept")]
    pub(crate) why: Vec<String>,
    /// SSH destination for nodes, e.g. `ubuntu@InternalIP`; the address can also be ExternalIP, Hostname or Name [default: Name].
    #[arg(long, value_name = "DESTINATION")]
    pub(crate) ssh: Option<String>,
    /// Hosts file with SSH destinations and roles; see `kup doc hosts`.
    #[arg(long, value_name = "FILE", conflicts_with = "sim")]
    pub(crate) hosts: Option<PathBuf>,
    /// Use no kubeconfig, only the hosts file or the control plane nodes in `--ssh A,B,C`.
    #[arg(long)]
    pub(crate) no_cluster: bool,
    /// Print a code for each approval; `kup approve` then requires a terminal or the code.
    #[arg(long)]
    pub(crate) approval_codes: bool,
}

fn version(text: &str) -> Result<String, &'static str> {
    // The command answers these with the versions that the cluster can reach.
    if ["latest", "newest", "next", "stable"].contains(&text) {
        return Ok(text.to_string());
    }
    WantedVersion::read(text)
        .map(|_| text.to_string())
        .map_err(|_| "only a version such as v1.37 can follow the playbook")
}

impl RunArgs {
    /// Returns the version or the playbook, with its options.
    pub(crate) fn job(&self) -> Result<Job> {
        match self.options() {
            RunOptions { file: Some(word), .. } if self.names_a_version() => {
                self.upgrade(&word.to_string_lossy()).map(Job::Upgrade)
            }
            options => Ok(Job::Playbook(options)),
        }
    }

    /// Returns the upgrade to a version with these options.
    pub(crate) fn upgrade(&self, version: &str) -> Result<UpgradeRequest> {
        if let Some(other) = self.target.as_ref().filter(|_| WantedVersion::read(version).is_ok()) {
            return Err(Error::usage(format!("two versions were given: `{version}` and `{other}`"))
                .hint("remove one of them"));
        }
        let own_options = self.named_settings().into_iter().map(|(name, _)| name.to_string()).collect();
        UpgradeRequest::new(version, self.options(), own_options)
    }

    /// Returns whether a version is in the place of the playbook. A file with such a name is still a playbook.
    pub(crate) fn names_a_version(&self) -> bool {
        let Some(word) = self.options().file else { return false };
        !word.is_file() && WantedVersion::read(&word.to_string_lossy()).is_ok()
    }

    /// Gives `--sim` its shape, if it has none.
    pub(super) fn choose_shape(&mut self, cx: &Context, key: Option<&str>) {
        self.correct_sim();
        let options = self.options();
        if options.sim.as_deref() == Some(DEFAULT_SHAPE) {
            self.sim = Some(default_cluster::shape(cx, &options, key));
            self.file = options.file;
        }
    }

    /// Corrects `--sim FILE VERSION` and `FILE --sim VERSION`, where `--sim` has taken the next word as its shape.
    fn correct_sim(&mut self) {
        let (Some(sim), Some(file), None) = (self.sim.clone(), self.file.clone(), &self.target) else {
            return;
        };
        let file = file.to_string_lossy().into_owned();
        let (playbook, target) = if self.names_a_version() { (sim, file) } else { (file, sim) };
        let is_playbook = playbook.ends_with(".kup") || playbook.starts_with("std/");
        let has_target = self.set.iter().any(|pair| sets(pair, TARGET));
        if !is_playbook || has_target || version(&target).is_err() || is_shape_file(&target) {
            return;
        }

        // The command reports the errors in the playbook.
        let checked = compile::read(playbook.as_ref(), &self.path, &self.with).ok();
        if checked
            .and_then(|checked| checked.program)
            .is_some_and(|program| parameter::of(&program).is_some())
        {
            self.file = Some(playbook.into());
            self.target = Some(target);
            self.sim = Some(DEFAULT_SHAPE.to_string());
        }
    }

    /// Returns the same arguments for a simulated cluster.
    pub(crate) fn on_simulated(&self, shape: String) -> RunArgs {
        RunArgs { file: self.options().file, sim: Some(shape), ..self.clone() }
    }

    /// Returns the settings that were given by their own option, such as `rollback_window` by `--rollback-window`, with their values.
    fn named_settings(&self) -> Vec<(&'static str, String)> {
        let settings = [
            ("window", self.window.clone()),
            ("failures", self.failures.map(|number| number.to_string())),
            ("rollback_window", self.rollback_window.clone()),
        ];
        settings.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// Returns the options for the operations. A version is still in the place of the playbook.
    pub(crate) fn options(&self) -> RunOptions {
        let args = self.clone();
        let named = self.named_settings().into_iter().map(|(name, value)| format!("{name}={value}"));
        let target = args.target.map(|version| format!("{TARGET}={version}"));
        let set = target.into_iter().chain(named).chain(args.set).collect();

        RunOptions {
            file: args.file,
            with: args.with,
            set,
            set_file: args.set_file,
            values: args.values,
            path: args.path,
            without: args.without,
            only: args.only,
            sim: args.sim,
            fault: args.fault,
            answer: args.answer,
            seed: args.seed,
            accept: args.accept,
            why: args.why,
            ssh: args.ssh,
            hosts: args.hosts,
            no_cluster: args.no_cluster,
            approval_codes: args.approval_codes,
            upgrade: None,
        }
        .corrected()
    }
}
