//! The options of `kubeadm upgrade` that a playbook can set: `--patches`, `--skip-phases` and `--ignore-preflight-errors`.
//! With `emulate=true`, kup adds those that keep everything but the control plane as it is.

use dsl::value::{Minor, Value};
use engine::problem::Failure;
use runtime::action::Context;
use serde::Deserialize;

use crate::args;
use crate::components::installers::Installer;
use crate::dated_table::{DatedTable, table};
use crate::release::TableDates;
use crate::verb::Result;

#[derive(Deserialize)]
pub(crate) struct OptionTable {
    #[serde(flatten)]
    dated: TableDates,
    phase: Vec<Phase>,
}

/// A phase of `kubeadm upgrade`, with the release since which each command has it.
#[derive(Deserialize)]
struct Phase {
    name: String,
    apply: Option<Minor>,
    node: Option<Minor>,
    #[serde(default)]
    kept: bool,
}

pub(crate) static TABLE: DatedTable<OptionTable> = table!("phases.toml");

/// The phases that an upgrade with `emulate=true` leaves out: they change what the old version still needs.
const SKIPPED_BY_EMULATION: [&str; 4] = ["upload-config/kubelet", "kubelet-config", "addon", "post-upgrade"];

/// The option with which kubeadm leaves etcd as it is.
pub(crate) const KEEP_ETCD: &str = "--etcd-upgrade=false";

/// The two kubeadm commands that upgrade a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpgradeCommand {
    /// `kubeadm upgrade apply`
    Apply,
    /// `kubeadm upgrade node`
    Node,
}

impl UpgradeCommand {
    /// Returns the command line.
    pub(crate) fn words(self) -> &'static str {
        match self {
            UpgradeCommand::Apply => "kubeadm upgrade apply",
            UpgradeCommand::Node => "kubeadm upgrade node",
        }
    }
}

/// The options that a step passes to kubeadm.
#[derive(Debug, Default)]
pub(crate) struct KubeadmOptions {
    /// The path of a folder with patches on the node.
    pub(crate) patches: Option<String>,
    /// Whether the new control plane behaves like the minor version before it, so that it can go back.
    pub(crate) emulate: bool,
    /// Whether the API servers get the flags for a restart without failed requests.
    pub(crate) graceful_shutdown: bool,
    skipped: Vec<String>,
    /// The phases that kup skips if kubeadm can, for example because they would overwrite the work of an installer.
    pub(crate) spared: Vec<String>,
    ignored: Vec<String>,
}

impl KubeadmOptions {
    /// Reads the arguments of a step.
    pub(crate) fn of(cx: &Context) -> Result<KubeadmOptions> {
        let list = |name| match cx.args.get(name) {
            None | Some(Value::None) => Ok(Vec::new()),
            Some(_) => args::words(cx, name),
        };
        let mut options = KubeadmOptions {
            patches: patches(cx)?.map(str::to_string),
            emulate: args::is_true(cx, "emulate"),
            graceful_shutdown: args::is_true(cx, "graceful_shutdown"),
            skipped: list("skip_phases")?,
            spared: Installer::of(&cx.inventory).map(|tool| tool.own_phases.clone()).unwrap_or_default(),
            ignored: list("ignore_preflight_errors")?,
        };
        let is_broken =
            |word: &&String| word.is_empty() || word.contains(|c: char| c == ',' || c.is_whitespace());
        if let Some(word) = options.skipped.iter().chain(&options.ignored).find(is_broken) {
            let hint = "list each name separately: skip_phases=[\"addon/coredns\", \"addon/kube-proxy\"]";
            return Err(Failure::last(format!("`{word}` is not a single name")).with_hint(hint));
        }
        if options.emulate {
            SKIPPED_BY_EMULATION.into_iter().for_each(|phase| options.skip(phase));
        }
        Ok(options)
    }

    /// Leaves out a phase.
    pub(crate) fn skip(&mut self, phase: &str) {
        if !self.skips(phase) {
            self.skipped.push(phase.to_string());
        }
    }

    /// Returns whether a phase is skipped, directly or because its parent phase is skipped.
    pub(crate) fn skips(&self, phase: &str) -> bool {
        let whole = phase.split('/').next().unwrap_or(phase);
        self.skipped.iter().chain(&self.spared).any(|skipped| skipped == phase || skipped == whole)
    }

