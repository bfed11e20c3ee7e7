//! Rehearses broken builds of kup: some verbs have a flaw, or the plan comes from a playbook with a mistake, and no law is
//! enforced. The observers must catch each build. They must find nothing in the shipped build with the same seeds.

use std::sync::Arc;
use std::thread;

use async_trait::async_trait;
use dsl::value::Value;
use engine::event::Event;
use engine::problem::Failure;
use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use serde_json::json;
use sim::Fault;

use super::{BINARIES, Job, MINOR, REBOOT, tier};
use crate::rehearsal::{RehearsedBuild, TimedEvents, choose};

/// The number of seeds with which a broken build must be caught.
const SEEDS: u64 = 1000;

/// A broken build of kup.
struct Broken {
    /// Describes the mistake, and follows "a build that".
    name: &'static str,
    job: &'static Job,
    /// The texts of the playbook that are different, and their replacements.
    mistakes: &'static [(&'static str, &'static str)],
    /// The verbs with a flaw.
    flaws: &'static [(&'static str, Flaw)],
    /// The faults that occur in each rehearsal, in addition to those of its seed.
    faults: &'static [&'static str],
    /// The beginning of what the observers must find.
    finding: &'static str,
}

const BINARIES_35: Job = Job { set: &["target=v1.35.0"], ..BINARIES };
/// An upgrade whose drains do not wait for room, so that a mistake can do harm.
const UNPROTECTED: Job = Job { set: &["target=v1.34.2", "health=warn"], ..MINOR };
const ROLLBACK: Job = Job { playbook: FAILS_LATE, set: &[], shape: "1+3@v1.33.4" };

/// A playbook that always fails, and is then rolled back.
const FAILS_LATE: &str = r#"playbook "Prepare the workers"

stage workers {
  each node in workers {
    drain
    run command "mkdir /srv/a" { undo { run command "rmdir /srv/a" } }
    run command "mkdir /srv/b" { undo { run command "rmdir /srv/b" } }
    run command "mkdir /srv/c" { undo { run command "rmdir /srv/c" } }
    run command "false" { undo { run command "true" } }
    uncordon
  }
}

on failure { rollback }
"#;

/// The laws that a broken build does not enforce.
const LAWS: [&str; 7] = [
    "control-plane-first",
    "one-control-plane-at-a-time",
    "no-skew",
    "one-minor-at-a-time",
    "snapshot-first",
    "drain-first",
    "budget",
];

/// A build without mistakes, which the others are made from.
const NONE: Broken =
    Broken { name: "", job: &MINOR, mistakes: &[], flaws: &[], faults: &[], finding: "nothing" };

