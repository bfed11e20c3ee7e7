//! Performs the steps of a playbook one by one without a run, on any ports, and continues after errors.

use std::path::Path;
use std::sync::Arc;

use dsl::source::{LoadError, Loader};
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::params::GivenValue;
use engine::plan::{Step, Undo};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Ports;
use runtime::session::Session;

/// The result of a step.
pub(super) struct Performed {
    /// The key of the step, such as `workers/w1/cordon`.
    pub(super) key: String,
    /// The verb of the step.
    pub(super) verb: String,
    /// The value that the verb returned, `None` if there was nothing to do, or the error.
    pub(super) result: Result<Option<Value>, Failure>,
    undo: Option<(Arc<dyn Action>, Context, Value)>,
}

/// A playbook that can use the modules of the standard library.
struct Playbook<'a>(&'a str);

impl Loader for Playbook<'_> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        let module = operations::library::module(path);
        match (module, path) {
            (Some(text), _) => Ok(text.to_string()),
            (None, "contract.kup") => Ok(self.0.to_string()),
            (None, _) => Err(LoadError::NotFound),
        }
    }
}

/// Performs every step of a playbook in order, even if the plan would skip it. Continues after a step has failed.
pub(super) async fn perform(
    ports: &Ports,
    folder: &Path,
    text: &str,
    given: &[(&str, String)],
) -> Vec<Performed> {
    let inventory = Arc::new(stdlib::inventory::read(ports, None, &[]).await.expect("an inventory"));
    let checked = dsl::check("contract.kup", &Playbook(text), stdlib::PRELUDE);
    let program = checked.program.unwrap_or_else(|| panic!("{text}\n{:?}", checked.diagnostics));
    let given = given.iter().map(|(name, value)| (name.to_string(), GivenValue::set(value))).collect();
    let params = engine::params::resolve(&program, &given, &*inventory).expect("the parameters are right");
    let plan = engine::plan::build(&program, &inventory, &params).expect("a plan");
    let actions = operations::library::actions();
    let mut all = Vec::new();
    // The wait for workloads needs the notes of a run.
    for step in
        plan.steps.iter().filter(|step| step.recovered_node().is_none() && step.tested_node().is_none())
    {
        // Approvals have no action.
        let Some(action) = actions.get(&step.action) else { continue };
        let cx = context(step, ports, &inventory, folder);
        let (result, undo) = match once(&**action, &cx).await {
            Ok(Some((before, gave))) => (Ok(Some(gave)), Some((action.clone(), cx, before))),
            Ok(None) => (Ok(None), None),
            Err(failure) => (Err(failure), None),
        };
        let undo = undo.filter(|_| step.undo == Undo::Itself);
        all.push(Performed { key: step.key.clone(), verb: step.action.clone(), result, undo });
    }
    all
}

/// Undoes the steps whose verbs can undo themselves, the last one first.
pub(super) async fn undo_all(performed: Vec<Performed>) {
    for (action, cx, before) in performed.into_iter().rev().filter_map(|step| step.undo) {
        action.undo(&cx, &before).await.unwrap_or_else(|e| panic!("{} is undone: {e:?}", cx.key));
    }
}

fn context(step: &Step, ports: &Ports, inventory: &Arc<Inventory>, folder: &Path) -> Context {
    Context {
        session: Arc::new(Session {
            run_id: "contract".into(),
            playbook_dir: folder.into(),
            ports: ports.clone(),
            inventory: inventory.clone(),
            secrets: Arc::new(runtime::secret::Secrets::closed()),
        }),
        key: step.key.clone(),
        attempt: 1,
        node: step.node.as_ref().and_then(|n| inventory.nodes.get(n).cloned()).map(Arc::new),
        args: step.args.clone(),
        timeout: std::time::Duration::from_millis(step.timeout),
        long: step.long,
        // The recording has the output of commands, but not the result of a file, which kup computes itself.
        gives: step.kind != dsl::program::VerbKind::File,
        result_use: Default::default(),
        again: false,
        has_new_settings: false,
        has_backups: true,
        repairs_node: false,
        accepted: Vec::new(),
        workloads: None,
        node_tests: None,
    }
}

/// Returns the state that an undo needs and the value of the verb, or `None` if there was nothing to do.
async fn once(action: &dyn Action, cx: &Context) -> Result<Option<(Value, Value)>, Failure> {
    let Check::Needs { undo_state: before, .. } = action.check(cx).await? else { return Ok(None) };
    let mut progress = action.start(cx, &before).await?;
    loop {
        match progress {
            Progress::Done(gave) => return Ok(Some((before, gave))),
            Progress::Noted(note) => return Ok(Some((before, Value::Text(note.to_string())))),
            Progress::Pending { handle, again, .. } => {
                cx.ports.clock.sleep(again).await;
                progress = action.poll(cx, &handle).await?;
            }
        }
    }
}
