//! Asks for the approvals of a playbook during a run. On a terminal, kup asks while the rest of the run
//! continues. Without a terminal, the run pauses, and `kup approve` continues it. `--yes` does not give these
//! approvals.

use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, PoisonError};

use engine::event::Event;
use engine::plan::Gate;
use engine::scheduler::Input;
use operations::record::cluster_name::ClusterName;
use operations::record::run_record::RunRecord;
use operations::run::approval::answer;
use tokio::sync::mpsc;

use crate::run::signal::Interrupts;
use crate::terminal::Console;

/// The way in which approvals are requested.
pub(crate) enum ApprovalPrompt {
    /// The run is simulated, and its clock stops while a question is open.
    Simulated(ApprovalTerminal),
    /// Questions are asked one after another while the run continues.
    Concurrent(Sender<(Gate, String)>),
}

/// The terminal on which a person answers, and the run that gets the answers.
#[derive(Clone)]
pub(crate) struct ApprovalTerminal {
    pub(crate) console: Console,
    pub(crate) inputs: mpsc::Sender<Input>,
    pub(crate) interrupts: Interrupts,
}

impl ApprovalPrompt {
    /// Creates the asker for a run. Returns `None` if there is no terminal, so that the run must pause.
    pub(crate) fn new(terminal: ApprovalTerminal, saved: &RunRecord) -> Option<ApprovalPrompt> {
        if !terminal.console.can_ask() {
            return None;
        }
        if saved.is_simulated() {
            return Some(ApprovalPrompt::Simulated(terminal));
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
        Some(ApprovalPrompt::Concurrent(questions))
    }

    /// Asks for approval if the event is a request for one.
    pub(crate) fn hear(&self, event: &Event, cluster: &ClusterName) {
        let Event::ApprovalAsked { gate, question } = event else { return };
        let gate = *gate;
        let question = format!("approval for {cluster}:\n{question}");
        match self {
            ApprovalPrompt::Simulated(terminal) => {
                let terminal = terminal.clone();
                // While a blocking task runs, tokio does not advance its paused clock.
                tokio::task::spawn_blocking(move || terminal.ask(gate, &question));
            }
            ApprovalPrompt::Concurrent(questions) => {
                // Sending fails only if the thread has ended, and then the run is over.
                let _ = questions.send((gate, question));
            }
        }
    }
}

impl ApprovalTerminal {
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
