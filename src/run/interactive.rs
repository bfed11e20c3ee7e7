//! Attends a run for the user of this process: prints its events, asks for its approvals, and passes signals to it.

use std::sync::Arc;

use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::plan::Plan;
use engine::scheduler::Input;
use operations::Exit;
use operations::record::cluster_name::ClusterName;
use operations::record::run_record::RunRecord;
use operations::run::caller::{RunAttendance, RunCaller};
use tokio::sync::mpsc::Sender;

use crate::cli::Cli;
use crate::run::approval::{ApprovalPrompt, ApprovalTerminal};
use crate::run::output::RunOutput;
use crate::run::signal::Interrupts;

/// The output, the questions and the signals of a run.
struct AttendedRun {
    cli: Cli,
    cluster: ClusterName,
    output: RunOutput,
    /// `None` if there is no terminal.
    asker: Option<ApprovalPrompt>,
    interrupts: Interrupts,
}

impl RunCaller for Cli {
    fn attend(
        &self,
        saved: &RunRecord,
        inventory: &Arc<Inventory>,
        inputs: Sender<Input>,
    ) -> Box<dyn RunAttendance> {
        let interrupts = Interrupts::new(self.console, inputs.clone());
        interrupts.listen();
        let terminal = ApprovalTerminal { console: self.console, inputs, interrupts: interrupts.clone() };
        let asker = ApprovalPrompt::new(terminal, saved);
        let output = RunOutput::new(self, saved, inventory);
        Box::new(AttendedRun { cli: self.clone(), cluster: saved.cluster(), output, asker, interrupts })
    }
}

impl RunAttendance for AttendedRun {
    fn gives_approvals(&self) -> bool {
        self.asker.is_some()
    }

    fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) {
        self.output.event(plan, at, time, event);
        if let Some(asker) = &self.asker {
            asker.hear(event, &self.cluster);
        }
    }

    fn stopped(&mut self, exit: Exit) {
        self.cli.console.end_run();
        self.interrupts.ended(exit);
    }

    fn ended(&mut self, saved: &RunRecord, outcome: Outcome, is_rollback: bool) {
        self.output.summary(&self.cli, saved, outcome, is_rollback);
    }
}
