//! Long tests of the rehearsals: every kind of fault, many seeds, and broken builds of kup.

mod advice;
mod broken_builds;
mod every_fault;
mod judge;
mod many_seeds;

use sim::Shape;
use testing::tier;

use super::{RehearsalEnd, Rehearsals, RehearsedBuild};
use crate::environment::Environment;
use crate::library::shipped;
use crate::options::RunOptions;
use crate::plan::request::RunRequest;

/// A playbook with its parameters and its cluster.
struct Job {
    /// The name of a shipped playbook, or the text of another one.
    playbook: &'static str,
    set: &'static [&'static str],
    /// The short form of a shape, or the text of a shape file.
    shape: &'static str,
}

const MINOR: Job = Job { playbook: "kubeadm-minor", set: &["target=v1.34.2"], shape: "3+2@v1.33.4" };
const HOPS: Job = Job { playbook: "kubeadm-hops", shape: "3+2@v1.32.4", ..MINOR };
const REBOOT: Job = Job { playbook: "node-reboot", set: &["always=true"], shape: "3+2@v1.33.4" };
const BINARIES: Job = Job { playbook: "binaries", set: &["target=v1.34.2"], shape: SELF_BUILT };
const EKS: Job = Job { playbook: "eks", set: &["cluster=sim", "target=v1.34"], shape: "0+3@v1.33.4-eks" };
const K3S: Job = Job { playbook: "k3s", set: &["target=v1.34.2+k3s1"], shape: "3+2@v1.33.13+k3s1" };

/// A cluster whose components are services of systemd.
const SELF_BUILT: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\ncomponents = \"systemd\"\n[[pool]]\nname = \"w\"\ncount = 2\n";

impl Job {
    /// Returns the text of the playbook.
    fn text(&self) -> &'static str {
        let shipped = shipped::all().find(|shipped| shipped.name == self.playbook);
        shipped.map_or(self.playbook, |shipped| shipped.text)
    }

    /// Calls a function with the rehearsals of a text, which is that of the playbook or a changed one.
    fn rehearse<T>(
        &self,
        text: &str,
        build: RehearsedBuild,
        act: impl FnOnce(&Rehearsals<'_>, &Shape) -> T,
    ) -> T {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let file = folder.path().join(name);
            std::fs::write(&file, text).unwrap();
            file
        };
        let is_file = self.shape.contains('=');
        let file = is_file.then(|| write("shape.toml", self.shape).display().to_string());
        let args = RunOptions {
            file: Some(write("book.kup", text)),
            set: self.set.iter().map(ToString::to_string).collect(),
            sim: Some(file.unwrap_or_else(|| self.shape.to_string())),
            ..RunOptions::default()
        };
        let request = RunRequest::read(&crate::testing::context(), &args).unwrap();
        let given = request.given().unwrap();
        let Environment::Simulated(simulation) = &request.environment else {
            panic!("{} is not simulated", self.shape)
        };
        act(&Rehearsals { request: &request, simulation, given: &given, build }, simulation.shape())
    }
}

#[test]
fn a_review_does_not_change_the_rehearsals() {
    MINOR.rehearse(MINOR.text(), RehearsedBuild::default(), |rehearsals, _| {
        let expected = rehearsals.rehearse(0, Vec::new());
        assert_eq!(expected.end, RehearsalEnd::Finished);
        let (start, planned) = rehearsals.start(0, Vec::new());
        let review = rehearsals.review(&crate::testing::context(), &start, planned.unwrap());
        assert_eq!(review.forecast.drains.drains.len(), 5);
        assert_eq!(format!("{:?}", rehearsals.rehearse(0, Vec::new())), format!("{expected:?}"));
    });
}
