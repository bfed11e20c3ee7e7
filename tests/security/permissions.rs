//! Checks that `kup rbac` is correct. Every shipped playbook must succeed on a simulated cluster with exactly
//! the rights that `kup rbac` prints, and every right must be used by at least one playbook.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use engine::event::{Event, Outcome};
use engine::params;
use engine::plan;
use engine::scheduler::{Input, Scheduler};
use http::{Request, Response, StatusCode};
use indexmap::IndexMap;
use kube::client::Body;
use operations::library::rbac::{ApiPermission, RequiredAccess, access};
use runtime::driver::{self, Run};
use runtime::journal::{Journal, PlanKeys};
use runtime::lock::Lock;
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};
use runtime::readonly::read_only;
use runtime::session::Session;
use sim::{Cluster, Shape};
use tokio::sync::mpsc;

use crate::support::simulation::{CONFIGURATION, Given, Job, agree, ann, encrypted, secrets, shipped};
use crate::support::{playbooks, service_hosts, snapshot};

/// The playbooks that need other parameters than in their table, for `SHAPE` or to use all their rights.
const PARAMETERS: &[(&str, Given)] = &[
    ("node-maintenance", &[("which", "cp1,web1")]),
    ("binaries", &[("target", "v1.34.2"), ("hash", "sha512")]),
    ("certs-renew", &[("left", "400d")]),
    ("cilium", NETWORK),
    ("kubeadm-config", &[("from", "kubeadm.yaml")]),
    ("kubeadm-hops", &[("target", "v1.34.2"), ("move_once", "true")]),
    ("kubeadm-minor", &[("target", "v1.34.2"), ("addons", "[cni.yaml]"), ("rollback_window", "1h")]),
    ("rollback-control-plane", &[("to", "v1.32.4")]),
    ("rollback-worker", &[("to", "v1.32.4")]),
    ("validate", &[("target", "v1.33.4")]),
    ("windows-workers", &[("target", "v1.33.4")]),
    ("workers-only", &[("target", "v1.33.4")]),
];

const NETWORK: &[(&str, &str)] = &[
    ("version", "1.18.2"),
    ("migration", "values.yaml"),
    ("takeover", "cni.yaml"),
    ("values", "values.yaml"),
];

/// A pool of Windows workers, one minor version older than the cluster.
const WINDOWS: &str = "[[pool]]\nname = \"win\"\ncount = 1\nos = \"windows\"\nversion = \"v1.32.4\"\n";

/// A cluster on which nearly all playbooks have something to change. It replaces the clusters of their table.
const SHAPE: &str = r#"
version = "v1.33.4"
control_plane = 3

[[pool]]
name = "web"
count = 2
updates = ["openssl"]
reboot_wanted = true

[[pool]]
name = "suse"
count = 1
packages = "zypper"

[[pool]]
name = "gpu"
count = 1
gpu = 4
packages = "dnf"
version = "v1.32.4"
"#;

/// Programs and API calls that are not used on this cluster. They are only needed for pods with volumes, pods
/// and kubelets that do not start, an interrupted installation, the hosts of an external etcd, a directory
/// of patches, a virtual address, a repository with an expired key, a control plane node without curl, and a node
/// that loses a mount or its network. Only a renewal of expired certificates runs curl as root.
const RARE: [&str; 18] = [
    "patch deployments.apps in kube-system",
    "curl",
    "list jobs.batch",
    "list cronjobs.batch",
    "list networkpolicies.networking.k8s.io in kube-system",
    "rmdir",
    "rpm",
    "ip",
    "kubectl",
    "chown",
    "grep",
    "get persistentvolumeclaims",
    "list volumeattachments.storage.k8s.io",
    "list events",
    "journalctl",
    "dpkg",
    "etcdctl",
    "etcdutl",
];

/// Rights that are not used here. `check removed apis` lists these resources only for other minor versions
/// than v1.34. The endpoints and the namespaces are only read if there is a webhook, and a ReplicaSet only if it has no Deployment.
const OTHERS: [&str; 16] = [
    "list namespaces",
    "list replicasets.apps",
    "list clustertrustbundles.certificates.k8s.io",
    "list flowschemas.flowcontrol.apiserver.k8s.io",
    "list ipaddresses.networking.k8s.io",
    "list leasecandidates.coordination.k8s.io",
    "list mutatingadmissionpolicies.admissionregistration.k8s.io",
    "list mutatingadmissionpolicybindings.admissionregistration.k8s.io",
    "list podcertificaterequests.certificates.k8s.io",
    "list podgroups.scheduling.k8s.io",
    "list prioritylevelconfigurations.flowcontrol.apiserver.k8s.io",
    "list servicecidrs.networking.k8s.io",
    "list storageversionmigrations.storagemigration.k8s.io",
    "list volumeattributesclasses.storage.k8s.io",
    "list workloads.scheduling.k8s.io",
    "list endpointslices.discovery.k8s.io",
];

