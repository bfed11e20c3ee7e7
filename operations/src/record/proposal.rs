//! A command that kup proposes for a run.

use engine::problem::Remedy;

use crate::options::{RunOptions, waivers};
use crate::record::run_record::RunRecord;

/// A command with its purpose.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The command that the user enters.
    pub command: ProposedCommand,
    /// Its purpose, such as `continue without w2`. It is empty if the command only accepts findings.
    pub purpose: String,
}

/// The command of a proposal.
#[derive(Clone, Debug)]
pub enum ProposedCommand {
    /// A command for the run, or a shipped playbook on its cluster.
    Remedy(Remedy),
    /// A new run that has options of the old one.
    NewRun(Box<RunOptions>),
}

impl Proposal {
    /// Proposes a remedy.
    pub fn new(remedy: Remedy, purpose: impl Into<String>) -> Proposal {
        Proposal { command: ProposedCommand::Remedy(remedy), purpose: purpose.into() }
    }

    /// Proposes a new run with these options.
    pub(crate) fn new_run(args: RunOptions, purpose: impl Into<String>) -> Proposal {
        Proposal { command: ProposedCommand::NewRun(Box::new(args)), purpose: purpose.into() }
    }

    /// Returns its remedy, if it has one.
    pub fn remedy(&self) -> Option<&Remedy> {
        match &self.command {
            ProposedCommand::Remedy(remedy) => Some(remedy),
            ProposedCommand::NewRun(_) => None,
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

    /// Returns its purpose, and each protection that it gives up.
    pub fn label(&self) -> String {
        let purpose = Some(self.purpose.clone()).filter(|purpose| !purpose.is_empty());
        Vec::from_iter(purpose.into_iter().chain(self.permissions())).join(", and ")
    }

    /// Returns its label in plain output.
    pub fn plain_label(&self, saved: &RunRecord) -> String {
        match &self.command {
            ProposedCommand::NewRun(args) => args.label(&saved.run_options().unwrap_or_default()),
            ProposedCommand::Remedy(_) => waivers::label(self.permissions(), false),
        }
    }

    fn permissions(&self) -> Option<String> {
        let (set, accept) = match &self.command {
            ProposedCommand::NewRun(args) => return args.permissions(),
            ProposedCommand::Remedy(Remedy::Resume { set, accept, .. }) => (set, &accept[..]),
            ProposedCommand::Remedy(Remedy::Run { set, .. }) => (set, &[][..]),
            ProposedCommand::Remedy(_) => return None,
        };
        waivers::describe(set.iter().map(|(name, value)| (name.as_str(), value.as_str())), accept)
    }

    /// Returns the command line, with the options by which it reaches the run.
    pub fn line(&self, saved: &RunRecord) -> String {
        self.line_with(saved, saved.id())
    }

    /// Returns the same with `run` in the place of the ID. An empty one means the last run.
    pub(crate) fn line_with(&self, saved: &RunRecord, run: &str) -> String {
        match &self.command {
            ProposedCommand::Remedy(remedy) => saved.options.complete_with_cluster(&remedy.line(run)),
            ProposedCommand::NewRun(args) => args.command("run", &saved.options),
        }
    }
}
