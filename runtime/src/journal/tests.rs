use std::io;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};

use dsl::program::{Effect, Expr, ExprKind, Func, HookEvent, HookSubject, OnFailure, Op, Retry};
use dsl::span::{FileId, Span};
use dsl::value::{Batch, BatchSize, Type, Value};
use engine::event::{Event, FiredHook, HookEnd, Outcome};
use engine::inventory::{Inventory, Node, PackageManager};
use engine::plan::{
    ExpectedWork, Gate, Lanes, Plan, PlanHook, Scope, ScopeId, ScopeKind, Step, StepId, Undo, UndoStep,
    Vertex,
};
use engine::problem::{AcceptedFinding, Failure, Finding};
use indexmap::IndexMap;
use petgraph::stable_graph::StableDiGraph;
use proptest::prelude::*;

use super::*;

/// Returns a plan with the steps `cordon` and `drain` in one lane of `workers`.
#[expect(clippy::too_many_lines, reason = "it has each field of a plan")]
pub(crate) fn plan() -> Plan {
    let mut graph = StableDiGraph::new();
    let open = graph.add_node(Vertex::Open(ScopeId(0)));
    let steps: Vec<_> = (0..2).map(|i| graph.add_node(Vertex::Step(StepId(i)))).collect();
    let close = graph.add_node(Vertex::Close(ScopeId(0)));
    for pair in [open, steps[0], steps[1], close].windows(2) {
        graph.add_edge(pair[0], pair[1], ());
    }
    let waits = |name: &str| Expr {
        kind: ExprKind::Result(0, name.to_string()),
        ty: Type::Number,
        span: Span { file: FileId(1), start: 3, end: 9 },
    };
    let retry = Retry { times: 3, min: 1000, max: 60_000 };
    let undo = UndoStep {
        action: "uncordon".into(),
        traits: Arc::default(),
        text: "uncordon".into(),
        args: Arc::default(),
        later: [("grace".to_string(), waits("todo"))].into(),
        node: Some("w1".into()),
        long: false,
        timeout: 60_000,
        retry,
        claims: None,
    };
    let step = |i: usize, verb: &str, undo: Undo| Step {
        key: format!("workers/w1/{verb}"),
        action: verb.into(),
        traits: Arc::default(),
        kind: if verb == "drain" { dsl::program::VerbKind::Drain } else { Default::default() },
        text: verb.into(),
        node: Some("w1".into()),
        args: Arc::new([("within".to_string(), Value::Duration(600_000))].into()),
        later: [("within".to_string(), waits("limit"))].into_iter().filter(|_| i == 1).collect(),
        gives: (i == 0).then_some(Type::Number),
        effect: Effect::DisruptsNode,
        long: i == 1,
        timeout: 600_000,
        retry,
        own_retry: i == 1,
        script_gate: None,
        undo_after: Vec::new(),
        undo,
        needs: vec![],
        ensures: vec![format!("{verb}ed(w1)").into()],
        follows: vec!["changed(w1)".into()],
        ends: if i == 0 { vec!["drained(w1)".into()] } else { vec![] },
        prepares: i == 0,
        preflight: false,
        work: ExpectedWork::Change { current: "ready".into(), desired: "drained".into() },
        maybe: i == 1,
        scope: ScopeId(0),
        vertex: steps[i],
        allow: vec![("drain-first".into(), "it is empty".into())],
        span: Span { file: FileId(1), start: 3, end: 9 },
    };
    let lanes = Lanes {
        lanes: vec![ScopeId(0)],
        batches: vec![1, 3],
        canary: 1,
        soak: 5000,
        questions: vec![],
        pools: Default::default(),
    };
    let hook = PlanHook {
        on: HookSubject::Node,
        when: HookEvent::Done,
        scope: Some(ScopeId(1)),
        text: "node done".into(),
        steps: vec![undo.clone()],
    };
    Plan {
        brackets: Vec::new(),
        readings: Default::default(),
        stage_handlers: Vec::new(),
        parsed_results: Default::default(),
        has_sample_results: false,
        implies_first_workers: false,
        workloads: Default::default(),
        attachments: Vec::new(),
        attached: Vec::new(),
        idle_lines: Vec::new(),
        results_for_attachments: Default::default(),
        title: "test".into(),
        params: IndexMap::from([("to".to_string(), Value::Version("v1.34.2".parse().unwrap()))]),
        origins: IndexMap::from([("to".to_string(), "--set".to_string())]),
        steps: vec![
            step(0, "cordon", Undo::Steps(vec![undo])),
            step(1, "drain", Undo::OneWay("gone".into())),
        ],
        scopes: vec![
            Scope { kind: ScopeKind::Playbook, key: "workers".into(), parent: None, open, close },
            Scope {
                kind: ScopeKind::Each(lanes),
                key: "workers".into(),
                parent: Some(ScopeId(0)),
                open,
                close,
            },
        ],
        graph,
        on_failure: OnFailure::Continue(2),
        takes: Default::default(),
        windows: [(Gate::Scope(ScopeId(0)), "daily 00:00-06:00 UTC".to_string())].into(),
        approvals: [
            (Gate::Step(StepId(1)), "go on?".to_string()),
            (Gate::Scope(ScopeId(0)), "begin?".to_string()),
        ]
        .into(),
        scripts: IndexMap::from([("announce".to_string(), "say(text)".to_string())]),
        hosts: vec!["hooks.slack.com".to_string()],
        files: Default::default(),
        hooks: vec![hook],
        accepted: vec![accepted()],
        holds: vec!["drained(w1)".into()],
        without_window: Default::default(),
        task_claims: Default::default(),
        shortened: Default::default(),
        unmatched: vec![],
        spare: Vec::new(),
        triggers: Vec::new(),
        handlers: Default::default(),
        repeated_waits: Default::default(),
        refusing_drains: Default::default(),
        retried_scripts: Default::default(),
        script_places: Default::default(),
        room: None,
        around_finished_lanes: Default::default(),
        wrapped_lanes: Vec::new(),
        eaches_with_batch_setting: Vec::new(),
        reads_host_facts: false,
        notes: vec![],
        fails_now: Default::default(),
        index: Default::default(),
    }
}

