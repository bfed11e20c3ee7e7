//! Predicts a run on the lab: copies the cluster with `kup capture`, and rehearses the playbook on the copy without faults.
//! The real run must then change the same, and take as long.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::support::{Lab, text};
use crate::upgrade::NODES;

/// How far the predicted duration can be from the real one.
const TOLERANCE: f64 = 0.2;

/// The steps that changed something, in their order on each node. Steps of the whole cluster have an empty name.
type Changes = BTreeMap<&'static str, Vec<String>>;

/// The predicted course of a run.
pub(crate) struct Prediction {
    changes: Changes,
    /// The duration, in milliseconds.
    time: f64,
}

impl Prediction {
    /// Predicts an upgrade.
    pub(crate) fn new(lab: &Lab, playbook: &str, target: &str) -> Prediction {
        let playbook = [playbook, "--set", &format!("target={target}")];
        let copy = lab.folder.path().join("cluster.toml");
        let folder = lab.folder.path().join("rehearsed");
        let shape = text(lab.kup(&["capture"]).output());
        // The nodes have the images of each version that the lab has ever built, and a capture names only the newest.
        let mut shape: toml::Table = shape.parse().expect("a cluster spec");
        shape["downloaded"] = target.into();
        let shape = shape.to_string();
        eprintln!("{shape}");
        std::fs::write(&copy, shape).expect("a shape file");
        let kup = |command: &[&str]| {
            let mut kup = lab.op(&Lab::binary());
            kup.args(command).args(playbook).arg("--json").arg("--sim").arg(&copy);
            // The folder of the lab must contain only real runs.
            let lines = text(kup.arg("--state-dir").arg(&folder).output());
            lines.lines().map(|line| serde_json::from_str(line).expect(line)).collect::<Vec<Value>>()
        };
        let report = kup(&["rehearse", "--faults", "none", "--seeds", "1"]).remove(0);
        let snapshots = format!("snapshots={}", folder.join("snapshots").display());
        let changes = changes(&kup(&["run", "--yes", "--set", &snapshots]));
        Prediction { changes, time: report["estimate"]["ms"].as_f64().expect("an estimate") }
    }

    /// Compares the prediction with the events and the duration of the real run.
    pub(crate) fn compare(&self, events: &[Value], time: u64) {
        let predicted = self.time / 1000.0;
        let took = time as f64 / 1000.0;
        let changes = changes(events);
        let count = |of: &Changes| of.values().map(Vec::len).sum::<usize>();
        eprintln!(
            "predicted: {} changes in {predicted:.0} s; real: {} changes in {took:.0} s",
            count(&self.changes),
            count(&changes)
        );
        assert_eq!(self.changes, changes, "the predicted changes, and the real ones");
        assert!(
            (predicted - took).abs() <= TOLERANCE * took,
            "predicted {predicted} s, and it took {took} s"
        );
    }
}

fn changes(events: &[Value]) -> Changes {
    let mut changes = Changes::new();
    for event in events.iter().filter(|event| event["type"] == "step_done" && event["changed"] == true) {
        let step = event["step"].as_str().expect("a step");
        let node = NODES.into_iter().find(|node| step.split('/').any(|part| part == *node));
        changes.entry(node.unwrap_or_default()).or_default().push(step.to_string());
    }
    changes
}
