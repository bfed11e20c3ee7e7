//! Tests the list of downloads with the real skopeo, a real registry and a real kubeadm. The nodes are simulated, but ask the
//! registry with the real curl.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command as Program;
use std::sync::Arc;

use async_trait::async_trait;
use engine::event::Outcome;
use runtime::journal::RunStore;
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};
use sim::world::lock;
use sim::{Cluster, Shape};

use super::{Server, kubernetes};
use crate::support::simulation::{Job, SimulatedRun, planned, shipped};
use crate::support::{Kup, tool};

const JOB: Job = Job {
    playbook: "kubeadm-hops",
    given: &[("target", "v1.35.12"), ("etcd_patch", "3.5.32")],
    shape: "1+1@v1.33.4",
};
const LIST: &str = "upgrade v1.35.12 --set etcd_patch=3.5.32 --downloads --sim 1+1@v1.33.4";

const PUBLIC: &str = "registry.k8s.io";
const ETCD: &str = "/etc/kubernetes/manifests/etcd.yaml";

/// The configuration of an image without layers, and its hash.
const CONFIGURATION: &str =
    r#"{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}"#;
const HASH: &str = "c5b1d63604f273462ef36fadac3182d43ae6a6138731cf594b314835cf1c034f";

/// A registry. Its folder `public` stands for the internet, and `k8s` is the mirror.
struct Registry {
    folder: tempfile::TempDir,
    host: String,
    _server: Server,
}

impl Registry {
    fn start() -> Option<Registry> {
        if !tool::has(&["docker-registry", "skopeo", "curl"]) {
            return None;
        }

        let folder = tempfile::tempdir().unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let host = format!("127.0.0.1:{port}");
        let data = folder.path().join("data");
        let settings = format!(
            "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: {host}\n",
            data.display()
        );
        let file = folder.path().join("registry.yaml");
        fs::write(&file, settings).unwrap();

        let server = Server::start(Program::new("docker-registry").arg("serve").arg(&file), port);
        Some(Registry { folder, host, _server: server })
    }

    #[track_caller]
    fn skopeo(&self, line: &str) {
        let mut skopeo = Program::new("skopeo");
        skopeo.arg("--insecure-policy").args(line.split(' ')).current_dir(self.folder.path());
        let output = skopeo.env("HOME", self.folder.path()).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Fills the mirror with the commands of the guide.
    fn fill(&self, list: &str, images: &[String]) {
        let public = format!("{}/public", self.host);
        let empty = self.folder.path().join("empty");
        let manifest = serde_json::json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "layers": [],
            "config": {
                "mediaType": "application/vnd.oci.image.config.v1+json",
                "digest": format!("sha256:{HASH}"), "size": CONFIGURATION.len(),
            },
        });
        fs::create_dir(&empty).unwrap();
        fs::write(empty.join("manifest.json"), manifest.to_string()).unwrap();
        fs::write(empty.join(HASH), CONFIGURATION).unwrap();
        for image in images {
            self.skopeo(&format!(
                "copy --dest-tls-verify=false dir:empty docker://{}",
                image.replace(PUBLIC, &public)
            ));
        }

        let key = format!("\n{PUBLIC}:\n");
        assert_eq!(list.matches("\n  images:").count(), list.matches(&key).count(), "{list}");
        let list = list.replace(&key, &format!("\n{public}:\n  tls-verify: false\n"));
        fs::write(self.folder.path().join("downloads.yaml"), list).unwrap();
        self.skopeo("sync --all --src yaml --dest dir downloads.yaml ./images");
        self.skopeo(&format!(
            "sync --all --dest-tls-verify=false --src dir --dest docker ./images {}/k8s",
            self.host
        ));
    }

    /// Returns the folder of a tag in the mirror.
    fn tag_folder(&self, image: &str) -> PathBuf {
        let (name, tag) = short(image).split_once(':').unwrap();
        self.folder
            .path()
            .join(format!("data/docker/registry/v2/repositories/k8s/{name}/_manifests/tags/{tag}"))
    }

    /// Returns a cluster that uses the mirror.
    fn cluster(&self) -> Cluster {
        let cluster = Cluster::start(Shape::parse(JOB.shape).unwrap(), 7, Vec::new());
        let mirror = format!("{}/k8s", self.host);

        let mut world = lock(&cluster.world);
        world.store.update("configmaps", "kube-system", "kubeadm-config", |map| {
            let old = map["data"]["ClusterConfiguration"].as_str().unwrap();
            let others: Vec<&str> =
                old.lines().filter(|line| !line.starts_with("imageRepository:")).collect();
            let new = format!("{}\nimageRepository: {mirror}\n", others.join("\n"));
            map["data"]["ClusterConfiguration"] = new.into();
        });
        let manifest = world.nodes["cp1"].files.text(ETCD).unwrap().replace(PUBLIC, &mirror);
        world.nodes["cp1"].files.write(ETCD, manifest, 0o600);
        drop(world);
        cluster
    }

    /// Returns ports whose nodes reach this registry.
    fn connect(&self, ports: &Ports) -> Ports {
        let shells = Connected { shells: ports.shells.clone(), host: self.host.clone() };
        Ports { shells: Arc::new(shells), ..ports.clone() }
    }
}

