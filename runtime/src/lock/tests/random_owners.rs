//! Up to three machines with their own directories and clocks start, sleep, die, wake, copy, take over, resume, roll back and abort
//! runs at random, while the API comes and goes. The lock is the real one; the runs, the nodes and the API are models.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use fastrand::Rng;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::*;
use crate::cluster_clock;
use crate::lock::owners::JournalTip;
use crate::port::{Command, Encryption, Output, ShellError};

const NODES: [&str; 2] = ["cp1", "w1"];

/// Each step changes a node, the local machine's surroundings, or the API.
const STEPS: [&str; 6] = ["cp1", "api", "w1", "local", "api", "w1"];

/// Seeds in which a process wakes up to its own restored Lease, or loses it between two requests.
const RARE: &[u64] = &[1568, 4129, 7080];

#[derive(Default)]
struct World {
    api: Store,
    marks: BTreeMap<String, String>,
    /// The changes in effect, as `RUN STEP`.
    changes: BTreeSet<String>,
    /// How many processes have owned the cluster.
    owners: usize,
    /// The latest one that has sent a command.
    last_sender: usize,
    /// Whether the Lease has missed a change, because the API was away or etcd was restored.
    has_gap: bool,
    story: Vec<String>,
    faults: Vec<String>,
}

/// A copy of a run.
#[derive(Clone, Default)]
struct Journal {
    times: Vec<u64>,
    /// The steps that have begun, and those of them that have ended.
    begun: usize,
    ended: usize,
    goes_back: bool,
    is_over: bool,
}

struct Machine {
    name: String,
    world: Arc<Mutex<World>>,
    start: Instant,
    /// How far its clock is ahead, in seconds.
    ahead: i64,
    root: tempfile::TempDir,
    is_awake: watch::Sender<bool>,
    is_cut_off: Mutex<bool>,
    /// Whether its last request to the API has failed.
    misses_api: AtomicBool,
    runs: Mutex<BTreeMap<String, Journal>>,
}

/// The ports of one process.
#[derive(Clone)]
struct Process {
    machine: Arc<Machine>,
    /// Its place among the owners, and the mark that it sends.
    identity: Arc<Mutex<(usize, String)>>,
    /// The node of this shell.
    node: String,
}

impl Machine {
    fn world(&self) -> std::sync::MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    fn tell(&self, text: &str) {
        self.world().story.push(format!("{:7.2} {} {text}", self.start.elapsed().as_secs_f32(), self.name));
    }

    fn time(&self, ahead: i64) -> Duration {
        Duration::from_secs((1_800_000_000 + ahead).cast_unsigned()) + self.start.elapsed()
    }

    fn has_api(&self) -> bool {
        !self.world().api.down && !*self.is_cut_off.lock().unwrap()
    }

    async fn wait(&self, time: Duration) {
        sleep(time).await;
        self.is_awake.subscribe().wait_for(|is_awake| *is_awake).await.unwrap();
    }

    /// Polls some work only while the machine is awake.
    async fn while_awake<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            self.wait(Duration::ZERO).await;
            let polled = poll_fn(|cx| {
                if *self.is_awake.borrow() { work.as_mut().poll(cx).map(Some) } else { Poll::Ready(None) }
            });
            if let Some(result) = polled.await {
                return result;
            }
        }
    }
}

#[async_trait]
impl Clock for Machine {
    fn now(&self) -> Duration {
        self.start.elapsed()
    }
    fn wall(&self) -> Duration {
        self.time(self.ahead)
    }
    async fn sleep(&self, time: Duration) {
        self.wait(time).await;
    }
}

impl Process {
    /// Applies `+RUN STEP` or `-RUN STEP`.
    fn change(&self, text: &str) {
        let (own, has_api) = (self.identity.lock().unwrap().0, self.machine.has_api());
        self.machine.tell(&format!("sends {text} as owner {own}"));
        let mut world = self.machine.world();
        if own < world.last_sender {
            world.faults.push(format!("the former owner {own} has started {text}"));
        }
        world.last_sender = own;
        world.has_gap |= !has_api || self.machine.misses_api.load(Ordering::Relaxed);
        match text.split_at(1) {
            ("+", change) => world.changes.insert(change.to_string()),
            (_, change) => world.changes.remove(change),
        };
    }

