//! A command that kup proposes for a run.

use engine::problem::Remedy;

use crate::options::RunOptions;
use crate::record::run_record::RunRecord;

/// A command with its purpose.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The command that the user enters.
    pub command: Command,
    /// Its purpose, such as `continue without w2`.
    pub purpose: String,
}

/// The command of a proposal.
#[derive(Clone, Debug)]
pub enum Command {
    /// A command for the run, or a shipped playbook on its cluster.
    Remedy(Remedy),
    /// A new run that has options of the old one.
    NewRun(Box<RunOptions>),
}

impl Proposal {
    /// Proposes a remedy.
    pub fn new(remedy: Remedy, purpose: impl Into<String>) -> Proposal {
        Proposal { command: Command::Remedy(remedy), purpose: purpose.into() }
    }

    /// Proposes a new run with these options.
    pub(crate) fn new_run(args: RunOptions, purpose: impl Into<String>) -> Proposal {
        Proposal { command: Command::NewRun(Box::new(args)), purpose: purpose.into() }
    }

    /// Returns its remedy, if it has one.
    pub fn remedy(&self) -> Option<&Remedy> {
        match &self.command {
            Command::Remedy(remedy) => Some(remedy),
            Command::NewRun(_) => None,
        }
    }

    /// Returns whether it is `kup resume`.
    pub fn resumes(&self) -> bool {
        matches!(self.remedy(), Some(Remedy::Resume { .. }))
    }

    /// Returns whether it starts another run.
    pub fn starts_run(&self) -> bool {
        matches!(self.remedy(), None | Some(Remedy::Run { .. }))
    }

    /// Returns the command line, with the options by which it reaches the run.
    pub fn line(&self, saved: &RunRecord) -> String {
        self.line_with(saved, saved.id())
    }

    /// Returns the same with `run` in the place of the ID. An empty one means the last run.
    pub(crate) fn line_with(&self, saved: &RunRecord, run: &str) -> String {
        match &self.command {
            Command::Remedy(remedy) => saved.options.complete_with_cluster(&remedy.line(run)),
            Command::NewRun(args) => args.command("run", &saved.options),
        }
    }
}
