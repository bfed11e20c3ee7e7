//! Provokes the errors of real package managers, and checks which ones kup retries. Each test runs in a throwaway overlay of this
//! machine. The long tier repeats it with the newest apt, dpkg, dnf 4 and dnf5, because they reword their errors.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command as Program, Stdio};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node, PackageManager};
use engine::problem::{Failure, FailureClass};
use runtime::action::Context;
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};

use super::dnf::{build_rpms, minor, packages, version};
use super::signer::Signer;
use super::{begin, context, patches};
use crate::support::web::Web;
use crate::support::{tier, tool};

const NAMES: [&str; 3] = ["kubeadm", "kubelet", "kubectl"];
const VERSIONS: [&str; 3] = ["1.34.1", "1.34.2", "1.34.3"];

/// The package repository. The system sees it below `/srv`.
const REPOSITORY: &str = "shared/core:/stable:/v1.34";

/// Mounts an overlay of the root filesystem `$1` in the directory `$0`, and keeps it until its input ends.
const MOUNT: &str = r#"cd "$0" && mkdir layers && mount -t tmpfs layers layers && cd layers && mkdir upper work root &&
    mount -t overlay overlay -o "lowerdir=$1,upperdir=upper,workdir=work" root &&
    mount -t proc proc root/proc && mount --rbind /dev root/dev && mount --bind "$0" root/srv &&
    exec chroot root sh -c 'echo ready; read -r _'"#;

/// Removes the repositories and the settings that a node does not have.
const RESET: &str =
    "rm -rf /etc/apt/sources.list* /etc/apt/preferences /etc/apt/preferences.d/* /etc/apt/apt.conf.d/* /var/lib/apt/lists/*_* \
        /etc/yum.repos.d /etc/dnf/*plugins/local.conf
    mkdir -p /etc/apt/sources.list.d /etc/yum.repos.d /etc/dnf/vars
    echo 9 > /etc/dnf/vars/releasever
    echo 'Acquire::Retries \"0\";' > /etc/apt/apt.conf.d/retries";

/// A process that ends with this value.
struct Background(Child);

