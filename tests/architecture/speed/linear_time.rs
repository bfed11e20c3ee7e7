//! Checks that the work grows linearly: ten times the input must take about ten times the processor time. With
//! quadratic growth it would take a hundred times. The tests measure the time of one thread, so they also
//! work on a busy machine. One test compares the work of the laws with that of planning.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use dsl::program::Program;
use dsl::source::{LoadError, Loader};
use dsl::value::Secret;
use engine::event::Outcome;
use engine::inventory::{Inventory, Node};
use engine::law;
use engine::params::{self, GivenValue};
use engine::plan::{self, Plan};
use runtime::journal::RunStore;
use runtime::port::{Clock, Command, Encryption, Output, Ports, Shell, ShellError, Shells};
use runtime::secret::{SecretSource, Secrets};
use stdlib::hosts::HostEntry;

use crate::support::simulation::{Job, SimulatedRun, shipped};

/// The limit for the growth of the work with ten times the size. Linear work grows by more than ten, because
/// large tables do not fit into the caches.
const MOST: f64 = 20.0;

/// Returns the processor time that this thread has used, in nanoseconds.
fn used() -> u64 {
    // Linux updates this time when a thread yields, and otherwise only every few milliseconds.
    std::thread::yield_now();
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    text.split_whitespace().next().unwrap().parse().unwrap()
}

/// Measures the work of a function.
fn work_once(run: impl FnOnce()) -> u64 {
    let before = used();
    run();
    used() - before
}

/// Measures the work of a function three times, and returns the smallest result.
fn work(mut run: impl FnMut()) -> u64 {
    [(), (), ()].map(|()| work_once(&mut run)).into_iter().min().unwrap()
}

/// Checks that ten times the size takes about ten times the work.
#[track_caller]
fn is_linear(what: &str, small: u64, large: u64) {
    let times = large as f64 / small.max(1) as f64;
    assert!(
        times < MOST,
        "{what}: ten times the size costs {times:.1} times the work: {small} and {large} ns"
    );
}

/// A playbook in memory that can use the standard library.
struct Text(String);

impl Loader for Text {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == "p.kup" {
            return Ok(self.0.clone());
        }
        operations::library::module(path).map(str::to_string).ok_or(LoadError::NotFound)
    }
}

