//! Tests the verbs for packages with a real dnf. The packages come from local repositories and are installed
//! into a separate directory. Covers upgrades, downgrades, the exclusions in the repository file, and
//! versionlock.

use std::fs;
use std::path::Path;
use std::process::Command as Program;
use std::sync::Arc;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node, PackageManager};
use engine::problem::Failure;
use indexmap::IndexMap;
use runtime::action::{Check, Context, Progress};
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};

use super::signer::{self, Signer};
use super::{begin, context};
use crate::support::tool;
use crate::support::web::Web;

/// Adds empty packages to the repository `at` in a folder.
pub(super) fn build_rpms(folder: &Path, at: &str, packages: &[(&str, &str)]) {
    let path = |name: &str| folder.join(name).display().to_string();
    let run = |program: &str, args: &[&str]| {
        let output = Program::new(program).args(args).output().expect("it runs");
        assert!(output.status.success(), "{program} {args:?}: {output:?}");
    };

    for (name, version) in packages {
        let spec = format!(
            "Name: {name}\nVersion: {version}\nRelease: 1\nSummary: x\nLicense: MIT\nBuildArch: noarch\n%description\nx\n%files\n"
        );
        fs::write(path("x.spec"), spec).expect("a file");
        let top = format!("_topdir {}", path("build"));
        let rpms = format!("_rpmdir {}", path(at));
        run("rpmbuild", &["-bb", "--quiet", "--define", &top, "--define", &rpms, &path("x.spec")]);
    }
    run("createrepo_c", &["-q", &path(at)]);
}

/// Runs the script `kup-keep` for the system in the folder `root`. The caches are real paths.
pub(super) fn keep(argv: &[&str], root: &str, caches: &str) -> Output {
    let ["sh", "-c", code, name, format, folder, _, packages @ ..] = argv else { panic!("{argv:?}") };
    let code = format!("rpm() {{ command rpm --root {root} \"$@\"; }}\n{code}");
    let folder = format!("{root}{folder}");

    let output = Program::new("sh")
        .args(["-c", &code, name, format, &folder, caches])
        .args(packages)
        .output()
        .expect("sh runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Output {
        code: output.status.code().unwrap_or(1),
        stdout: text(&output.stdout),
        stderr: text(&output.stderr),
    }
}

/// A system in a directory, with its package repository.
#[derive(Clone)]
struct System(Arc<tempfile::TempDir>);

impl System {
    /// Creates an empty system. Returns `None` if dnf or a tool to build packages is missing.
    fn new() -> Option<System> {
        if !tool::has(&["dnf", "rpmbuild", "createrepo_c", "curl"]) {
            return None;
        }
        let system = System(Arc::new(tempfile::tempdir().expect("a folder")));
        for folder in ["repos", "plugins", "files"] {
            fs::create_dir_all(system.path(folder)).expect("a folder");
        }
        let list = system.path("plugins/versionlock.list");
        let plugin = format!("[main]\nenabled=1\nlocklist={list}\n");
        fs::write(list, "").expect("a file");
        fs::write(system.path("plugins/versionlock.conf"), plugin).expect("a file");
        Some(system)
    }