    fn ports(&self) -> Ports {
        let process = self.clone();
        let api = tower::service_fn(move |request: Request<Body>| {
            let process = process.clone();
            async move {
                let Process { machine, .. } = &process;
                let (method, is_lease) = (request.method().clone(), request.uri().path().contains("leases"));
                let body = request.into_body().collect().await.unwrap().to_bytes();
                machine.misses_api.store(!machine.has_api(), Ordering::Relaxed);
                let (code, answer) = match (machine.has_api(), is_lease) {
                    (false, _) => return Err(std::io::Error::other("connection refused")),
                    (true, true) => {
                        machine.world().api.answer(&method, serde_json::from_slice(&body).unwrap_or_default())
                    }
                    (true, false) => {
                        process.change(str::from_utf8(&body).unwrap());
                        (200, json!({}))
                    }
                };
                let date =
                    lease::timestamp(machine.time(0)).strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
                machine.wait(Duration::from_millis(60)).await;
                Ok(Response::builder()
                    .status(code)
                    .header("date", date)
                    .body(Body::from(answer.to_string().into_bytes()))
                    .unwrap())
            }
        });
        let (shells, clock) = (Arc::new(self.clone()), self.machine.clone());
        cluster_clock::follow(Ports {
            kube: Some(kube::Client::new(api, "default")),
            shells,
            clock,
            ..Cluster::default().ports(0)
        })
    }
}

impl Shells for Process {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(Process { node: ssh.to_string(), ..self.clone() })
    }
    fn here(&self) -> Arc<dyn Shell> {
        self.on("local")
    }
    fn refuse_earlier(&self, _: &str, mark: &str) {
        self.identity.lock().unwrap().1 = mark.to_string();
    }
}

#[async_trait]
impl Shell for Process {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        // The machine can fall asleep with a command on its way. The node then decides, as `fence.sh` does.
        if self.node != "local" {
            self.machine.wait(Duration::from_millis(300)).await;
            let own = self.identity.lock().unwrap().1.clone();
            let number = |mark: &str| mark.split(' ').next().and_then(|number| number.parse::<i32>().ok());
            let mut world = self.machine.world();
            let seen = world.marks.entry(self.node.clone()).or_default();
            if *seen != own && number(seen) >= number(&own) {
                return Err(ShellError::Refused("fenced".into()));
            }
            *seen = own;
        }
        if command.argv[0] != "true" {
            self.change(&command.argv[0]);
        }
        Ok(Output::default())
    }
    async fn read(&self, _: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let mark = self.machine.world().marks.get(&self.node).cloned();
        self.machine.wait(Duration::from_millis(100)).await;
        Ok(mark.map(String::into_bytes))
    }
    async fn write(&self, _: &str, _: &[u8], _: u32) -> Result<(), ShellError> {
        unreachable!()
    }
    async fn fetch(&self, _: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        unreachable!()
    }
}

/// Does what `kup run`, `resume`, `takeover` and `rollback` do.
async fn drive(
    machine: Arc<Machine>,
    run: String,
    on_conflict: OnConflict,
    goes_back: bool,
) -> Result<(), String> {
    let process = Process { machine: machine.clone(), identity: Arc::default(), node: String::new() };
    let ports = process.ports();
    let times = machine.runs.lock().unwrap().entry(run.clone()).or_default().times.clone();
    let owners = LockView::read(&ports).await.unwrap_or_default().owners;
    if owners.get(&run).is_some_and(|owner| !owner.allows(&format!("{}/{run}", machine.name), &times)) {
        return Err("outdated".into());
    }

    let (who, mut report) = (who(&machine.name), |_: &str| {});
    let lock =
        Lock::acquire_with(&ports, machine.root.path(), "", &run, &who, on_conflict, &mut report).await;
    let lock = lock.map_err(|error| error.to_string())?;
    let nodes = NODES.map(String::from).into();
    let fence =
        Fence { nodes, only_reads: false, copy: format!("{}/{run}", machine.name), times: Some(&times) };
    if let Err(error) = lock.fence(fence).await {
        lock.release().await;
        return Err(error.to_string());
    }
    machine.world().owners += 1;
    process.identity.lock().unwrap().0 = machine.world().owners;

    let went_back = lock.guard(work(&machine, &run, &lock, &lock.gated(ports), goes_back)).await?;
    {
        let mut world = machine.world();
        let in_effect = world.changes.iter().filter(|change| change.starts_with(&format!("{run} "))).count();
        if in_effect != if went_back { 0 } else { STEPS.len() } && !world.has_gap {
            world.faults.push(format!(
                "{} reports the end of {run} with {in_effect} changes in effect",
                machine.name
            ));
        }
    }
    lock.release().await;
    Ok(())
}

