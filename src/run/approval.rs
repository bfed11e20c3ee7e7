//! Asks for the approvals of a playbook during a run. On a terminal, kup asks while the rest of the run
//! continues. Without a terminal, the run pauses, and `kup approve` continues it. `--yes` does not give these
//! approvals. With `--approval-codes`, a program can only approve with a code that it got from a person.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, PoisonError};

use engine::event::Event;
use engine::plan::{Gate, Plan};
use engine::scheduler::Input;
use runtime::journal::RunDir;
use tokio::sync::mpsc;

use crate::cli::compile::digest;
use crate::cli::config::{timestamp, whoami};
use crate::cli::console::{RESET, YELLOW};
use crate::cli::environment::Environment;
use crate::cli::{Console, Error, Exit, Result, one_line};
use crate::record::cluster_name::ClusterName;
use crate::run::random_code::random_code;
use crate::run::signal::Interrupts;

/// The way in which approvals are requested.
pub(crate) enum Asker {
    /// The run is simulated, and its clock stops while a question is open.
    Simulated(Terminal),
    /// Questions are asked one after another while the run continues.
    Concurrent(Sender<(Gate, String)>),
}

/// The terminal on which a person answers, and the run that gets the answers.
#[derive(Clone)]
pub(crate) struct Terminal {
    pub(crate) console: Console,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) interrupts: Interrupts,
}

impl Asker {
    /// Creates the asker for a run. Returns `None` if there is no terminal, so that the run must pause.
    pub(crate) fn new(terminal: Terminal, environment: &Environment) -> Option<Asker> {
        if !terminal.console.can_ask() {
            return None;
        }
        if !environment.is_real() {
            return Some(Asker::Simulated(terminal));
        }
        let (questions, asked) = channel::<(Gate, String)>();
        // This is not a task of the runtime, because the runtime would wait for the answer before the process
        // could exit.
        std::thread::spawn(move || {
            for (gate, question) in asked {
                if !terminal.ask(gate, &question) {
                    return;
                }
            }
        });
        Some(Asker::Concurrent(questions))
    }

    /// Asks for approval if the event is a request for one.
    pub(crate) fn hear(&self, event: &Event, cluster: &ClusterName) {
        let Event::ApprovalAsked { gate, question } = event else { return };
        let gate = *gate;
        let question = format!("approval for {cluster}:\n{question}");
        match self {
            Asker::Simulated(terminal) => {
                let terminal = terminal.clone();
                // While a blocking task runs, tokio does not advance its paused clock.
                tokio::task::spawn_blocking(move || terminal.ask(gate, &question));
            }
            Asker::Concurrent(questions) => {
                // Sending fails only if the thread has ended, and then the run is over.
                let _ = questions.send((gate, question));
            }
        }
    }
}

impl Terminal {
    /// Asks a question and sends the answer to the run. If the terminal is closed, there is no answer. Returns
    /// whether the run still accepts inputs.
    fn ask(&self, gate: Gate, question: &str) -> bool {
        /// Prevents two questions from using the terminal at the same time.
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(yes) = self.console.ask(question) else {
            self.interrupts.hung_up();
            return !self.inputs.is_closed();
        };
        self.inputs.blocking_send(answer(gate, yes, String::new())).is_ok()
    }
}

/// Creates an approval or a rejection by the current user at the current time.
pub(crate) fn answer(gate: Gate, yes: bool, why: String) -> Input {
    Input::Approval { gate, yes, by: whoami(), when: timestamp(), why }
}

/// The file in the folder of a run with the hashes of its codes.
const CODES: &str = "approval-codes.json";
/// The length of a code. It prevents an approval by mistake, and not an attack: a user who can write into the folder of a
/// run can change everything in it.
const CODE_LENGTH: usize = 4;

/// The codes of a run, each for one approval.
pub(crate) struct Codes {
    run: String,
    /// The hashes of the codes, by the key of the step or scope that waits.
    hashes: BTreeMap<String, String>,
}

impl Codes {
    /// Creates a code for each approval that a run needs, and prints it. The codes are not stored.
    pub(crate) fn create(console: Console, folder: &RunDir, plan: &Plan) -> Result<()> {
        let mut codes = Codes { run: folder.run().to_string(), hashes: BTreeMap::new() };
        for (gate, question) in plan.needed_approvals() {
            let key = plan.gate_key(gate);
            let code = random_code(CODE_LENGTH)?;
            let question = one_line(&question);
            let shown = one_line(key);
            console.alarm(&format!("{YELLOW}code {code}{RESET} approves: {question} ({shown})"));
            codes.hashes.insert(key.to_string(), codes.hash(key, &code));
        }
        let written = folder.write_json(CODES, &codes.hashes);
        written.map_err(|e| Error::of_file(Exit::Environment, "write", &folder.path().join(CODES), &e))
    }

    /// Reads the codes of a run. Returns `None` if it was started without codes.
    pub(crate) fn read(folder: &RunDir) -> Result<Option<Codes>> {
        match folder.read_json(CODES) {
            Ok(hashes) => Ok(Some(Codes { run: folder.run().to_string(), hashes })),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(Error::of_file(Exit::Environment, "read", &folder.path().join(CODES), &e)),
        }
    }

    /// Returns whether a code gives the approval for which this step or scope waits.
    pub(crate) fn fits(&self, key: &str, code: &str) -> bool {
        self.hashes.get(key).is_some_and(|hash| *hash == self.hash(key, &code.trim().to_uppercase()))
    }

    fn hash(&self, key: &str, code: &str) -> String {
        digest(&format!("{} {key} {code}", self.run))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_gives_only_its_own_approval() {
        let mut codes = Codes { run: "r1".to_string(), hashes: BTreeMap::new() };
        for (key, code) in [("restart/each", "7F3K"), ("note", "Q2MX")] {
            let hash = codes.hash(key, code);
            codes.hashes.insert(key.to_string(), hash);
        }
        assert!(codes.fits("restart/each", " 7f3k"));
        assert!(!codes.fits("note", "7F3K") && !codes.fits("other", "7F3K") && !codes.fits("note", ""));
    }
}
