//! Tests the verbs for repositories with a real apt in a separate directory. Its mirror is a local server that needs a login.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node, PackageManager};
use runtime::action::{Check, Context};
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};

use super::signer::Signer;
use super::{begin, context, patches};
use crate::support::tool;
use crate::support::web::Web;

const LIST: &str = "/etc/apt/sources.list.d/kubernetes.list";
const KEYRING: &str = "/etc/apt/keyrings/kubernetes.asc";
/// Lists the packages that the script `kup-keep` cannot keep.
const NOT_KEPT: &str = "/not-kept";
const NOBODY: u32 = 65534;

/// The files of a node, in a directory.
#[derive(Clone)]
struct System(Arc<tempfile::TempDir>);

impl System {
    fn new() -> Option<System> {
        if !tool::has(&["apt-get", "dpkg-deb"]) {
            return None;
        }
        let system = System(Arc::new(tempfile::tempdir().unwrap()));
        for folder in ["/tmp", "/etc/apt/apt.conf.d", "/var/lib/apt/lists/partial", "/var/cache/apt"] {
            fs::create_dir_all(system.file(folder)).unwrap();
        }
        for (folder, mode) in [("/", 0o755), ("/tmp", 0o1777)] {
            fs::set_permissions(system.file(folder), Permissions::from_mode(mode)).unwrap();
        }
        system.put("/apt.conf", format!("Dir \"{}\";\n", system.file("/").display()), 0o644);
        let kubelet =
            "Package: kubelet\nStatus: install ok installed\nVersion: 1.33.4-1.1\nArchitecture: all\n";
        system.put("/var/lib/dpkg/status", kubelet, 0o644);
        Some(system)
    }

    /// Returns the real path of a file of the node.
    fn file(&self, path: &str) -> PathBuf {
        let root = self.0.path();
        if Path::new(path).starts_with(root) { path.into() } else { root.join(path.trim_start_matches('/')) }
    }

    fn put(&self, path: &str, content: impl AsRef<[u8]>, mode: u32) {
        let file = self.file(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, content).unwrap();
        fs::set_permissions(file, Permissions::from_mode(mode)).unwrap();
    }

    /// Starts a mirror for the user `ann` with the password `hunter2`.
    fn mirror(&self, signer: &Signer) -> Web {
        self.mirror_signed_on(signer, "20210101")
    }

    fn mirror_signed_on(&self, signer: &Signer, day: &str) -> Web {
        let entry = |name| {
            format!("Package: {name}\nVersion: 1.34.2-1.1\nArchitecture: all\nFilename: a.deb\nSize: 1\n\n")
        };
        let index = ["kubeadm", "kubelet", "kubectl"].map(entry).concat();
        let mut hash = engine::hash::Sha256::default();
        hash.update(&index);
        let release = format!(
            "Date: Wed, 01 Jan 2020 00:00:00 UTC\nSHA256:\n {} {} Packages\n",
            hash.hex(),
            index.len()
        );
        self.put("/Release", release, 0o644);
        let time = format!("--faked-system-time={day}T000000!");
        let release =
            signer.gpg(&[&time, "--output=-", "--clearsign", self.file("/Release").to_str().unwrap()]);
        let key = signer.renewed.clone();
        Web::answering(move |request| match request.what.rsplit('/').next() {
            _ if !request.headers.iter().any(|(_, value)| value == "Basic YW5uOmh1bnRlcjI=") => {
                (401, String::new())
            }
            Some("InRelease") => (200, release.clone()),
            Some("Packages") => (200, index.clone()),
            Some("Release.key") => (200, key.clone()),
            _ => (404, String::new()),
        })
    }