/// Performs or undoes the remaining steps. Returns whether the run was rolled back.
async fn work(machine: &Machine, run: &str, lock: &Lock, ports: &Ports, goes_back: bool) -> bool {
    let record = |change: &dyn Fn(&mut Journal)| {
        let mut runs = machine.runs.lock().unwrap();
        let journal = runs.get_mut(run).unwrap();
        change(journal);
        // Two machines never write in the same millisecond.
        let time = machine.time(0).as_millis() as u64 * 256 + u64::from(machine.name.as_bytes()[0]);
        journal.times.push(time);
        let tip = Some(JournalTip { index: journal.times.len() - 1, time });
        lock.describe(&RunOwner {
            copy: format!("{}/{run}", machine.name),
            tip,
            is_open: !journal.is_over,
            ..RunOwner::default()
        });
        journal.clone()
    };

    let mut journal = record(&|journal| journal.goes_back |= goes_back);
    while if journal.goes_back { journal.begun > 0 } else { journal.ended < STEPS.len() } {
        let step = if journal.goes_back { journal.begun - 1 } else { journal.ended };
        record(&|journal| journal.begun = step + 1);
        let text = format!("{}{run} {step}", if journal.goes_back { '-' } else { '+' });
        let request =
            || Request::post("/api/v1/changes").body(Body::from(text.clone().into_bytes())).unwrap();
        match STEPS[step] {
            "api" => {
                while ports.kube.as_ref().unwrap().send(request()).await.is_err() {
                    ports.clock.sleep(Duration::from_secs(5)).await;
                }
            }
            "local" => drop(ports.shells.here().run(&Command::change([text])).await.unwrap()),
            node => drop(ports.shells.on(node).run(&Command::change([text])).await.unwrap()),
        }

        ports.clock.sleep(Duration::from_millis([200, 3000, 20_000][step % 3])).await;
        let mut runs = machine.runs.lock().unwrap();
        let own = runs.get_mut(run).unwrap();
        (own.begun, own.ended) =
            if own.goes_back { (step, step.min(own.ended)) } else { (step + 1, step + 1) };
        journal = own.clone();
    }
    record(&|journal| journal.is_over = true).goes_back
}

fn start(
    machine: &Arc<Machine>,
    run: &str,
    on_conflict: OnConflict,
    goes_back: bool,
) -> JoinHandle<Result<(), String>> {
    machine.tell(&format!("starts {run}: {on_conflict:?}, back: {goes_back}"));
    let (machine, run) = (machine.clone(), run.to_string());
    tokio::spawn(async move {
        let ended = machine.while_awake(drive(machine.clone(), run, on_conflict, goes_back)).await;
        machine.tell(&format!("exits: {ended:?}"));
        ended
    })
}

