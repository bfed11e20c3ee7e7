//! Makes random extensions from all points, conditions and statements. Each of these parts is checked once with each shipped
//! upgrade, so an extension only has to put checked parts together.

use std::collections::HashMap;
use std::sync::Arc;

use dsl::diagnostic::Severity;
use dsl::program::{self, Attachment, Program};
use dsl::source::{LoadError, Loader};
use engine::inventory::Inventory;
use sim::random::Random;

use crate::support::simulation::Repository;

/// The shipped upgrades, each with its target and the version of the control plane. The workers have v1.33.4.
pub(super) const UPGRADES: [(&str, &str, &str); 5] = [
    ("kubeadm-minor", "v1.34.2", "v1.33.4"),
    ("kubeadm-patch", "v1.33.5", "v1.33.4"),
    ("kubeadm-hops", "v1.35.1", "v1.33.4"),
    ("kubeadm-and-os", "v1.34.2", "v1.33.4"),
    ("workers-only", "v1.34.2", "v1.34.2"),
];

const POOLS: &str = r#"control_plane = 1
workload = []
pool = [
  { name = "api", count = 1, version = "v1.33.4" },
  { name = "cache", count = 3, version = "v1.33.4" },
  { name = "gpu", count = 1, version = "v1.33.4", gpu = 1 },
  { name = "web", count = 2, version = "v1.33.4" },
]
"#;

/// The points that can have a node. The most important ones appear more than once.
const POINTS_OF_NODES: [&str; 14] = [
    "outage",
    "outage",
    "outage",
    "outage",
    "canary",
    "canary",
    "drain",
    "drain",
    "uncordon",
    "restart kubelet",
    "upgrade worker",
    "wait healthy",
    "wait applications",
    "etcd snapshot",
];

const OTHER_POINTS: [&str; 8] = [
    "control_plane",
    "workers",
    "stage",
    "stage preflight",
    "stage downloads",
    "stage addons",
    "stage workers",
    "stage validate",
];

/// The conditions, each with the beginnings of the names of its nodes.
const CONDITIONS: [(&str, &[&str]); 9] = [
    ("", &[""]),
    (" where worker", &["api", "cache", "gpu", "web"]),
    (" where control_plane", &["cp"]),
    (" where pool == \"api\"", &["api"]),
    (" where pool == \"cache\"", &["cache"]),
    (" where pool == \"web\"", &["web"]),
    (" where gpu > 0", &["gpu"]),
    (" where name == \"cache2\" or name == \"web1\"", &["cache2", "web1"]),
    (" where pool == \"other\"", &[]),
];

/// The policies and the settings. `#` stands for the number of the block, so that two blocks have different values.
const LINES: [&str; 18] = [
    "timeout 1h1#m",
    "retry 1#",
    "approve \"question #\"",
    "window \"Sun 0#:00-09:00 UTC\"",
    "window none",
    "set batch=#",
    "set grace=#m",
    "set drain_timeout=2#m",
    "set gpu_drain_timeout=3#m",
    "set emptydir=delete",
    "set health=warn",
    "set recovery_timeout=#h",
    "set soak=#m",
    "set canary=2",
    "set canary_question=\"well #?\"",
    "set move_once=true",
    "set max_downtime=#m",
    "set window=\"Mon 0#:00-09:00 UTC\"",
];

/// The lines that decide about the order of the nodes, or about their questions.
const OF_PACE: [&str; 3] = [LINES[2], LINES[3], LINES[5]];

/// The largest number of blocks in an extension.
const BLOCKS: u64 = 3;

const CHANGE: &str = "run command \"change\" on=local { undo { run command \"restore\" on=local } }";
const TEST: &str = "read command \"test\" on=local";

