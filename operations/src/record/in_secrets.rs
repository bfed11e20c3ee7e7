//! Runs in Secrets of a cluster (`--journal`). The process that works on such a run owns it. Other processes, also on other
//! machines, read a copy of the run and leave answers for its owner.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use engine::plan::Plan;
use engine::scheduler::Input;
use runtime::journal::{
    Journal, JournalError, RunCopy, RunSecrets, RunStore, SecretStorage, SecretWriter, SecretsError,
    WaitReport, run_on,
};
use runtime::real::{self, ConnectError, ConnectOptions};
use tokio::runtime::Handle;
use tokio::sync::mpsc::Sender;

use crate::random_code::random_code;
use crate::record::control_socket::{ControlRequest, without_effect};
use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::{Context, Error, Exit, Notice, Result};

/// The variable that selects the cluster with the Secrets, if it is not the one of the pod or of the command.
const KUBECONFIG: &str = "KUP_JOURNAL_KUBECONFIG";

/// How often a process looks for answers.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait until a process takes an answer and carries it out.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// The namespace with the Secrets of runs.
#[derive(Clone)]
pub(crate) struct SecretStore {
    cx: Context,
    /// The runtime for all requests. The journal blocks the runtime of the run until a write has succeeded.
    runtime: Handle,
    client: kube::Client,
    namespace: String,
}

impl SecretStore {
    /// Returns the connection to the cluster with the Secrets. All threads of this process share it.
    pub(crate) fn connect(cx: &Context, namespace: &str) -> Result<SecretStore> {
        static SHARED: Mutex<Option<SecretStore>> = Mutex::new(None);
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(store) = shared.as_ref().filter(|store| store.namespace == namespace) {
            return Ok(store.clone());
        }
        Ok(shared.insert(SecretStore::new(cx, namespace)?).clone())
    }

    fn new(cx: &Context, namespace: &str) -> Result<SecretStore> {
        let threads = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let threads = threads.map_err(|e| Error::cannot("start threads", &e))?;
        let runtime = threads.handle().clone();
        // The threads are needed until the process ends.
        std::mem::forget(threads);
        let chosen = std::env::var_os(KUBECONFIG).filter(|file| !file.is_empty()).map(PathBuf::from);
        let own = cx.global.connection();
        let connected = run_on(&runtime, async move {
            if chosen.is_some() {
                return real::connect(&ConnectOptions { kubeconfig: chosen, context: None }).await;
            }
            match real::connect_inside().await {
                Err(ConnectError::Missing(_)) => real::connect(&own).await,
                connected => connected,
            }
        });
        let connected = connected.map_err(bug)?;
        let option = format!("cannot use `--journal {namespace}`");
        let cluster = connected.map_err(|e| Error::of(Exit::Environment, e.hinted().about(&option)))?;
        Ok(SecretStore { cx: cx.clone(), runtime, client: cluster.client, namespace: namespace.to_string() })
    }

    /// Returns the Secrets for a key.
    pub(crate) fn run(&self, key: &str) -> RunSecrets {
        RunSecrets::new(self.client.clone(), &self.namespace, key)
    }

    /// Sends requests, and blocks this thread until they are answered.
    pub(crate) fn wait<T: Send + 'static>(
        &self,
        task: impl Future<Output = Result<T, SecretsError>> + Send + 'static,
    ) -> Result<T> {
        run_on(&self.runtime, task).map_err(bug)?.map_err(|error| JournalError::from(error).into())
    }

    /// Returns a function that reports to the user why a request takes long.
    pub(crate) fn report(&self) -> WaitReport {
        let cx = self.cx.clone();
        Arc::new(move |why: &str| cx.report(Notice::WaitsForSecrets { why }))
    }
}

fn bug(error: std::io::Error) -> Error {
    Error::new(Exit::Bug, format!("a request finished without a response: {error}"))
}

/// The ownership of a run. When it is dropped, another process can take over the run at once.
pub struct RunOwnership {
    store: SecretStore,
    writer: Arc<SecretWriter>,
}

