//! What the operator reads after a command: its last screen, and the status of its run.

use serde_json::Value as Json;

use crate::support::{Kup, Ran};

/// A command that has ended.
pub(super) struct Screen {
    pub(super) code: i32,
    /// The end of the output, without the lines of the steps.
    pub(super) text: String,
    /// The run on which it has worked. `None` if no run has begun.
    pub(super) run: Option<String>,
    /// The result of `kup status --json` for this run, or null.
    pub(super) status: Json,
}

impl Screen {
    /// Reads the output of a command that may have worked on a run.
    pub(super) fn after(kup: &Kup, ran: Ran, run: Option<String>) -> Screen {
        let Some(id) = &run else {
            return Screen { code: ran.code, text: ran.stdout + &ran.stderr, run, status: Json::Null };
        };
        let status = kup.run(&format!("status {id} --json")).exits(0).json().remove(0);
        Screen { code: ran.code, text: ran.stderr, run, status }
    }

    /// Reads `kup status`, as a person does whose terminal has nothing else.
    pub(super) fn of_status(kup: &Kup, run: &str) -> Screen {
        let shown = kup.run(&format!("status {run}")).exits(0);
        let mut screen = Screen::after(kup, Ran { stderr: shown.stdout.clone(), ..shown }, Some(run.into()));
        screen.code = if screen.is_over() { 0 } else { 3 };
        screen
    }

    /// Returns the commands after `next:`.
    pub(super) fn next(&self) -> Vec<String> {
        self.text.lines().filter_map(|line| line.strip_prefix("next: ")).map(str::to_string).collect()
    }

    /// Returns the first command in a hint that begins with `start`.
    pub(super) fn in_hint(&self, start: &str) -> Option<String> {
        let hints = self.text.lines().filter(|line| line.starts_with("hint: "));
        hints.flat_map(|line| line.split('`')).find(|part| part.starts_with(start)).map(str::to_string)
    }

    /// Returns the command that accepts all findings, with a reason.
    pub(super) fn acceptance(&self) -> Option<String> {
        let line = self.text.lines().rfind(|line| line.starts_with("to accept "))?;
        Some(line[line.find(": kup ")? + 2..].replace("\"...\"", "known"))
    }

    pub(super) fn state(&self) -> &str {
        self.status["state"].as_str().unwrap_or("not begun")
    }

    /// Returns whether the run is done or was rolled back.
    pub(super) fn is_over(&self) -> bool {
        matches!(self.state(), "done" | "compensated")
    }

    /// Returns whether kup has refused a new run, because an open one would lose something.
    pub(super) fn protects_an_open_run(&self) -> bool {
        self.run.is_none() && self.text.contains("a new run would override")
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.run.is_some() && !self.is_over() && !matches!(self.state(), "paused" | "failed")
    }

    /// Returns the root causes of the run, each with its kind and its name.
    pub(super) fn root_causes(&self) -> Vec<(&str, &str)> {
        let all = self.status["culprits"].as_array().into_iter().flatten();
        all.map(|one| (one["kind"].as_str().unwrap(), one["name"].as_str().unwrap())).collect()
    }

    /// Returns whether the result of the command has the name of a node.
    pub(super) fn names(&self, node: &str) -> bool {
        !self.lines_about(node).is_empty()
    }

    /// Returns the lines of the result with the name of a node. The plan, the downtime and the next commands do not count.
    pub(super) fn lines_about(&self, node: &str) -> Vec<&str> {
        let start = self.run.as_ref().and_then(|run| self.text.find(&format!("run {run}")));
        let mut lines = Vec::new();
        let mut is_disruptive = false;
        for line in self.text[start.unwrap_or(0)..].lines() {
            is_disruptive = line == "availability:" || (is_disruptive && line.starts_with(' '));
            let is_command = line.starts_with("next: ") || line.starts_with("to accept ");
            let has_name = line.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word == node);
            if has_name && !is_disruptive && !is_command {
                lines.push(line);
            }
        }
        lines
    }

    /// Returns whether a hint sends the operator to the servers. Without the API, a new run cannot know their names.
    pub(super) fn names_the_servers(&self) -> bool {
        self.text.contains("check its members") || self.text.contains("check the control plane nodes")
    }

    /// Returns whether a pod waits for room, which the operator cannot give.
    pub(super) fn lacks_room(&self) -> bool {
        ["no node fits", "fit on no node", "waiting for room"].iter().any(|sign| self.text.contains(sign))
    }

    /// Returns whether a drain or a budget spares a StatefulSet whose other pod is on a dead node. Only the repair of that node replaces it.
    pub(super) fn keeps_a_pod_for_a_dead_node(&self) -> bool {
        let is_drain = |line: &str| line.contains('✗') && line.split(' ').any(|word| word == "drain");
        let mut lines = self.text.lines();
        let is_spared =
            |line: &str| line.contains("waiting for StatefulSet") || line.contains("<- PDB shop/db");
        lines.any(|line| is_drain(line) && is_spared(line)) && self.text.contains(" (unreachable)")
    }

    /// Returns the kind of this stop, for the counts.
    pub(super) fn kind(&self) -> String {
        if self.run.is_none() {
            return "does not start".to_string();
        }
        if self.is_interrupted() {
            return "killed".to_string();
        }
        if self.status["overtaken_by"].is_string() {
            return "overtaken".to_string();
        }
        let state = if self.text.contains("aborted") { "aborted" } else { self.state() };
        match self.root_causes().first() {
            Some((kind, _)) if state != "aborted" => format!("{state} by a {kind}"),
            Some(_) | None => state.to_string(),
        }
    }

    /// Returns what is equal for two stops without progress between them.
    pub(super) fn identity(&self) -> String {
        if self.run.is_none() {
            let problems = self.text.lines().filter(|line| line.contains('✗') || line.starts_with("error"));
            return problems.collect::<Vec<&str>>().join("\n");
        }
        let causes = self.status["causes"].as_array().into_iter().flatten();
        let steps: Vec<&Json> = causes.map(|cause| &cause["step"]).collect();
        let Json::Object(status) = &self.status else { unreachable!() };
        let parts = ["run", "state", "steps", "except", "accepted", "culprits"].map(|name| status.get(name));
        format!("{steps:?} {parts:?} {:?}", self.next())
    }
}