    /// Adds empty packages to an unsigned repository, and returns its line for apt.
    fn offers(&self, folder: &str, packages: &[(&str, &str)]) -> String {
        let mut index = fs::read_to_string(self.file(&format!("{folder}/Packages"))).unwrap_or_default();
        fs::create_dir_all(self.file(folder)).unwrap();
        for (name, version) in packages {
            let control = format!(
                "Package: {name}\nVersion: {version}\nArchitecture: all\nMaintainer: x\nDescription: x\n"
            );
            self.put("/build/DEBIAN/control", &control, 0o644);
            let file = format!("{name}_{version}_all.deb");
            let path = self.file(&format!("{folder}/{file}"));
            let mut build = std::process::Command::new("dpkg-deb");
            assert!(
                build.arg("--build").arg(self.file("/build")).arg(&path).output().unwrap().status.success()
            );

            let content = fs::read(path).unwrap();
            let mut hash = engine::hash::Sha256::default();
            hash.update(&content);
            index +=
                &format!("{control}Filename: {file}\nSize: {}\nSHA256: {}\n\n", content.len(), hash.hex());
        }
        self.put(&format!("{folder}/Packages"), index, 0o644);
        format!("deb [trusted=yes] copy:{}/ /\n", self.file(folder).display())
    }

    /// Adds all Kubernetes packages of some patches to a repository.
    fn offers_kubernetes(&self, folder: &str, patches: &[&str]) -> String {
        let versions: Vec<String> = patches.iter().map(|patch| format!("{patch}-1.1")).collect();
        let all = versions
            .iter()
            .flat_map(|version| ["kubeadm", "kubelet", "kubectl"].map(|name| (name, version.as_str())));
        self.offers(folder, &Vec::from_iter(all))
    }

    /// Lets dpkg install into the directory, and installs packages.
    async fn installs(&self, packages: &[&str]) {
        let root = self.file("/");
        let options = format!("DPkg::Options {{ \"--root={}\"; \"--log=/dev/null\"; }};\n", root.display());
        self.put("/etc/apt/apt.conf.d/root", options, 0o644);
        self.put("/var/log/apt/history.log", "", 0o644);
        fs::create_dir_all(self.file("/var/cache/apt/archives/partial")).unwrap();

        for argv in [vec!["apt-get", "update"], [&["apt-get", "install", "-y"][..], packages].concat()] {
            let output = self.run(&Command::change(argv)).await.unwrap();
            assert_eq!(output.code, 0, "{output:?}");
        }
    }

    async fn version_of(&self, name: &str) -> String {
        self.run(&Command::read(["dpkg-query", "-W", "-f=${Version}", name])).await.unwrap().stdout
    }

    fn source(&self, server: &str) -> String {
        format!(
            "deb [signed-by={}] http://{server}/core:/stable:/v1.33/deb/ /\n",
            self.file(KEYRING).display()
        )
    }

