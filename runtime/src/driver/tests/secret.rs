use dsl::value::Secret;

use super::*;
use crate::secret::SecretSource;

const CONTENT: &str = "hunter2";

struct Fixed;

#[async_trait]
impl SecretSource for Fixed {
    async fn read(&self, _: &Secret) -> Result<String, String> {
        Ok(CONTENT.to_string())
    }
}

/// An action that returns a secret wherever it can, and expects its own states back.
struct Reads;

impl Reads {
    fn state(what: &str) -> Value {
        Value::Text(format!("{what}={CONTENT}"))
    }
}

#[async_trait]
impl Action for Reads {
    async fn check(&self, _: &Context) -> Result<Check, Failure> {
        let [current, desired] = [CONTENT.to_string(), CONTENT.to_string()];
        Ok(Check::Needs { current, desired, undo_state: Reads::state("old") })
    }

    async fn start(&self, _: &Context, before: &Value) -> Result<Progress, Failure> {
        assert_eq!(before, &Reads::state("old"));
        let again = Duration::from_secs(1);
        Ok(Progress::Pending { handle: Reads::state("unit"), reason: CONTENT.into(), again })
    }

    async fn poll(&self, _: &Context, handle: &Value) -> Result<Progress, Failure> {
        assert_eq!(handle, &Reads::state("unit"));
        Ok(Progress::Done(Reads::state("result")))
    }

    async fn undo(&self, _: &Context, before: &Value) -> Result<(), Failure> {
        assert_eq!(before, &Reads::state("old"));
        Ok(())
    }
}

/// Drives a run with the secret, as a new process does.
async fn drive_on(scheduler: &mut Scheduler, journal: &mut Journal, input: Input) -> Outcome {
    let secrets = Arc::new(Secrets::new(Arc::new(Fixed)));
    secrets.reveal(&Secret::Env("TOKEN".into())).await.unwrap();
    let (people, inputs) = mpsc::channel(8);
    people.send(input).await.unwrap();
    let session = Session { secrets, ..session(Arc::new(Leaping(tokio::time::Instant::now()))) };
    let actions = Actions::new([("work", Arc::new(Reads) as Arc<dyn Action>)]);
    drive(Run { scheduler, journal, actions, session }, inputs, &mut |_: u64, _: &Event| {}).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_plan_masks_the_secrets_that_it_can_read_without_a_command() {
    for (secret, expected) in
        [(Secret::Env("TOKEN".into()), "***"), (Secret::Command("pass show token".into()), CONTENT)]
    {
        let mut plan = plan(&["a"], false, pause());
        plan.steps[0].args = Arc::new(IndexMap::from([("token".to_string(), Value::Secret(secret))]));
        let secrets = Arc::new(Secrets::new(Arc::new(Fixed)));
        let session = Session { secrets, ..session(Arc::new(Leaping(tokio::time::Instant::now()))) };
        let actions = Actions::new([("work", Arc::new(Reads) as Arc<dyn Action>)]);
        let probes = probe(&Arc::new(plan), &actions, &session).await;
        let Ok(Check::Needs { current, .. }) = &probes[&StepId(0)] else { panic!("{probes:?}") };
        assert_eq!(current, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn verbs_get_back_the_secrets_that_the_journal_does_not_contain() {
    let bench = Bench::new(&["a"], true, pause());
    let plan = Arc::new(bench.stored.plan.clone());
    let mut scheduler = Scheduler::new(plan.clone(), 1);
    let start = Input::StartRun { by: "ann".into(), why: String::new() };
    assert_eq!(drive_on(&mut scheduler, &mut bench.journal(), start).await, Outcome::Done);
    let text = std::fs::read_to_string(bench.folder.path().join("journal.jsonl")).unwrap();
    assert!(!text.contains(CONTENT), "{text}");
    assert!(text.contains("old=***kup:$TOKEN#0***") && text.contains("result=***\""), "{text}");

    let (mut journal, recorded) = bench.folder.resume(&bench.stored, false).unwrap();
    let mut scheduler = Scheduler::replay(plan, 1, recorded.events);
    let back = Input::Rollback { by: "ann".into(), why: String::new() };
    assert_eq!(drive_on(&mut scheduler, &mut journal, back).await, Outcome::Compensated);
}
