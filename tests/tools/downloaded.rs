//! Tests the questions to downloaded programs with a real kubeadm and a real kubelet, in packages that the real apt downloads,
//! or that the real rpm verifies. The rest of the node is simulated.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command as Program;
use std::sync::Arc;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::PackageManager;
use engine::problem::Failure;
use runtime::action::Progress;
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};
use sim::world::lock;
use sim::{Cluster, Shape};

use super::{begin, context, kubernetes};
use crate::support::tool;

/// A patch that no table knows, so only the programs can give the right answers.
const VERSION: &str = "1.34.99";
const REPOSITORY: &str = "/core:/stable:/v1.34/deb";

/// The folders of the node that are real.
const REAL: [&str; 2] = ["/etc/apt", "/var/cache"];

/// A control plane node.
#[derive(Clone)]
struct Machine {
    root: Arc<tempfile::TempDir>,
    cluster: Cluster,
    manager: PackageManager,
}

impl Machine {
    /// Returns `None` if a tool is missing.
    fn new(manager: PackageManager, tools: &[&str]) -> Option<Machine> {
        if !tool::has(tools) {
            return None;
        }
        let cluster = Cluster::start(Shape::parse("1@v1.33.4").unwrap(), 1, Vec::new());
        let machine = Machine { root: Arc::new(tempfile::tempdir().unwrap()), cluster, manager };
        // A script in place of each program keeps the packages small.
        for name in ["kubeadm", "kubelet", "kubectl"] {
            let path = format!("/{name}/usr/bin/{name}");
            machine.put(&path, &format!("#!/bin/sh\nexec '{}' \"$@\"\n", kubernetes(name)?.display()));
            fs::set_permissions(machine.path(&path), fs::Permissions::from_mode(0o755)).unwrap();
        }
        Some(machine)
    }

    /// Returns a machine whose repository has the new packages. Each of them has the fields in `more`.
    fn with_apt(more: &str) -> Option<Machine> {
        let machine = Machine::new(PackageManager::Apt, &["apt-get", "dpkg-deb"])?;
        let root = machine.path("");
        machine.put(
            "/apt.conf",
            &format!("Dir \"{root}\"; Dir::State::status \"{root}/status\"; APT::Sandbox::User root;\n"),
        );
        machine.put(
            "/etc/apt/sources.list.d/k.list",
            &format!("deb [trusted=yes] copy:{root}/core:/stable:/v1.33/deb/ /\n"),
        );
        machine.script("touch status; mkdir -p var/lib/apt/lists/partial var/cache/apt/archives/partial");
        for name in ["kubeadm", "kubelet", "kubectl"] {
            machine.offer(REPOSITORY, name, more);
        }
        machine.offer("/core:/stable:/v1.33/deb", "old", "");
        Some(machine)
    }

    /// Adds a package to a repository of apt.
    fn offer(&self, repository: &str, name: &str, more: &str) {
        let control = format!(
            "Package: {name}\nVersion: {VERSION}-1.1\nArchitecture: all\nMaintainer: a\nDescription: a\n{more}"
        );
        self.put(&format!("/{name}/DEBIAN/control"), &control);
        self.script(&format!(
            "mkdir -p .{repository}; cd .{repository}; chmod 755 ~/{name}/DEBIAN; dpkg-deb --build ~/{name} {name}.deb
             cat ~/{name}/DEBIAN/control >> Packages
             printf 'Filename: {name}.deb\\nSize: %s\\nSHA256: %.64s\\n\\n' $(wc -c < {name}.deb) \"$(sha256sum {name}.deb)\" >> Packages"
        ));
    }

    fn path(&self, path: &str) -> String {
        format!("{}{path}", self.root.path().display())
    }

    fn put(&self, path: &str, text: &str) {
        fs::create_dir_all(Path::new(&self.path(path)).parent().unwrap()).unwrap();
        fs::write(self.path(path), text).unwrap();
    }