/// Returns an image without its registry and its folders.
fn short(image: &str) -> &str {
    image.rsplit('/').next().unwrap()
}

/// Returns the originals of the images in a list.
fn listed_images(line: &str) -> Vec<String> {
    let list = Kup::new().run(&format!("{line} --json")).exits(0).json().remove(0);
    let images = list["images"].as_array().unwrap();
    images.iter().map(|image| image["source"].as_str().unwrap().to_string()).collect()
}

fn stored_images(cluster: &Cluster) -> BTreeSet<String> {
    let world = lock(&cluster.world);
    world.nodes.values().flat_map(|node| node.images.iter().cloned()).collect()
}

struct Connected {
    shells: Arc<dyn Shells>,
    host: String,
}

impl Shells for Connected {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(ConnectedNode { shell: self.shells.on(ssh), host: self.host.clone() })
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.shells.here()
    }
}

struct ConnectedNode {
    shell: Arc<dyn Shell>,
    host: String,
}

#[async_trait]
impl Shell for ConnectedNode {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let place = format!("://{}/v2/", self.host);
        if command.argv[0] != "curl" || !command.argv.iter().any(|word| word.contains(&place)) {
            return self.shell.run(command).await;
        }

        let output = Program::new("curl").args(&command.argv[1..]).env("no_proxy", "*").output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        Ok(Output { code: output.status.code().unwrap(), stdout, stderr: String::new() })
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.shell.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.shell.write(path, content, mode).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.shell.fetch(path, into, encryption).await
    }
}

/// Runs the upgrade, and returns its outcome with the steps that have changed something.
async fn upgrade(registry: &Registry, cluster: &Cluster) -> (Option<Outcome>, Vec<String>) {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let mut run = SimulatedRun::on(cluster.clone(), &JOB, &shipped(JOB.playbook, "")).await;
    run.ports = registry.connect(&run.ports);
    // Only the answers of a plan that has just been made count for its run.
    tokio::time::sleep(std::time::Duration::from_mins(2)).await;
    (run.begin(&store, None).await, run.changed(&store))
}

#[test]
fn a_registry_needs_exactly_the_listed_images() {
    let Some(registry) = Registry::start() else { return };
    let images = listed_images(LIST);
    assert_eq!(images.len(), 14, "{images:?}");
    registry.fill(&Kup::new().run(LIST).exits(0).stdout, &images);

    sim::runtime().block_on(async {
        let cluster = registry.cluster();
        let ports = registry.connect(&cluster.ports());
        let program = shipped(JOB.playbook, "");
        let aside = registry.folder.path().join("aside");
        for image in &images {
            fs::rename(registry.tag_folder(image), &aside).unwrap();
            let plan = planned(&cluster, &ports, &program, JOB.given, &[], Path::new("/job")).await;
            let blockers: Vec<&str> =
                plan.failed.blockers.iter().map(|(_, why)| why.message.as_str()).collect();
            // An etcd patch has its own check.
            let name = format!("image {}/k8s/{}", registry.host, short(image));
            let expected = [format!("{name} not found"), format!("the {name} does not exist")];
            assert!(expected.iter().any(|message| blockers == [message.as_str()]), "{blockers:?}");
            fs::rename(&aside, registry.tag_folder(image)).unwrap();
        }

        // The image disappears after the plan, and only the second upgrade needs it.
        let late = registry.tag_folder("etcd:3.6.6-0");
        fs::rename(&late, &aside).unwrap();
        let (outcome, changed) = upgrade(&registry, &cluster).await;
        assert_ne!(outcome, Some(Outcome::Done));
        assert_eq!(changed, [""; 0]);
        fs::rename(&aside, &late).unwrap();

        let cluster = registry.cluster();
        let before = stored_images(&cluster);
        assert_eq!(upgrade(&registry, &cluster).await.0, Some(Outcome::Done));
        let after = stored_images(&cluster);
        let pulled: BTreeSet<&str> = after.difference(&before).map(|image| short(image)).collect();
        assert_eq!(pulled, images.iter().map(|image| short(image)).collect::<BTreeSet<&str>>());
    });
}

#[test]
fn the_list_has_the_images_of_the_real_kubeadm() {
    let Some(kubeadm) = kubernetes("kubeadm") else { return };
    let ask = |args: &[&str]| {
        String::from_utf8(Program::new(&kubeadm).args(args).output().unwrap().stdout).unwrap()
    };
    let version = ask(&["version", "-o", "short"]).trim().to_string();
    let said = ask(&["config", "images", "list", "--kubernetes-version", &version]);

    let mut real: Vec<&str> = said.lines().collect();
    real.sort_unstable();
    assert_eq!(listed_images(&format!("upgrade {version} --downloads --sim 1+1@v1.33.4")), real);
}
