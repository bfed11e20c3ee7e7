//! What an operation reports before it returns. The caller chooses the words, and whether to show it.

use std::path::{Path, PathBuf};

use dsl::diagnostic::Diagnostic;
use dsl::source::Sources;
use dsl::value::Version;
use stdlib::tables::Tables;

use crate::Error;

/// Something that the user of an operation should know. Its texts can come from outside, so the caller must escape them.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the comment of each variant describes its fields")]
pub enum Notice<'a> {
    /// One of several errors, or one after which the operation continues.
    Error(&'a Error),
    /// The mistakes and warnings of a playbook. There can be none.
    Diagnostics { sources: &'a Sources, found: &'a [Diagnostic] },
    /// An accepted finding of the values file has passed its last day.
    AcceptanceExpired(&'a str),
    /// The dated tables that this process uses from now on.
    Tables(&'a Tables),
    /// This kup cannot read a table in the plan of a run, and uses its own.
    StoredTableUnusable { why: &'a str },
    /// The run's snapshot is gone, and no remaining step needs it.
    SnapshotLost { path: &'a str },
    /// The tables of the project are no longer those of the run.
    TablesChanged,
    /// No run was named. kup has opened the last one, although an earlier one is real.
    LastRunIsSimulated { real_run: &'a str, cluster: &'a str },
    /// No run was named. kup has opened a real one that has not ended, instead of this newer one.
    SimulatedRunIgnored { run: &'a str },
    /// No run was named. The latest one does not change the cluster or a node, but this earlier one does.
    EarlierRun { run: &'a str, title: &'a str, subject: &'a str },
    /// The named cluster has no run on this machine. This names its open run, or says why that is unknown.
    RemoteRun(&'a str),
    /// kup shows the run with the given ID, although the options name another cluster.
    RunOnOtherCluster(&'a Error),
    /// kup cannot tell whether the options name this cluster, to which the given run belongs.
    ClusterUnverified { cluster: &'a str },
    /// No run was named. kup has opened the one before this damaged one.
    DamagedRunIgnored { run: &'a str },
    /// The search for the last real run has left out one that it cannot read.
    UnreadableRunIgnored(&'a Error),
    /// A run is not removed, because kup cannot read whether it is over.
    UnreadableRunKept { run: &'a str },
    /// A request to the Secrets of a run takes long.
    WaitsForSecrets { why: &'a str },
    /// A request from another machine has no effect.
    RequestIgnored { why: &'a str },
    /// A request stays in the Secrets for the next process of the run.
    RequestKept,
    /// A plan takes long. The text names the checks and the hosts for which it waits.
    SlowChecks(&'a str),
    /// A connection to a node works, but has a problem.
    SshWarning { text: &'a str },
    /// sudo needs a password on these nodes, so kup asks the caller for it.
    PasswordNeeded { nodes: &'a [String] },
    /// sudo has refused the password of the caller, so kup needs it again.
    WrongPassword,
    /// A simulation has an answer for a command line that the plan does not have.
    UnusedAnswer { line: &'a str },
    /// A fault of a simulation has not occurred.
    MissedFault { why: &'a str },
    /// The simulated machine with kup has crashed. This process ends after the notice.
    SimulatedCrash,
    /// A simulated run continues after an error that stops a real one.
    RealRunWouldStop(&'a Error),
    /// A step and some others have failed while kup rebuilt a simulated cluster from its journal.
    RebuildFailed { step: &'a str, why: &'a str, others: usize },
    /// The observers of a simulated run have seen a broken law.
    BrokenLaw { sentence: &'a str },
    /// A run has stopped, and the cluster still has these leftovers. The command returns them, but is only the next one if the
    /// run is over.
    Leftovers { lines: &'a [String], command: Option<&'a str>, is_over: bool },
    /// A saved run is about to continue on this cluster.
    Reconnecting { cluster: &'a str },
    /// A node has got another address since its run has started.
    NewAddress { node: &'a str, address: &'a str },
    /// A run continues with these options of its earlier process.
    StoredOptionsUsed { options: &'a [String] },
    /// A run had these options on another machine, and lacks them now.
    StoredOptionsMissing { run: &'a str, options: &'a [String] },
    /// Another run has changed the cluster since the start of a run that continues.
    LaterRun { text: &'a str },
    /// The notes of other runs cannot be read from the cluster.
    LaterRunsUnknown { why: &'a str },
    /// A rollback starts although the versions of the nodes cannot be read.
    SkewUnknown { why: &'a str },
    /// Another process has the lock of the cluster.
    WaitsForLock { why: &'a str },
    /// Another process has taken the lock of the cluster, so the run pauses.
    LockLost { to: &'a str },
    /// The code of an approval. kup stores only its hash.
    ApprovalCode { code: &'a str, question: &'a str, key: &'a str },
    /// The run could not write all entries of its logs.
    LogsIncomplete { why: &'a str },
    /// An active run has no control socket.
    NoSocketForRun { why: &'a str },
    /// A process that keeps a paused run has no control socket.
    NoSocketForPause { why: &'a str },
    /// Traces or metrics are not sent.
    TelemetryFailed { why: &'a str },
    /// The file of `--notify` has no effect on a simulated run.
    SimulationDoesNotNotify,
    /// The alerts of a node are not silenced.
    NotSilenced { node: &'a str, why: &'a str },
    /// The annotation of a namespace names an owner without an address.
    UnknownOwner { namespace: &'a str, annotation: &'a str, owner: &'a str },
    /// The message to the owners of a namespace has failed.
    OwnersNotNotified { namespace: &'a str, why: &'a str },
    /// kup cannot read who owns the pods of a node.
    OwnersNotFound { node: &'a str, why: &'a str },
    /// A fleet has windows, but its playbook has no parameter for them.
    NoWindowParameter,
    /// A playbook runs without these extensions of its values file.
    ExtensionsExcluded(&'a [PathBuf]),
    /// The patch that a fleet has chosen may lack fixes.
    PatchMayBeOld { why: &'a str },
    /// A fleet cannot read a file from its address `releases`.
    ReleasesUnreadable { file: &'a str, why: &'a str },
    /// The file of a fleet now opens a wave up to this version.
    GateWritten { file: &'a Path, version: &'a Version },
    /// Another process works on a cluster of a fleet.
    ClusterBusy { cluster: &'a str },
    /// Without a kubeconfig, the manifests of a fleet do not know which waves are open.
    JobsUnknown,
    /// The pods of a fleet have no volume for the snapshots of their playbook.
    NoVolumeForSnapshots,
    /// The manifests of a fleet contain this parameter, which is a credential.
    CredentialInManifests { name: &'a str, variable: &'a str },
    /// These clusters of a fleet have no Secret on the management cluster.
    NoCredentials { namespace: &'a str, clusters: &'a [&'a str] },
}
