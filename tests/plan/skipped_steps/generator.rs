//! Writes random playbooks in which many steps may have no work.

use sim::random::Random;

/// The files whose existence decides whether a command has work.
pub(super) const MARKS: [&str; 2] = ["/srv/a", "/srv/b"];

/// A simulated cluster starts at midnight, so this window is closed during these minutes of a run.
pub(super) const CLOSED: std::ops::Range<u64> = 3..20;
const WINDOW: &str = "window \"daily 00:20-00:03 UTC\"";

/// The minutes for which an `each` waits after its canary.
pub(super) const SOAK: u64 = 5;

/// The steps that any lane can have. `MARK` is one of the marks.
const HARMLESS: [&str; 9] = [
    "run command \"touch MARK\" unless=\"test -f MARK\"",
    "run command \"touch MARK\" unless=\"test -f MARK\" { undo { run command \"rm -f MARK\" } }",
    "run command \"touch MARK\" unless=\"test -f MARK\" { approve \"now?\" }",
    "run command \"echo ${node}\" on=local",
    "run command \"echo ${node}\" on=local unless=\"true\"",
    "write file \"/etc/default/kubelet\" text=\"KUBELET_EXTRA_ARGS=\"",
    "install kubelet version=v1.33.4",
    "wait healthy",
    "soak 2m",
];

/// The steps that need a drained node.
const DISRUPTIVE: [&str; 4] = [
    "restart kubelet",
    "reboot\nwait healthy",
    "run command \"touch MARK && systemctl reboot\" unless=\"test -f MARK\"\nwait healthy",
    "run command \"systemctl reboot\"\nwait healthy",
];

/// The steps outside of lanes.
const OUTSIDE: [&str; 5] = [
    "etcd snapshot into=\"./snapshots\"",
    "wait healthy cluster",
    "run command \"echo stage\" on=local",
    "run command \"touch MARK\" on=first(workers) unless=\"test -f MARK\"",
    "soak 2m",
];

/// Returns a playbook with up to three stages.
pub(super) fn playbook(random: &mut Random) -> String {
    let window = if random.below(3) == 0 { format!("{{ {WINDOW} }}") } else { String::new() };
    let mut text = format!("use std/etcd\nplaybook \"Random\" {window}\n");
    for number in 0..=random.below(3) {
        let parts: Vec<String> = (0..=random.below(2))
            .map(|_| if random.below(3) == 0 { pick(random, &OUTSIDE) } else { each(random) })
            .collect();
        text.push_str(&format!("stage s{number} {{\n{}\n}}\n", parts.join("\n")));
    }
    text
}

fn each(random: &mut Random) -> String {
    let batch = 1 + random.below(2);
    let canary = if random.below(2) == 0 { format!("canary=1 soak={SOAK}m") } else { String::new() };
    let mut steps = Vec::new();
    if random.below(3) == 0 {
        steps.push(pick(random, &HARMLESS));
    }
    let drains = random.below(3) > 0;
    let mut inside: Vec<String> =
        (0..=random.below(3))
            .map(|_| {
                if drains && random.below(3) == 0 {
                    pick(random, &DISRUPTIVE)
                } else {
                    pick(random, &HARMLESS)
                }
            })
            .collect();
    if random.below(4) == 0 {
        let other = pick(random, &HARMLESS);
        let step = inside.pop().expect("a lane has a step");
        inside.push(format!(
            "let found = read command \"test -f {} && echo yes || echo no\"\n\
             when found == \"yes\" {{\n{step}\n}} else {{\n{other}\n}}",
            MARKS[0]
        ));
    }
    steps.extend(drains.then(|| "drain".to_string()));
    steps.extend(inside);
    steps.extend(drains.then(|| "uncordon".to_string()));
    format!("each node in workers batch={batch} {canary} {{\n{}\n}}", steps.join("\n"))
}

fn pick(random: &mut Random, steps: &[&str]) -> String {
    let step = steps[random.below(steps.len() as u64) as usize];
    step.replace("MARK", MARKS[random.below(MARKS.len() as u64) as usize])
}