static BUILDS: [Broken; 22] = [
    Broken {
        name: "does not check whether the control plane has its quorum",
        mistakes: &[
            (
                "    wait healthy control_plane { timeout 10m }  # the previous node may still be starting\n",
                "",
            ),
            ("    wait healthy\n", ""),
            ("    return to service { undo { leave service } }", ""),
            // After a graceful stop, the static pods return too soon.
            ("    restart kubelet\n", "    run command \"systemctl restart kubelet\"\n"),
        ],
        finding: "one-control-plane-at-a-time: cp1 and cp2 are down",
        ..NONE
    },
    Broken {
        name: "does not drain",
        flaws: &[("drain", Flaw::Skips)],
        finding: "drain-first: cp1 got a new kubelet",
        ..NONE
    },
    Broken {
        name: "uncordons a node before its kubelet restarts",
        flaws: &[("restart kubelet", Flaw::Before(uncordon))],
        finding: "drain-first: cp1 got a new kubelet",
        ..NONE
    },
    Broken {
        name: "does not uncordon workers",
        job: &UNPROTECTED,
        flaws: &[("uncordon", Flaw::Skips)],
        finding: "budget: no worker is in service",
        ..NONE
    },
    Broken {
        name: "forgets that the control plane is cordoned",
        mistakes: &[("    uncordon\n", "")],
        finding: "left-cordoned: cp1",
        ..NONE
    },
    Broken {
        name: "uncordons a node that another person has cordoned",
        flaws: &[("uncordon", Flaw::Before(uncordon))],
        faults: &["F63@cp2"],
        finding: "left-uncordoned: cp2 was cordoned before",
        ..NONE
    },
    Broken {
        name: "drains two workers at the same time",
        job: &UNPROTECTED,
        mistakes: &[("upgrade workers to=target", "upgrade workers to=target batch=2 canary=0")],
        finding: "budget: no worker is in service",
        ..NONE
    },
    Broken {
        name: "deletes pods, and ignores their budgets",
        flaws: &[("drain", Flaw::Before(delete_pods))],
        finding: "budget: ",
        ..NONE
    },
    Broken {
        name: "does not restore the hold of a package",
        flaws: &[("install", Flaw::After(release))],
        finding: "left-unheld: ",
        ..NONE
    },
    Broken {
        name: "leaves a taint on its nodes",
        flaws: &[("drain", Flaw::Before(taint))],
        finding: "left-tainted: ",
        ..NONE
    },
    Broken {
        name: "continues without a snapshot",
        flaws: &[("etcd snapshot", Flaw::Skips)],
        finding: "snapshot-first: the API server on cp1",
        ..NONE
    },
    Broken {
        name: "runs `kubeadm upgrade apply` twice",
        flaws: &[("kubeadm upgrade apply", Flaw::Repeats)],
        finding: "done-twice: cp1",
        ..NONE
    },
    Broken {
        name: "reports a failed upgrade of a control plane as a success",
        flaws: &[
            ("kubeadm upgrade apply", Flaw::HidesFailures),
            ("kubeadm upgrade node", Flaw::HidesFailures),
        ],
        finding: "no-skew: kubelet v1.34 on cp",
        ..NONE
    },
    Broken {
        name: "upgrades a kubelet before the API server of its node",
        mistakes: &[
            (
                "    wait healthy control_plane { timeout 10m }  # the previous node may still be starting\n",
                KUBELET,
            ),
            ("    if in_place { cordon } else { drain }\n", ""),
        ],
        finding: "no-skew: kubelet v1.34 on cp1",
        ..NONE
    },
    Broken {
        name: "upgrades the workers before the control plane",
        mistakes: &[("stage control_plane {\n", WORKERS)],
        finding: "no-skew: kubelet v1.34 on w1",
        ..NONE
    },
    Broken {
        name: "removes the kubeconfig of the administrator",
        flaws: &[("uncordon", Flaw::After(remove_kubeconfig))],
        finding: "lost-data: cp1 has lost /etc/kubernetes/admin.conf",
        ..NONE
    },
    Broken {
        name: "deletes objects that it has not created",
        flaws: &[("uncordon", Flaw::After(delete_config_map))],
        finding: "lost-data: configmaps kube-system/coredns",
        ..NONE
    },
    Broken {
        name: "reboots nodes that are in service",
        job: &REBOOT,
        flaws: &[("drain", Flaw::Skips)],
        finding: "drain-first: cp1 went down",
        ..NONE
    },
    Broken {
        name: "reboots a control plane node while the last one still starts",
        job: &REBOOT,
        mistakes: &[(
            "    reboot drained always=always\n    wait healthy control_plane\n",
            "    drain\n    reboot always=always\n",
        )],
        finding: "one-control-plane-at-a-time: cp1 and cp2 are down",
        ..NONE
    },
    Broken {
        name: "upgrades the controllers before the API servers",
        job: &BINARIES,
        mistakes: &[("stage apiservers {\n", CONTROLLERS)],
        finding: "no-skew: kube-controller-manager v1.34 on cp1",
        ..NONE
    },
    Broken {
        name: "skips a minor version",
        job: &BINARIES_35,
        mistakes: &[("  check version skew to=target\n", "  if candidates == allow { check nodes ready }\n")],
        finding: "one-minor-at-a-time: ",
        ..NONE
    },
    Broken {
        name: "loses records of its journal in a crash",
        job: &ROLLBACK,
        faults: &["F42@w1"],
        finding: "left-cordoned: w1",
        ..NONE
    },
];

const KUBELET: &str = "      drain\n      \
    install kubelet, kubectl version=target\n      restart kubelet\n";