fn accepted() -> AcceptedFinding {
    AcceptedFinding {
        finding: "disk-space@w1".into(),
        by: "ann".into(),
        why: "cleaned tonight".into(),
        found: true,
    }
}

fn stored() -> StoredPlan {
    let node = Node {
        name: "w1".into(),
        ssh: "admin@w1".into(),
        kubelet: Some("v1.33.4+k3s1".parse().unwrap()),
        labels: [("zone".to_string(), "a".to_string())].into(),
        packages: Some(PackageManager::Dnf),
        ..Node::default()
    };
    let inventory = Inventory {
        cluster: "u-1".into(),
        version: Some("v1.33.4".parse().unwrap()),
        nodes: [("w1".to_string(), node)].into(),
        ..Inventory::default()
    };
    StoredPlan {
        digest: "d1".into(),
        playbook_digest: "p1".into(),
        playbook: None,
        playbook_dir: "/srv/playbooks".into(),
        plan: plan(),
        inventory,
    }
}

fn header(plan: &str) -> JournalHeader {
    JournalHeader {
        run: "20261121-120305-4f2a".into(),
        cluster: "u-1".into(),
        host: "laptop".into(),
        user: "ann".into(),
        started: "2026-11-21T12:03:05Z".into(),
        plan: plan.into(),
        seed: 7,
        ..JournalHeader::default()
    }
}

