//! The memory of a fleet on this machine: a file with one line for each start and end of a kup process, for each
//! gate that a person has opened, and for the evidence about each cluster. The journals of the runs contain everything else.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

use dsl::value::Version;
use jiff::Timestamp;
use jiff::civil::Date;
use runtime::credentials::mask;
use runtime::journal::lock_alone;
use serde::{Deserialize, Serialize};

use super::evidence::HealthEvidence;
use super::file::{ClusterAccess, Fleet, FleetCluster, Wave};
use super::goals::ClusterGoal;
use crate::identity::whoami;
use crate::record::key;
use crate::{Context, Error, Exit, Result};

const FILE: &str = "fleet.jsonl";

/// A line of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "most lines are of a process")]
pub(super) enum RecordLine {
    /// A person has started or continued the fleet.
    Started { file: PathBuf, at: Timestamp, by: String },
    /// The kup process of a cluster has started or ended.
    Process(ClusterProcess),
    /// kup has read the baseline of a cluster, or has checked it after its run.
    Evidence(HealthEvidence),
    /// A person or the file has opened a gate. With a `target`, it is open up to a version.
    Opened { wave: String, at: Timestamp, by: String, version: Option<Version> },
    /// The address `releases` has named a patch that kup's table does not have.
    Published { version: Version, on: Date },
}

impl RecordLine {
    /// Describes a gate that opens now.
    pub(super) fn opened(wave: &Wave) -> RecordLine {
        let version = wave.version().cloned();
        RecordLine::Opened { wave: wave.name.clone(), at: Timestamp::now(), by: whoami(), version }
    }
}

/// The last kup process of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ClusterProcess {
    pub(super) cluster: String,
    /// When the process started or, if the run is done, when it ended.
    pub(super) at: Timestamp,
    /// The playbook, its parameters, and the shape of a simulated cluster.
    pub(super) request: String,
    pub(super) access: ClusterAccess,
    /// The exit code. `None` until the process ends.
    pub(super) exit: Option<u8>,
    /// The first error that the process has printed.
    pub(super) why: String,
    /// Whether the run has left out or lost a node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_exceptions: bool,
    /// With a `target`, the version and the parameters of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) goal: Option<(Version, Vec<String>)>,
}

impl ClusterProcess {
    /// Describes the process of a cluster that starts now.
    pub(super) fn started(fleet: &Fleet, cluster: &FleetCluster) -> ClusterProcess {
        // Seconds are exact enough. A time in the future would delay the next wave, so this does not round up.
        let at = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default();
        let request = fleet.request_of(cluster);
        let access = cluster.access.clone();
        let goal = cluster.goal.as_ref().map(|goal| (goal.version.clone(), goal.set.clone()));
        ClusterProcess {
            cluster: cluster.name.clone(),
            at,
            request,
            access,
            exit: None,
            why: String::new(),
            has_exceptions: false,
            goal,
        }
    }
}

/// The content of the file.
#[derive(Debug, Default)]
pub(super) struct FleetRecord {
    folder: PathBuf,
    /// The file with which the fleet was last started.
    pub(super) file: Option<PathBuf>,
    processes: HashMap<String, ClusterProcess>,
    /// The latest evidence of each cluster.
    pub(super) evidence: HashMap<String, HealthEvidence>,
    opened: Vec<(String, Option<Version>)>,
    /// The patches that `releases` has named, with the first day.
    pub(super) published: Vec<(Version, Date)>,
}