const WORKERS: &str =
    "stage early {\n  each node in workers { upgrade worker to=target }\n}\n\nstage control_plane {\n";
const CONTROLLERS: &str = "stage early {\n  each node in control_plane { upgrade controllers to=target from=from hash=hash }\n}\n\n\
    stage apiservers {\n";

/// A defect that a test gives a verb.
#[derive(Clone, Copy)]
enum Flaw {
    /// It says that there is nothing to do.
    Skips,
    /// It does its work twice.
    Repeats,
    /// It reports a failure as a success.
    HidesFailures,
    /// It does something else before its work.
    Before(Extra),
    /// It does something else after its work.
    After(Extra),
}

/// An extra action that a flawed verb performs.
type Extra = for<'c> fn(&'c Context) -> BoxFuture<'c, ()>;

/// A verb with a flaw.
struct Flawed {
    verb: Arc<dyn Action>,
    flaw: Flaw,
}

#[async_trait]
impl Action for Flawed {
    fn lines(&self) -> &'static [&'static str] {
        self.verb.lines()
    }

    async fn check(&self, cx: &Context) -> Result<Check, Failure> {
        match self.flaw {
            Flaw::Skips => return Ok(Check::Done("nothing to do".into())),
            Flaw::Before(extra) => extra(cx).await,
            Flaw::Repeats | Flaw::HidesFailures | Flaw::After(_) => {}
        }
        self.verb.check(cx).await
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress, Failure> {
        self.spoil(cx, self.verb.start(cx, before).await).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress, Failure> {
        self.spoil(cx, self.verb.poll(cx, handle).await).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<(), Failure> {
        self.verb.undo(cx, before).await
    }

    async fn clean(&self, cx: &Context) {
        self.verb.clean(cx).await;
    }
}

impl Flawed {
    /// Changes an answer of the verb.
    async fn spoil(&self, cx: &Context, answer: Result<Progress, Failure>) -> Result<Progress, Failure> {
        match (self.flaw, &answer) {
            (Flaw::HidesFailures, Err(_)) => return Ok(Progress::Done(Value::None)),
            (Flaw::Repeats, Ok(Progress::Done(_))) => self.work_again(cx).await,
            (Flaw::After(extra), Ok(Progress::Done(_))) => extra(cx).await,
            _ => {}
        }
        answer
    }

    async fn work_again(&self, cx: &Context) {
        let cx = Context { key: format!("{}-again", cx.key), ..cx.clone() };
        let mut progress = self.verb.start(&cx, &Value::None).await;
        while let Ok(Progress::Pending { handle, again, .. }) = progress {
            cx.ports.clock.sleep(again).await;
            progress = self.verb.poll(&cx, &handle).await;
        }
    }
}

/// Runs a command on the node of a step.
async fn run(cx: &Context, line: &str) {
    if let Some(node) = &cx.node {
        let _ = cx.ports.shells.on(&node.ssh).run(&Command::change(line.split(' '))).await;
    }
}

/// Changes the Node object of a step.
async fn patch(cx: &Context, change: serde_json::Value) {
    if let (Some(kube), Some(node)) = (&cx.ports.kube, &cx.node) {
        let nodes: Api<Node> = Api::all(kube.clone());
        let _ = nodes.patch(&node.name, &PatchParams::default(), &Patch::Merge(change)).await;
    }
}

fn uncordon(cx: &Context) -> BoxFuture<'_, ()> {
    patch(cx, json!({"spec": {"unschedulable": null}})).boxed()
}

fn taint(cx: &Context) -> BoxFuture<'_, ()> {
    let taint = json!({"key": "kup.dev/upgrade", "effect": "PreferNoSchedule"});
    patch(cx, json!({"spec": {"taints": [taint]}})).boxed()
}

fn release(cx: &Context) -> BoxFuture<'_, ()> {
    run(cx, "apt-mark unhold kubelet").boxed()
}

fn remove_kubeconfig(cx: &Context) -> BoxFuture<'_, ()> {
    run(cx, "rm -f /etc/kubernetes/admin.conf").boxed()
}