/// Plays one story, and returns its world.
async fn play(seed: u64) -> Arc<Mutex<World>> {
    let mut random = Rng::with_seed(seed);
    let (world, began) = (Arc::<Mutex<World>>::default(), Instant::now());
    let count = random.choice([1, 2, 2, 3, 3]).unwrap();
    let machines = ["a", "b", "c"].into_iter().take(count).map(|name| Machine {
        name: name.to_string(),
        world: world.clone(),
        start: began,
        ahead: random.choice([0, 0, 35, -35, 3600, -86_400]).unwrap(),
        root: tempfile::tempdir().unwrap(),
        is_awake: watch::Sender::new(true),
        is_cut_off: Mutex::default(),
        misses_api: AtomicBool::new(false),
        runs: Mutex::default(),
    });
    let machines: Vec<Arc<Machine>> = machines.map(Arc::new).collect();
    let mut processes: Vec<Option<JoinHandle<Result<(), String>>>> = machines.iter().map(|_| None).collect();
    processes[0] = Some(start(&machines[0], "r", OnConflict::Fail, false));
    let mut saved_lease = None;

    for turn in 0..24 {
        let longest = random.choice([500, 3000, 20_000, 90_000]).unwrap();
        sleep(Duration::from_millis(random.u64(..longest))).await;
        let index = random.usize(..count);
        let (machine, other) = (&machines[index], &machines[random.usize(..count)]);
        let is_idle =
            processes[index].as_ref().is_none_or(JoinHandle::is_finished) && *machine.is_awake.borrow();
        let runs = other.runs.lock().unwrap().clone();
        let run = random.choice(Vec::from_iter(runs.into_iter().filter(|(_, journal)| !journal.is_over)));

        match (random.u8(..14), run) {
            (0..=2, _) => {
                machine.is_awake.send_modify(|is_awake| *is_awake ^= true);
                machine.tell(&format!("is awake: {}", *machine.is_awake.borrow()));
            }
            (3, _) => {
                machine.tell("is killed");
                processes[index].take().inspect(|process| process.abort());
            }
            (4, _) if !machine.has_api() || random.bool() => {
                let is_away = machine.has_api();
                let is_own = random.bool();
                machine.world().api.down = is_away && !is_own;
                *machine.is_cut_off.lock().unwrap() = is_away && is_own;
                machine.tell(&format!("has the API: {}", !is_away));
            }
            (5, _) if seed.is_multiple_of(4) => {
                machine.tell("saves or restores etcd");
                let mut world = machine.world();
                match saved_lease.take() {
                    Some(lease) => (world.api.lease, world.has_gap) = (lease, true),
                    None => saved_lease = Some(world.api.lease.clone()),
                }
            }
            (6, _) if is_idle => {
                processes[index] = Some(start(machine, &format!("r{turn}"), OnConflict::Fail, false))
            }
            (7, Some((run, _))) if is_idle && count > 1 => {
                let ports =
                    Process { machine: machine.clone(), identity: Arc::default(), node: String::new() }
                        .ports();
                let closed = Lock::close_run(&ports, &run, &RunOwner::default()).await;
                machine.tell(&format!("closes {run}: {}", closed.is_ok()));
            }
            (8.., Some((run, journal))) if is_idle => {
                // A machine can only copy a run that it lacks.
                let own = machine.runs.lock().unwrap().entry(run.clone()).or_insert(journal).clone();
                let on_conflict =
                    random.choice([OnConflict::Fail, OnConflict::Wait, OnConflict::TakeOver]).unwrap();
                if !own.is_over {
                    processes[index] = Some(start(machine, &run, on_conflict, random.u8(..3) == 0));
                }
            }
            _ => {}
        }
    }

    // All return. A process that was always alone finishes, and so does a last one.
    world.lock().unwrap().api.down = false;
    for machine in &machines {
        *machine.is_cut_off.lock().unwrap() = false;
        machine.is_awake.send_replace(true);
    }
    sleep(Duration::from_secs(400)).await;
    let is_stuck = processes.iter().flatten().any(|process| !process.is_finished());
    let last = start(&machines[count - 1], "last", OnConflict::Fail, false).await.unwrap();

    let mut found = world.lock().unwrap();
    let has_lost_alone =
        count == 1 && found.story.iter().any(|line| line.ends_with(" (ann)\")") || line.contains("outdated"));
    if is_stuck || last.is_err() || (has_lost_alone && !found.has_gap) {
        found.faults.push("a lone process has not finished".into());
    }
    drop(found);
    world
}

#[test]
fn random_owners_never_overlap() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("KUP_SEED").or(number("KUP_FIRST_SEED")).unwrap_or(0);
    let count = if number("KUP_SEED").is_some() { 1 } else { number("KUP_SEEDS").unwrap_or(500) };

    let (mut handovers, mut failed) = (0, Vec::new());
    let rare = if number("KUP_SEED").is_some() { &[] } else { RARE };
    for seed in (first..first + count).chain(rare.iter().copied()) {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let world = runtime.block_on(play(seed));
        let world = world.lock().unwrap();
        handovers += world.owners - 1;
        if let Some(fault) = world.faults.first() {
            if failed.is_empty() {
                eprintln!("{}", world.story.join("\n"));
            }
            failed.push(format!("KUP_SEED={seed}: {fault}"));
        }
    }
    eprintln!("{count} stories with {handovers} changes of the owner");
    assert!(
        failed.is_empty(),
        "{} of {count} fail:\n{}",
        failed.len(),
        failed[..failed.len().min(20)].join("\n")
    );
}