    /// Returns the context of a step for v1.34.2.
    fn step(&self, key: &str) -> Context {
        let cluster = sim::Cluster::start(sim::Shape::parse("1@v1.33.4").unwrap(), 1, Vec::new());
        let args = [
            ("version", Value::Version("v1.34.2".parse().unwrap())),
            ("minor", Value::Minor("v1.34".parse().unwrap())),
            ("key", Value::Word(key.into())),
        ];
        let mut cx = context(
            Ports { shells: Arc::new(self.clone()), ..cluster.ports() },
            Path::new("/"),
            "step",
            &args,
        );
        let node = Node {
            name: "a1".into(),
            arch: "amd64".into(),
            packages: Some(PackageManager::Apt),
            ..Node::default()
        };
        cx.inventory =
            Arc::new(Inventory { nodes: [("a1".to_string(), node.clone())].into(), ..Inventory::default() });
        cx.node = Some(Arc::new(node));
        cx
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
        let (name, args) = command.argv.split_first().unwrap();
        match name.as_str() {
            "apt-get"
            | "apt-cache"
            | "/usr/lib/apt/apt-helper"
            | "apt-mark"
            | "dpkg-query"
            | "test"
            | "ls"
            | "stat"
            | "find"
            | "df"
            | "env"
            | "mkdir"
            | "rm" => {}
            // `scripts/old_packages.rs` tests this script. Without its files, the undo uses the repository.
            "sh" if args.get(2).is_some_and(|script| script == "kup-keep") => {
                let stdout = fs::read_to_string(self.file(NOT_KEPT)).unwrap_or_default();
                return Ok(Output { stdout, ..Output::default() });
            }
            "sh" if args.get(2).is_some_and(|script| script == "kup-fresh-index" || script == "kup-pin") => {}
            // There is no running system.
            "systemctl" if args.iter().any(|arg| arg.starts_with("kup-test-")) => {
                return Ok(Output { stdout: "LoadState=not-found\n".into(), ..Output::default() });
            }
            "systemctl" | "systemd-run" | "journalctl" => return Ok(Output::default()),
            "sh" if args[1].contains("systemctl cat") => return Ok(Output::default()),
            "crio" => return Ok(Output { stdout: "crio version 1.33.2\n".into(), ..Output::default() }),
            _ => panic!("unexpected command: {:?}", command.argv),
        }
        let mut process = std::process::Command::new(name);
        let in_root = format!("={}", self.file("/var/cache/kup").display());
        let args = args.iter().map(|arg| arg.replace("=/var/cache/kup", &in_root));
        process.args(args.map(|arg| if arg.starts_with('/') { self.file(&arg) } else { arg.into() }));
        process.current_dir(self.file("/")).env_clear().env("PATH", "/usr/bin:/bin");
        process.env("APT_CONFIG", self.file("/apt.conf")).env("DPKG_ADMINDIR", self.file("/var/lib/dpkg"));
        if !command.root && rustix::process::geteuid().is_root() {
            process.uid(NOBODY).gid(NOBODY);
        }
        let output = process.output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(Output {
            code: output.status.code().unwrap_or(1),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        })
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(fs::read(self.file(path)).ok())
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.put(path, content, mode);
        Ok(())
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        panic!("{path} is fetched")
    }
}

#[test]
fn an_expired_key_is_replaced_from_a_mirror_whose_login_only_root_can_read() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    let server = system.mirror(&signer).host();
    system.put(KEYRING, &signer.expired, 0o644);
    system.put(LIST, system.source(&server), 0o644);
    system.put(
        "/etc/apt/auth.conf.d/mirror.conf",
        format!("machine http://{server} login ann password hunter2\n"),
        0o600,
    );
    sim::runtime().block_on(async {
        let failure = async |verb: &str, key: &str| begin(&system.step(key), verb).await.err();
        for (verb, cause) in
            [("check packages", "expired on 2020-01-31"), ("package repository", "has expired")]
        {
            let failure = failure(verb, "keep").await.unwrap();
            assert!(failure.message.contains(cause) && failure.hint.contains("key=fetch"), "{failure:?}");
        }
        assert_eq!(failure("package repository", "fetch").await, None);
        assert_eq!(failure("check packages", "keep").await, None);
    });
}

#[test]
fn the_plan_uses_a_proxy_that_only_root_can_read() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    let firewall = Web::start(|_| (403, "")).host();
    let proxy = system.mirror(&signer).host();
    system.put(LIST, system.source(&format!("ann:hunter2@{firewall}")), 0o644);
    let setting = format!("Acquire::http::Proxy \"http://{proxy}\";\n");
    system.put("/etc/apt/apt.conf.d/proxy", &setting, 0o640);
    sim::runtime().block_on(async {
        begin(&system.step("keep"), "check packages").await.unwrap();

        system.put("/etc/apt/apt.conf.d/proxy", &setting, 0o644);
        fs::remove_dir_all(system.file("/var/lib/apt/lists")).unwrap();
        begin(&system.step("keep"), "check packages").await.expect("an image has no package lists");
    });
}

