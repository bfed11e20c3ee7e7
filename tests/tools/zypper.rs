//! Tests the verbs for packages with a real zypper. The packages are empty, come from local repositories, and are installed
//! into a separate directory.

use std::fs;
use std::path::Path;
use std::process::Command as Program;
use std::sync::Arc;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node, PackageManager};
use engine::problem::Failure;
use runtime::action::{Check, Context};
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};

use super::dnf::{build_rpms, minor, packages, version};
use super::signer::Signer;
use super::{context, patches};
use crate::support::tool;

const REPOSITORY: &str = "/etc/zypp/repos.d/kubernetes.repo";

/// The files of a node in the folder `root`, and its repositories beside it.
#[derive(Clone)]
struct System(Arc<tempfile::TempDir>);

impl System {
    fn new() -> Option<System> {
        if !tool::has(&["zypper", "rpmbuild", "createrepo_c", "curl"]) {
            return None;
        }
        let system = System(Arc::new(tempfile::tempdir().unwrap()));
        fs::create_dir_all(system.file("/etc/zypp/repos.d")).unwrap();
        Some(system)
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Returns the real path of a file of the node.
    fn file(&self, path: &str) -> String {
        self.path("root") + path
    }

    fn offers_kubernetes(&self, version: &str) {
        let minor = version.rsplit_once('.').unwrap().0;
        let packages = ["kubeadm", "kubelet", "kubectl"].map(|name| (name, version));
        build_rpms(self.0.path(), &format!("core:/stable:/v{minor}/rpm"), &packages);
    }

    /// Writes the file of a repository, and returns its content.
    fn uses(&self, id: &str, folder: &str, more: &str) -> String {
        let text = format!("[{id}]\nname={id}\nbaseurl=file://{}/\nenabled=1\n{more}\n", self.path(folder));
        fs::write(self.file(&format!("/etc/zypp/repos.d/{id}.repo")), &text).unwrap();
        text
    }

    /// Runs a program of the node.
    fn execute(&self, argv: &[&str]) -> Output {
        let mut process = Program::new(argv[0]);
        if argv.contains(&"--installroot") {
            process.args(["--cache-dir", &self.path("cache")]);
        } else if matches!(argv[0], "zypper" | "rpm") {
            process.args(["--root", &self.path("root")]);
        }
        for arg in &argv[1..] {
            process.arg(if arg.starts_with('/') { self.file(arg) } else { arg.to_string() });
        }

        let output = process.env("LC_ALL", "C").env("ZYPP_LOGFILE", self.path("log")).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Output {
            code: output.status.code().unwrap_or(1),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    /// Runs a command line that must succeed, as an administrator would.
    fn types(&self, line: &str) -> String {
        let output = self.execute(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.stdout
    }

    fn installed(&self) -> Vec<String> {
        let mut all: Vec<String> =
            self.types("rpm -qa --qf %{NAME}-%{VERSION}\\n").lines().map(str::to_string).collect();
        all.sort();
        all
    }

    fn locks(&self) -> Vec<String> {
        let text = fs::read_to_string(self.file("/etc/zypp/locks")).unwrap_or_default();
        let names = text.lines().filter_map(|line| line.strip_prefix("solvable_name: "));
        let mut names: Vec<String> = names.map(str::to_string).collect();
        names.sort();
        names
    }

    fn step(&self, verb: &str, args: &[(&str, Value)]) -> Context {
        let cluster = sim::Cluster::start(sim::Shape::parse("1@v1.33.4").unwrap(), 1, Vec::new());
        let node = Node { name: "s1".into(), packages: Some(PackageManager::Zypper), ..Node::default() };
        let ports = Ports { shells: Arc::new(self.clone()), ..cluster.ports() };
        let mut cx = context(ports, Path::new("/"), verb, args);
        cx.inventory =
            Arc::new(Inventory { nodes: [("s1".to_string(), node.clone())].into(), ..Inventory::default() });
        cx.node = Some(Arc::new(node));
        cx
    }

    /// Performs a verb. Returns the state for its undo, or why it has no work.
    async fn change(&self, verb: &str, args: &[(&str, Value)]) -> Result<Value, Failure> {
        let action = operations::library::actions().get(verb).unwrap().clone();
        let cx = self.step(verb, args);
        match action.check(&cx).await? {
            Check::Done(why) => Ok(Value::Text(why.to_string())),
            Check::Needs { undo_state, .. } => action.start(&cx, &undo_state).await.map(|_| undo_state),
        }
    }
}

impl Shells for System {
    fn on(&self, _: &str) -> Arc<dyn Shell> {
        Arc::new(self.clone())
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(self.clone())
    }
}

#[async_trait]
impl Shell for System {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let argv: Vec<&str> = command.argv.iter().map(String::as_str).collect();
        match argv[0] {
            "sh" if argv.get(3) == Some(&"kup-keep") => {
                Ok(super::dnf::keep(&argv, &self.path("root"), &self.file("/var/cache/zypp/packages")))
            }
            "zypper" | "rpm" | "curl" | "find" | "ls" | "mkdir" | "rm" | "stat" => Ok(self.execute(&argv)),
            // These commands are about a running system and the programs in the packages, and there are none.
            "systemctl" | "df" | "env" | "sh" => Ok(Output::default()),
            _ => panic!("unexpected command: {argv:?}"),
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(fs::read(self.file(path)).ok())
    }

    async fn write(&self, path: &str, content: &[u8], _: u32) -> Result<(), ShellError> {
        fs::write(self.file(path), content).unwrap();
        Ok(())
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        panic!("{path} is fetched")
    }
}

#[test]
fn kubernetes_is_downloaded_upgraded_and_rolled_back_with_zypper_and_its_locks() {
    let Some(system) = System::new() else { return };
    system.offers_kubernetes("1.33.4");
    system.offers_kubernetes("1.34.2");
    let file = system.uses("kubernetes", "core:/stable:/v1.33/rpm", "gpgcheck=0");
    system.types("zypper -n install kubeadm kubelet kubectl");
    system.types("zypper -n addlock kube*");
    let old = system.installed();
    // With a broken repository of another vendor, zypper does its work and exits with 106.
    system.uses("vendor", "gone", "gpgcheck=0");

    sim::runtime().block_on(async {
        let target = [version("v1.34.2")];
        let pattern = system.change("check packages", &target).await.unwrap_err();
        assert!(pattern.message.contains("the lock `kube*` covers kubeadm"), "{pattern:?}");
        system.types("zypper -n removelock 1");
        system.types("zypper -n addlock kubeadm kubelet");
        system.change("check packages", &target).await.unwrap();
        let lacks = system.change("check packages", &[version("v1.34.9")]).await.unwrap_err();
        assert!(lacks.message.contains("no packages for v1.34.9; the newest is v1.34.2"), "{lacks:?}");
        for (verb, arg) in [("check packages", version("v1.35.0")), ("package repository", minor("v1.35"))] {
            let none = system.change(verb, &[arg]).await.unwrap_err();
            assert!(none.message.contains("there is no package repository at this URL"), "{none:?}");
        }

        // zypper exits with 0 if a download fails.
        let folder = system.path("core:/stable:/v1.34/rpm/noarch");
        fs::rename(&folder, system.path("away")).unwrap();
        let failed = system.change("download packages", &target).await.unwrap_err();
        assert!(
            failed.message.contains("the package repository lists a file that does not exist"),
            "{failed:?}"
        );
        fs::rename(system.path("away"), &folder).unwrap();
        system.change("download packages", &target).await.unwrap();
        let again = system.change("download packages", &target).await.unwrap();
        assert_eq!(again.to_string(), "s1 already has the v1.34.2 packages");
        assert_eq!(fs::read_to_string(system.file(REPOSITORY)).unwrap(), file);

        // The installation needs only the downloads.
        fs::remove_dir_all(&folder).unwrap();
        let switched = system.change("package repository", &[minor("v1.34")]).await.unwrap();
        let all = [packages(&["kubeadm", "kubelet", "kubectl"]), version("v1.34.2")];
        let installed = system.change("install", &all).await.unwrap();
        assert_eq!(system.installed(), ["kubeadm-1.34.2", "kubectl-1.34.2", "kubelet-1.34.2"]);
        assert_eq!(system.locks(), ["kubeadm", "kubelet"]);

        // The way back needs no repository.
        fs::remove_dir_all(system.path("core:/stable:/v1.33/rpm/noarch")).unwrap();
        for (verb, before) in [("install", installed), ("package repository", switched)] {
            let action = operations::library::actions().get(verb).unwrap().clone();
            action.undo(&system.step(verb, &target), &before).await.unwrap();
        }
        assert_eq!(system.installed(), old);
        assert_eq!(system.locks(), ["kubeadm", "kubelet"]);
        assert_eq!(fs::read_to_string(system.file(REPOSITORY)).unwrap(), file);
    });
}

#[test]
fn a_system_update_with_zypper_changes_neither_kubernetes_nor_the_minor_version_of_the_runtime() {
    let Some(system) = System::new() else { return };
    let old = [("openssl", "1"), ("kernel-default", "1"), ("kubelet", "1.33.4"), ("containerd", "1.7.27")];
    build_rpms(system.0.path(), "repo", &old);
    // zypper ignores this line of the Kubernetes documentation.
    system.uses("all", "repo", "gpgcheck=0\nexclude=kubelet");
    system.types("zypper -n install openssl kernel-default kubelet containerd");
    let new = [("openssl", "2"), ("kernel-default", "2"), ("kubelet", "1.34.4"), ("containerd", "2.2.0")];
    build_rpms(system.0.path(), "repo", &new);

    sim::runtime().block_on(async {
        system.change("os updates", &[]).await.unwrap();
        let refused = system.change("os upgrade", &[]).await.unwrap_err();
        assert_eq!(refused.hint, "lock them on the node: zypper addlock kubelet");
        system.types("zypper -n addlock kubelet");

        let done = system.change("os upgrade", &[]).await.unwrap();
        assert_eq!(done.to_string(), "{packages: 2, kernel: true}");
        assert_eq!(
            system.installed(),
            ["containerd-1.7.27", "kernel-default-2", "kubelet-1.33.4", "openssl-2"]
        );
        let idle = system.change("os upgrade", &[]).await.unwrap().to_string();
        assert!(idle.contains("skips the update of containerd from 1.7.27 to 2.2.0"), "{idle}");

        fs::create_dir_all(system.file("/proc/sys/kernel/random")).unwrap();
        fs::write(system.file("/proc/sys/kernel/random/boot_id"), "1").unwrap();
        let reboot = operations::library::actions().get("reboot").unwrap().clone();
        assert!(matches!(
            reboot.check(&system.step("reboot", &[("always", Value::Bool(false))])).await,
            Ok(Check::Done(_))
        ));
        // libzypp has used both places.
        for folder in ["/run", "/var/run"] {
            fs::create_dir_all(system.file(folder)).unwrap();
            fs::write(system.file(folder) + "/reboot-needed", "").unwrap();
        }
        assert!(matches!(
            reboot.check(&system.step("reboot", &[("always", Value::Bool(false))])).await,
            Ok(Check::Needs { .. })
        ));
    });
}

#[test]
fn an_expired_key_of_zypper_is_reported_and_replaced() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    system.offers_kubernetes("1.34.2");
    let folder = system.path("core:/stable:/v1.34/rpm");
    system.types("rpm --initdb");
    let kubelet = format!("{folder}/noarch/kubelet-1.34.2-1.noarch.rpm");
    fs::copy(kubelet, system.file("/kubelet.rpm")).unwrap();
    system.types("rpm -i /kubelet.rpm");

    signer.gpg(&["--armor", "--detach-sign", &format!("{folder}/repodata/repomd.xml")]);
    fs::write(format!("{folder}/repodata/repomd.xml.key"), &signer.renewed).unwrap();
    fs::write(system.file("/old.asc"), &signer.expired).unwrap();
    system.types("rpm --import /old.asc");
    system.uses("kubernetes", "core:/stable:/v1.34/rpm", "repo_gpgcheck=1");

    sim::runtime().block_on(async {
        let check = async || format!("{:?}", system.change("check packages", &[version("v1.34.2")]).await);
        // The first check must leave the key as it is.
        check().await;
        let before = check().await;
        assert!(before.contains("the signing key in the rpm database expired on 2020-01-31"), "{before}");

        let fetch = [minor("v1.34"), ("key", Value::Word("fetch".into()))];
        system.change("package repository", &fetch).await.unwrap();
        let after = check().await;
        assert!(after.starts_with("Ok") && !after.contains("signing key"), "{after}");
    });
}

#[test]
fn zypper_does_not_offer_a_version_that_is_locked() {
    let Some(system) = System::new() else { return };
    for version in ["1.33.4", "1.34.1", "1.34.2", "1.34.10"] {
        system.offers_kubernetes(version);
    }
    system.uses("kubernetes", "core:/stable:/v1.33/rpm", "gpgcheck=0");
    system.types("zypper -n install kubeadm kubelet kubectl");
    system.types("zypper -n addlock kubeadm kubelet=1.34.1 kubectl=1.34.10-1");

    sim::runtime().block_on(async {
        assert_eq!(patches(&system.step("step", &[]), "v1.34").await, "v1.34.2");
        system.change("check packages", &[version("v1.34.2")]).await.unwrap();
        let locked = system.change("check packages", &[version("v1.34.1")]).await.unwrap_err();
        assert!(locked.message.contains("kubelet v1.34.1 is excluded by a zypper lock"), "{locked:?}");
        assert!(patches(&system.step("step", &[]), "v1.35").await.starts_with("unknown: "));
    });
}
