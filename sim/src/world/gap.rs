//! The parts of commands whose effects a simulation does not show.

/// A part of a line or a script that the simulator has left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimulationGap {
    /// The node on which the part would run, or `local` for the computer that runs kup.
    pub machine: String,
    /// The whole command as kup has sent it, such as `sh -c LINE`.
    pub argv: Vec<String>,
    /// Why the part is left out.
    pub cause: GapCause,
}

/// Why the simulator has left out a part of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GapCause {
    /// It does not know this program.
    UnknownProgram(String),
    /// An earlier part has failed.
    EarlierFailure,
}