#[test]
fn the_clock_times_of_records_include_the_time_in_which_the_machine_slept() {
    let root = tempfile::tempdir().unwrap();
    let folder = RunStore::new(root.path()).create("r").unwrap();
    let stored = stored();
    let header = JournalHeader { clock: Some(50_000), ..header(&stored.digest) };
    let mut journal = folder.begin(&header, &stored.plan, false).unwrap();
    let times = journal.times();
    for (at, now, time) in [(0, 50_300, 50_000), (10, 90_010, 90_010), (20, 90_500, 90_020)] {
        journal.set_time_source(move |_| now);
        journal.append(&[(at, Event::RunStarted)]).unwrap();
        assert_eq!(times(at), Some(time));
    }
    assert_eq!(folder.read(&stored).unwrap().times, [50_000, 90_010, 90_020]);
}

#[expect(clippy::too_many_lines, reason = "a table of events")]
fn events() -> Vec<(u64, Event)> {
    let cordon = StepId(0);
    let drain = StepId(1);
    let finding = Finding {
        kind: "disk-space".into(),
        places: vec!["w1".into(), "w2".into()],
        text: "no room".into(),
        leads: true,
        never: "it cannot work".into(),
        hint: "free some space".into(),
    };
    let failure = Failure { findings: vec![finding], ..Failure::unknown("ssh \"ended\"\nwith 255") };
    let failure = failure.with_output("a\tb").with_hint("look at w1");
    let all = [
        Event::RunStarted,
        Event::RunResumed { by: "ann".into(), why: "the mirror is back".into() },
        Event::ScopeOpened { scope: ScopeId(1) },
        Event::AttemptStarted { step: cordon, attempt: 1 },
        Event::WorkFound {
            step: cordon,
            attempt: 1,
            now: "a".into(),
            then: "b".into(),
            before: Value::List(vec![Value::Bool(true), Value::None]),
        },
        Event::StepDone {
            step: cordon,
            attempt: 1,
            changed: true,
            value: Value::Text("ok".into()),
            warnings: Vec::new(),
        },
        Event::WorkBegan { step: drain, attempt: 1, handle: Value::Number(-4) },
        Event::StepWaiting { step: drain, attempt: 1, reason: "pod shop/db-1".into() },
        Event::StepSlow { step: drain, attempt: 1, until: 98 },
        Event::AttemptFailed { step: drain, attempt: 1, failure: failure.clone(), until: 99 },
        Event::AttemptFailed { step: drain, attempt: 2, failure: Failure::busy("503"), until: 99 },
        Event::StepFailed { step: drain, attempt: 2, failure: failure.clone() },
        Event::StepSkipped { step: drain, reason: "no".into() },
        Event::UndoStarted { step: cordon, attempt: 1 },
        Event::UndoRetried { step: cordon, attempt: 1, failure: failure.clone(), until: 7 },
        Event::UndoDone { step: cordon },
        Event::UndoFailed { step: cordon, failure },
        Event::HookStarted {
            fired: FiredHook { number: 1, hook: 0, scope: ScopeId(1), step: Some(drain), attempt: 2 },
            reason: "no".into(),
            output: String::new(),
        },
        Event::HookWaiting {
            fired: FiredHook { number: 1, hook: 0, scope: ScopeId(1), step: Some(drain), attempt: 2 },
            reason: "calm".into(),
        },
        Event::HookEnded {
            fired: FiredHook { number: 1, hook: 0, scope: ScopeId(0), step: None, attempt: 0 },
            end: HookEnd::Failed("in line 2".into()),
        },
        Event::WorkUndone { step: drain, now: "v1.36.8".into() },
        Event::DoneByHand { scope: ScopeId(0) },
        Event::NodePostponed { node: "w2".into() },
        Event::NodeCordoned { node: "w2".into(), why: "no network".into() },
        Event::ServersLost { nodes: vec!["cp3".into()] },
        Event::Warned { node: Some("w2".into()), text: "no answer".into() },
        Event::ClusterChecked(Box::default()),
        Event::CanarySoak(Box::new(engine::soak::SoakReport {
            scope: ScopeId(0),
            phase: engine::soak::SoakPhase::Started,
            message: "soaking for 30m".into(),
            pods: Vec::new(),
            step: Some(StepId(0)),
            failure: None,
        })),
        Event::RunPaused { reason: "look".into() },
        Event::RollbackStarted { by: "ann".into(), why: String::new() },
        Event::NodeRollbackStarted {
            node: "w2".into(),
            scope: ScopeId(0),
            by: "ann".into(),
            why: String::new(),
        },
        Event::NodeRollbackEnded { node: "w2".into(), complete: true },
        Event::StageRollbackStarted { scope: ScopeId(0), by: "ann".into() },
        Event::StageRolledBack { scope: ScopeId(0) },
        Event::StepRollbackStarted { step: StepId(0), by: "ann".into(), why: String::new() },
        Event::Stopping { by: "ann".into(), why: "lunch".into(), then: None, cause: None },
        Event::Stopping {
            by: "ann".into(),
            why: String::new(),
            then: Some(engine::stop::StopAction::Rollback),
            cause: Some(engine::stop::StopCause::Person),
        },
        Event::StepWaived { step: StepId(1), by: "ann".into(), why: "drained by hand".into(), gone: None },
        Event::CommandSent(Box::new(engine::sent_commands::SentCommand {
            step: None,
            port: engine::sent_commands::Port::Ssh,
            node: Some("w1".into()),
            command: "apt-mark hold kubelet".into(),
            root: true,
            unit: String::new(),
            result: engine::sent_commands::SentResult::Ok,
            code: Some(0),
        })),
        Event::RetryAsked { step: StepId(1), by: "ann".into(), why: String::new() },
        Event::NodeExcluded { node: "w3".into(), by: "ann".into(), why: "its disk is broken".into() },
        Event::RunAborted { by: "ann".into(), why: "another way".into() },
        Event::FindingAccepted(accepted()),
        Event::SettingsChanged(Box::new(engine::plan::NewSettings {
            by: "ann".into(),
            settings: [("emptydir".to_string(), "delete".to_string())].into(),
            was: [("emptydir".to_string(), "refuse".to_string())].into(),
            ..Default::default()
        })),
        Event::LockTaken { by: "ann".into(), from: "r@h (bob)".into(), why: "his laptop is lost".into() },
        Event::WindowAwaited {
            gate: Gate::Step(StepId(1)),
            window: "daily 00:00-06:00 UTC".into(),
            opens: "Sat 2026-11-21 00:00 UTC".into(),
        },
        Event::ApprovalAsked { gate: Gate::Scope(ScopeId(0)), question: "begin?".into() },
        Event::ApprovalGiven {
            gate: Gate::Scope(ScopeId(0)),
            by: "ann".into(),
            when: "2026-11-21T12:03:05Z".into(),
            why: "looks well".into(),
        },
        Event::ApprovalRefused {
            gate: Gate::Step(StepId(1)),
            by: "ann".into(),
            when: "2026-11-21T12:03:05Z".into(),
        },
        Event::ScopeClosed { scope: ScopeId(0) },
        Event::RunFinished { outcome: Outcome::Compensated },
    ];
    (0..).map(|i| i * 10).zip(all).collect()
}