impl Background {
    /// Starts a program, and waits until it prints `ready`.
    fn start(program: &mut Program) -> Background {
        let mut started = Background(program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let mut line = String::new();
        BufReader::new(started.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n", "{program:?}");
        started
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.0.wait();
    }
}

/// A node with the packages of v1.34.1, and a repository with two later patches.
#[derive(Clone)]
struct System {
    overlay: Arc<Background>,
    directory: Arc<tempfile::TempDir>,
    manager: PackageManager,
    /// The shell line that runs installations and upgrades, which are its `"$@"`.
    wrapper: Arc<Mutex<&'static str>>,
}

/// Runs a test with each version of these package managers.
fn with_each(binaries: &[&str], test: impl AsyncFn(System)) {
    if tier::is_quick() {
        return tool::skip("the full tier");
    }
    if !tool::can_mount()
        || !tool::has(&["apt-get", "dpkg-deb", "dnf", "rpmbuild", "createrepo_c", "python3"])
    {
        return;
    }

    let newest = tool::compiled("debian-testing/root");
    for binary in binaries {
        let own = (*binary != "dnf5").then_some(Path::new("/"));
        for root in own.into_iter().chain(newest.as_deref()) {
            println!("{binary} in {}", root.display());
            sim::runtime().block_on(test(System::new(root, binary)));
        }
    }
}

impl System {
    fn new(root: &Path, binary: &str) -> System {
        let directory = tempfile::tempdir().unwrap();
        let mut mount = Program::new("unshare");
        mount.args(["--mount", "sh", "-c", MOUNT]).arg(directory.path()).arg(root);
        let system = System {
            overlay: Arc::new(Background::start(&mut mount)),
            directory: Arc::new(directory),
            manager: if binary == "apt" { PackageManager::Apt } else { PackageManager::Dnf },
            wrapper: Arc::new(Mutex::new("\"$@\"")),
        };
        system.sh(RESET);
        if binary == "dnf5" {
            system.sh("ln -sf dnf5 /usr/bin/dnf");
        }

        if system.is_apt() {
            system.build_debs();
            system.uses("copy:/srv/shared", "trusted=yes");
            system.sh(
                "apt-get update; apt-get install -y --allow-downgrades kubeadm=1.34.1-1 kubelet=1.34.1-1 kubectl=1.34.1-1",
            );
        } else {
            let all = Vec::from_iter(NAMES.iter().flat_map(|name| VERSIONS.map(|version| (*name, version))));
            build_rpms(system.directory.path(), &format!("{REPOSITORY}/rpm"), &all);
            system.uses("file:///srv/shared", "gpgcheck=0");
            system.sh("dnf -y install kubeadm-1.34.1 kubelet-1.34.1 kubectl-1.34.1");
        }
        system
    }

    fn build_debs(&self) {
        self.sh(&format!(
            r#"mkdir -p /build/DEBIAN /srv/{REPOSITORY}/deb && cd /srv/{REPOSITORY}/deb && chmod 755 /srv
            for name in {}; do for version in {}; do
                file=${{name}}_$version-1_all.deb
                printf 'Package: %s\nVersion: %s-1\nArchitecture: all\nMaintainer: x\nDescription: x\n' $name $version |
                    tee /build/DEBIAN/control
                dpkg-deb -Znone --build /build $file >&2
                printf 'Filename: %s\nSize: %s\nSHA256: %.64s\n\n' $file $(wc -c < $file) "$(sha256sum $file)"
            done; done > Packages"#,
            NAMES.join(" "),
            VERSIONS.join(" ")
        ));
    }

    fn is_apt(&self) -> bool {
        self.manager == PackageManager::Apt
    }

    /// Points the node at a mirror.
    fn uses(&self, mirror: &str, options: &str) {
        let url = format!("{mirror}/core:/stable:/v1.34");
        if self.is_apt() {
            self.put("/etc/apt/sources.list.d/kubernetes.list", format!("deb [{options}] {url}/deb/ /\n"));
        } else {
            self.put(
                "/etc/yum.repos.d/kubernetes.repo",
                format!("[kubernetes]\nname=k\nbaseurl={url}/rpm/\n{options}\n"),
            );
        }
    }

    fn program(&self) -> Program {
        let mut program = Program::new("chroot");
        program.arg(format!("/proc/{}/root", self.overlay.0.id()));
        program.env_clear().env("PATH", "/usr/sbin:/usr/bin").env("HOME", "/root");
        program
    }

    fn execute(program: &mut Program, input: &[u8]) -> Output {
        let mut child =
            program.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        let output = child.wait_with_output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Output {
            code: output.status.code().unwrap_or(1),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    #[track_caller]
    fn sh(&self, script: &str) -> String {
        let output = System::execute(self.program().args(["sh", "-ec", script]), b"");
        assert!(output.ok(), "{script}: {output:?}");
        output.stdout
    }

    fn put(&self, path: &str, content: impl AsRef<[u8]>) {
        let write = ["sh", "-c", "mkdir -p \"${0%/*}\" && cat > \"$0\"", path];
        assert!(System::execute(self.program().args(write), content.as_ref()).ok(), "{path}");
    }

    /// Holds a lock file, as another package manager does.
    fn lock(&self, path: &str) -> Background {
        let code = "import fcntl, sys; f = open(sys.argv[1], 'w'); fcntl.lockf(f, fcntl.LOCK_EX); print('ready', flush=True); sys.stdin.read()";
        Background::start(self.program().args(["/usr/bin/python3", "-c", code, path]))
    }

    fn step(&self, args: &[(&str, Value)]) -> Context {
        let cluster = sim::Cluster::start(sim::Shape::parse("1@v1.34.1").unwrap(), 1, Vec::new());
        let mut cx = context(
            Ports { shells: Arc::new(self.clone()), ..cluster.ports() },
            Path::new("/"),
            "step",
            args,
        );
        let node = Node { name: "n1".into(), packages: Some(self.manager), ..Node::default() };
        cx.inventory =
            Arc::new(Inventory { nodes: [("n1".to_string(), node.clone())].into(), ..Inventory::default() });
        cx.node = Some(Arc::new(node));
        cx
    }

    /// Performs a verb for kubeadm in a version.
    async fn perform(&self, verb: &str, to: &str) -> Result<(), Failure> {
        let args = [packages(&["kubeadm"]), version(to), minor(to.rsplit_once('.').unwrap().0)];
        begin(&self.step(&args), verb).await.map(drop)
    }

    /// Does the same while a shell line wraps the package manager.
    async fn perform_with(&self, wrapper: &'static str, verb: &str, to: &str) -> Result<(), Failure> {
        let usual = std::mem::replace(&mut *self.wrapper.lock().unwrap(), wrapper);
        let result = self.perform(verb, to).await;
        *self.wrapper.lock().unwrap() = usual;
        result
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
        let has = |words: &[&str]| command.argv.iter().any(|word| words.contains(&word.as_str()));
        // There is no running system.
        if has(&["systemctl", "needs-restarting"]) {
            return Ok(Output::default());
        }

        let mut program = self.program();
        program.envs(command.env.iter().map(|(name, value)| (name, value)));
        if command.changes && has(&["install", "upgrade"]) && !has(&["--download-only", "--downloadonly"]) {
            program.args(["sh", "-fc", *self.wrapper.lock().unwrap(), "sh"]);
        }
        Ok(System::execute(program.args(&command.argv), &command.stdin))
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let output = System::execute(self.program().args(["cat", path]), b"");
        Ok(output.ok().then(|| output.stdout.into_bytes()))
    }

    async fn write(&self, path: &str, content: &[u8], _: u32) -> Result<(), ShellError> {
        self.put(path, content);
        Ok(())
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        panic!("{path} is fetched")
    }
}

/// What a run does after a failure.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reaction {
    /// It retries until the step times out.
    Waits,
    Retries,
    Stops,
}

#[track_caller]
fn assert_fails(result: Result<(), Failure>, expected: Reaction, cause: &str) {
    let failure = result.unwrap_err();
    let reaction = match failure.class {
        FailureClass::Transient if failure.busy => Reaction::Waits,
        FailureClass::Transient => Reaction::Retries,
        FailureClass::Unknown | FailureClass::Final => Reaction::Stops,
    };
    assert!(reaction == expected && failure.message.contains(cause), "{reaction:?}: {failure:?}");
}

const ALL: &[&str] = &["apt", "dnf", "dnf5"];

#[test]
fn a_held_lock_only_delays_the_installation() {
    with_each(ALL, async |system| {
        system.perform("download packages", "v1.34.2").await.unwrap();
        let path = if system.is_apt() {
            system.sh("apt-mark hold kubeadm >&2; echo /var/lib/dpkg/lock-frontend")
        } else {
            system.sh("rpm --eval '%{_rpmlock_path}'")
        };

        let lock = system.lock(path.trim());
        // dnf5 does not mention the lock.
        let is_dnf5 = system.sh("readlink /usr/bin/dnf || true") == "dnf5\n";
        let (reaction, cause) =
            if is_dnf5 { (Reaction::Retries, "failed") } else { (Reaction::Waits, "holds the package lock") };
        assert_fails(system.perform("install", "v1.34.2").await, reaction, cause);
        drop(lock);

        system.perform("install", "v1.34.2").await.unwrap();
        assert!(!system.is_apt() || system.sh("apt-mark showhold kubeadm") == "kubeadm\n");
    });
}

#[test]
fn a_mirror_that_is_down_is_waited_for_but_a_missing_minor_version_is_not() {
    with_each(ALL, async |system| {
        let trusted = if system.is_apt() { "trusted=yes" } else { "gpgcheck=0" };
        let down = Web::start(|_| (503, "")).host();
        system.uses(&format!("http://{down}"), trusted);
        assert_fails(
            system.perform("package repository", "v1.35.0").await,
            Reaction::Waits,
            "package repository",
        );

        // apt looks for an index without a Release file only in a trusted repository.
        let empty = Web::start(|_| (404, "")).host();
        system.uses(&format!("http://{empty}"), if system.is_apt() { "lang=none" } else { trusted });
        assert_fails(
            system.perform("package repository", "v1.35.0").await,
            Reaction::Stops,
            "no package repository",
        );
    });
}

#[test]
fn a_failed_package_download_is_repeated() {
    with_each(ALL, async |system| {
        let repository = system.directory.path().join(REPOSITORY);
        if system.is_apt() {
            let index = fs::read_to_string(repository.join("deb/Packages")).unwrap();
            let mirror = Web::answering(move |request| match request.what.rsplit('/').next() {
                Some("Packages") => (200, index.clone()),
                Some(file) if file.contains("_all") => (503, String::new()),
                _ => (404, String::new()),
            });
            system.uses(&format!("http://{}", mirror.host()), "trusted=yes");
            system.sh("apt-get update");
        } else {
            let url = format!("--baseurl=http://{}/", Web::start(|_| (503, "")).host());
            assert!(
                Program::new("createrepo_c")
                    .args(["-q", &url])
                    .arg(repository.join("rpm"))
                    .status()
                    .unwrap()
                    .success()
            );
            system.sh("dnf clean all");
        }

        assert_fails(
            system.perform("download packages", "v1.34.2").await,
            Reaction::Waits,
            "package repository",
        );
    });
}

#[test]
fn a_bad_signature_fails_at_once() {
    with_each(ALL, async |system| {
        let Some(signer) = Signer::new() else { return };
        system.put("/etc/key.asc", &signer.renewed);
        let repository = system.directory.path().join(REPOSITORY);
        let sign = |how: &str, file: &str| {
            signer.gpg(&["--output=-", "--armor", how, repository.join(file).to_str().unwrap()])
        };

        if system.is_apt() {
            fs::write(repository.join("deb/Release"), "Origin: a\n").unwrap();
            let forged = sign("--clearsign", "deb/Release").replace("Origin: a", "Origin: b");
            fs::write(repository.join("deb/InRelease"), forged).unwrap();
            system.uses("copy:/srv/shared", "signed-by=/etc/key.asc");
        } else {
            system.uses("file:///srv/shared", "gpgcheck=1\ngpgkey=file:///etc/key.asc");
            // The installed package is unsigned too, so kup cannot download it for a rollback.
            let mut cx = system.step(&[packages(&["kubeadm"]), version("v1.34.2")]);
            cx.accepted = vec!["no-old-package@n1".into()];
            assert_fails(begin(&cx, "install").await.map(drop), Reaction::Stops, "a signature is invalid");

            system.sh("dnf clean all");
            fs::write(repository.join("other"), "a").unwrap();
            fs::write(repository.join("rpm/repodata/repomd.xml.asc"), sign("--detach-sign", "other"))
                .unwrap();
            system.uses("file:///srv/shared", "repo_gpgcheck=1\ngpgkey=file:///etc/key.asc");
        }

        // The index lacks this version, so kup reads it again.
        assert_fails(system.perform("install", "v1.34.9").await, Reaction::Stops, "a signature is invalid");
    });
}

#[test]
fn an_unknown_error_is_retried_unless_a_retry_would_hide_it() {
    const BEFORE_ANY_CHANGE: &str = "\"$@\" --option-of-the-future";
    const AFTER_THE_CHANGE: &str = "\"$@\"; exit 1";
    const WITHDRAWN: &str = "$(echo \"$@\" | sed s/1.34.2/1.34.9/)";

    with_each(ALL, async |system| {
        let install = async |wrapper| system.perform_with(wrapper, "install", "v1.34.2").await;
        assert_fails(install(WITHDRAWN).await, Reaction::Stops, "does not have this version");
        assert_fails(install(BEFORE_ANY_CHANGE).await, Reaction::Retries, "failed with exit code");
        assert_fails(install(AFTER_THE_CHANGE).await, Reaction::Stops, "failed with exit code");
    });
}

#[test]
fn an_interrupted_dpkg_blocks_the_plan_until_its_hint_is_followed() {
    with_each(&["apt"], async |system| {
        system.sh(&format!("dpkg --unpack /srv/{REPOSITORY}/deb/kubelet_1.34.2-1_all.deb"));
        let failure = system.perform("check packages", "v1.34.2").await.unwrap_err();
        assert_eq!(failure.findings[0].name(), "interrupted-dpkg@n1");

        system.sh("dpkg --configure -a");
        system.perform("check packages", "v1.34.2").await.unwrap();
    });
}

#[test]
fn apt_bans_the_versions_that_a_negative_pin_names() {
    with_each(&["apt"], async |system| {
        let pin =
            |package, pin, priority| format!("Package: {package}\nPin: {pin}\nPin-Priority: {priority}\n\n");
        let hold = pin("kube*", "version 1.34.*", -1);
        for (pins, allowed) in [
            (pin("kubelet", r"version /^1\.34\.[23]-/", -1), "v1.34.1"),
            (pin("kubelet:amd64 kubelet:arm64", "version 1.34.2-1", -1), "v1.34.1 v1.34.3"),
            (hold.clone() + &pin("/^kube/", "version 1.34.3*", -10), "v1.34.1 v1.34.2"),
            (hold, "v1.34.1 v1.34.2 v1.34.3"),
            (pin("kubelet", "version 1.34.2-*", 1001), "v1.34.1 v1.34.2 v1.34.3"),
            (pin("other", "version 1.34.2-*", -1), "v1.34.1 v1.34.2 v1.34.3"),
        ] {
            system.put("/etc/apt/preferences.d/kubernetes", &pins);
            assert_eq!(patches(&system.step(&[]), "v1.34").await, allowed, "{pins}");
        }
    });
}

#[test]
fn dnf_bans_the_versions_that_an_exclude_names() {
    with_each(&["dnf", "dnf5"], async |system| {
        const USUAL: &str = "kubelet kubeadm kubectl";
        for (main, own, allowed) in [
            ("kubelet-1.34.3*", USUAL, "v1.34.1 v1.34.2"),
            ("kube*", "kubeadm-1.34.2", "v1.34.1 v1.34.3"),
            (USUAL, USUAL, "v1.34.1 v1.34.2 v1.34.3"),
        ] {
            system.put("/etc/dnf/dnf.conf", format!("[main]\nexclude={main}\n"));
            system.uses("file:///srv/shared", &format!("gpgcheck=0\nexclude={own}"));
            assert_eq!(patches(&system.step(&[]), "v1.34").await, allowed, "{main}, {own}");
        }
    });
}

#[test]
fn an_installation_keeps_the_exclusions_of_versionlock() {
    with_each(&["dnf", "dnf5"], async |system| {
        let entries = || system.sh("dnf -q versionlock list");
        system.sh("dnf -y install kubeadm-1.34.2; dnf versionlock exclude kubeadm-1.34.1");
        let before = entries();
        system.perform("install", "v1.34.3").await.unwrap();
        assert_eq!(entries(), before);

        system.sh("dnf -y downgrade kubeadm-1.34.2; dnf versionlock add kubeadm-1.34.2");
        system.perform("install", "v1.34.3").await.unwrap();
        assert!(entries().contains(before.trim()), "{}", entries());
        assert_eq!(patches(&system.step(&[]), "v1.34").await, "v1.34.2 v1.34.3");
    });
}