    /// Returns the command-line options for a release of kubeadm. They only include phases that the
    /// command has. For example, only `upgrade apply` has `bootstrap-token`.
    pub(crate) fn words(&self, command: UpgradeCommand, release: Minor) -> Result<Vec<String>> {
        let mut words = Vec::from_iter(self.patches_option());
        let mut phases = Vec::new();
        for name in self.skipped.iter().chain(self.spared.iter().filter(|_| can_skip_addons(release))) {
            if has_phase(command, release, name)? {
                phases.push(name.as_str());
            }
        }
        if !phases.is_empty() {
            words.push(format!("--skip-phases={}", phases.join(",")));
        }
        if self.emulate {
            words.push(KEEP_ETCD.to_string());
        }
        words.extend(self.ignored());
        Ok(words)
    }

    /// Returns the option for the folder of patches.
    pub(crate) fn patches_option(&self) -> Option<String> {
        self.patches.as_ref().map(|folder| format!("--patches={folder}"))
    }

    /// Returns whether a preflight check of kubeadm may fail.
    pub(crate) fn ignores(&self, check: &str) -> bool {
        self.ignored.iter().any(|name| name.eq_ignore_ascii_case(check) || name.eq_ignore_ascii_case("all"))
    }

    /// Lets a preflight check of kubeadm fail.
    pub(crate) fn ignore(&mut self, check: &str) {
        if !self.ignores(check) {
            self.ignored.push(check.to_string());
        }
    }

    /// Returns the preflight checks that may fail.
    pub(crate) fn ignored_checks(&self) -> impl Iterator<Item = &str> {
        self.ignored.iter().map(String::as_str)
    }

    /// Returns the option for the preflight checks that may fail.
    pub(crate) fn ignored(&self) -> Option<String> {
        (!self.ignored.is_empty()).then(|| format!("--ignore-preflight-errors={}", self.ignored.join(",")))
    }
}

/// Returns whether a release of kubeadm can leave the add-ons as they are.
pub(crate) fn can_skip_addons(release: Minor) -> bool {
    has_phase(UpgradeCommand::Apply, release, "addon").is_ok()
}

/// Returns a note if the target is newer than the table of phases.
pub(crate) fn note(to: Minor) -> Option<String> {
    TABLE.dated.note("kubeadm phases", to)
}

/// Returns the folder of patches. A relative path is an error, because kubeadm would resolve it from an arbitrary working directory.
pub(crate) fn patches(cx: &Context) -> Result<Option<&str>> {
    match args::optional_text(cx, "patches") {
        Some(folder) if !folder.starts_with('/') => {
            Err(Failure::last(format!("the patches directory `{folder}` is not an absolute path"))
                .with_hint("use a directory on the nodes, e.g. patches=/etc/kubernetes/patches"))
        }
        folder => Ok(folder),
    }
}