/// Writes the events to a new directory. Returns it together with the bytes of the journal.
fn written() -> (tempfile::TempDir, RunDir, Vec<u8>) {
    let root = tempfile::tempdir().unwrap();
    let folder = RunStore::new(root.path()).create("20261121-120305-4f2a").unwrap();
    let mut journal = folder.begin(&header("d1"), &plan(), true).unwrap();
    journal.append(&events()[..3]).unwrap();
    journal.append(&events()[3..]).unwrap();
    let bytes = std::fs::read(folder.path().join("journal.jsonl")).unwrap();
    (root, folder, bytes)
}

fn read(bytes: &[u8]) -> Result<JournalRecords, JournalError> {
    JournalRecords::read(bytes, &plan(), "d1")
}

#[test]
fn what_was_written_is_read() {
    let (_root, folder, _) = written();
    let recorded = folder.read(&stored()).unwrap();
    assert_eq!(recorded.events, events());
    assert_eq!(recorded.header, header("d1"));
    assert_eq!(recorded.incomplete, None);
}

#[test]
fn a_line_names_steps_by_their_keys_and_scopes_with_equal_keys_apart() {
    let keys = PlanKeys::new(&plan());
    let line = |event: &Event| keys.in_journal(|| serde_json::to_string(event).unwrap());
    assert_eq!(
        line(&Event::AttemptStarted { step: StepId(1), attempt: 2 }),
        r#"{"type":"attempt_started","step":"workers/w1/drain","attempt":2}"#
    );
    assert_eq!(
        line(&Event::ScopeOpened { scope: ScopeId(1) }),
        r##"{"type":"scope_opened","scope":"workers#2"}"##
    );
}