#[test]
fn a_key_without_signed_by_is_renewed_for_gpgv_and_sqv() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    let shared = "/etc/apt/trusted.gpg.d/cloud-init.asc";
    let server = system.mirror(&signer).host();
    system.put(LIST, format!("deb http://ann:hunter2@{server}/core:/stable:/v1.33/deb/ /\n"), 0o644);
    sim::runtime().block_on(async {
        for verb in ["check packages", "package repository"] {
            let failure = begin(&system.step("fetch"), verb).await.unwrap_err();
            assert!(failure.message.contains("found no keyring file"), "{failure:?}");
        }

        let other_vendor = include_str!("../../stdlib/src/packages/keys/other.asc");
        system.put(shared, format!("{other_vendor}{}", signer.expired), 0o644);
        let note = format!("{:?}", begin(&system.step("keep"), "check packages").await);
        assert!(note.contains("cloud-init.asc expired on 2020-01-31"), "{note}");
        begin(&system.step("fetch"), "package repository").await.unwrap();
    });
    let [keyring, release, signature] =
        [shared, "/Release", "/sig"].map(|path| system.file(path).display().to_string());
    assert_eq!(signer.gpg(&["--list-packets", &keyring]).matches(":public key packet:").count(), 3);

    if !tool::has(&["sqv"]) {
        return;
    }
    // One signature is from before the renewal, and one from after the original expiry.
    for day in ["20200110", "20210101"] {
        let time = format!("--faked-system-time={day}T000000!");
        signer.gpg(&[&time, "--yes", "--output", &signature, "--detach-sign", &release]);
        let output = std::process::Command::new("sqv")
            .args(["--keyring", &keyring, &signature, &release])
            .output()
            .unwrap();
        assert!(output.status.success(), "{day}: {output:?}");
    }
}

#[test]
fn with_sqv_an_expired_key_blocks_only_a_repository_that_was_signed_later() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    system.put("/usr/lib/apt/methods/sqv", "", 0o644);
    system.put(KEYRING, &signer.expired, 0o644);
    for (day, passes) in [("20200120", true), ("20210101", false)] {
        let server = system.mirror_signed_on(&signer, day).host();
        system.put(LIST, system.source(&format!("ann:hunter2@{server}")), 0o600);
        let result = sim::runtime().block_on(async { begin(&system.step("keep"), "check packages").await });
        assert_eq!(result.is_ok(), passes, "{result:?}");
        assert!(format!("{result:?}").contains("expired on 2020-01-31"), "{result:?}");
    }
}

#[test]
fn a_source_with_a_login_stays_private() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    let old = system.source(&format!("ann:hunter2@{}", system.mirror(&signer).host()));
    system.put(KEYRING, &signer.renewed, 0o644);
    system.put(LIST, &old, 0o600);
    let list = system.file(LIST);
    let file = || (fs::read_to_string(&list).unwrap(), list.metadata().unwrap().permissions().mode() & 0o777);
    sim::runtime().block_on(async {
        let cx = system.step("keep");
        begin(&cx, "check packages").await.unwrap();
        let actions = operations::library::actions();
        let action = actions.get("package repository").unwrap();
        let Check::Needs { undo_state, .. } = action.check(&cx).await.unwrap() else {
            panic!("it has no work")
        };
        assert!(!undo_state.to_string().contains("hunter2"), "{undo_state}");
        action.start(&cx, &undo_state).await.unwrap();
        assert_eq!(file(), (old.replace("v1.33", "v1.34"), 0o600));
        action.undo(&cx, &undo_state).await.unwrap();
        assert_eq!(file(), (old, 0o600));
    });
}

#[test]
fn the_expired_key_of_another_vendor_stops_only_an_update_of_the_system() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    let server = system.mirror(&signer).host();
    system.put(KEYRING, &signer.expired, 0o644);
    system.put(LIST, system.source(&format!("ann:hunter2@{server}")), 0o600);
    sim::runtime().block_on(async {
        begin(&system.step("fetch"), "package repository").await.unwrap();
        system.put(LIST, system.source(&format!("ann:hunter2@{server}")), 0o600);
        system.put("/agent.gpg", &signer.expired, 0o644);
        let key = system.file("/agent.gpg");
        let source = format!("deb [signed-by={}] http://ann:hunter2@{server}/agent/ /\n", key.display());
        system.put("/etc/apt/sources.list.d/agent.list", source, 0o600);

        let failure = begin(&system.step("keep"), "os updates").await.unwrap_err();
        assert!(failure.message.contains("/agent, which is not the Kubernetes repository"), "{failure:?}");
        assert!(!failure.hint.contains("key=fetch"), "{failure:?}");
        begin(&system.step("keep"), "package repository").await.unwrap();
        let index = fs::read_dir(system.file("/var/lib/apt/lists")).unwrap();
        let names: Vec<String> =
            index.map(|file| file.unwrap().file_name().to_string_lossy().into_owned()).collect();
        assert!(names.iter().any(|name| name.contains("v1.34_deb_Packages")), "{names:?}");
    });
}