fn delete_config_map(cx: &Context) -> BoxFuture<'_, ()> {
    async move {
        if let Some(kube) = &cx.ports.kube {
            let maps: Api<ConfigMap> = Api::namespaced(kube.clone(), "kube-system");
            let _ = maps.delete("coredns", &DeleteParams::default()).await;
        }
    }
    .boxed()
}

fn delete_pods(cx: &Context) -> BoxFuture<'_, ()> {
    async move {
        let (Some(kube), Some(node)) = (&cx.ports.kube, &cx.node) else { return };
        let pods: Api<Pod> = Api::namespaced(kube.clone(), "shop");
        let own = ListParams::default().fields(&format!("spec.nodeName={}", node.name));
        let Ok(found) = pods.list(&own).await else { return };
        for name in found.items.into_iter().filter_map(|pod| pod.metadata.name) {
            let _ = pods.delete(&name, &DeleteParams::default()).await;
        }
    }
    .boxed()
}

impl Broken {
    /// Returns the playbook with its mistakes. No law is enforced.
    fn playbook(&self) -> String {
        let mut text = self.job.text().to_string();
        for (from, to) in self.mistakes {
            assert_eq!(text.matches(from).count(), 1, "{}: the playbook must have {from}", self.name);
            text = text.replace(from, to);
        }
        let title = text.lines().find(|line| line.starts_with("playbook ")).expect("a title").to_string();
        let lifted: String = LAWS.iter().map(|law| format!("  allow {law} \"a broken build\"\n")).collect();
        let (start, clause) = title.split_once(" { ").unwrap_or((&title, "}"));
        text.replacen(&title, &format!("{start} {{\n{lifted}{}\n}}", clause.trim_end_matches('}')), 1)
    }

    fn build(&self) -> RehearsedBuild {
        let mut build = RehearsedBuild::default();
        for (name, flaw) in self.flaws {
            let verb = build.actions.get(name).expect("the verb exists").clone();
            build.actions = build.actions.with((name, Arc::new(Flawed { verb, flaw: *flaw })));
        }
        if self.job.playbook == FAILS_LATE {
            build.journal = |plan, records| {
                let is_drain = |event: &Event| matches!(event, Event::AttemptStarted { step, .. } if plan.step(*step).action == "drain");
                records.into_iter().take_while(|(_, event)| !is_drain(event)).collect::<TimedEvents>()
            };
        }
        build
    }

    /// Rehearses a build with a number of seeds, or until the observers find something that begins with a text. Returns the
    /// last seed and what was found.
    fn rehearse(&self, playbook: &str, build: RehearsedBuild, seeds: u64, begin: &str) -> (u64, Vec<String>) {
        self.job.rehearse(playbook, build, |rehearsals, shape| {
            let find = |seed: u64| {
                let own = self.faults.iter().map(|fault| Fault::parse(fault).unwrap());
                let faults = choose(shape, seed, None).into_iter().chain(own).collect();
                (seed, rehearsals.rehearse(seed, faults).broken)
            };
            let is_caught = |found: &[String]| found.iter().any(|text| text.starts_with(begin));
            let mut all = (0..seeds).map(find);
            all.find(|(_, found)| is_caught(found)).unwrap_or((seeds, Vec::new()))
        })
    }

    /// Returns what is wrong with the observers.
    fn judge(&self) -> Option<String> {
        let (seed, found) = self.rehearse(&self.playbook(), self.build(), SEEDS, self.finding);
        if found.is_empty() {
            return Some(format!("they miss a build that {}", self.name));
        }
        let (seed, found) = self.rehearse(self.job.text(), RehearsedBuild::default(), seed + 1, "");
        (!found.is_empty()).then(|| format!("the shipped build, {}, seed {seed}: {found:?}", self.name))
    }
}

#[test]
fn the_observers_catch_every_broken_build_and_nothing_else() {
    let wrong: Vec<String> = thread::scope(|scope| {
        let judges: Vec<_> =
            tier::sample(&BUILDS, 4).into_iter().map(|build| scope.spawn(move || build.judge())).collect();
        judges.into_iter().filter_map(|judge| judge.join().unwrap()).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