/// The manifests for `kubeadm-minor`: a workload of each kind.
const ADDON: &str = "apiVersion: apps/v1\nkind: DaemonSet\nmetadata: { name: cni, namespace: default }\nspec: { selector: { matchLabels: { app: cni } }, \
    template: { metadata: { labels: { app: cni } }, spec: { containers: [{ name: cni, image: \"cni:2\" }] } } }\n---\n\
    apiVersion: apps/v1\nkind: Deployment\nmetadata: { name: web, namespace: shop }\nspec: { minReadySeconds: 0 }\n---\n\
    apiVersion: apps/v1\nkind: StatefulSet\nmetadata: { name: db, namespace: shop }\nspec: { minReadySeconds: 0 }\n";

/// The API calls and commands of a run.
#[derive(Default)]
struct Asked {
    rights: BTreeSet<ApiPermission>,
    programs: BTreeSet<String>,
    refused: BTreeSet<String>,
    /// The units that were started and not removed yet.
    units: BTreeSet<String>,
}

/// A cluster that allows only the granted API calls, and nodes that run only the granted programs as root.
struct Guarded {
    granted: RequiredAccess,
    asked: Mutex<Asked>,
}

impl Guarded {
    fn ports(self: &Arc<Guarded>, ports: Ports) -> Ports {
        let client = ports.kube.clone().unwrap();
        let namespace = client.default_namespace().to_string();
        let guard = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let client = client.clone();
            let guard = guard.clone();
            async move {
                // Checkpoints ask before they start a test pod, and do without one.
                if request.uri().path().ends_with("/selfsubjectaccessreviews") && !guard.may_create_pods() {
                    return Ok(Response::new(Body::from(br#"{"status":{"allowed":false}}"#.to_vec())));
                }
                match guard.may(&request) {
                    Ok(()) => client.send(request).await,
                    Err(what) => Ok(forbidden(&what)),
                }
            }
        });
        Ports {
            kube: Some(kube::Client::new(service, namespace)),
            shells: Arc::new(Watched(ports.shells, self.clone())),
            ..ports
        }
    }

    fn may_create_pods(&self) -> bool {
        self.granted.api.iter().any(|right| right.resource == "pods" && right.verb == "create")
    }

    fn may(&self, request: &Request<Body>) -> Result<(), String> {
        let Some(right) = needed_by(request.method().as_str(), &request.uri().to_string()) else {
            return Ok(());
        };
        // The permission for the admission test is optional, so a run must succeed without it.
        if right.resource == "pods" && request.uri().query() == Some("dryRun=All") {
            return Err(right.to_string());
        }
        let mut asked = self.asked.lock().unwrap();
        let granted = self.granted.api.iter().any(|granted| granted.covers(&right));
        asked.rights.insert(right.clone());
        if !granted {
            asked.refused.insert(right.to_string());
            return Err(right.to_string());
        }
        Ok(())
    }
}

fn forbidden(what: &str) -> Response<Body> {
    let status = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": "Forbidden", "code": 403,
        "message": format!("not granted: {what}"),
    });
    let mut response = Response::new(Body::from(status.to_string().into_bytes()));
    *response.status_mut() = StatusCode::FORBIDDEN;
    response
}

struct Watched(Arc<dyn Shells>, Arc<Guarded>);

impl Shells for Watched {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        // On Windows there is no change to root, because ssh logs in as an administrator.
        match ssh.starts_with("win") {
            true => self.0.on(ssh),
            false => Arc::new(WatchedShell(self.0.on(ssh), self.1.clone())),
        }
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.0.here()
    }
}

struct WatchedShell(Arc<dyn Shell>, Arc<Guarded>);

impl WatchedShell {
    fn as_root(&self, program: &str) {
        self.1.asked.lock().unwrap().programs.insert(program.to_string());
    }

    /// Records which systemd units of detached commands exist.
    fn units(&self, argv: &[String]) {
        let units = &mut self.1.asked.lock().unwrap().units;
        match argv.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            // systemd removes such a unit itself.
            ["systemd-run", _, "--collect", ..] => {}
            ["systemd-run", unit, ..] => {
                units.insert(format!("{}.service", unit.trim_start_matches("--unit=")));
            }
            ["systemctl", "stop" | "reset-failed", unit] => drop(units.remove(unit)),
            _ => {}
        }
    }
}