#[test]
fn a_cut_anywhere_in_the_last_record_loses_only_that_record() {
    let (_root, _, bytes) = written();
    let last = bytes[..bytes.len() - 1].iter().rposition(|b| *b == b'\n').unwrap() + 1;
    for cut in last..bytes.len() {
        let recorded = read(&bytes[..cut]).unwrap();
        assert_eq!(recorded.events, events()[..events().len() - 1], "cut at {cut}");
        let incomplete =
            (cut > last).then(|| IncompleteRecord { offset: last as u64, bytes: (cut - last) as u64 });
        assert_eq!(recorded.incomplete, incomplete);
    }
}

#[test]
fn a_flipped_bit_is_detected_wherever_it_is() {
    let (_root, _, mut bytes) = written();
    for at in 0..bytes.len() {
        let bit = 1 << (at % 8);
        bytes[at] ^= bit;
        // Damage in the last record looks like an incomplete write, so this record is ignored. All other
        // records had been safely on disk.
        if let Ok(recorded) = read(&bytes) {
            assert!(recorded.incomplete.is_some(), "byte {at}");
            assert_eq!(recorded.events, events()[..events().len() - 1], "byte {at}");
        }
        bytes[at] ^= bit;
    }
}

#[test]
fn a_resumed_journal_goes_on_behind_the_cut() {
    let (_root, folder, bytes) = written();
    let path = folder.path().join("journal.jsonl");
    std::fs::write(&path, &bytes[..bytes.len() - 9]).unwrap();
    let (mut journal, recorded) = folder.resume(&stored(), true).unwrap();
    assert!(recorded.incomplete.is_some());
    journal.append(&events()[events().len() - 1..]).unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), bytes);
}

#[test]
fn there_is_one_writer() {
    let (_root, folder, _) = written();
    let _journal = folder.resume(&stored(), true).unwrap();
    assert!(matches!(folder.resume(&stored(), true), Err(JournalError::Busy(_))));
    assert!(folder.read(&stored()).is_ok());
}

#[test]
fn others_cannot_read_a_run() {
    let (_root, folder, _) = written();
    folder.save(&stored()).unwrap();
    let mode = |name: &str| folder.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!([mode(""), mode("journal.jsonl"), mode("plan.json")], [0o700, 0o600, 0o600]);
}

#[test]
fn a_foreign_or_broken_file_is_refused_with_its_place() {
    let (_root, _, bytes) = written();
    let message = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
    assert!(message(b"").contains("byte 0: the file is empty"));
    assert!(message(b"\x7fELF\xff\xfe\n\x00").contains("byte 0: the file is not text"));
    assert!(message(b"hello\n").contains("not a journal header"));
    let text = String::from_utf8(bytes.clone()).unwrap();
    assert!(message(text.replacen("\"v\":1", "\"v\":2", 1).as_bytes()).contains("version 2"));
    let other = JournalRecords::read(&bytes, &plan(), "d2").unwrap_err().to_string();
    assert!(other.contains("the journal belongs to another run"), "{other}");
    let lines: Vec<&str> = text.lines().collect();
    let without = [&lines[..4], &lines[5..]].concat().join("\n") + "\n";
    assert!(message(without.as_bytes()).contains("records follow"));
}