#[test]
fn a_system_update_with_apt_brings_a_patch_of_the_runtime_but_no_new_minor_version() {
    let Some(system) = System::new() else { return };
    let source = system.offers("/repo", &[("openssl", "1-1"), ("containerd.io", "1.7.27-1")]);
    system.put("/etc/apt/sources.list", source, 0o644);

    sim::runtime().block_on(async {
        system.installs(&["openssl", "containerd.io"]).await;
        for (library, runtime) in [("2-1", "1.7.29-1"), ("3-1", "2.2.0-2")] {
            system.offers("/repo", &[("openssl", library), ("containerd.io", runtime)]);
            // apt knows a changed index by its time, which has only seconds.
            fs::remove_dir_all(system.file("/var/lib/apt/lists")).unwrap();
            for verb in ["os updates", "os upgrade"] {
                begin(&system.step("keep"), verb).await.unwrap();
            }
            assert_eq!(system.version_of("openssl").await, library);
            assert_eq!(system.version_of("containerd.io").await, "1.7.29-1");
        }
        let idle = format!("{:?}", begin(&system.step("keep"), "os upgrade").await);
        assert!(idle.contains("containerd.io from 1.7.29 to 2.2.0"), "{idle}");
    });
}

#[test]
fn the_repository_of_cri_o_follows_the_minor_version_and_goes_back() {
    let Some(system) = System::new() else { return };
    let kubernetes = system.offers("/core:/stable:/v1.33/deb", &[("kubeadm", "1.33.4-1.1")]);
    let old = kubernetes + &system.offers("/isv:/cri-o:/stable:/v1.33/deb", &[("cri-o", "1.33.2-1.1")]);
    system.put(LIST, &old, 0o644);
    let file = || fs::read_to_string(system.file(LIST)).unwrap();
    let versions =
        async || system.run(&Command::read(["apt-cache", "madison", "cri-o"])).await.unwrap().stdout;

    sim::runtime().block_on(async {
        let cx = system.step("keep");
        let action = operations::library::actions().get("crio repository").unwrap().clone();
        assert!(matches!(action.check(&cx).await, Ok(Check::Done(_))), "the node has no CRI-O");
        system.installs(&["cri-o"]).await;

        begin(&cx, "crio repository").await.expect_err("v1.34 has no repository yet");
        assert_eq!(file(), old);

        system.offers("/isv:/cri-o:/stable:/v1.34/deb", &[("cri-o", "1.34.1-1.1")]);
        let Ok(Check::Needs { undo_state, .. }) = action.check(&cx).await else { panic!("it has no work") };
        action.start(&cx, &undo_state).await.unwrap();
        assert_eq!(file(), old.replace("cri-o:/stable:/v1.33", "cri-o:/stable:/v1.34"));
        assert!(versions().await.contains("1.34.1-1.1"));
        assert!(matches!(action.check(&cx).await, Ok(Check::Done(_))));

        action.undo(&cx, &undo_state).await.unwrap();
        assert_eq!(file(), old);
        assert!(versions().await.contains("1.33.2-1.1"));
    });
}