#[async_trait]
impl Shell for WatchedShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        if command.root {
            self.as_root(&command.argv[0]);
        }
        self.units(&command.argv);
        self.0.run(command).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.as_root("sh");
        self.0.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.as_root("sh");
        self.0.write(path, content, mode).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.as_root("sh");
        self.0.fetch(path, into, encryption).await
    }
}

/// Plans and runs a playbook with the rights that `kup rbac` prints. Returns the calls that it made.
async fn perform(name: &str, given: &[(&str, &str)]) -> (Outcome, Arc<Guarded>) {
    let program = shipped(name, "");
    let mut granted = access(program.verbs());
    if given.iter().any(|(name, _)| ["addons", "takeover"].contains(name)) {
        // These rights depend on the manifests, so `kup rbac` only notes that they are missing.
        assert!(
            granted.notes.iter().any(|note| note.starts_with("`apply manifest` needs")),
            "{:?}",
            granted.notes
        );
        for resource in ["daemonsets", "deployments", "statefulsets"] {
            let right = ApiPermission {
                namespace: None,
                group: "apps".into(),
                resource: resource.into(),
                verb: "patch".into(),
            };
            granted.api.insert(right);
        }
    }
    let guarded = Arc::new(Guarded { granted, asked: Mutex::default() });
    let shape = match name {
        "k3s" | "rke2" => {
            let vendor = given[0].1.trim_start_matches("v1.34.2");
            let of = |version: &str, vendor: &str| format!("{version}{vendor}\"");
            // Older patch releases do not support an upgrade of several servers to etcd 3.6.
            let patched = vendor.replace('1', "3");
            SHAPE.replace("v1.33.4\"", &of("v1.33.7", &patched)).replace("v1.32.4\"", &of("v1.32.4", vendor))
        }
        // A managed control plane has no visible nodes.
        "aks" | "eks" | "gke" => {
            SHAPE.replace("control_plane = 3", &format!("control_plane = 0\nmanaged = \"{name}\""))
        }
        "windows-workers" => format!("{SHAPE}{WINDOWS}"),
        "encryption-key" => format!("{SHAPE}{}", encrypted!("")),
        "binaries" => format!("components = \"systemd\"{SHAPE}"),
        // These playbooks need the backup files of an earlier upgrade by kubeadm.
        "rollback-control-plane" | "rollback-worker" => format!("upgraded_from = \"v1.32.4\"{SHAPE}"),
        _ => SHAPE.to_string(),
    };
    let cluster = Cluster::start(Shape::from_toml(&shape).unwrap(), 7, Vec::new());
    let ports = guarded.ports(cluster.ports());
    let looking = read_only(ports.clone());
    let hosts = service_hosts(&cluster);
    let inventory = Arc::new(stdlib::inventory::read(&looking, hosts.as_deref(), &[]).await.unwrap());
    let here = tempfile::tempdir().unwrap();
    std::fs::write(here.path().join("kubeadm.yaml"), CONFIGURATION).unwrap();
    std::fs::write(here.path().join("cni.yaml"), ADDON).unwrap();
    std::fs::write(here.path().join("values.yaml"), "tunnelPort: 8473\n").unwrap();
    let given = given.iter().map(|(name, value)| (name.to_string(), params::GivenValue::set(*value)));
    let given: IndexMap<_, _> = given.collect();
    let values = params::resolve(&program, &given, &*inventory).unwrap_or_else(|e| panic!("{name}: {e:?}"));
    let plan = plan::build(&program, &inventory, &values).unwrap_or_else(|e| panic!("{name}: {e:?}"));
    let folder = here.path().to_path_buf();
    std::fs::write(here.path().join("s.db"), snapshot()).unwrap();
    let session = Session {
        run_id: "run".into(),
        playbook_dir: folder,
        ports: ports.clone(),
        inventory: inventory.clone(),
        secrets: secrets(),
    };
    let (plan, _) = driver::expect_work(plan, &operations::library::actions(), &session).await;
    if plan.steps.iter().any(|step| step.action == "drain") {
        stdlib::drain_forecast::read(&looking).await.unwrap();
    }
    let plan = Arc::new(plan);
    let who = ann();
    let lock = Lock::acquire(&ports, here.path(), &inventory.cluster, "run", &who).await.unwrap();
    let (people, wanted) = mpsc::channel(64);
    people.send(Input::StartRun { by: who.user.clone(), why: String::new() }).await.unwrap();
    let mut scheduler = Scheduler::new(plan.clone(), 7);
    scheduler.set_attended();
    let mut sink = |_, event: &Event| agree(event, &people);
    let run = Run {
        scheduler: &mut scheduler,
        journal: &mut Journal::forgotten(PlanKeys::new(&plan)),
        actions: operations::library::actions(),
        session,
    };
    let outcome = driver::drive(run, wanted, &mut sink).await.unwrap();
    lock.release().await;
    (outcome, guarded)
}