    /// Runs a real program whose settings are all in the folder of the test.
    fn execute(&self, argv: &[String], input: &[u8]) -> Output {
        fs::write(self.path("/input"), input).unwrap();
        let mut program = Program::new(&argv[0]);
        program
            .args(&argv[1..])
            .current_dir(self.path(""))
            .stdin(fs::File::open(self.path("/input")).unwrap());
        program.env("HOME", self.path("")).env("APT_CONFIG", self.path("/apt.conf")).env("LC_ALL", "C");
        program.env("PATH", format!("{}:{}", self.path("/kubeadm/usr/bin"), std::env::var("PATH").unwrap()));
        let output = program.env_remove("GNUPGHOME").output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(&self.path(""), "");
        Output {
            code: output.status.code().unwrap(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    fn script(&self, text: &str) -> String {
        let output = self.execute(&["sh", "-ec", text].map(String::from), b"");
        assert!(output.ok(), "{text}: {output:?}");
        output.stdout
    }

    fn set_flags(&self, flags: &str) {
        let text = format!("KUBELET_EXTRA_ARGS=\"{flags}\"\n");
        lock(&self.cluster.world).nodes["cp1"].files.write("/etc/default/kubelet", text, 0o644);
    }

    fn configure(&self, fields: &str) {
        let text = format!("apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n{fields}\n");
        lock(&self.cluster.world).store.update("configmaps", "kube-system", "kubeadm-config", |map| {
            map["data"]["ClusterConfiguration"] = text.as_str().into();
        });
    }

    /// Performs a verb, and returns its note.
    async fn perform(&self, verb: &str) -> Result<String, Failure> {
        let mut inventory = stdlib::inventory::read(&self.cluster.ports(), None, &[]).await.unwrap();
        inventory.nodes[0].packages = Some(self.manager);
        let ports = Ports { shells: Arc::new(self.clone()), ..self.cluster.ports() };
        let version = Value::Version(format!("v{VERSION}").parse().unwrap());
        // The machine has not joined a cluster, so kubeadm's preflight would fail.
        let skipped = ("skip_phases", Value::List(vec![Value::Text("preflight".into())]));
        let mut cx = context(ports, Path::new("/"), verb, &[("version", version), skipped]);
        cx.node = Some(Arc::new(inventory.nodes[0].clone()));
        cx.inventory = Arc::new(inventory);
        match begin(&cx, verb).await? {
            Progress::Done(value) => Ok(value.to_string()),
            Progress::Noted(note) => Ok(note.to_string()),
            Progress::Pending { reason, .. } => panic!("the verb must not wait: {reason}"),
        }
    }
}

impl Shells for Machine {
    fn on(&self, _: &str) -> Arc<dyn Shell> {
        Arc::new(self.clone())
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(self.clone())
    }
}

/// The simulated node of a machine. Only the local files are real.
struct Simulated(Machine);

impl Shells for Simulated {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        self.0.cluster.ports().shells.on(ssh)
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(self.0.clone())
    }
}

#[async_trait]
impl Shell for Machine {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let words: Vec<&str> = command.argv.iter().map(String::as_str).collect();
        match words.as_slice() {
            ["apt-get" | "apt-cache" | "find" | "ls" | "rpm", ..]
            | ["mkdir", .., "/var/cache/kup"]
            | ["sh", "-c", _, "kup-ask", ..] => {
                let moved = |word: &String| {
                    REAL.iter().fold(word.clone(), |word, real| word.replace(real, &self.path(real)))
                };
                Ok(self.execute(&command.argv.iter().map(moved).collect::<Vec<_>>(), &command.stdin))
            }
            ["sh", "-c", _, "kup-pull", images @ ..] => {
                self.put("/pulled", &images.join(" "));
                Ok(Output::default())
            }
            _ => self.cluster.ports().shells.on("cp1").run(command).await,
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(fs::read(self.path(path)).ok())
    }

    async fn write(&self, path: &str, content: &[u8], _: u32) -> Result<(), ShellError> {
        self.put(path, &String::from_utf8_lossy(content));
        Ok(())
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        panic!("{path} is fetched")
    }
}

#[test]
fn the_downloaded_kubelet_names_each_flag_that_it_does_not_know() {
    sim::runtime().block_on(async {
        let Some(machine) = Machine::with_apt("") else { return };
        machine.set_flags("--max-pods=50 --in_no_table --register-schedulable=true");
        let text = |flag| format!("cp1: kubelet v{VERSION} does not support --{flag}: /etc/default/kubelet");
        // The second attempt finds the packages in the cache.
        for _ in 0..2 {
            let failure = machine.perform("download packages").await.unwrap_err();
            assert_eq!(failure.message, ["in_no_table", "register-schedulable"].map(text).join("; "));
        }
        machine.set_flags("--max-pods=many");
        assert!(
            machine.perform("download packages").await.unwrap().contains("rejects the value of --max-pods")
        );
        // A kubelet that did more than print its help would exit, because its configuration is missing.
        machine.set_flags("--config=/nonexistent/kup --help=false --v 2 -- --node-ip");
        assert_eq!(
            machine.perform("download packages").await.unwrap(),
            format!("cp1 already has the v{VERSION} packages")
        );
        assert_eq!(machine.script("find var/cache -name '*.kup-*'"), "");
    });
}

#[test]
fn the_downloaded_kubeadm_lists_its_images_and_validates_the_configuration() {
    sim::runtime().block_on(async {
        let Some(machine) = Machine::with_apt("") else { return };
        machine.perform("download packages").await.unwrap();
        machine.configure("kubernetesVersion: v1.33.4\nimageRepository: m.example/k8s\nunknownField: 1");
        machine.perform("download images").await.unwrap();
        let pulled = machine.script("cat pulled");
        let end = "kube-proxy:v1.34.99 m.example/k8s/coredns:v1.12.1 m.example/k8s/pause:3.10.1 m.example/k8s/etcd:3.6.5-0";
        assert!(pulled.ends_with(end), "{pulled}");
        for (field, cause) in [
            ("featureGates: { InNoTable: true }", "InNoTable is not a valid feature name"),
            ("networking: { podSubnet: nonsense }", "podSubnet"),
        ] {
            machine.configure(&format!("kubernetesVersion: v1.33.4\n{field}"));
            let failure = machine.perform("download images").await.unwrap_err();
            assert!(failure.message.contains(cause), "{failure:?}");
            assert_eq!(failure.findings[0].kind, "kubeadm-configuration");
            // An earlier hop will first convert the configuration.
            machine.configure(&format!("kubernetesVersion: v1.32.4\n{field}"));
            machine.perform("download images").await.unwrap();
        }
    });
}

#[test]
fn the_real_and_the_simulated_kubeadm_refuse_the_same_changes() {
    sim::runtime().block_on(async {
        let Some(machine) = Machine::new(PackageManager::Apt, &[]) else { return };
        for (kind, change, cause) in [
            ("Cluster", "apiServer: { extraArgs: [{ name: in-no-table, value: x }] }", ""),
            ("Cluster", "etcd: { local: { extraEnvs: [{ name: A, value: b }] } }", ""),
            ("Cluster", "apiServer: { extraargs: [] }", "unknown field \"apiServer.extraargs\""),
            ("Cluster", "scheduler: { extraArgs: [{ name: v, value: 2 }] }", "cannot unmarshal number"),
            ("Cluster", "scheduler: { extraVolumes: [{ name: a, path: /a }] }", "unknown field"),
            ("Cluster", "featureGates: { InNoTable: true }", "InNoTable is not a valid feature name"),
            ("Kubelet", "maxPods: -1", ""),
            ("Kubelet", "failCgroupv1: false", "unknown field \"failCgroupv1\""),
            ("Kubelet", "maxPods: \"200\"", "cannot unmarshal string"),
        ] {
            let text = format!("kind: {kind}Configuration\n{change}\n");
            let verb = format!("upload {} configuration", kind.to_lowercase());
            machine.put("/c.yaml", &text);

            let simulated = Ports { shells: Arc::new(Simulated(machine.clone())), ..machine.cluster.ports() };
            let real = Ports { shells: Arc::new(machine.clone()), ..machine.cluster.ports() };
            for ports in [simulated, real] {
                let mut cx = context(ports, Path::new("/"), &verb, &[("from", Value::Path("c.yaml".into()))]);
                let inventory = stdlib::inventory::read(&machine.cluster.ports(), None, &[]).await.unwrap();
                cx.inventory = Arc::new(inventory);

                let actions = operations::library::actions();
                match actions.get(&verb).unwrap().check(&cx).await {
                    Ok(_) => assert_eq!(cause, "", "{change} is accepted"),
                    Err(failure) => {
                        assert!(!cause.is_empty() && failure.message.contains(cause), "{change}: {failure:?}")
                    }
                }
            }
        }
    });
}

#[test]
fn an_unmet_dependency_stops_the_download_unless_another_repository_has_it() {
    sim::runtime().block_on(async {
        for list in ["/etc/apt/sources.list", "/etc/apt/sources.list.d/system.list"] {
            let Some(machine) = Machine::with_apt("Depends: conntrack\n") else { return };
            let failure = machine.perform("download packages").await.unwrap_err();
            assert!(failure.output.contains("conntrack"), "{failure:?}");
            machine.offer("/system", "conntrack", "");
            machine.put(list, &format!("deb [trusted=yes] copy:{}/ /\n", machine.path("/system")));
            machine.script("apt-get update");
            let note = machine.perform("download packages").await.unwrap();
            assert!(note.contains("only while installing them"), "{note}");
        }
    });
}

#[test]
fn a_program_in_an_rpm_runs_only_with_a_trusted_signature() {
    sim::runtime().block_on(async {
        let Some(machine) = Machine::new(PackageManager::Dnf, &["rpmbuild", "rpmsign", "gpg"]) else { return };
        let root = machine.path("");
        machine.put("/.rpmmacros", &format!("%_dbpath {root}/db\n%_rpmdir {root}/var/cache/dnf\n%_gpg_name test\n%__gpg /usr/bin/gpg\n"));
        for name in ["kubeadm", "kubelet", "kubectl"] {
            let spec = format!(
                "Name: {name}\nVersion: {VERSION}\nRelease: 1\nSummary: a\nLicense: MIT\nBuildArch: noarch\n%description\na\n\
                 %install\nmkdir -p %buildroot; cp -r {root}/{name}/usr %buildroot\n%files\n/usr/bin/{name}\n"
            );
            machine.put("/a.spec", &spec);
            machine.script("rpmbuild -bb --quiet a.spec");
        }
        machine.set_flags("--in-no-table");
        assert!(machine.perform("download packages").await.unwrap().contains("cannot run the new kubelet"));
        machine.script(
            "trap 'gpgconf --kill gpg-agent' EXIT
             gpg --batch --passphrase '' --quick-generate-key test rsa2048; gpg --armor --export > key
             rpmsign --addsign var/cache/dnf/noarch/*",
        );
        assert!(machine.perform("download packages").await.unwrap().contains("cannot run the new kubelet"));
        machine.script("rpm --import key");
        assert!(machine.perform("download packages").await.unwrap_err().message.contains("--in-no-table"));
    });
}