/// The package of CRI-O is an empty stand-in.
#[test]
fn cri_o_gets_the_minor_version_of_kubernetes_and_goes_back_with_its_hold() {
    let Some(system) = System::new() else { return };
    let kubernetes = system.offers("/core:/stable:/v1.33/deb", &[("kubeadm", "1.33.4-1.1")]);
    let crio = system.offers("/isv:/cri-o:/stable:/v1.33/deb", &[("cri-o", "1.33.2-1.1")]);
    system.offers("/isv:/cri-o:/stable:/v1.34/deb", &[("cri-o", "1.34.0-1.1"), ("cri-o", "1.34.1-1.1")]);
    system.put(LIST, kubernetes + &crio, 0o644);

    sim::runtime().block_on(async {
        system.installs(&["cri-o"]).await;
        assert!(system.run(&Command::change(["apt-mark", "hold", "cri-o"])).await.unwrap().ok());
        let holds = async || system.run(&Command::read(["apt-mark", "showhold"])).await.unwrap().stdout;

        let mut cx = system.step("keep");
        Arc::make_mut(cx.node.as_mut().unwrap()).runtime = "cri-o://1.33.2".into();
        let args = Arc::make_mut(&mut cx.args);
        args.insert("release".into(), Value::Text("auto".into()));
        args.insert("to".into(), Value::Version("v1.34.2".parse().unwrap()));

        begin(&cx, "download runtime").await.unwrap();
        assert!(system.file("/var/cache/apt/archives/cri-o_1.34.1-1.1_all.deb").exists());
        assert_eq!(system.version_of("cri-o").await, "1.33.2-1.1");

        begin(&cx, "crio repository").await.unwrap();
        let action = operations::library::actions().get("install runtime").unwrap().clone();
        let Ok(Check::Needs { undo_state, .. }) = action.check(&cx).await else { panic!("it has no work") };
        action.start(&cx, &undo_state).await.unwrap();
        assert_eq!(system.version_of("cri-o").await, "1.34.1-1.1");
        assert_eq!(holds().await, "cri-o\n");

        action.undo(&cx, &undo_state).await.unwrap();
        assert_eq!(system.version_of("cri-o").await, "1.33.2-1.1");
        assert_eq!(holds().await, "cri-o\n");
    });
}

#[test]
fn an_old_package_that_apt_cannot_download_stops_the_installation() {
    let Some(system) = System::new() else { return };
    let old = system.offers("/old", &[("kubeadm", "1.33.4-1.1")]);
    let new = system.offers("/new", &[("kubeadm", "1.34.2-1.1")]);
    system.put(NOT_KEPT, "kubeadm\n", 0o644);
    system.put(LIST, &old, 0o644);

    sim::runtime().block_on(async {
        system.installs(&["kubeadm"]).await;
        let mut cx = system.step("keep");
        Arc::make_mut(&mut cx.args).insert("packages".into(), super::dnf::packages(&["kubeadm"]).1);

        system.put(LIST, &new, 0o644);
        let failure = begin(&cx, "install").await.unwrap_err();
        assert!(failure.findings.iter().any(|finding| finding.name() == "no-old-package@a1"), "{failure:?}");

        system.put(LIST, old + &new, 0o644);
        begin(&cx, "install").await.unwrap();
        assert_eq!(system.version_of("kubeadm").await, "1.34.2-1.1");
    });
}

#[test]
fn the_undo_of_a_removal_restores_the_hold() {
    let Some(system) = System::new() else { return };
    system.put(LIST, system.offers("/all", &[("agent", "1.0")]), 0o644);

    sim::runtime().block_on(async {
        system.installs(&["agent"]).await;
        assert!(system.run(&Command::change(["apt-mark", "hold", "agent"])).await.unwrap().ok());
        let mut cx = system.step("keep");
        let args = Arc::make_mut(&mut cx.args);
        args.insert("names".into(), super::dnf::packages(&["agent"]).1);
        args.insert("installed".into(), Value::Bool(false));

        let action = operations::library::actions().get("ensure packages").unwrap().clone();
        let Ok(Check::Needs { undo_state, .. }) = action.check(&cx).await else { panic!("it has no work") };
        action.start(&cx, &undo_state).await.unwrap();
        // The step's unit does not run here.
        let remove = ["apt-get", "remove", "-y", "--allow-change-held-packages", "agent"];
        assert!(system.run(&Command::change(remove)).await.unwrap().ok());

        action.undo(&cx, &undo_state).await.unwrap();
        assert_eq!(system.version_of("agent").await, "1.0");
        assert_eq!(system.run(&Command::read(["apt-mark", "showhold"])).await.unwrap().stdout, "agent\n");
    });
}

