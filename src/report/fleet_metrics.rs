//! The progress of a fleet in the text format of Prometheus: <https://prometheus.io/docs/instrumenting/exposition_formats/>

use jiff::tz::TimeZone;
use operations::fleet::Progress;
use operations::fleet::progress::{ClusterLine, WaveLine, word};

/// Returns the metrics. Names and versions have no characters that a label must escape.
pub(crate) fn metrics(fleet: &str, progress: &Progress) -> String {
    let mut text = String::new();
    let mut gauge = |name: &str, help: &str, samples: Vec<(String, i64)>| {
        text += &format!("# HELP kup_fleet_{name} {help}\n# TYPE kup_fleet_{name} gauge\n");
        for (labels, value) in samples {
            text += &format!("kup_fleet_{name}{{fleet=\"{fleet}\",{labels}}} {value}\n");
        }
    };
    let of_clusters = |sample: fn(&ClusterLine) -> Option<(String, i64)>| {
        let named = |line: &ClusterLine| {
            let (labels, value) = sample(line)?;
            Some((format!("wave=\"{}\",cluster=\"{}\"{labels}", line.wave, line.cluster), value))
        };
        progress.clusters().filter_map(named).collect()
    };
    let of_wave = |wave: &WaveLine| (format!("wave=\"{}\",state=\"{}\"", wave.wave, word(wave.state)), 1);
    gauge("wave_state", "The state of a wave.", progress.waves.iter().map(of_wave).collect());
    gauge("cluster_state", "The state of a cluster.", of_clusters(state));
    gauge("cluster_info", "The oldest version in a cluster, and its target.", of_clusters(info));
    gauge("cluster_behind", "1 if a cluster is older than its target.", of_clusters(behind));
    gauge(
        "cluster_behind_since_timestamp_seconds",
        "The day of the first release that a cluster lacks.",
        of_clusters(since),
    );
    text.trim_end().to_string()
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
    let day = line.drift.as_ref()?.since?.to_zoned(TimeZone::UTC).ok()?;
    Some((String::new(), day.timestamp().as_second()))
}