/// Writes one line for each number.
fn lines(number: usize, line: impl Fn(usize) -> String) -> String {
    (0..number).map(|i| line(i) + "\n").collect()
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn checking_many_findings_takes_linear_time() {
    type Write<'w> = &'w dyn Fn(usize) -> String;
    let stage = |inner: String| format!("playbook \"p\"\nstage s {{\n{inner}}}\n");
    let cases: [(&str, Write<'_>); 5] = [
        ("K1019", &|n| stage(lines(n, |i| format!("let r{i} = read command \"date\" on=local")))),
        ("K1010", &|n| stage(lines(n, |_| "run command \"date\" on=local { retry 0 }".to_string()))),
        ("K0418", &|n| {
            let inner = |i| format!("each node in workers {{ let r{i} = read command \"date\" }}");
            stage(lines(n, inner) + &lines(n, |i| format!("run command \"echo ${{r{i}}}\" on=local")))
        }),
        ("K0205", &|n| {
            let stages = lines(n, |i| format!("stage s{i} after t{i} {{ run command \"date\" on=local }}"));
            format!("playbook \"p\"\n{stages}")
        }),
        ("K0201", &|n| {
            let tasks = lines(n, |i| format!("task greet t{i} {{ run command \"date\" on=local }}"));
            stage(lines(n, |i| format!("greet u{i}"))) + &tasks
        }),
    ];
    for (code, write) in cases {
        let [small, large] = [300, 3000].map(|n| {
            let text = Text(write(n));
            let found = dsl::check("p.kup", &text, stdlib::PRELUDE).diagnostics;
            let found = found.iter().filter(|d| d.code == code).count();
            assert!(found >= n, "{code}: {found} findings of {n}");
            work(|| drop(dsl::check("p.kup", &text, stdlib::PRELUDE)))
        });
        is_linear(code, small, large);
    }
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn checking_a_long_line_with_errors_takes_linear_time() {
    // The start of a line in a stage, a piece that is repeated, and the end of the line.
    let cases = [
        ("K0111", "run command \"", "${{ x } ", "\""),
        ("K0111", "run command \"", "${{ x } } ", "}}\""),
        ("K0112", "run command \"", "${{ x # } ", "\""),
        ("K0104", "run command \"", r#"\"x "#, ""),
        ("K0104", "run command \"", r#"{\"x\": 1}, "#, ""),
        ("K0104", "run command \"", r#"\"x} "#, ""),
        ("K0104", "run command \"\"\"", r#"\"x "#, ""),
        ("K0101", "x ", r#"{\"x\"} x "#, ""),
        ("K0101", "run command [", "x, ", ""),
    ];
    for (code, start, piece, end) in cases {
        let [small, large] = [1000, 10_000].map(|n| {
            let line = format!("{start}{}{end}", piece.repeat(n));
            let text = Text(format!("playbook \"p\"\nstage s {{\n{line}\n}}\n"));
            let found = dsl::check("p.kup", &text, &[]).diagnostics;
            assert!(found.iter().any(|d| d.code == code), "{code} is not found: {start}{piece}");
            work(|| drop(dsl::check("p.kup", &text, &[])))
        });
        is_linear(piece, small, large);
    }
}

/// Cloned hosts with the same machine ID. kup distinguishes them by their boot IDs.
struct Clones;

struct Clone(String);

impl Shells for Clones {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(Clone(ssh.to_string()))
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.on("here")
    }
}

#[async_trait]
impl Shell for Clone {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let stdout = match command.argv.iter().any(|word| word == "/etc/machine-id") {
            true => "one\n6.12\n0::/\nID=debian\n".to_string(),
            false => self.0.clone(),
        };
        Ok(Output { stdout, ..Output::default() })
    }

    async fn read(&self, _: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(None)
    }

    async fn write(&self, path: &str, _: &[u8], _: u32) -> Result<(), ShellError> {
        Err(ShellError::Refused(format!("the test does not write {path}")))
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        Err(ShellError::Refused(format!("the test does not fetch {path}")))
    }
}

struct Still;

#[async_trait]
impl Clock for Still {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn wall(&self) -> Duration {
        Duration::ZERO
    }

    async fn sleep(&self, _: Duration) {}
}

fn hosts(number: usize) -> Vec<HostEntry> {
    stdlib::hosts::parse(&lines(number, |i| format!("[[host]]\nname = \"host-{i}\""))).unwrap()
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn reading_many_hosts_takes_linear_time() {
    let [small, large] = [1000, 10_000].map(|n| {
        let ports = Ports {
            kube: None,
            server: String::new(),
            shells: Arc::new(Clones),
            clock: Arc::new(Still),
            http: None,
            context: String::new(),
            http_mock: None,
            recent_passes: Arc::default(),
        };
        work(|| {
            let read = async { stdlib::inventory::read(&ports, Some(&hosts(n)), &[]).await.unwrap() };
            assert_eq!(sim::runtime().block_on(read).nodes.len(), n);
        })
    });
    is_linear("clones without a cluster", small, large);
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn refusing_many_unknown_hosts_takes_linear_time() {
    let [small, large] = [200, 2000].map(|n| {
        sim::runtime().block_on(async {
            let shape = sim::Shape::parse(&format!("1+{n}@v1.34.2")).unwrap();
            let cluster = sim::Cluster::start(shape, 7, Vec::new());
            let ports = cluster.ports();
            let hosts = hosts(n);
            let before = used();
            let refused = stdlib::inventory::read(&ports, Some(&hosts), &[]).await.unwrap_err().to_string();
            assert_eq!(refused.matches("is not a node in the cluster").count(), n);
            used() - before
        })
    });
    is_linear("hosts of another cluster", small, large);
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn a_simulated_plan_and_run_take_linear_time() {
    const SMALL: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 20\nversion = \"v1.33.4\"\n";
    const LARGE: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 200\nversion = \"v1.33.4\"\n";
    let program = shipped("workers-only", "");
    let [small, large] = [SMALL, LARGE].map(|shape| {
        let job = Job { playbook: "workers-only", given: &[], shape };
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let before = used();
            let world = SimulatedRun::new(&job, &program).await;
            let planned = used();
            assert_eq!(world.begin(&RunStore::new(root.path()), None).await, Some(Outcome::Done));
            [planned - before, used() - planned]
        })
    });
    is_linear("the plan", small[0], large[0]);
    is_linear("the run", small[1], large[1]);
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn starting_and_copying_a_cluster_with_many_budgets_takes_linear_time() {
    let [small, large] = [150, 1500].map(|n| {
        let app = |i| {
            let budget = format!("[[budget]]\nname = \"a{i}\"\nmax_unavailable = 1");
            format!("[[workload]]\nname = \"a{i}\"\nreplicas = 4\none_per_node = true\n{budget}")
        };
        let nodes =
            "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 10\npods = 1000\n";
        let root = tempfile::tempdir().unwrap();
        let shape = root.path().join("shape.toml");
        std::fs::write(&shape, format!("{nodes}{}", lines(n, app))).unwrap();
        // The shell reports the processor time of kup, also if other tests run commands at the same time.
        let script = "\"$0\" capture --sim \"$1\" && cat /proc/$$/stat";
        let mut command = std::process::Command::new("sh");
        let output = command.args(["-c", script, env!("CARGO_BIN_EXE_kup")]).arg(&shape).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(text.matches("[[budget]]").count(), n, "{}", String::from_utf8_lossy(&output.stderr));
        // The fields `cutime` and `cstime` count hundredths of a second.
        let ticks = text.lines().last().unwrap().split(' ').skip(15).take(2);
        ticks.map(|ticks| ticks.parse::<u64>().unwrap() * 10_000_000).sum()
    });
    is_linear("kup capture", small, large);
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn many_results_in_one_block_take_linear_time() {
    let [small, large] = [1000, 10_000].map(|n| {
        let steps = lines(n, |i| {
            format!("let r{i} = read command \"date\" on=local\nrun command \"echo ${{r{i}}}\" on=local")
        });
        let text = Text(format!("playbook \"p\"\nstage s {{\n{steps}}}\n"));
        work(|| {
            drop(planned(&dsl::check("p.kup", &text, stdlib::PRELUDE).program.unwrap(), &[], &cluster(1)))
        })
    });
    is_linear("results", small, large);
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn masking_credentials_takes_linear_time() {
    for piece in ["token=$(", "password: a ", "data:\n", "eyJ0123456789abcdef/", "a://b:@"] {
        let [small, large] = [10_000, 100_000].map(|n| {
            let text = piece.repeat(n);
            work(|| drop(runtime::credentials::mask(&text)))
        });
        is_linear(piece, small, large);
    }
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn hiding_many_secrets_takes_linear_time() {
    struct Named;
    #[async_trait]
    impl SecretSource for Named {
        async fn read(&self, secret: &Secret) -> Result<String, String> {
            Ok(format!("value of {secret:?}"))
        }
    }
    let [small, large] = [300, 3000].map(|n| {
        work(|| {
            let secrets = Secrets::new(Arc::new(Named));
            for i in 0..n {
                let secret = Secret::Env(format!("S{i}"));
                let value = futures::executor::block_on(secrets.reveal(&secret)).unwrap();
                assert_eq!(secrets.mask(format!("it is {value}.")), "it is ***.");
            }
        })
    });
    is_linear("secrets", small, large);
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn opening_and_removing_all_runs_takes_linear_time() {
    let [small, large] = [100, 1000].map(|n| {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        for i in 0..n {
            store.create(&format!("20260101-{i:06}-aaaa")).unwrap();
        }
        let open =
            || store.list().unwrap().iter().map(|run| store.open(Some(run)).unwrap()).collect::<Vec<_>>();
        let opening = work(|| assert_eq!(open().len(), n));
        let removing = work_once(|| store.remove_all(&open()).unwrap());
        assert_eq!(store.list().unwrap(), [""; 0]);
        opening + removing
    });
    is_linear("runs", small, large);
}

/// The share of the time of building a plan that the laws may take.
const LAWS: f64 = 0.2;

/// Returns a cluster with three control plane nodes.
fn cluster(workers: usize) -> Inventory {
    let node = |name: String, control_plane: bool| Node {
        ssh: name.clone(),
        name,
        control_plane,
        etcd: control_plane,
        kubelet: "v1.33.13".parse().ok(),
        apiserver: if control_plane { "v1.33.13".parse().ok() } else { None },
        ready: true,
        ..Node::default()
    };
    let control_plane = (1..=3).map(|i| node(format!("cp{i}"), true));
    let nodes = control_plane.chain((1..=workers).map(|i| node(format!("w{i}"), false)));
    Inventory {
        cluster: "large".into(),
        version: "v1.33.13".parse().ok(),
        nodes: nodes.map(|node| (node.name.clone(), node)).collect(),
        ..Inventory::default()
    }
}

/// Plans a playbook without probes.
fn planned(program: &Program, given: &[(&str, &str)], inventory: &Inventory) -> Plan {
    let given = given.iter().map(|(name, value)| (name.to_string(), GivenValue::set(*value))).collect();
    let values = params::resolve(program, &given, inventory).unwrap();
    let mut plan = plan::build(program, inventory, &values).unwrap();
    plan::expect_work(&mut plan, &HashMap::new());
    assert_eq!(plan::digest(&plan).len(), 64);
    plan
}

#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn judging_a_plan_takes_less_than_a_fifth_of_the_time_of_building_it() {
    // Each stage waits for two stages of the previous hundred.
    let stages = lines(10_000, |i| match i {
        0..100 => format!("stage s{i} {{ run command \"date\" on=first(workers) }}"),
        _ => {
            format!("stage s{i} after s{}, s{} {{ run command \"date\" on=first(workers) }}", i - 100, i - 99)
        }
    });
    let text = Text(format!("playbook \"p\"\n{stages}"));
    let stages = dsl::check("p.kup", &text, stdlib::PRELUDE).program.unwrap();
    let upgrade = shipped("kubeadm-minor", "");
    let target: &[(&str, &str)] = &[("target", "v1.34.2")];
    let cases = [
        ("10,000 stages", &stages, &target[..0], 1, 10_000),
        ("an upgrade with 10,000 steps", &upgrade, target, 1_250, 10_000),
        ("an upgrade of 5,000 nodes", &upgrade, target, 4_997, 30_000),
    ];
    for (name, program, given, workers, steps) in cases {
        let inventory = cluster(workers);
        let plan = planned(program, given, &inventory);
        assert!(plan.steps.len() >= steps, "{name}: {} steps", plan.steps.len());
        // Other processes can slow down the test for a while. The measurements take turns, so that this affects both.
        let mut planning = u64::MAX;
        let mut judging = u64::MAX;
        for _ in 0..5 {
            planning = planning.min(work_once(|| drop(planned(program, given, &inventory))));
            judging = judging.min(work_once(|| drop(law::violations(&plan, &inventory))));
        }
        let share = judging as f64 / planning as f64;
        assert!(share < LAWS, "{name}: building the plan takes {planning} ns, and judging {judging} ns");
    }
}
