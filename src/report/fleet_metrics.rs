//! The progress of a fleet in the text format of Prometheus: <https://prometheus.io/docs/instrumenting/exposition_formats/>

use jiff::tz::TimeZone;
use operations::fleet::FleetProgress;
use operations::fleet::progress::{ClusterLine, word};

/// Returns the further labels and the value of a gauge, if a cluster has one.
type GaugeSample = fn(&ClusterLine) -> Option<(String, i64)>;

/// The gauges of a cluster, each with its name and its help.
const CLUSTER_GAUGES: [(&str, &str, GaugeSample); 4] = [
    ("cluster_state", "The state of a cluster.", state),
    ("cluster_info", "The oldest version in a cluster, and its target.", info),
    ("cluster_behind", "1 if a cluster is older than its target.", behind),
    (
        "cluster_behind_since_timestamp_seconds",
        "The date of the first release that a cluster is missing.",
        since,
    ),
];

/// Returns the metrics. Names and versions have no characters that a label must escape.
pub(crate) fn metrics(fleet: &str, progress: &FleetProgress) -> String {
    let mut lines = vec![heading("wave_state", "The state of a wave.")];
    for wave in &progress.waves {
        let labels = format!("fleet=\"{fleet}\",wave=\"{}\",state=\"{}\"", wave.wave, word(wave.state));
        lines.push(format!("kup_fleet_wave_state{{{labels}}} 1"));
    }

    for (name, help, sample) in CLUSTER_GAUGES {
        lines.push(heading(name, help));
        for line in progress.clusters() {
            let Some((own_labels, value)) = sample(line) else { continue };
            let labels = format!("fleet=\"{fleet}\",wave=\"{}\",cluster=\"{}\"", line.wave, line.cluster);
            lines.push(format!("kup_fleet_{name}{{{labels}{own_labels}}} {value}"));
        }
    }
    lines.join("\n")
}

fn heading(name: &str, help: &str) -> String {
    format!("# HELP kup_fleet_{name} {help}\n# TYPE kup_fleet_{name} gauge")
}

fn state(line: &ClusterLine) -> Option<(String, i64)> {
    let reason = line.reason.map_or(String::new(), |reason| format!(",reason=\"{}\"", word(reason)));
    Some((format!(",state=\"{}\"{reason}", word(line.state)), 1))
}

fn info(line: &ClusterLine) -> Option<(String, i64)> {
    let drift = line.drift.as_ref()?;
    Some((format!(",version=\"{}\",target=\"{}\"", drift.version.as_ref()?, drift.target), 1))
}

fn behind(line: &ClusterLine) -> Option<(String, i64)> {
    Some((String::new(), line.drift.as_ref()?.behind?.into()))
}

fn since(line: &ClusterLine) -> Option<(String, i64)> {
    let day = line.drift.as_ref()?.since?.to_zoned_datetime(TimeZone::UTC).ok()?;
    Some((String::new(), day.timestamp().as_second()))
}
