//! The files of `docs/automation.md` for schedulers, the metrics of a fleet, and its Jobs on a real API server.

use std::fs;
use std::path::Path;
use std::process::Command;

use operations::options::sim::{EXAMPLE_TARGET, EXAMPLE_VERSION};
use serde_json::Value as Json;

use super::apply::Server;
use crate::support::{Kup, binary, repository, tool};

/// Returns an example file, or the code block of the guide whose first line names a file.
fn file(name: &str) -> String {
    if name.starts_with("playbooks/") {
        return fs::read_to_string(repository().join(name)).unwrap();
    }
    let guide = fs::read_to_string(repository().join("docs/automation.md")).unwrap();
    let (_, rest) =
        guide.split_once(&format!("\n# {name}\n")).unwrap_or_else(|| panic!("the guide has no {name}"));
    rest.split("```").next().unwrap().to_string()
}

/// A machine of a scheduler. The fleet of the guide is in the Git repository `origin`.
struct Runner(Kup);

impl Runner {
    fn new() -> Runner {
        let runner = Runner(Kup::new().with("origin/fleet.toml", file("fleet.toml")));
        let commit = "git -c user.name=ann -c user.email=ann@example.com commit -qm first";
        runner.shell(&format!("cd origin && git init -q -b main && git add . && {commit}"), "unused");
        runner
    }

    /// Reads a file of the guide. Its folders and its repository are in the folder of the test.
    fn read(&self, name: &str) -> Json {
        let at = |path: &str| self.0.path(path).display().to_string();
        let text =
            file(name).replace("/var/lib/kup", &at("kept")).replace(" /fleet", &format!(" {}", at("job")));
        let text = text.replace("https://git.example/fleet", &format!("file://{}", at("origin")));
        runtime::yaml::documents(&text, runtime::yaml::YamlDialect::Manifest).unwrap().remove(0)
    }

    fn shell(&self, line: &str, state: &str) -> String {
        let bin = Path::new(&binary()).parent().unwrap().display().to_string();
        let script = format!("export PATH={bin}:$PATH KUP_STATE_DIR={state}; unset USER; {line}");
        self.0.output(Command::new("sh").args(["-ec", &script])).exits(0).stdout
    }

    /// Runs a job twice, each time in a new folder. Only the first one upgrades the canary.
    fn twice(&self, lines: &[String], state: &Json) {
        let job = || self.shell(&format!("rm -rf job; {}", lines.join("\n")), state.as_str().unwrap());
        assert!(job().contains("canary/dev-1 done"));
        let again = job();
        let (minor, _) = EXAMPLE_TARGET.rsplit_once('.').unwrap();
        assert!(!again.contains("running") && again.contains(&format!("dev-1    {minor}.")), "{again}");
    }
}

fn texts(list: &Json) -> Vec<String> {
    list.as_array().unwrap().iter().map(|text| text.as_str().unwrap().to_string()).collect()
}

#[test]
fn the_workflow_for_github_actions_applies_the_fleet() {
    let runner = Runner::new();
    let job = &runner.read(".github/workflows/fleet.yml")["jobs"]["apply"];
    let line = |step: &Json| match step["uses"].as_str() {
        Some(action) if action.starts_with("actions/checkout@") => {
            format!("git clone -q -b {} origin job; cd job", step["with"]["ref"])
        }
        _ => step["run"].as_str().unwrap().to_string(),
    };
    let lines: Vec<String> = job["steps"].as_array().unwrap().iter().map(line).collect();
    runner.twice(&lines, &job["env"]["KUP_STATE_DIR"]);
}

#[test]
fn the_pipeline_for_gitlab_applies_the_fleet() {
    let runner = Runner::new();
    let job = &runner.read("playbooks/examples/fleet-gitlab-ci.yml")["apply"];
    let lines = [vec!["git clone -q origin job; cd job".to_string()], texts(&job["script"])].concat();
    runner.twice(&lines, &job["variables"]["KUP_STATE_DIR"]);
}

#[test]
fn the_cronjob_applies_the_fleet() {
    let runner = Runner::new();
    let cronjob = runner.read("playbooks/examples/fleet-cronjob.yaml");
    let pod = &cronjob["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    let git = &pod["initContainers"][0];
    let kup = &pod["containers"][0];
    let state = &kup["env"][0];
    assert_eq!(state["name"], "KUP_STATE_DIR");
    assert!(kup["volumeMounts"].as_array().unwrap().iter().any(|mount| mount["mountPath"] == state["value"]));
    let command = |container: &Json| texts(&container["command"]).join(" ");
    runner.twice(&[command(git), format!("cd {}", kup["workingDir"]), command(kup)], &state["value"]);
}

#[test]
fn promtool_accepts_the_metrics_of_a_fleet() {
    // The date below belongs to these versions.
    let (minor, _) = EXAMPLE_TARGET.rsplit_once('.').unwrap();
    let fleet = file("fleet.toml").replace(EXAMPLE_VERSION, "v1.34.4").replace(minor, "v1.34");
    let kup = Kup::new().with("fleet.toml", fleet);
    let labels = "{fleet=\"shop\",wave=\"prod\",cluster=\"prod-1\"";
    let ran = kup.run("fleet status --metrics").exits(0);
    let ran = ran.prints(&format!("kup_fleet_cluster_behind{labels}}} 1\n"));
    let ran = ran.prints(&format!("kup_fleet_cluster_state{labels},state=\"waiting\",reason=\"wave\"}} 1\n"));
    let ran = ran.prints(&format!("kup_fleet_cluster_behind_since_timestamp_seconds{labels}}} 1772064000\n"));
    if !tool::has(&["promtool"]) {
        return;
    }
    let kup = kup.with("metrics", ran.stdout);
    kup.output(Command::new("sh").args(["-c", "promtool check metrics < metrics"])).exits(0);
}

#[test]
fn a_real_api_server_accepts_the_cronjob_and_the_jobs_of_a_fleet() {
    let Some(server) = Server::start() else { return };
    let fleet = |gate: &str| {
        let wave = format!("[[wave]]\nname = \"all\"\nclusters = [\"a\"]\n{gate}\n");
        format!("playbook = \"std/validate\"\njobs.image = \"kup\"\ncluster.a.sim = \"1+1@v1.34.4\"\n{wave}")
    };
    let kup =
        Kup::new().with("fleet.toml", fleet("gate = true")).with("new/fleet.toml", fleet("open = true"));
    let kup = kup.env("KUBECONFIG", server.path("kubeconfig"));
    kup.run("fleet apply").exits(0).prints("all   closed");
    kup.run("fleet apply new/fleet.toml").exits(0).prints("all   open");
    let objects =
        || server.kubectl(&["get", "jobs,configmaps,roles,rolebindings", "--all-namespaces", "-o", "json"]);
    let before = objects();
    kup.run("fleet apply").exits(0).prints("all   open");
    assert_eq!(before, objects());
    server.kubectl_apply("kup", &file("playbooks/examples/fleet-cronjob.yaml"), &["--validate=strict"]);
}