/// An `at` block.
#[derive(Clone)]
pub(super) struct Block {
    pub(super) point: &'static str,
    condition: (&'static str, &'static [&'static str]),
    /// Its policies and settings.
    pub(super) lines: Vec<String>,
    /// The step of its `before` and of its `after`.
    step: &'static str,
    pub(super) has_before: bool,
    pub(super) has_after: bool,
}

impl Block {
    pub(super) fn has_node(&self) -> bool {
        POINTS_OF_NODES.contains(&self.point)
    }

    pub(super) fn matches(&self, node: &str) -> bool {
        self.condition.1.iter().any(|start| node.starts_with(start))
    }

    /// Returns whether its `after` must follow a change of its `before`.
    pub(super) fn is_pair(&self) -> bool {
        self.has_before && self.has_after && self.step == CHANGE
    }

    pub(super) fn text(&self) -> String {
        let mut lines = self.lines.clone();
        for (side, is_there) in [("before", self.has_before), ("after", self.has_after)] {
            if is_there {
                lines.push(format!("{side} {{ {} }}", self.step));
            }
        }
        format!("at {}{} {{\n  {}\n}}\n", self.point, self.condition.0, lines.join("\n  "))
    }
}

/// Returns the setting or the policy of a line.
pub(super) fn name_of(line: &str) -> &str {
    line.trim_start_matches("set ").split([' ', '=']).next().unwrap()
}

pub(super) fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

/// Returns the blocks of a random extension.
pub(super) fn extension(random: &mut Random) -> Vec<Block> {
    let mut blocks = Vec::new();
    for number in 1..=1 + random.below(BLOCKS) {
        let has_node = random.below(4) > 0;
        let point = if has_node { pick(random, &POINTS_OF_NODES) } else { pick(random, &OTHER_POINTS) };
        let condition = if has_node { pick(random, &CONDITIONS) } else { CONDITIONS[0] };

        // Most lines fit only a few points, so more of them would leave few extensions that can run.
        let mut lines: Vec<String> = Vec::new();
        for _ in 0..pick(random, if point == "outage" { &[0, 1, 1, 2] } else { &[0, 0, 1, 1] }) {
            let is_of_pace = point == "outage" && random.below(2) == 0;
            let line = if is_of_pace { pick(random, &OF_PACE) } else { pick(random, &LINES) };
            if lines.iter().all(|other| name_of(other) != name_of(line)) {
                lines.push(line.replace('#', &number.to_string()));
            }
        }

        let sides = random.below(5);
        let has_before = sides.is_multiple_of(2);
        let has_after = sides < 3 || (!has_before && lines.is_empty());
        blocks.push(Block {
            point,
            condition,
            lines,
            step: pick(random, &[CHANGE, TEST]),
            has_before,
            has_after,
        });
    }
    blocks
}

fn with_steps(point: &str, condition: &str, step: &str) -> String {
    format!("at {point}{condition} {{ before {{ {step} }}\n after {{ {step} }} }}")
}

fn with_line(point: &str, line: &str) -> String {
    format!("at {point} {{ {line}\n}}")
}

/// Returns each part as an attachment with two lines.
fn all_parts() -> Vec<String> {
    let mut parts = Vec::new();
    for point in POINTS_OF_NODES.into_iter().chain(OTHER_POINTS) {
        for (condition, _) in
            CONDITIONS.into_iter().take(if OTHER_POINTS.contains(&point) { 1 } else { usize::MAX })
        {
            parts.extend([CHANGE, TEST].map(|step| with_steps(point, condition, step)));
        }
        for number in 1..=BLOCKS {
            parts.extend(LINES.map(|line| with_line(point, &line.replace('#', &number.to_string()))));
        }
    }
    parts.sort();
    parts.dedup();
    parts
}

/// Loads a text as the extension of a shipped playbook.
struct Extended {
    names: Vec<String>,
    text: String,
}

impl Loader for Extended {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == self.names[0] { Ok(self.text.clone()) } else { Repository("").load(path) }
    }

    fn extensions(&self) -> &[String] {
        &self.names
    }
}

/// A shipped upgrade with its cluster, and with the parts that the checker accepts for it.
pub(super) struct Upgrade {
    pub(super) name: &'static str,
    pub(super) target: &'static str,
    pub(super) inventory: Arc<Inventory>,
    pub(super) program: Program,
    parts: HashMap<String, Attachment>,
}

impl Upgrade {
    pub(super) fn new((name, target, version): (&'static str, &'static str, &str)) -> Upgrade {
        let mut texts = all_parts();
        let mut program = loop {
            let loader = Extended { names: vec!["parts.kup".to_string()], text: texts.join("\n") };
            let checked = dsl::check(&format!("std/{name}.kup"), &loader, stdlib::PRELUDE);
            if let Some(program) = checked.program {
                break program;
            }

            for error in checked.diagnostics.iter().filter(|found| found.severity == Severity::Error) {
                let span = error.span.filter(|span| checked.sources.path(span.file) == "parts.kup");
                let span =
                    span.filter(|_| error.code.starts_with("K09")).unwrap_or_else(|| panic!("{error:?}"));
                texts[(checked.sources.line_col(span.file, span.start).0 - 1) / 2].clear();
            }
            texts.retain(|text| !text.is_empty());
        };
        let parts = texts.into_iter().zip(std::mem::take(&mut program.attachments)).collect();

        let inventory = sim::runtime().block_on(async {
            let shape = sim::Shape::from_toml(&format!("version = \"{version}\"\n{POOLS}")).unwrap();
            let cluster = sim::Cluster::start(shape, 7, Vec::new());
            stdlib::inventory::read(&cluster.ports(), None, &[]).await.unwrap()
        });
        Upgrade { name, target, inventory: Arc::new(inventory), program, parts }
    }

    /// Returns the attachments of an extension, or `None` if the checker refuses one of its parts.
    pub(super) fn attachments(&self, blocks: &[Block]) -> Option<Vec<Attachment>> {
        let mut attachments = Vec::new();
        for (index, block) in blocks.iter().enumerate() {
            let mut attachment =
                self.parts.get(&with_steps(block.point, block.condition.0, block.step))?.clone();
            if !block.has_before {
                attachment.before = program::Block::default();
            }
            if !block.has_after {
                attachment.after = program::Block::default();
            }
            attachment.record = block.is_pair().then(|| format!("block {index}"));

            for line in &block.lines {
                let part = self.parts.get(&with_line(block.point, line))?.clone();
                let policy = &mut attachment.policy;
                policy.timeout = policy.timeout.or(part.policy.timeout);
                policy.retry = policy.retry.or(part.policy.retry);
                policy.approve = policy.approve.take().or(part.policy.approve);
                policy.window = policy.window.take().or(part.policy.window);
                attachment.settings.extend(part.settings);
            }
            attachments.push(attachment);
        }
        Some(attachments)
    }
}