#[tokio::test(start_paused = true)]
async fn every_playbook_runs_with_exactly_the_rights_that_kup_rbac_prints() {
    let mut granted = RequiredAccess::default();
    let mut used = Asked::default();
    for Job { playbook: name, given, .. } in playbooks::jobs_with(PARAMETERS, &[]) {
        let (outcome, guarded) = perform(name, given).await;
        let asked = std::mem::take(&mut *guarded.asked.lock().unwrap());
        assert!(asked.refused.is_empty(), "{name} needs more: {:#?}", asked.refused);
        // `validate` finds the pool with the older version.
        let expected = if name == "validate" { Outcome::Paused } else { Outcome::Done };
        assert_eq!(outcome, expected, "{name}");
        let unknown: Vec<_> = asked.programs.iter().filter(|p| !guarded.granted.root.contains(*p)).collect();
        assert!(
            unknown.is_empty(),
            "{name} runs programs as root that `kup rbac` does not list: {unknown:?}"
        );
        assert!(asked.units.is_empty(), "{name} does not remove its units: {:?}", asked.units);
        granted.api.extend(guarded.granted.api.iter().cloned());
        granted.root.extend(guarded.granted.root.iter().cloned());
        used.rights.extend(asked.rights);
        used.programs.extend(asked.programs);
    }
    let is_rare = |what: &str| RARE.contains(&what) || OTHERS.contains(&what);
    let idle = granted.api.iter().filter(|right| !used.rights.iter().any(|used| right.covers(used)));
    let idle: Vec<_> = idle.map(ToString::to_string).filter(|right| !is_rare(right)).collect();
    assert!(idle.is_empty(), "no playbook uses these rights: {idle:#?}");
    let idle: Vec<_> = granted
        .root
        .iter()
        .filter(|program| !used.programs.contains(*program) && !is_rare(program))
        .collect();
    assert!(idle.is_empty(), "no playbook runs these programs as root: {idle:?}");
}

/// Returns the right that a request needs, or `None` if every user may send it. Source:
/// <https://kubernetes.io/docs/reference/access-authn-authz/authorization/#determine-the-request-verb>
fn needed_by(method: &str, uri: &str) -> Option<ApiPermission> {
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let path =
        path.find("://").and_then(|at| path[at + 3..].find('/').map(|i| &path[at + 3 + i..])).unwrap_or(path);
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let (group, rest) = match parts.as_slice() {
        ["api", _, rest @ ..] => ("", rest),
        ["apis", group, _, rest @ ..] => (*group, rest),
        _ => return None,
    };
    let (namespace, rest) = match rest {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (Some(namespace.to_string()), rest),
        rest => (None, rest),
    };
    let (resource, name) = match rest {
        [] => return None,
        [resource] => (resource.to_string(), None),
        [resource, name] => (resource.to_string(), Some(name)),
        [resource, name, sub, ..] => (format!("{resource}/{sub}"), Some(name)),
    };
    // Every user may send self-reviews, such as SelfSubjectReview and SelfSubjectAccessReview.
    if resource.starts_with("self") {
        return None;
    }
    let verb = match (method, name) {
        ("GET" | "HEAD", _) if query.split('&').any(|p| p == "watch=true" || p == "watch=1") => "watch",
        ("GET" | "HEAD", Some(_)) => "get",
        ("GET" | "HEAD", None) => "list",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", Some(_)) => "delete",
        _ => "deletecollection",
    };
    Some(ApiPermission { namespace, group: group.to_string(), resource, verb: verb.to_string() })
}

#[test]
fn a_request_needs_one_right() {
    let right = |method, uri| needed_by(method, uri).map_or("nothing".to_string(), |right| right.to_string());
    assert_eq!(right("GET", "/api/v1/nodes?limit=500"), "list nodes");
    assert_eq!(right("GET", "https://a:6443/api/v1/namespaces/kube-system"), "get namespaces");
    assert_eq!(right("POST", "/api/v1/namespaces/web/pods/a/eviction"), "create pods/eviction in web");
    let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kup";
    assert_eq!(right("PATCH", lease), "patch leases.coordination.k8s.io in kube-system");
    assert_eq!(right("GET", "/version"), "nothing");
    assert_eq!(right("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews"), "nothing");
}