#[test]
fn apt_offers_only_patches_of_its_architecture_that_no_pin_forbids() {
    let Some(system) = System::new() else { return };
    let folder = "/core:/stable:/v1.34/deb";
    system.put(LIST, system.offers_kubernetes(folder, &["1.34.1", "1.34.2", "1.34.10", "1.34.11"]), 0o644);
    let index = fs::read_to_string(system.file(&format!("{folder}/Packages"))).unwrap();
    let index = index.replace("1.34.11-1.1\nArchitecture: all", "1.34.11-1.1\nArchitecture: arm64");
    system.put(&format!("{folder}/Packages"), index, 0o644);

    sim::runtime().block_on(async {
        let cx = system.step("keep");
        assert_eq!(patches(&cx, "v1.34").await, "v1.34.1 v1.34.2 v1.34.10");

        let hold = "Package: kube*\nPin: version 1.33.4-*\nPin-Priority: 1001\n\nPackage: kube*\nPin: version *\nPin-Priority: -1\n";
        system.put("/etc/apt/preferences", hold, 0o644);
        system.put("/etc/apt/preferences.d/bad", "Package: kubectl kubelet\nPin: version 1.34.2-*\nPin-Priority: -1\n", 0o644);
        assert_eq!(patches(&cx, "v1.34").await, "v1.34.1 v1.34.10");
        let failure = begin(&cx, "check packages").await.unwrap_err();
        assert!(failure.message.contains("v1.34.2 is excluded by a pin in /etc/apt/preferences.d/bad"), "{failure:?}");
    });
}

#[test]
fn a_mirror_with_only_a_compressed_index_is_read() {
    for compressor in ["gzip", "xz"] {
        let Some(system) = System::new().filter(|_| tool::has(&[compressor])) else { return };
        system.put(LIST, system.offers_kubernetes("/core:/stable:/v1.33/deb", &["1.33.4"]), 0o644);
        system.offers_kubernetes("/core:/stable:/v1.34/deb", &["1.34.2"]);
        let index = system.file("/core:/stable:/v1.34/deb/Packages");
        assert!(std::process::Command::new(compressor).arg(index).status().unwrap().success());

        sim::runtime().block_on(async {
            let cx = system.step("keep");
            assert_eq!(patches(&cx, "v1.34").await, "v1.34.2");
            begin(&cx, "check packages").await.unwrap();
            assert!(patches(&cx, "v1.35").await.starts_with("unknown: a1: cannot read "));
        });
    }
}

#[test]
fn old_package_lists_hide_neither_a_new_patch_nor_a_repository_that_is_down() {
    for folder in ["/core:/stable:/v1.34/deb", "/company"] {
        let Some(system) = System::new() else { return };
        let source = system.offers_kubernetes(folder, &["1.34.1"]);
        system.put(LIST, &source, 0o644);

        sim::runtime().block_on(async {
            assert_eq!(system.run(&Command::change(["apt-get", "update"])).await.unwrap().code, 0);
            let mut cx = system.step("keep");
            Arc::make_mut(&mut cx.inventory).nodes[0].kubelet = "v1.34.1".parse().ok();
            system.put("/etc/apt/sources.list.d/vendor.list", "deb [trusted=yes] copy:/gone/ /\n", 0o644);
            assert_eq!(patches(&cx, "v1.34").await, "v1.34.1");

            system.offers_kubernetes(folder, &["1.34.2"]);
            assert_eq!(patches(&cx, "v1.34").await, "v1.34.1 v1.34.2");
            begin(&cx, "check packages").await.unwrap();

            fs::remove_dir_all(system.file(folder)).unwrap();
            let down = patches(&cx, "v1.34").await;
            assert!(
                down.starts_with("unreadable: a1: cannot read ") && down.contains("No such file"),
                "{down}"
            );
        });
    }
}
