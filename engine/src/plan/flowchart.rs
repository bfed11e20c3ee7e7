//! Draws a plan as a Mermaid flowchart: its stages with their dependencies, and one lane for each loop.

use dsl::wording::and_more;

use super::{Lanes, Plan, ScopeId, ScopeKind, Vertex, names, show};

/// How many steps a box lists.
const MAX_LINES: usize = 16;

/// How many characters of a step it shows.
const MAX_WIDTH: usize = 60;

/// Keeps each step on one line, so that a reader sees where the next one starts.
const NO_WRAPPING: &str = r#"%%{init: {"flowchart": {"wrappingWidth": 600}}}%%"#;

/// Returns the flowchart. `mask` hides the credentials in a text, which must happen before that is shortened and escaped.
pub fn flowchart(plan: &Plan, mask: &dyn Fn(&str) -> String) -> String {
    let mut has_change = vec![false; plan.scopes.len()];
    for step in plan.steps.iter().filter(|step| step.changes()) {
        plan.around(step.scope).for_each(|scope| has_change[scope.0 as usize] = true);
    }
    let mut chart =
        Flowchart { plan, mask, children: plan.children(), has_change, lines: Vec::new(), depth: 1 };

    for stage in plan.stages() {
        chart.frame(stage, &plan.scope(stage).key, stage);
    }
    for stage in plan.stages() {
        let mut earlier = Vec::from_iter(plan.waits_for(stage));
        earlier.sort();
        earlier.into_iter().for_each(|earlier| chart.line(format!("s{} --> s{}", earlier.0, stage.0)));
    }
    format!("flowchart TB\n  {NO_WRAPPING}\n{}", chart.lines.join("\n"))
}

struct Flowchart<'p> {
    plan: &'p Plan,
    mask: &'p dyn Fn(&str) -> String,
    children: Vec<Vec<Vertex>>,
    /// Whether each scope has a change with work.
    has_change: Vec<bool>,
    lines: Vec<String>,
    depth: usize,
}

/// A part of a block.
enum BlockPart {
    /// A step, or a task that is shown as one.
    Line(String),
    /// A block with a title. `content` is the scope itself, or one lane of a loop.
    Frame { scope: ScopeId, title: String, content: ScopeId },
}

impl Flowchart<'_> {
    /// Draws a titled frame around the parts of `content`. Consecutive steps share a box.
    fn frame(&mut self, scope: ScopeId, title: &str, content: ScopeId) {
        let parts = self.parts(content);
        if parts.is_empty() {
            return self.line(format!("s{}[\"{}\"]", scope.0, self.label(title)));
        }
        let is_parallel = self.plan.scope(content).kind == ScopeKind::Parallel;
        self.line(format!("subgraph s{}[\"{}\"]", scope.0, self.label(title)));
        self.depth += 1;
        // Mermaid lines up unconnected boxes across the direction, so these appear side by side.
        self.line("direction TB".to_string());

        let mut previous: Option<String> = None;
        let share_box = |a: &BlockPart, b: &BlockPart| {
            !is_parallel && matches!((a, b), (BlockPart::Line(_), BlockPart::Line(_)))
        };
        for (index, group) in parts.chunk_by(share_box).enumerate() {
            let id = if let [BlockPart::Frame { scope, title, content }] = group {
                self.frame(*scope, title, *content);
                format!("s{}", scope.0)
            } else {
                let id = format!("s{}_{index}", scope.0);
                self.line(format!("{id}[\"{}\"]", self.steps(group)));
                id
            };
            if let Some(previous) = previous.replace(id.clone()).filter(|_| !is_parallel) {
                self.line(format!("{previous} --> {id}"));
            }
        }

        self.depth -= 1;
        self.line("end".to_string());
    }

    fn parts(&self, block: ScopeId) -> Vec<BlockPart> {
        let mut parts = Vec::new();
        for child in &self.children[block.0 as usize] {
            let scope = match *child {
                Vertex::Step(id) => {
                    parts.push(BlockPart::Line(self.plan.step(id).short_text()));
                    continue;
                }
                Vertex::Open(scope) | Vertex::Close(scope) => scope,
            };

            let frame = |title: String| BlockPart::Frame { scope, title, content: scope };
            parts.extend(match &self.plan.scope(scope).kind {
                ScopeKind::Each(lanes) => self.one_lane(scope, lanes),
                ScopeKind::When(branch) if branch.is => Some(frame(format!("when {}", branch.text))),
                ScopeKind::When(_) => Some(frame("else".to_string())),
                ScopeKind::Parallel => Some(frame("parallel".to_string())),
                ScopeKind::Task(name) if self.is_spelled_out(scope) => Some(frame(name.clone())),
                ScopeKind::Task(name) => Some(BlockPart::Line(name.clone())),
                ScopeKind::Playbook | ScopeKind::Stage(_) | ScopeKind::Lane { .. } => None,
            });
        }
        parts
    }

    /// Returns whether the chart shows the steps of a task: it has a loop, or an extension has added it.
    fn is_spelled_out(&self, task: ScopeId) -> bool {
        let has_loop = |child: &Vertex| matches!(*child, Vertex::Open(scope) if self.plan.lanes(scope).is_some() || self.is_spelled_out(scope));
        self.plan.attached.iter().any(|block| block.scope == task)
            || self.children[task.0 as usize].iter().any(has_loop)
    }

    /// Returns a loop as its first lane with a change.
    fn one_lane(&self, scope: ScopeId, lanes: &Lanes) -> Option<BlockPart> {
        let content =
            *lanes.lanes.iter().find(|lane| self.has_change[lane.0 as usize]).or(lanes.lanes.first())?;
        let element = |lane: &ScopeId| match &self.plan.scope(*lane).kind {
            ScopeKind::Lane { of, .. } => of.as_str(),
            _ => "",
        };

        let mut title = format!("each of {}", names(&Vec::from_iter(lanes.lanes.iter().map(element))));
        if lanes.lanes.len() > 1 {
            title += &format!(", {}", show::order(lanes));
        }
        Some(BlockPart::Frame { scope, title, content })
    }

    /// Returns the text of a box.
    fn steps(&self, group: &[BlockPart]) -> String {
        let mut lines = Vec::new();
        for part in group.iter().take(MAX_LINES) {
            if let BlockPart::Line(text) = part {
                lines.push(self.label(text));
            }
        }
        lines.extend(and_more(group.len(), MAX_LINES));
        lines.join("<br>")
    }

    /// Returns a text that stays text in Mermaid, which reads quotes, HTML and Markdown.
    fn label(&self, text: &str) -> String {
        let masked = (self.mask)(text);
        let mut label = String::new();
        for c in masked.chars().take(MAX_WIDTH) {
            match c {
                c if c.is_whitespace() || c.is_control() => label.push(' '),
                c if c.is_alphanumeric() || "-.,/=()'".contains(c) => label.push(c),
                c => label += &format!("#{};", u32::from(c)),
            }
        }
        if masked.chars().count() > MAX_WIDTH { label + "…" } else { label }
    }

    fn line(&mut self, text: String) {
        self.lines.push("  ".repeat(self.depth) + &text);
    }
}