#[test]
fn a_full_disk_ends_the_run_before_the_effect() {
    let recorded = read(header("d1").write().unwrap().as_bytes()).unwrap();
    let Ok(full) = std::fs::OpenOptions::new().write(true).open("/dev/full") else { return };
    let mut journal =
        Journal::new(Box::new(full), "journal.jsonl".into(), PlanKeys::new(&plan()), &recorded, true);
    let error = journal.append(&events()).unwrap_err();
    assert!(error.to_string().contains("kup resume"), "{error}");
    assert!(
        matches!(error, JournalError::Write { source, .. } if source.kind() == io::ErrorKind::StorageFull)
    );
}

#[test]
fn a_sync_that_failed_once_is_never_tried_again() {
    struct Failing(u32);
    impl JournalStorage for Failing {
        fn append(&mut self, _: &[u8]) -> io::Result<()> {
            Ok(())
        }
        fn sync(&mut self) -> io::Result<()> {
            self.0 += 1;
            assert_eq!(self.0, 1);
            Err(io::Error::other("EIO"))
        }
    }
    let recorded = read(header("d1").write().unwrap().as_bytes()).unwrap();
    let mut journal = Journal::new(Box::new(Failing(0)), "j".into(), PlanKeys::new(&plan()), &recorded, true);
    assert!(matches!(journal.append(&events()), Err(JournalError::Write { .. })));
    assert!(matches!(journal.append(&events()), Err(JournalError::Closed)));
}