impl FleetRecord {
    /// Reads the record of a fleet. It is empty if the fleet has not started. Fails if the file of the fleet now describes
    /// another upgrade.
    pub(super) fn read(cx: &Context, fleet: &Fleet) -> Result<FleetRecord> {
        let folder = cx.store()?.root().join("fleets").join(&fleet.name);
        let mut record = FleetRecord { folder, ..FleetRecord::default() };
        let path = record.folder.join(FILE);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes.map_err(|error| Error::of_file(Exit::Environment, "read", &path, &error))?,
        };
        // After a power failure, a line can be incomplete. Without it, kup only looks at the run again, or asks again for
        // a gate.
        let lines = bytes
            .split(|byte| *byte == b'\n')
            .filter_map(|line| serde_json::from_slice::<RecordLine>(line).ok());
        lines.for_each(|line| record.keep(line));
        record.must_belong_to(fleet)?;
        record.must_have_same_requests(cx, fleet)?;
        Ok(record)
    }

    /// Fails if another fleet has the same name. It would otherwise share its gates with this one.
    fn must_belong_to(&self, fleet: &Fleet) -> Result<()> {
        let Some(own) = &fleet.named_after else { return Ok(()) };
        let Some(other) = &self.file else { return Ok(()) };
        // A path can contain links. If it does not exist any more, the file was moved.
        let Ok(path) = other.canonicalize() else { return Ok(()) };
        if own.canonicalize().is_ok_and(|own| own == path) {
            return Ok(());
        }
        let message = format!("the name `{}` belongs to the fleet in `{}`", fleet.name, other.display());
        Err(Error::usage(message).hint(fleet.other_upgrade()))
    }

    /// Fails if the run of a cluster has begun with another playbook or other parameters.
    fn must_have_same_requests(&mut self, cx: &Context, fleet: &Fleet) -> Result<()> {
        for cluster in fleet.clusters() {
            let now = fleet.request_of(cluster);
            // With a `target`, the file changes all the time, and each run keeps its own parameters.
            let has_changed = |last: &&ClusterProcess| {
                last.goal.is_none() && (last.request != now || fleet.target.is_some())
            };
            let Some(last) = self.processes.get(&cluster.name).filter(has_changed) else { continue };
            let key = fleet.key(&FleetCluster { goal: None, ..cluster.clone() });
            let is_replaced = fleet.target.is_some() && last.exit == Some(Exit::Done.code());
            if !is_replaced && key::open(cx, &key).is_ok_and(|run| run.is_some()) {
                let name = &cluster.name;
                // The file no longer has the old credentials, so the masker needs their names without `--set`.
                let then = last.request.split(" --set ").map(mask).collect::<Vec<_>>().join(" --set ");
                let message =
                    format!("the command for `{name}` has changed from `{then}` to `{now}` since it started");
                return Err(Error::usage(message)
                    .hint(fleet.other_upgrade())
                    .hint(format!("to continue this one, revert the change in `{}`", fleet.file.display())));
            }
            // The run has not begun, for example because of a mistake that is corrected now. Or it is done, and the file
            // now has a `target`.
            self.processes.remove(&cluster.name);
        }
        Ok(())
    }

    fn keep(&mut self, line: RecordLine) {
        match line {
            RecordLine::Started { file, .. } => self.file = Some(file),
            RecordLine::Process(process) => {
                self.processes.insert(process.cluster.clone(), process);
            }
            RecordLine::Evidence(evidence) => {
                self.evidence.insert(evidence.cluster.clone(), evidence);
            }
            RecordLine::Opened { wave, version, .. } => self.opened.push((wave, version)),
            RecordLine::Published { version, on } => self.published.push((version, on)),
        }
    }

    /// Adds a line.
    pub(super) fn add(&mut self, line: RecordLine) -> Result<()> {
        // The line end comes first, because the last line can be incomplete.
        let write = || self.open()?.write_all(format!("\n{}", serde_json::to_string(&line)?).as_bytes());
        write()
            .map_err(|error| Error::of_file(Exit::Environment, "write", &self.folder.join(FILE), &error))?;
        self.keep(line);
        Ok(())
    }

    fn open(&self) -> std::io::Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(self.folder.join(FILE))
    }

    /// Prevents two processes from running the fleet at the same time. The lock ends with the process, even if it is killed.
    pub(super) fn lock(&self) -> Result<File> {
        let failed = |error| Error::of_file(Exit::Environment, "write", &self.folder.join(FILE), &error);
        let file = self.open().map_err(failed)?;
        match lock_alone(&file) {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => {
                Err(Error::new(Exit::Locked, "another `kup fleet run` is already running for this fleet")
                    .hint("check it with `kup fleet status`"))
            }
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Returns whether a process runs the fleet.
    pub(super) fn is_alive(&self) -> bool {
        let file = File::open(self.folder.join(FILE));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// Returns the last process of a cluster, unless it was for another version.
    pub(super) fn process(&self, cluster: &FleetCluster) -> Option<&ClusterProcess> {
        let version = cluster.goal.as_ref().map(|goal| &goal.version);
        self.processes.get(&cluster.name).filter(|last| last.goal.as_ref().map(|(own, _)| own) == version)
    }

    /// Returns the evidence about the current run of a cluster.
    pub(super) fn evidence_of(&self, fleet: &Fleet, cluster: &FleetCluster) -> HealthEvidence {
        let new = HealthEvidence::new(fleet, cluster);
        self.evidence.get(&cluster.name).filter(|last| last.key == new.key).cloned().unwrap_or(new)
    }

    /// Returns the goal of the last process of a cluster.
    pub(super) fn last_goal(&self, cluster: &FleetCluster) -> Option<ClusterGoal> {
        let (version, set) = self.processes.get(&cluster.name)?.goal.clone()?;
        Some(ClusterGoal { version, set, settled: None })
    }

    /// Returns when a cluster was done. If kup now reaches it in another way, this may be another cluster.
    pub(super) fn done(&self, cluster: &FleetCluster) -> Option<Timestamp> {
        let done = Some(Exit::Done.code());
        let last = self.process(cluster).filter(|last| last.exit == done && last.access == cluster.access);
        last.map(|last| last.at)
    }

    /// Returns whether the clusters of a wave can start when it is its turn.
    pub(super) fn is_open(&self, wave: &Wave) -> bool {
        !wave.gate || wave.is_opened_by_file() || self.was_opened(wave)
    }

    /// Returns whether the gate of a wave stays open, whatever the file says.
    pub(super) fn was_opened(&self, wave: &Wave) -> bool {
        self.opened.iter().any(|(name, version)| *name == wave.name && version.as_ref() >= wave.version())
    }

    /// Returns the file with the output of the kup processes of a cluster.
    pub(super) fn log(&self, cluster: &FleetCluster) -> PathBuf {
        self.folder.join(format!("{}.log", cluster.name))
    }
}
