//! The operator inherits a cluster with a random combination of old problems, and wants the current version. It repeats
//! `kup upgrade`, and otherwise enters only what kup prints. A dead machine never returns.

use fastrand::Rng;

use super::case::{Goal, NEW};
use super::{Wrong, end};
use crate::support::{Kup, Ran, by_hand, side_by_side, tier};

/// The number of stops after which the operator gives up.
const PATIENCE: usize = 16;

/// It opens two hours into a simulation, after the certificates of F38 have expired.
const WINDOW: &str = "--window 'Thu 02:00-12:00 UTC'";

/// The beginnings of the printed commands and options that the operator understands.
const KNOWN: [&str; 6] = [
    "kup run std/certs-renew",
    "kubectl delete node ",
    "kubectl uncordon ",
    "sudo crictl ",
    "--set ",
    "--without ",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Neglect {
    FarBehind,
    DeadWorker,
    DeadServer,
    StaleMember,
    ExpiredCertificates,
    ExpiringCertificates,
    NewerKubeadm,
    MixedPatches,
    StrictPdb,
    LeftoverCordon,
}

use Neglect::*;

/// A cluster has at most one problem from each group. A second lost server would cost etcd its quorum, and a simulated
/// `--no-cluster` cannot omit a lost one.
const GROUPS: [&[Neglect]; 8] = [
    &[FarBehind],
    &[DeadWorker],
    &[DeadServer, StaleMember, ExpiredCertificates],
    &[ExpiringCertificates],
    &[NewerKubeadm],
    &[MixedPatches],
    &[StrictPdb],
    &[LeftoverCordon],
];

struct Rescue {
    kup: Kup,
    dice: Rng,
    problems: Vec<Neglect>,
    first_run: String,
    /// The options of `kup upgrade`.
    options: Vec<String>,
    followed: Vec<String>,
    story: Vec<String>,
}

/// Returns a cluster whose web service needs both `w1` and `idle1` during an upgrade.
fn shape(problems: &[Neglect], dice: &mut Rng) -> String {
    let has = |problem| problems.contains(&problem);
    let minor = if has(FarBehind) { dice.u8(33..=35) } else { 36 };
    let servers = if has(DeadServer) || has(StaleMember) { 3 } else { 1 };
    let mut shape = format!("version = 'v1.{minor}.4'\ncontrol_plane = {servers}\n");

    let (older, patch) = if has(MixedPatches) { (minor - 1, 8) } else { (minor, 4) };
    shape += &format!("[[pool]]\nname = 'w'\ncount = 1\nversion = 'v1.{older}.4'\n");
    shape += &format!("[[pool]]\nname = 'idle'\ncount = 1\nversion = 'v1.{minor}.{patch}'\n");
    shape += &format!("cordoned = {}\n", has(LeftoverCordon));
    if has(DeadWorker) {
        shape += "[[pool]]\nname = 'lost'\ncount = 1\n";
    }

    shape += "[[workload]]\nname = 'web'\nreplicas = 2\n[[budget]]\nname = 'web'\nmin_available = 1\n";
    if has(StrictPdb) {
        shape +=
            "[[workload]]\nname = 'db'\nkind = 'StatefulSet'\n[[budget]]\nname = 'db'\nmax_unavailable = 0\n";
    }
    shape
}

impl Rescue {
    fn new(problems: Vec<Neglect>, mut dice: Rng) -> Rescue {
        let has = |problem| problems.contains(&problem);
        let shape = shape(&problems, &mut dice);
        let kup = Kup::new().with("shape.toml", &shape);

        let mut lines = vec!["true".to_string()];
        if has(NewerKubeadm) {
            for old in 32..35 {
                lines.push(format!("sed -i s/v1.{old}/v1.35/g /etc/apt/sources.list.d/kubernetes.list"));
            }
            lines.extend(by_hand::install(NEW, &["kubeadm"]));
        }
        let fault =
            if has(ExpiredCertificates) || has(ExpiringCertificates) { "--fault F38@cp1" } else { "" };
        let node = if dice.bool() { "cp1" } else { "w1" };
        assert!(by_hand::enter(&kup, &format!("shape.toml {fault}"), node, &lines), "{problems:?}");
        let run = std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap();
        let first_run = run.file_name().into_string().unwrap();

        let without = if has(DeadWorker) { "--without lost1" } else { "" };
        for (problem, option, node, line) in [
            (DeadWorker, "", "lost1", "poweroff"),
            // Until Kubernetes has replaced its pods, a blocked drain is not certain, and kup only warns.
            (DeadWorker, without, "cp1", "sleep 6m"),
            (DeadServer, without, "cp3", "poweroff"),
            (StaleMember, without, "cp3", "kubectl delete node cp3; poweroff"),
            (ExpiredCertificates, "--no-cluster", "cp1", "sleep 1h"),
        ] {
            let cluster = format!("run:{first_run} {option}");
            assert!(
                !has(problem) || by_hand::enter(&kup, &cluster, node, &[line.to_string()]),
                "{problem:?}"
            );
        }

        let options = Vec::from_iter(has(ExpiringCertificates).then(|| WINDOW.to_string()));
        Rescue { kup, dice, problems, first_run, options, followed: Vec::new(), story: vec![shape] }
    }

    fn work(&mut self) -> Result<(), Wrong> {
        for _ in 0..PATIENCE {
            let options = self.options.join(" ");
            let ran = self.enter(&format!("kup upgrade {NEW} --sim run:{} {options}", self.first_run));
            if ran.code == 0 {
                return self.judge();
            }
            self.follow(&ran)?;
        }
        Err(format!("the upgrade has not started after {PATIENCE} attempts"))
    }

    fn enter(&mut self, command: &str) -> Ran {
        let ran = self.kup.enter(&format!("{} --yes", &command["kup ".len()..]));
        self.story.push(format!("$ {command}  # exit code {}\n{}", ran.code, ran.stderr));
        ran
    }

    /// Follows one piece of advice from a refusal.
    fn follow(&mut self, refusal: &Ran) -> Result<(), Wrong> {
        if !matches!(refusal.code, 4 | 8) {
            return Err(format!("every problem existed at plan time, but kup exits with {}", refusal.code));
        }

        let hints = refusal.stderr.lines().filter(|line| line.starts_with("hint: "));
        let mut offers: Vec<&str> = hints.flat_map(|line| line.split('`')).collect();
        offers.retain(|offer| KNOWN.iter().any(|start| offer.starts_with(start)));
        offers.retain(|offer| self.followed.iter().all(|earlier| earlier != offer));
        let offer = self.dice.choice(offers).ok_or("kup prints no new command")?;
        self.followed.push(offer.to_string());

        if offer.starts_with("--") {
            let name = offer.split('=').next().unwrap();
            self.options.retain(|option| !option.starts_with(name));
            self.options.push(offer.to_string());
        } else if offer.starts_with("kup ") {
            let ran = self.enter(offer);
            if ran.code != 0 {
                self.follow(&ran)?;
                self.followed.retain(|earlier| earlier != offer);
            }
        } else {
            self.enter_in_shell(offer)?;
        }
        Ok(())
    }

    fn enter_in_shell(&mut self, command: &str) -> Result<(), Wrong> {
        self.story.push(format!("$ {command}"));
        if let Some(node) = command.strip_prefix("kubectl delete node ") {
            if !matches!(node, "lost1" | "cp3") {
                return Err(format!("kup suggests deleting {node}, which is healthy"));
            }
            self.options.retain(|option| *option != format!("--without {node}"));
        }

        let line =
            if command.starts_with("sudo ") { format!("ssh cp1 {command}") } else { command.to_string() };
        if !by_hand::enter_locally(&self.kup, &format!("run:{}", self.first_run), &[line]) {
            return Err("the printed command fails".to_string());
        }
        Ok(())
    }

    /// Fails unless every living node is healthy and current.
    fn judge(&self) -> Result<(), Wrong> {
        let nodes = ["cp1", "cp2", "cp3", "w1", "idle1"].map(String::from).to_vec();
        let end =
            end::inspect(&self.kup, &self.first_run, &[], Some(&Goal { version: NEW.to_string(), nodes }));

        let mut wrong = end.unhealthy;
        wrong.retain(|problem| !problem.starts_with("lost1 "));
        wrong.extend(end.last_pods.into_iter().filter(|pod| pod.contains("/web-")));
        if wrong.is_empty() { Ok(()) } else { Err(wrong.join("; ")) }
    }
}

/// Returns what went wrong. Without `with_story`, that is one line.
fn rescue(problems: Vec<Neglect>, dice: Rng, with_story: bool) -> Option<String> {
    let mut rescue = Rescue::new(problems, dice);
    let why = rescue.work().err()?;
    let story = if with_story { rescue.story.join("\n") } else { String::new() };
    Some(format!("{:?}: {why}\n{story}", rescue.problems))
}

#[test]
fn the_printed_commands_rescue_a_neglected_cluster() {
    let mut seeds = tier::seeds(6);
    // A seed takes seconds, and more of them would mostly repeat a combination.
    seeds.truncate(400);

    let wrong = side_by_side(&seeds, |seed| {
        let mut dice = Rng::with_seed(*seed);
        let mut problems = Vec::new();
        for group in GROUPS {
            if dice.usize(..=group.len()) > 0 {
                problems.push(group[dice.usize(..group.len())]);
            }
        }
        Vec::from_iter(rescue(problems, dice, seeds.len() == 1).map(|why| format!("KUP_SEED={seed}: {why}")))
    });
    assert!(wrong.is_empty(), "{} of {} seeds:\n{}", wrong.len(), seeds.len(), wrong.concat());
}