#[test]
fn records_that_only_inform_can_wait_for_the_next_sync() {
    #[derive(Clone, Default)]
    struct Original(Arc<Mutex<Vec<&'static str>>>);
    impl JournalStorage for Original {
        fn append(&mut self, _: &[u8]) -> io::Result<()> {
            Ok(())
        }
        fn sync(&mut self) -> io::Result<()> {
            self.0.lock().unwrap().push("now");
            Ok(())
        }
        fn sync_later(&mut self) -> io::Result<()> {
            self.0.lock().unwrap().push("later");
            Ok(())
        }
    }
    let root = tempfile::tempdir().unwrap();
    let original = Original::default();
    let folder = RunStore::new(root.path()).create("r").unwrap();
    let mut journal = folder.begin(&header("d1"), &plan(), false).unwrap();
    journal.keep_in(Box::new(original.clone()));
    let waits = || Event::StepWaiting { step: StepId(0), attempt: 1, reason: "a pod is ending".into() };
    journal.append(&[(1, Event::AttemptStarted { step: StepId(0), attempt: 1 }), (1, waits())]).unwrap();
    journal.append(&[(2, waits())]).unwrap();
    assert_eq!(*original.0.lock().unwrap(), ["now", "later"]);
    let copy = std::fs::read_to_string(folder.path().join("journal.jsonl")).unwrap();
    assert_eq!(copy.lines().count(), 4, "the file is a complete copy");
}

#[test]
fn a_journal_without_a_file_counts_its_records() {
    let mut journal = Journal::forgotten(PlanKeys::new(&plan()));
    journal.append(&[(1, Event::RunStarted), (7, Event::RunStarted)]).unwrap();
    journal.append(&[]).unwrap();
    assert_eq!((journal.seq, journal.last_at()), (2, 7));
}

#[test]
fn a_stored_plan_is_the_plan() {
    let one = stored();
    let text = stored().to_json().unwrap();
    let two = StoredPlan::from_json(&text).unwrap();
    assert_eq!((&one.plan.steps, &one.plan.scopes), (&two.plan.steps, &two.plan.scopes));
    assert_eq!((&one.plan.params, &one.plan.on_failure), (&two.plan.params, &two.plan.on_failure));
    assert_eq!(one.plan.origins, two.plan.origins);
    assert_eq!((&one.inventory, &one.playbook_dir), (&two.inventory, &two.playbook_dir));
    assert_eq!(one.playbook_digest, two.playbook_digest);
    let vertices = |p: &Plan| p.graph.node_indices().map(|i| (i, p.graph[i])).collect::<Vec<_>>();
    let edges = |p: &Plan| p.graph.edge_indices().map(|e| p.graph.edge_endpoints(e)).collect::<Vec<_>>();
    assert_eq!((vertices(&one.plan), edges(&one.plan)), (vertices(&two.plan), edges(&two.plan)));
    assert_eq!(two.to_json().unwrap(), text);
    let changed = StoredPlan::from_json(&text.replacen("v1.34.2", "v1.34.3", 1)).unwrap_err();
    assert!(changed.to_string().contains("checksum"));
}

#[test]
fn a_run_is_found_by_the_beginning_of_its_id() {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    assert!(matches!(store.open(None), Err(JournalError::NoRuns)));
    for run in ["20261121-120305-4f2a", "20261121-130000-0001", "20261122-080000-aaaa"] {
        store.create(run).unwrap().begin(&header("d1"), &plan(), false).unwrap();
    }
    // kup was killed before this run started, so it is not selected by default.
    store.create("20261123-080000-bbbb").unwrap();
    assert_eq!(store.list().unwrap().len(), 4);
    let open = |run| store.open(run).map(|f| f.run().to_string());
    assert_eq!(open(None).unwrap(), "20261122-080000-aaaa");
    assert_eq!(open(Some("20261121-12")).unwrap(), "20261121-120305-4f2a");
    assert!(matches!(open(Some("20261121")), Err(JournalError::Ambiguous { runs, .. }) if runs.len() == 2));
    assert!(matches!(open(Some("2025")), Err(JournalError::NoRun(_))));
    // A run whose journal cannot be read may be the one that the user wants.
    let damaged = store.create("20261124-080000-cccc").unwrap();
    std::fs::create_dir(damaged.path().join("journal.jsonl")).unwrap();
    assert_eq!(open(None).unwrap(), "20261124-080000-cccc");
    assert_eq!(run_id(std::time::Duration::from_secs(1_795_262_585), 0x4f2a), "20261121-120305-4f2a");
}

#[test]
fn runs_of_one_second_have_the_order_of_their_plans() {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let saved = |run: &str, ms: u64| {
        // The second in the IDs.
        let at = std::time::UNIX_EPOCH + std::time::Duration::from_millis(1_795_262_585_000 + ms);
        let plan = store.open(Some(run)).unwrap().path().join("plan.json");
        std::fs::File::open(plan).unwrap().set_modified(at).unwrap();
    };
    for (run, ms) in
        [("20261121-120305-ffff", 200), ("20261121-120305-0000", 700), ("20261121-120304-1111", 0)]
    {
        let folder = store.create(run).unwrap();
        folder.save(&stored()).unwrap();
        folder.begin(&header("d1"), &plan(), false).unwrap();
        saved(run, ms);
    }
    let last = || store.open(None).map(|folder| folder.run().to_string()).map_err(|e| e.to_string());
    assert_eq!(
        store.list().unwrap(),
        ["20261121-120304-1111", "20261121-120305-ffff", "20261121-120305-0000"]
    );
    assert_eq!(last().unwrap(), "20261121-120305-0000");
    saved("20261121-120305-ffff", 701);
    assert_eq!(last().unwrap(), "20261121-120305-ffff");
    // The same time, and the time of a copy, show no order.
    for ms in [700, 60_000] {
        saved("20261121-120305-ffff", ms);
        let error = last().unwrap_err();
        assert!(error.contains("20261121-120305-0000") && error.contains("20261121-120305-ffff"), "{error}");
        assert!(!error.contains("1111"), "{error}");
    }
    // A run that has not started is not the last one.
    std::fs::remove_file(root.path().join("runs/20261121-120305-ffff/journal.jsonl")).unwrap();
    assert_eq!(last().unwrap(), "20261121-120305-0000");
}

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::None),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Number),
        any::<String>().prop_map(Value::Text),
        any::<String>().prop_map(Value::Path),
        any::<u64>().prop_map(Value::Duration),
        any::<u32>().prop_map(Value::Share),
        any::<u64>().prop_map(Value::Size),
        (0..3u32, 0..50u32, 0..50u32, prop_oneof!["", "-rc\\.[0-9]", "\\+k3s[0-9]", "-gke\\.[0-9]{4}"])
            .prop_map(|(a, b, c, s)| Value::Version(format!("v{a}.{b}.{c}{s}").parse().unwrap())),
        "v1\\.[1-9][0-9]".prop_map(|m| Value::Minor(m.parse().unwrap())),
        prop::collection::vec(
            prop_oneof![any::<u32>().prop_map(BatchSize::Count), any::<u32>().prop_map(BatchSize::Share)],
            0..3
        )
        .prop_map(|w| Value::Batch(Batch(w))),
        any::<String>().prop_map(Value::Word),
        any::<String>().prop_map(Value::Node),
        any::<Vec<String>>().prop_map(Value::Nodes),
    ];
    leaf.prop_recursive(3, 20, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::List),
            prop::collection::vec((any::<String>(), inner), 0..4)
                .prop_map(|fields| Value::Record(fields.into_iter().collect())),
        ]
    })
}