/// Returns whether a command has a phase. Fails if the phase does not exist, or if it cannot or must not be skipped.
fn has_phase(command: UpgradeCommand, release: Minor, name: &str) -> Result<bool> {
    let Some(phase) = TABLE.phase.iter().find(|phase| phase.name == name) else {
        if release > TABLE.dated.newest {
            return Ok(true);
        }
        let known: Vec<&str> =
            TABLE.phase.iter().filter(|phase| !phase.kept).map(|phase| phase.name.as_str()).collect();
        return Err(Failure::last(format!("`kubeadm upgrade` has no phase `{name}`"))
            .with_hint(format!("skip_phases accepts {}", known.join(", "))));
    };
    if phase.kept {
        let text = format!("kubeadm cannot upgrade the control plane without the {name} phase");
        return Err(Failure::last(text).with_hint("remove it from skip_phases"));
    }
    let since = match command {
        UpgradeCommand::Apply => phase.apply,
        UpgradeCommand::Node => phase.node,
    };
    match since {
        Some(since) if since > release => {
            let text = format!(
                "`{}` can skip the {name} phase only since {since}, but this is {release}",
                command.words()
            );
            let hint = "remove it from skip_phases; before v1.32, kubeadm skips kube-proxy or CoreDNS if \
                its ConfigMap is missing";
            Err(Failure::last(text).with_hint(hint))
        }
        since => Ok(since.is_some()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    fn words(command: UpgradeCommand, release: &str, args: &[(&str, &[&str])]) -> Result<String, String> {
        let list =
            |words: &[&str]| Value::List(words.iter().map(|word| Value::Text((*word).into())).collect());
        let args: Vec<_> = args.iter().map(|(name, words)| (*name, list(words))).collect();
        let options =
            KubeadmOptions::of(&Fixture::default().step(&args)).map_err(|failure| failure.message)?;
        let words = options.words(command, release.parse().unwrap()).map_err(|failure| failure.message)?;
        Ok(words.join(" "))
    }

    #[tokio::test]
    async fn each_command_gets_only_its_phases() {
        let both: &[(&str, &[&str])] = &[
            ("skip_phases", &["bootstrap-token", "addon/kube-proxy"]),
            ("ignore_preflight_errors", &["Swap", "CreateJob"]),
        ];
        assert_eq!(
            words(UpgradeCommand::Apply, "v1.34", both).unwrap(),
            "--skip-phases=bootstrap-token,addon/kube-proxy --ignore-preflight-errors=Swap,CreateJob"
        );
        assert_eq!(
            words(UpgradeCommand::Node, "v1.34", both).unwrap(),
            "--skip-phases=addon/kube-proxy --ignore-preflight-errors=Swap,CreateJob"
        );
        assert_eq!(words(UpgradeCommand::Node, "v1.34", &[]).unwrap(), "");
    }

    #[tokio::test]
    async fn an_emulating_upgrade_keeps_etcd_kubelets_and_addons() {
        let cx = Fixture::default().step(&[
            ("emulate", Value::Bool(true)),
            ("skip_phases", Value::List(vec![Value::Text("addon/coredns".into())])),
        ]);
        let options = KubeadmOptions::of(&cx).unwrap();
        assert!(options.emulate && options.skips("addon/kube-proxy"));
        let words = |command| options.words(command, "v1.34".parse().unwrap()).unwrap().join(" ");
        assert_eq!(
            words(UpgradeCommand::Apply),
            "--skip-phases=addon/coredns,upload-config/kubelet,kubelet-config,addon,post-upgrade --etcd-upgrade=false"
        );
        assert_eq!(
            words(UpgradeCommand::Node),
            "--skip-phases=addon/coredns,kubelet-config,addon,post-upgrade --etcd-upgrade=false"
        );
    }

    #[tokio::test]
    async fn refuses_phases_that_a_release_cannot_skip() {
        let skip = |phase: &'static str, command, release| {
            let list: &[&str] = &[phase];
            words(command, release, &[("skip_phases", list)])
        };
        assert_eq!(
            skip("addon", UpgradeCommand::Apply, "v1.31").unwrap_err(),
            "`kubeadm upgrade apply` can skip the addon phase only since v1.32, but this is v1.31"
        );
        assert_eq!(
            skip("kubelet-config", UpgradeCommand::Node, "v1.31").unwrap(),
            "--skip-phases=kubelet-config"
        );
        assert_eq!(
            skip("kubeproxy", UpgradeCommand::Apply, "v1.34").unwrap_err(),
            "`kubeadm upgrade` has no phase `kubeproxy`"
        );
        assert_eq!(skip("new", UpgradeCommand::Apply, "v1.39").unwrap(), "--skip-phases=new");
        assert!(skip("control-plane", UpgradeCommand::Node, "v1.34").unwrap_err().contains("cannot upgrade"));
        assert_eq!(skip("a,b", UpgradeCommand::Node, "v1.34").unwrap_err(), "`a,b` is not a single name");
    }

    #[tokio::test]
    async fn the_folder_of_patches_must_be_an_absolute_path() {
        let with = |folder: &str| {
            let cx = Fixture::default().step(&[("patches", Value::Text(folder.into()))]);
            KubeadmOptions::of(&cx)
                .and_then(|options| options.words(UpgradeCommand::Node, "v1.34".parse().unwrap()))
        };
        assert_eq!(with("/etc/kubernetes/patches").unwrap(), ["--patches=/etc/kubernetes/patches"]);
        assert!(with("patches").unwrap_err().message.contains("not an absolute path"));
    }
}
