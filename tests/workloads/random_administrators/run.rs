//! Reviews and starts a plan as `kup run --yes` does, but in this process, where the administrator can reach the cluster.

use engine::inventory::Inventory;
use engine::plan::Plan;
use operations::options::{GlobalOptions, RunOptions};
use operations::plan::request::RunRequest;
use operations::prepare::Connector;
use operations::record::run_record::RunRecord;
use operations::run::caller::{RunAttendance, RunCaller};
use operations::run::launch;
use operations::{Context, Error, Exit, Notice, NoticeListener, PasswordSource};
use tokio::sync::mpsc::Sender;

use super::judge::Stop;
use super::*;

/// The time between the plan and the start of its run.
pub(super) const QUESTION: Duration = Duration::from_secs(10);

/// A run that takes longer hangs.
const LIMIT: Duration = Duration::from_secs(4 * 3600);

/// Runs a scenario. Returns `None` if its plan is blocked.
pub(super) fn play(scenario: &Scenario) -> Option<Story> {
    let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", scenario.shape());
    let global = GlobalOptions { state_dir: Some(kup.state()), ..GlobalOptions::default() };
    let cx = Context { global, listener: Arc::new(Nobody), passwords: Arc::new(Nobody) };
    let options = RunOptions {
        file: Some(kup.path("p.kup")),
        sim: Some(kup.path("c.toml").display().to_string()),
        seed: Some(scenario.seed),
        set: vec![
            format!("batch={}", scenario.batch),
            "turn_off=node_test,checkpoints,admission_test,image_pull".into(),
        ],
        ..RunOptions::default()
    };
    let request = RunRequest::read(&cx, &options).unwrap();

    // The runtime ends here, and with it all tasks that share the story.
    let story = sim::runtime().block_on(review_and_run(&cx, &request, scenario))?;
    Some(Arc::into_inner(story).unwrap().into_inner().unwrap())
}

async fn review_and_run(
    cx: &Context,
    request: &RunRequest,
    scenario: &Scenario,
) -> Option<Arc<Mutex<Story>>> {
    let mut connection =
        Connector::new(false).connect(cx, &request.environment, &request.args).await.unwrap();
    let review = connection.review(request, &request.given().unwrap()).await.unwrap();
    if review.issues.is_blocked() {
        return None;
    }

    let cluster = request.environment.simulation().unwrap().started().unwrap();
    let story = Arc::new(Mutex::new(Story {
        scenario: scenario.clone(),
        impacts: review.forecast.drains.workloads.clone(),
        drains: review.forecast.drains.drains.clone(),
        warnings: review.issues.warnings().iter().map(|warning| warning.text.clone()).collect(),
        acts: Vec::new(),
        evicted: Default::default(),
        evictions: Vec::new(),
        layouts: Vec::new(),
        stop: None,
    }));
    tokio::spawn(observe(cluster.clone(), story.clone()));
    for act in &scenario.acts {
        tokio::spawn(act.perform(cluster.clone(), story.clone()));
    }
    tokio::time::sleep(QUESTION).await;

    let caller = Caller { cluster: cluster.clone(), story: story.clone() };
    let ended = tokio::time::timeout(LIMIT, launch::start(cx, &caller, request, review, None)).await;
    if !matches!(ended, Ok(Ok(Exit::Done))) {
        caller.note_stop("the run", format!("{ended:?}"));
    }
    Some(story)
}

async fn observe(cluster: Cluster, story: Arc<Mutex<Story>>) {
    let mut changes = lock(&cluster.world).store.watch();
    let mut revision = lock(&cluster.world).store.revision();
    loop {
        {
            let world = lock(&cluster.world);
            lock(&story).observe(&world, revision);
            revision = world.store.revision();
        }
        changes.changed().await.unwrap();
    }
}

/// Records the first failure of a run.
#[derive(Clone)]
struct Caller {
    cluster: Cluster,
    story: Arc<Mutex<Story>>,
}

impl Caller {
    fn note_stop(&self, step: &str, message: String) {
        let at = self.cluster.clock().now();
        lock(&self.story).stop.get_or_insert(Stop { at, step: step.into(), message });
    }
}

impl RunCaller for Caller {
    fn attend(&self, _: &RunRecord, _: &Arc<Inventory>, _: Sender<Input>) -> Box<dyn RunAttendance> {
        Box::new(self.clone())
    }
}

impl RunAttendance for Caller {
    fn gives_approvals(&self) -> bool {
        false
    }

    fn event(&mut self, plan: &Plan, _: u64, _: Option<u64>, event: &Event) {
        if let Event::StepFailed { step, failure, .. } = event {
            self.note_stop(&plan.step(*step).key, failure.message.clone());
        }
    }

    fn stopped(&mut self, _: Exit) {}

    fn ended(&mut self, _: &RunRecord, _: Outcome, _: bool) {}
}

struct Nobody;

impl NoticeListener for Nobody {
    fn notice(&self, notice: Notice<'_>) {
        if let Notice::BrokenLaw { sentence } = notice {
            println!("{sentence}");
        }
    }
}

impl PasswordSource for Nobody {
    fn is_available(&self) -> bool {
        false
    }

    fn sudo_password(&self) -> operations::Result<String> {
        Err(Error::usage("a test has no password"))
    }
}