proptest! {
    #[test]
    fn any_value_comes_back(value in values()) {
        let text = serde_json::to_string(&value).unwrap();
        prop_assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value.clone());
        let event = Event::WorkBegan { step: StepId(0), attempt: 1, handle: value };
        let read = PlanKeys::new(&plan()).in_journal(|| {
            let text = serde_json::to_string(&event).unwrap();
            serde_json::from_str::<Event>(&text).unwrap()
        });
        prop_assert_eq!(read, event);
    }
}

#[test]
fn a_record_of_before_reasons_were_kept_is_read_without_one() {
    let keys = PlanKeys::new(&plan());
    for event in [
        r#"{"type":"run_resumed","by":"ann"}"#,
        r#"{"type":"rollback_started","by":"ann"}"#,
        r#"{"type":"stopping","by":"ann"}"#,
        r#"{"type":"approval_given","gate":{"scope":"workers"},"by":"ann","when":"2026-11-21T12:03:05Z"}"#,
    ] {
        let read: Event = keys.in_journal(|| serde_json::from_str(event).unwrap());
        // Missing fields are not written either, so the hashes of an old journal stay valid.
        assert_eq!(keys.in_journal(|| serde_json::to_string(&read).unwrap()), event);
    }
}

#[test]
fn an_expression_that_waits_is_read_as_it_was_written() {
    let expr = |kind, ty| Expr { kind, ty, span: Span { file: FileId(1), start: 2, end: 3 } };
    let waits_for = |step| {
        let record = Type::Record(vec![("names".into(), Type::List(Box::new(Type::Text)))]);
        let todo = expr(ExprKind::Result(step, "todo".into()), record);
        let names = expr(ExprKind::Field(Box::new(todo), "names".into()), Type::List(Box::new(Type::Text)));
        let count = expr(ExprKind::Call(Func::Count, vec![names]), Type::Number);
        let two = expr(ExprKind::Literal(Value::Number(2)), Type::Number);
        let more = expr(ExprKind::Binary(Op::Gt, Box::new(count), Box::new(two)), Type::Bool);
        let not = expr(ExprKind::Not(Box::new(more)), Type::Optional(Box::new(Type::Bool)));
        let ty = Type::Record(vec![("is".into(), not.ty.clone())]);
        expr(ExprKind::Record(vec![("is".into(), not)]), ty)
    };
    let read = |step| {
        let mut stored = stored();
        stored.plan.steps[0].later.insert("is".into(), waits_for(step));
        StoredPlan::from_json(&stored.to_json().unwrap())
    };
    assert_eq!(read(1).unwrap().plan.steps[0].later["is"], waits_for(1));
    assert!(read(2).unwrap_err().to_string().contains("that does not exist"));
}