    /// Returns whether dnf has the versionlock plugin.
    fn has_versionlock(&self) -> bool {
        let has = self.dnf(&["-q", "versionlock", "list", "--disablerepo=*"]).code == 0;
        if !has {
            tool::missing("dnf-plugins-core");
        }
        has
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn does(&self, program: &str, args: &[&str]) -> String {
        let output = Program::new(program).args(args).output().expect("it runs");
        assert!(output.status.success(), "{program} {args:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Adds empty packages to a repository.
    fn offers(&self, at: &str, packages: &[(&str, &str)]) {
        build_rpms(self.0.path(), at, packages);
    }

    /// Adds all Kubernetes packages of a version to the repository of its minor version.
    fn offers_kubernetes(&self, version: &str) {
        let minor = version.rsplit_once('.').expect("a patch").0;
        let packages = ["kubeadm", "kubelet", "kubectl"].map(|name| (name, version));
        self.offers(&format!("core:/stable:/v{minor}/rpm"), &packages);
    }

    /// Writes the repository file, with the `exclude` line from the Kubernetes documentation or without it.
    fn repository(&self, exclude: &str) {
        let text = format!(
            "[all]\nname=all\nbaseurl=file://{}\nenabled=1\ngpgcheck=0\n{exclude}\n",
            self.path("repo")
        );
        fs::write(self.path("repos/all.repo"), text).expect("a file");
    }

    fn dnf(&self, args: &[&str]) -> Output {
        let output = Program::new("dnf")
            // The other plugins of the host would search for their files in the wrong root directory.
            .arg("--disableplugin=*")
            // `--enableplugin` would win against a command that disables the locks.
            .args((!args.contains(&"--disableplugin=versionlock")).then_some("--enableplugin=versionlock"))
            .args(["--releasever=9".to_string(), format!("--installroot={}", self.path("root"))])
            .arg(format!("--setopt=cachedir={}", self.path("cache")))
            .arg(format!("--setopt=reposdir={}", self.path("repos")))
            .arg(format!("--setopt=pluginconfpath={}", self.path("plugins")))
            .args(args)
            .env("LC_ALL", "C")
            .output()
            .expect("dnf runs");
        Output {
            code: output.status.code().unwrap_or(1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Returns the installed packages with their versions, sorted by name.
    fn installed(&self) -> Vec<String> {
        let root = self.path("root");
        let all = self.does("rpm", &["--root", &root, "-qa", "--qf", "%{NAME} %{VERSION}\\n"]);
        let mut all: Vec<String> = all.lines().map(str::to_string).collect();
        all.sort();
        all
    }

    /// Returns the real path of a file of the node.
    fn file(&self, path: &str) -> String {
        match path.strip_prefix("/etc/yum.repos.d/") {
            Some(name) => self.path(&format!("repos/{name}")),
            None => self.path(&format!("files/{}", path.replace('/', "_"))),
        }
    }

    /// Returns the entries of versionlock, sorted.
    fn locked(&self) -> Vec<String> {
        let said = self.dnf(&["-q", "versionlock", "list", "--disablerepo=*"]).stdout;
        let mut all: Vec<String> = said.lines().map(str::to_string).collect();
        all.sort();
        all
    }

    /// Performs a verb as the engine does.
    async fn perform(&self, verb: &str) -> Result<Value, Failure> {
        match begin(&self.step(verb, &[]), verb).await? {
            Progress::Done(value) => Ok(value),
            Progress::Noted(note) => Ok(Value::Text(note.to_string())),
            Progress::Pending { reason, .. } => panic!("the verb must not wait: {reason}"),
        }
    }

    /// Performs a verb with arguments. Returns the state before it, which an undo needs.
    async fn change(&self, verb: &str, args: &[(&str, Value)]) -> Result<Value, String> {
        let actions = operations::library::actions();
        let action = actions.get(verb).expect("a verb");
        let cx = self.step(verb, args);
        match action.check(&cx).await.map_err(|f| f.message)? {
            Check::Done(why) => Ok(Value::Text(why.to_string())),
            Check::Needs { undo_state: before, .. } => {
                action.start(&cx, &before).await.map_err(|f| f.message)?;
                Ok(before)
            }
        }
    }

    /// Returns the context of a step with this verb.
    fn step(&self, verb: &str, args: &[(&str, Value)]) -> Context {
        let cluster = sim::Cluster::start(sim::Shape::parse("1@v1.33.4").expect("a shape"), 1, Vec::new());
        let node = Node { name: "d1".into(), packages: Some(PackageManager::Dnf), ..Node::default() };
        let ports = Ports { shells: Arc::new(self.clone()), ..cluster.ports() };
        let mut cx = context(ports, Path::new("/"), verb, args);
        let nodes = IndexMap::from([("d1".to_string(), node.clone())]);
        cx.inventory = Arc::new(Inventory { nodes, ..Inventory::default() });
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
        let words: Vec<&str> = command.argv.iter().map(String::as_str).collect();
        match words.as_slice() {
            ["dnf", args @ ..] => {
                assert!(command.root, "another user has another cache, which kup does not refresh: {args:?}");
                let real = |arg: &&str| {
                    if arg.ends_with(".rpm") { self.path("root") + arg } else { arg.to_string() }
                };
                let args: Vec<String> = args.iter().map(real).collect();
                Ok(self.dnf(&args.iter().map(String::as_str).collect::<Vec<_>>()))
            }
            ["sh", "-c", _, "kup-keep", ..] => Ok(keep(
                &words,
                &self.path("root"),
                // dnf keeps the packages of a server in its cache, but not those of these local repositories.
                &format!("{} {} {}", self.path("cache"), self.path("root/tmp"), self.path("core:")),
            )),
            ["ls", "-A", folder @ "/var/lib/kup/packages"] => Ok(Output {
                stdout: self.does("ls", &["-A", &(self.path("root") + folder)]),
                ..Output::default()
            }),
            ["rpm", "--import", path] => {
                self.does("rpm", &["--root", &self.path("root"), "--import", &self.file(path)]);
                Ok(Output::default())
            }
            ["curl", args @ ..] => {
                let stdin = self.path("stdin");
                fs::write(&stdin, &command.stdin).expect("a file");
                let args: Vec<&str> =
                    args.iter().map(|arg| if *arg == "-" { stdin.as_str() } else { *arg }).collect();
                Ok(Output { stdout: self.does("curl", &args).trim_end().into(), ..Output::default() })
            }
            ["stat", options @ .., path] => {
                let stdout = self.does("stat", &[options, &[self.file(path).as_str()]].concat());
                Ok(Output { stdout, ..Output::default() })
            }
            ["rpm", args @ ..] => {
                let root = self.path("root");
                let output =
                    Program::new("rpm").args(["--root", &root]).args(args).output().expect("rpm runs");
                let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
                let code = output.status.code().unwrap_or(1);
                Ok(Output { code, stdout: text(output.stdout), stderr: text(output.stderr) })
            }
            ["ls", "-A", "/etc/yum.repos.d"] => {
                Ok(Output { stdout: self.does("ls", &["-A", &self.path("repos")]), ..Output::default() })
            }
            ["rm", "-f", path] => {
                fs::remove_file(self.file(path)).ok();
                Ok(Output::default())
            }
            // These commands are about a running system, and there is none.
            ["needs-restarting", "-r"] | ["mkdir" | "systemctl" | "find" | "df" | "env" | "ls", ..] => {
                Ok(Output::default())
            }
            other => panic!("unexpected command: {other:?}"),
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(fs::read(self.file(path)).ok())
    }

    async fn write(&self, path: &str, content: &[u8], _: u32) -> Result<(), ShellError> {
        fs::write(self.file(path), content).expect("a file");
        Ok(())
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        panic!("{path} is fetched")
    }
}

#[test]
fn a_system_update_with_dnf_excludes_excluded_packages() {
    let Some(system) = System::new() else { return };
    system.offers("repo", &[("openssl-libs", "1"), ("kernel-core", "1"), ("kubelet", "1.33.4")]);
    system.repository("");
    assert_eq!(system.dnf(&["-y", "install", "openssl-libs", "kernel-core", "kubelet"]).code, 0);
    system.offers("repo", &[("openssl-libs", "2"), ("kernel-core", "2"), ("kubelet", "1.34.4")]);
    sim::runtime().block_on(async {
        let says =
            |record: Result<Value, Failure>| record.map(|value| value.to_string()).map_err(|f| f.message);
        // Nothing prevents an upgrade of the kubelet here.
        assert!(
            says(system.perform("os updates").await).unwrap().starts_with("{packages: 2, kernel: true, ")
        );
        let refused = says(system.perform("os upgrade").await).unwrap_err();
        assert!(refused.starts_with("the OS update would also change the version of kubelet"), "{refused}");
        assert_eq!(system.installed(), ["kernel-core 1", "kubelet 1.33.4", "openssl-libs 1"]);
        system.repository("exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni");
        let todo = "{packages: 2, kernel: true, reboot: false, wanted: true}";
        assert_eq!(says(system.perform("os updates").await), Ok(todo.to_string()));
        let done = "{packages: 2, kernel: true, reboot: true}";
        assert_eq!(says(system.perform("os upgrade").await), Ok(done.to_string()));
        assert_eq!(system.installed(), ["kernel-core 2", "kubelet 1.33.4", "openssl-libs 2"]);
        let left = "{packages: 0, kernel: false, reboot: false, wanted: false}";
        assert_eq!(says(system.perform("os updates").await), Ok(left.to_string()));
        let idle = "d1 has no pending package updates".to_string();
        assert_eq!(says(system.perform("os upgrade").await), Ok(idle));
    });
}

pub(super) fn version(text: &str) -> (&'static str, Value) {
    ("version", Value::Version(text.parse().expect("a version")))
}

pub(super) fn minor(text: &str) -> (&'static str, Value) {
    ("minor", Value::Minor(text.parse().expect("a minor")))
}

pub(super) fn packages(names: &[&str]) -> (&'static str, Value) {
    ("packages", Value::List(names.iter().map(|name| Value::Word(name.to_string())).collect()))
}

#[test]
fn kubernetes_is_upgraded_and_rolled_back_with_dnf_and_versionlock() {
    let Some(system) = System::new() else { return };
    for release in ["1.33.4", "1.34.2", "1.34.4"] {
        system.offers_kubernetes(release);
    }
    // This is the file from the documentation without the signing key, because the packages of the test are not signed.
    let file = format!(
        "[kubernetes]\nname=Kubernetes\nbaseurl=file://{}/core:/stable:/v1.33/rpm/\nenabled=1\ngpgcheck=0\n\
         exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni\n",
        system.path("")
    );
    let repository = "/etc/yum.repos.d/kubernetes.repo";
    fs::write(system.file(repository), &file).expect("a file");
    let all = ["kubeadm-1.33.4-1", "kubelet-1.33.4-1", "kubectl-1.33.4-1"];
    let first = system.dnf(&[&["-y", "install", "--disableexcludes=kubernetes"][..], &all[..]].concat());
    assert_eq!(first.code, 0, "{first:?}");
    if !system.has_versionlock() {
        return;
    }
    system.dnf(&["-q", "versionlock", "add", "kubelet", "kubectl"]);
    // A lock that only excludes one version belongs to the user, so it must stay.
    system.dnf(&["-q", "versionlock", "exclude", "--raw", "kubelet-0:1.34.3-1.*"]);
    let away = "!kubelet-0:1.34.3-1.*";
    let old = ["kubeadm 1.33.4", "kubectl 1.33.4", "kubelet 1.33.4"];
    sim::runtime().block_on(async {
        let there = system.change("check packages", &[version("v1.34.4")]).await;
        assert_eq!(there.unwrap().to_string(), "v1.34.4 packages are available on 1 node");
        let lacks = system.change("check packages", &[version("v1.34.9")]).await.unwrap_err();
        assert!(lacks.contains("no packages for v1.34.9; the newest is v1.34.4"), "{lacks}");
        let none = system.change("check packages", &[version("v1.35.0")]).await.unwrap_err();
        assert!(none.contains("cannot read the package repository"), "{none}");

        let none = system.change("package repository", &[minor("v1.35")]).await.unwrap_err();
        assert!(none.contains("cannot read the package repository"), "{none}");
        assert_eq!(fs::read_to_string(system.file(repository)).unwrap(), file, "the file must be restored");
        let switched = system.change("package repository", &[minor("v1.34")]).await.unwrap();
        let idle = system.perform("os updates").await.unwrap().to_string();
        assert!(idle.starts_with("{wanted: false") || idle.contains("packages: 0"), "{idle}");

        let kubeadm = [packages(&["kubeadm"]), version("v1.34.2")];
        let kubeadm = system.change("install", &kubeadm).await.unwrap();
        let kubelet = [packages(&["kubelet", "kubectl"]), version("v1.34.4")];
        let kubelet = system.change("install", &kubelet).await.unwrap();
        assert_eq!(system.installed(), ["kubeadm 1.34.2", "kubectl 1.34.4", "kubelet 1.34.4"]);
        assert_eq!(system.locked(), [away, "kubectl-0:1.34.4-1.*", "kubelet-0:1.34.4-1.*"]);
        // A system upgrade on the node must not change these packages.
        assert!(system.dnf(&["-y", "upgrade"]).stdout.contains("Nothing to do"));

        // This version is added after dnf has read the index.
        system.offers_kubernetes("1.34.5");
        system.change("check packages", &[version("v1.34.5")]).await.unwrap();
        // The locks do not prevent a download.
        let cx = system.step("download packages", &[version("v1.34.5")]);
        assert_eq!(begin(&cx, "download packages").await, Ok(Progress::Done(Value::None)));
        let patch = [packages(&["kubeadm", "kubelet", "kubectl"]), version("v1.34.5")];
        let patch = system.change("install", &patch).await.unwrap();
        assert_eq!(system.locked(), [away, "kubectl-0:1.34.5-1.*", "kubelet-0:1.34.5-1.*"]);
        let down = [packages(&["kubeadm", "kubectl"]), version("v1.34.4")];
        let refused = system.change("install", &down).await.unwrap_err();
        assert_eq!(refused, "d1 has packages (kubeadm, kubectl) newer than v1.34.4");
        let down = [&down[..], &[("down", Value::Word("allow".into()))]].concat();
        system.change("install", &down).await.unwrap();
        assert_eq!(system.installed(), ["kubeadm 1.34.4", "kubectl 1.34.4", "kubelet 1.34.5"]);

        // The way back needs no repository.
        for minor in ["v1.33", "v1.34"] {
            fs::remove_dir_all(system.path(&format!("core:/stable:/{minor}/rpm/noarch"))).unwrap();
        }
        let actions = operations::library::actions();
        for (verb, before) in
            [("install", patch), ("install", kubelet), ("install", kubeadm), ("package repository", switched)]
        {
            let cx = system.step(verb, &[version("v1.34.5")]);
            actions.get(verb).expect("a verb").undo(&cx, &before).await.unwrap();
        }
        assert_eq!(system.installed(), old);
        assert_eq!(system.locked(), [away, "kubectl-0:1.33.4-1.*", "kubelet-0:1.33.4-1.*"]);
        assert_eq!(fs::read_to_string(system.file(repository)).unwrap(), file);
    });
}

#[test]
fn an_expired_key_in_the_database_of_rpm_is_reported_and_replaced() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    system.offers_kubernetes("1.34.2");
    let folder = system.path("core:/stable:/v1.34/rpm");
    let home = format!("_gpg_path {}", signer.home.path().display());
    let name = format!("_gpg_name {}", signer::NAME);
    for package in ["kubeadm", "kubelet"] {
        let file = format!("{folder}/noarch/{package}-1.34.2-1.noarch.rpm");
        system.does("rpmsign", &["--addsign", "-D", "__gpg /usr/bin/gpg", "-D", &home, "-D", &name, &file]);
    }
    system.does("createrepo_c", &["-q", &folder]);
    let key = format!("{folder}/repodata/repomd.xml.key");
    let file = format!("[kubernetes]\nname=k\nbaseurl=file://{folder}/\ngpgcheck=1\ngpgkey=file://{key}\n");
    fs::write(system.path("repos/kubernetes.repo"), file).unwrap();
    let root = system.path("root");
    system.does("rpm", &["--root", &root, "-i", &format!("{folder}/noarch/kubelet-1.34.2-1.noarch.rpm")]);
    // The second import does not renew the key.
    for text in [&signer.expired, &signer.renewed] {
        fs::write(&key, text).unwrap();
        system.does("rpm", &["--root", &root, "--import", &key]);
    }
    sim::runtime().block_on(async {
        let check = async || format!("{:?}", system.change("check packages", &[version("v1.34.2")]).await);
        let before = check().await;
        assert!(before.contains("the signing key in the rpm database expired on 2020-01-31"), "{before}");
        system
            .change("package repository", &[minor("v1.34"), ("key", Value::Word("fetch".into()))])
            .await
            .unwrap();
        let after = check().await;
        assert!(after.starts_with("Ok") && !after.contains("signing key"), "{after}");
        // Now dnf cannot import the key by itself.
        fs::remove_file(&key).unwrap();
        system.change("install", &[packages(&["kubeadm"]), version("v1.34.2")]).await.unwrap();
        assert!(system.installed().contains(&"kubeadm 1.34.2".to_string()));
    });
}

#[test]
fn the_next_repository_is_read_with_the_login_and_the_signature_check_of_the_node() {
    let Some((system, signer)) = System::new().zip(Signer::new()) else { return };
    system.offers("repo", &[("kubeadm", "1.34.2"), ("kubelet", "1.34.2")]);
    let root = system.path("root");
    system.does("rpm", &["--root", &root, "-i", &system.path("repo/noarch/kubelet-1.34.2-1.noarch.rpm")]);
    fs::write(system.path("old.asc"), &signer.expired).unwrap();
    system.does("rpm", &["--root", &root, "--import", &system.path("old.asc")]);

    // The server sends only text, so the index is not compressed.
    let data = system.path("repo/repodata");
    let primary = system.does("sh", &["-c", "zcat \"$0\"/*primary.xml.gz", &data]);
    let mut hash = engine::hash::Sha256::default();
    hash.update(&primary);
    let index = format!(
        "<repomd><data type=\"primary\"><checksum type=\"sha256\">{}</checksum><location href=\"repodata/primary.xml\"/></data></repomd>",
        hash.hex()
    );
    for (name, text) in
        [("primary.xml", &primary), ("repomd.xml", &index), ("repomd.xml.key", &signer.renewed)]
    {
        fs::write(format!("{data}/{name}"), text).unwrap();
    }
    signer.gpg(&["--armor", "--detach-sign", &format!("{data}/repomd.xml")]);
    let mirror = Web::answering(move |request| {
        let name = request.what.rsplit('/').next().unwrap();
        if !request.headers.iter().any(|(_, value)| value == "Basic YW5uOmh1bnRlcjI=") {
            return (401, String::new());
        }
        let forgery = if request.what.contains("v1.35") && name == "repomd.xml" { " " } else { "" };
        fs::read_to_string(format!("{data}/{name}"))
            .map_or((404, String::new()), |text| (200, text + forgery))
    });

    let url = format!("http://{}/core:/stable:/v1.33/rpm/", mirror.host());
    let file = format!(
        "[k8s]\nname=k\nbaseurl={url}\ngpgkey={url}repodata/repomd.xml.key\nrepo_gpgcheck=1\nusername=ann\npassword=hunter2\n\
         skip_if_unavailable=False\nexclude=kubelet\n"
    );
    let repository = system.path("repos/kubernetes.repo");
    let keys = || system.does("rpm", &["--root", &root, "-q", "gpg-pubkey", "--qf", "%{DESCRIPTION}"]);
    let old_keys = keys();
    sim::runtime().block_on(async {
        fs::write(&repository, &file).unwrap();
        system.change("package repository", &[minor("v1.34")]).await.unwrap();

        fs::write(&repository, &file).unwrap();
        let fetch = ("key", Value::Word("fetch".into()));
        system.change("check packages", &[version("v1.34.2"), fetch.clone()]).await.unwrap();
        let forged = system.change("check packages", &[version("v1.35.0")]).await.unwrap_err();
        assert!(forged.contains("cannot read the package repository"), "{forged}");
        assert_eq!(keys(), old_keys);

        system.change("package repository", &[minor("v1.34"), fetch]).await.unwrap();
        assert_ne!(keys(), old_keys);
    });
}

#[test]
fn an_exclude_in_the_main_configuration_does_not_hide_a_version() {
    let Some(system) = System::new() else { return };
    system.offers("repo", &[("kubeadm", "1.34.4")]);
    let file = format!("[kubernetes]\nname=Kubernetes\nbaseurl=file://{}\ngpgcheck=0\n", system.path("repo"));
    fs::write(system.path("repos/kubernetes.repo"), file).expect("a file");
    // dnf reads the file of the system into which it installs.
    fs::create_dir_all(system.path("root/etc/dnf")).expect("a folder");
    fs::write(system.path("root/etc/dnf/dnf.conf"), "[main]\nexclude=kube*\n").expect("a file");
    assert_ne!(system.dnf(&["-q", "list", "kubeadm"]).code, 0, "the package is excluded");

    let args = [packages(&["kubeadm"]), version("v1.34.4")];
    sim::runtime().block_on(system.change("install", &args)).unwrap();
    assert_eq!(system.installed(), ["kubeadm 1.34.4"]);
}

#[test]
fn a_system_update_with_dnf_brings_a_patch_of_the_runtime_but_no_new_minor_version() {
    let Some(system) = System::new() else { return };
    system.offers("repo", &[("openssl-libs", "1"), ("containerd.io", "1.7.27")]);
    system.repository("");
    assert_eq!(system.dnf(&["-y", "install", "openssl-libs", "containerd.io"]).code, 0);

    sim::runtime().block_on(async {
        for (library, runtime) in [("2", "1.7.29"), ("3", "2.2.0")] {
            system.offers("repo", &[("openssl-libs", library), ("containerd.io", runtime)]);
            system.perform("os updates").await.unwrap();
            system.perform("os upgrade").await.unwrap();
            assert_eq!(
                system.installed(),
                ["containerd.io 1.7.29".to_string(), format!("openssl-libs {library}")]
            );
        }
    });
}

#[test]
fn one_old_package_that_dnf_cannot_download_stops_the_installation() {
    let Some(system) = System::new() else { return };
    system.offers("repo", &[("kubelet", "1.33.4"), ("kubectl", "1.33.4")]);
    system.repository("");
    assert_eq!(system.dnf(&["-y", "install", "kubelet", "kubectl"]).code, 0);
    fs::remove_file(system.path("repo/noarch/kubelet-1.33.4-1.noarch.rpm")).expect("a file");
    system.offers("repo", &[("kubelet", "1.34.4"), ("kubectl", "1.34.4")]);

    let args = [packages(&["kubelet", "kubectl"]), version("v1.34.4")];
    let refused = sim::runtime().block_on(system.change("install", &args)).unwrap_err();
    assert!(refused.contains("could not roll back to kubelet 1.33.4-1"), "{refused}");

    system.offers("repo", &[("kubelet", "1.33.4")]);
    sim::runtime().block_on(system.change("install", &args)).unwrap();
    assert_eq!(system.installed(), ["kubectl 1.34.4", "kubelet 1.34.4"]);
}

#[test]
fn dnf_does_not_offer_a_version_that_versionlock_excludes() {
    let Some(system) = System::new().filter(System::has_versionlock) else { return };
    for version in ["1.34.1", "1.34.2", "1.34.3"] {
        system.offers_kubernetes(version);
    }
    let folder = system.path("core:/stable:/v1.34/rpm");
    fs::write(system.path("repos/k.repo"), format!("[kubernetes]\nbaseurl=file://{folder}/\ngpgcheck=0\n"))
        .unwrap();
    for line in [
        "-y install kubeadm-1.34.1 kubelet-1.34.1",
        "versionlock add kubeadm",
        "versionlock exclude kubelet-1.34.3",
    ] {
        assert_eq!(system.dnf(&line.split(' ').collect::<Vec<_>>()).code, 0, "{line}");
    }

    sim::runtime().block_on(async {
        assert_eq!(super::patches(&system.step("step", &[]), "v1.34").await, "v1.34.1 v1.34.2");
        let banned = system.change("check packages", &[version("v1.34.3")]).await.unwrap_err();
        assert!(banned.contains("kubelet v1.34.3 is excluded by `dnf versionlock`"), "{banned}");
    });
}