impl RunOwnership {
    /// Creates the owner, and shows other processes that this one is alive.
    pub(crate) fn new(store: SecretStore, writer: SecretWriter) -> Arc<RunOwnership> {
        let writer = Arc::new(writer);
        store.runtime.spawn(SecretWriter::keep_alive(Arc::downgrade(&writer)));
        Arc::new(RunOwnership { store, writer })
    }

    /// Also writes the journal to the Secrets. From then on, the file is only a copy.
    pub(crate) fn keep(&self, journal: &mut Journal) {
        journal.keep_in(Box::new(SecretStorage::new(self.writer.clone(), self.store.runtime.clone())));
    }

    /// Passes the answers from other machines to the run, until it no longer accepts inputs, or until `has_stopped` is true.
    pub fn listen(
        &self,
        plan: Arc<Plan>,
        inputs: Sender<Input>,
        is_paused: bool,
        has_stopped: Arc<AtomicBool>,
    ) {
        let writer = self.writer.clone();
        let cx = self.store.cx.clone();
        self.store.runtime.spawn(async move {
            let secrets = writer.secrets();
            let mut is_reported = false;
            let accepts_inputs = || !inputs.is_closed() && !has_stopped.load(Ordering::Relaxed);

            // After another process has taken over the run, the answers are for that one.
            while accepts_inputs() && writer.lost().await.is_none() {
                match secrets.take_answer().await {
                    Ok(None) => {}
                    Ok(Some(answer)) => {
                        if !accepts_inputs()
                            || !send_all(&inputs, inputs_of(&answer, &plan, is_paused, &cx)).await
                        {
                            // The run has just ended or paused. Its next process takes the answer.
                            if let Err(error) = secrets.leave_answer(&answer).await {
                                cx.report(Notice::RequestIgnored { why: &error.to_string() });
                            }
                            return;
                        }
                    }
                    Err(_) if is_reported => {}
                    Err(error) => {
                        is_reported = true;
                        cx.report(Notice::RequestIgnored { why: &error.to_string() });
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
    }

    /// Takes the answers for a run that no process works on.
    pub fn answers(&self, plan: &Plan) -> Result<Vec<Input>> {
        let secrets = self.writer.secrets().clone();
        let answer = self.store.wait(async move { secrets.take_answer().await })?;
        Ok(answer.map_or(Vec::new(), |answer| inputs_of(&answer, plan, true, &self.store.cx)))
    }

    /// Returns the number of this process, which is higher than those of all earlier processes of the run.
    pub(crate) fn number(&self) -> u64 {
        self.writer.number()
    }

    /// Fails if another process has taken over the run.
    pub(crate) fn must_own(&self) -> Result<()> {
        let writer = self.writer.clone();
        self.store.wait(async move { writer.lost().await.map_or(Ok(()), Err) })
    }
}

impl Drop for RunOwnership {
    fn drop(&mut self) {
        let writer = self.writer.clone();
        // If this fails, other processes have to wait for a while.
        let _ = run_on(&self.store.runtime, async move { writer.release().await });
    }
}

/// Passes inputs to the run. Returns false if the run no longer accepts them.
async fn send_all(run: &Sender<Input>, inputs: Vec<Input>) -> bool {
    for input in inputs {
        if run.send(input).await.is_err() {
            return false;
        }
    }
    true
}

/// Returns the inputs for a run that an answer contains. An invalid answer is reported, and has none.
fn inputs_of(answer: &str, plan: &Plan, is_paused: bool, cx: &Context) -> Vec<Input> {
    let read = || -> Result<Vec<Vec<Input>>, String> {
        let requests: Vec<ControlRequest> = serde_json::from_str(answer).map_err(|e| e.to_string())?;
        requests.into_iter().map(|request| request.inputs(plan, is_paused)).collect()
    };
    read().inspect_err(|why| cx.report(Notice::RequestIgnored { why })).unwrap_or_default().concat()
}

/// The run of another process, and a copy of its files.
pub struct RunElsewhere {
    store: SecretStore,
    secrets: RunSecrets,
    /// Whether a process worked on the run when it was read.
    pub(crate) is_alive: bool,
    copy: PathBuf,
}

impl Drop for RunElsewhere {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.copy);
    }
}

impl RunElsewhere {
    /// Leaves requests for the process of the run, and waits until it takes them. If the run is active, also waits until its
    /// journal confirms them, because a run that ends or pauses at this moment loses them.
    pub(crate) fn leave(&self, saved: &RunRecord, requests: &[ControlRequest]) -> Result<()> {
        let refused = |why: String| Error::usage(why).see_status(saved.id());

        // Try the requests on a copy of the scheduler first.
        let mut scheduler = saved.scheduler().clone();
        let now = saved.now(false);
        for request in requests {
            let inputs = request.clone().inputs(saved.plan(), saved.is_stopped()).map_err(refused)?;
            for input in inputs {
                scheduler.handle(now, input);
            }
        }
        if saved.is_stopped() && scheduler.poll_event().is_none() {
            return Err(refused("it is too late for this request, which would have no effect".to_string()));
        }

        let answer = serde_json::to_string(requests).map_err(|e| Error::new(Exit::Bug, e.to_string()))?;
        let secrets = self.secrets.clone();
        self.store.wait(async move { secrets.leave_answer(&answer).await })?;
        self.await_effect(saved, requests)
    }

    /// Waits for the effect of requests that were left. Reports if they are kept for the next process of the run.
    fn await_effect(&self, saved: &RunRecord, requests: &[ControlRequest]) -> Result<()> {
        let start = Instant::now();
        let mut is_alive = self.is_alive;
        while is_alive && start.elapsed() < ANSWER_TIMEOUT {
            std::thread::sleep(Duration::from_millis(500));
            if self.has_answer()? {
                continue;
            }
            // The process of a paused run carries out all that it takes, but may first need time to connect to the nodes.
            if saved.is_stopped() {
                return Ok(());
            }

            let secrets = self.secrets.clone();
            let Some(copy) = self.store.wait(async move { secrets.read().await })? else { break };
            let recorded = copy.restore(&RunStore::new(&self.copy))?.read(&saved.stored)?;
            if requests.iter().all(|request| request.is_confirmed(saved, &recorded)) {
                return Ok(());
            }
            is_alive = copy.is_alive();
        }

        // A process that has taken the requests too late leaves them again for the next one.
        if self.is_alive && !self.has_answer()? {
            return Err(without_effect(saved.id()));
        }
        self.store.cx.report(Notice::RequestKept);
        Ok(())
    }

    /// Returns whether no process has taken the last answer.
    fn has_answer(&self) -> Result<bool> {
        let secrets = self.secrets.clone();
        self.store.wait(async move { secrets.has_answer().await })
    }
}

/// Opens the run of a key, or returns `None` if it has not begun.
pub(crate) fn open(cx: &Context, namespace: &str, key: &str) -> Result<Option<RunRecord>> {
    let store = SecretStore::connect(cx, namespace)?;
    let secrets = store.run(key);
    let reading = store.run(key);
    let copy = store.wait(async move { reading.read().await })?;
    copy.map(|copy| opened(cx, &store, secrets, &copy)).transpose()
}

/// Opens a run by its ID.
pub(crate) fn open_id(cx: &Context, namespace: &str, run: &str) -> Result<RunRecord> {
    let store = SecretStore::connect(cx, namespace)?;
    let client = store.client.clone();
    let place = namespace.to_string();
    let id = run.to_string();
    let found = store.wait(async move {
        let Some(secrets) = RunSecrets::of_run(client, &place, &id).await? else { return Ok(None) };
        Ok(secrets.read().await?.map(|copy| (secrets, copy)))
    })?;
    let Some((secrets, copy)) = found else {
        return Err(Error::usage(format!("no run with key `{run}` in namespace `{namespace}`"))
            .hint(format!("`kubectl get secrets -n {namespace} -L kup.dev/key` lists the keys")));
    };
    opened(cx, &store, secrets, &copy)
}

fn opened(cx: &Context, store: &SecretStore, secrets: RunSecrets, copy: &RunCopy) -> Result<RunRecord> {
    let root = cx.store()?.root().join("copies").join(random_code(16)?);
    let elsewhere =
        RunElsewhere { store: store.clone(), secrets, is_alive: copy.is_alive(), copy: root.clone() };
    let mut saved = RunRecord::load(cx, copy.restore(&RunStore::new(root))?)?;
    saved.place = RunLocation::Elsewhere(Arc::new(elsewhere));
    Ok(saved)
}
