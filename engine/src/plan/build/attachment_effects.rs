//! Follows each `set` and each policy of an attachment while the plan is expanded, and finds out at each point whether a step has
//! taken its value. The plan shows the values that apply, and a line without an effect is an error.

use std::cell::{Cell, RefCell};

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::program::{
    self, Attachment, AttachmentPoint, Expr, ExprKind, ParamRole, Policy, Program, TaskBody, Timeout,
    VerbKind,
};
use dsl::span::Span;
use dsl::value::{Value, duration};
use indexmap::{IndexMap, IndexSet};

use super::policies::{self, Policies};
use super::unmatched::ALLOW;
use super::{Frame, PlanDraft, plan_error};
use crate::claim::ClaimName;
use crate::plan::{IdleLine, OwnValue, Step, names};

/// A line in the block of an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum AttachmentLine {
    /// A `set`, by its index in [`Attachment::settings`].
    Set(usize),
    Timeout,
    Retry,
    Window,
    Approve,
}

/// The effect of a line at one point. Of several steps, the last variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LineOutcome {
    /// The point has no step to which the line could apply.
    NoStep,
    /// Its steps do not take the value.
    Ignored,
    /// Its steps take the value of the attachment with this index.
    Replaced(usize),
    Applied,
}

/// A line at one point.
struct LineUse {
    attachment: usize,
    line: AttachmentLine,
    /// The line with its value at this point, such as `timeout 8h`.
    text: String,
    node: Option<String>,
    stage: String,
    outcome: Cell<LineOutcome>,
    /// For a `set`: the setting and its value.
    set: Option<(u32, Value)>,
}

/// A value that a `set` gives to some nodes, while other steps read the setting too.
pub(super) struct PartialSet {
    pub(super) setting: u32,
    pub(super) value: Value,
    pub(super) span: Span,
    pub(super) nodes: IndexSet<String>,
}

impl LineUse {
    fn subject(&self) -> String {
        self.node.clone().unwrap_or_else(|| format!("stage {}", self.stage))
    }
}

/// The `set` that has given a setting its value in a frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct SettingSource {
    pub(super) setting: u32,
    pub(super) attachment: usize,
    /// The index in [`AttachmentEffects::uses`]. `None` in an `undo` block, where a `set` only replaces others.
    pub(super) used: Option<usize>,
}

/// The lines of all attachments at all their points.
#[derive(Default)]
pub(super) struct AttachmentEffects {
    uses: Vec<LineUse>,
    /// The indexes of those whose points are being expanded, outermost first.
    open: Vec<usize>,
    /// The settings that attachments set.
    assigned: Vec<u32>,
    /// The stage that is being expanded.
    pub(super) stage: String,
    /// The stages that read these settings, wherever their values come from.
    readers: RefCell<IndexSet<(u32, String)>>,
    /// Those of these settings that are also read outside of the points that set them.
    read_outside: RefCell<IndexSet<u32>>,
}

impl AttachmentEffects {
    pub(super) fn new(program: &Program) -> AttachmentEffects {
        let lines = program.attachments.iter().flat_map(|attachment| &attachment.settings);
        AttachmentEffects {
            assigned: lines.map(|(setting, _)| *setting).collect(),
            ..AttachmentEffects::default()
        }
    }

    /// Returns the index of the next line that begins.
    pub(super) fn next(&self) -> usize {
        self.uses.len()
    }

    /// Begins a line at a point, and returns its index.
    pub(super) fn begin(
        &mut self,
        attachment: usize,
        line: AttachmentLine,
        text: String,
        node: Option<&str>,
    ) -> usize {
        let node = node.map(String::from);
        let outcome = Cell::new(LineOutcome::NoStep);
        self.open.push(self.uses.len());
        self.uses.push(LineUse {
            attachment,
            line,
            text,
            node,
            stage: self.stage.clone(),
            outcome,
            set: None,
        });
        self.uses.len() - 1
    }

    /// Records the value of a `set` that has begun.
    pub(super) fn note_value(&mut self, used: usize, setting: u32, value: &Value) {
        self.uses[used].set = Some((setting, value.clone()));
    }

    /// Returns the values that apply to some nodes, for settings that other steps read too.
    pub(super) fn partial_sets(&self, program: &Program) -> Vec<PartialSet> {
        let mut sets: IndexMap<(usize, &str), PartialSet> = IndexMap::new();
        for used in self.uses.iter().filter(|used| used.outcome.get() == LineOutcome::Applied) {
            if let (Some((setting, value)), Some(node), AttachmentLine::Set(line)) =
                (&used.set, &used.node, used.line)
                && self.read_outside.borrow().contains(setting)
            {
                let span = program.attachments[used.attachment].settings[line].1.span;
                let new =
                    || PartialSet { setting: *setting, value: value.clone(), span, nodes: IndexSet::new() };
                sets.entry((used.attachment, &used.text)).or_insert_with(new).nodes.insert(node.clone());
            }
        }
        sets.into_values().collect()
    }

    /// Ends the lines of a point, which are the open ones from the index `first` on. `asks` is whether a step follows its approvals.
    pub(super) fn end(&mut self, first: usize, has_steps: bool, asks: bool) {
        while let Some(used) = self.open.pop_if(|used| *used >= first) {
            match self.uses[used].line {
                AttachmentLine::Set(_) if has_steps => self.raise(used, LineOutcome::Ignored),
                AttachmentLine::Approve if asks => self.raise(used, LineOutcome::Applied),
                AttachmentLine::Set(_)
                | AttachmentLine::Approve
                | AttachmentLine::Timeout
                | AttachmentLine::Retry
                | AttachmentLine::Window => {}
            }
        }
    }

    fn raise(&self, used: usize, outcome: LineOutcome) {
        let known = &self.uses[used].outcome;
        known.set(known.get().max(outcome));
    }

    /// Records that a `set` has its effect, although nothing reads its setting.
    pub(super) fn apply(&self, source: &SettingSource) {
        if let Some(used) = source.used {
            self.raise(used, LineOutcome::Applied);
        }
    }

    /// Records that the plan contains the value that a setting has in a frame.
    pub(super) fn read_setting(&self, setting: u32, frame: &Frame) {
        self.note_reader(setting);
        let mut outcome = LineOutcome::Applied;
        for source in frame.sources.iter().rev().filter(|source| source.setting == setting) {
            if let Some(used) = source.used {
                self.raise(used, outcome);
            }
            if outcome == LineOutcome::Applied {
                outcome = LineOutcome::Replaced(source.attachment);
            }
        }
        if outcome == LineOutcome::Applied && self.assigned.contains(&setting) {
            self.read_outside.borrow_mut().insert(setting);
        }
    }

    fn note_reader(&self, setting: u32) {
        if self.assigned.contains(&setting) {
            self.readers.borrow_mut().insert((setting, self.stage.clone()));
        }
    }

    /// Records that the plan contains the values of the settings in an expression.
    pub(super) fn read(&self, expr: &Expr, frame: &Frame) {
        if self.assigned.is_empty() {
            return;
        }
        for (setting, _) in expr.params() {
            self.read_setting(setting, frame);
        }
    }

    /// Does the same for the setting that a `timeout` names.
    pub(super) fn read_timeout(&self, policy: &Policy, frame: &Frame) {
        if let Some(Timeout::Param(setting)) = policy.timeout {
            self.read_setting(setting, frame);
        }
    }
}

impl<'p> PlanDraft<'p> {
    /// Begins the policies of an attachment at a point. A policy whose setting has no value is switched off on purpose.
    pub(super) fn begin_policies(&mut self, index: usize, frame: &Frame) {
        let policy = &self.program.attachments[index].policy;
        let mut lines = Vec::new();
        if let Some(time) = policies::timeout(policy, self.settings(frame)) {
            lines.push((AttachmentLine::Timeout, format!("timeout {}", duration(time))));
        }
        if let Some(retry) = policy.retry {
            lines.push((AttachmentLine::Retry, format!("retry {}", retry.times)));
        }
        if self.sets_window(policy) {
            let window = self.window(&Policies::default().with(policy));
            lines.push((
                AttachmentLine::Window,
                window.map_or("window none".into(), |text| format!("window {text:?}")),
            ));
        }
        if let Some(question) = &policy.approve
            && self.eval_in(question, frame).is_ok_and(|question| question != Value::None)
        {
            lines.push((AttachmentLine::Approve, "approve".to_string()));
        }

        for (line, text) in lines {
            self.effects.begin(index, line, text, frame.here.as_deref());
        }
    }

    /// Records that the plan contains the arguments of a call. A task only passes a setting on to its steps.
    pub(super) fn read_arguments(&self, call: &program::Step, frame: &Frame) {
        let task = self.task(call);
        let has_steps = matches!(task.body, TaskBody::Steps { .. });
        for (arg, param) in call.args.iter().zip(&task.params) {
            if !has_steps || param.setting().is_none() {
                self.effects.read(arg, frame);
            }
        }
    }

    /// Returns the sources of the settings inside a task. An argument brings its own.
    pub(super) fn sources_in_task(&self, call: &program::Step, outer: &Frame) -> Vec<SettingSource> {
        let mut sources = outer.sources.clone();
        for (arg, param) in call.args.iter().zip(&self.task(call).params) {
            let Some(setting) = param.setting() else { continue };
            if self.effects.assigned.is_empty() || arg.kind == ExprKind::Param(setting) {
                continue;
            }

            sources.retain(|source| source.setting != setting);
            let read = arg.params();
            read.iter().for_each(|(id, _)| self.effects.note_reader(*id));
            for source in
                outer.sources.iter().filter(|source| read.iter().any(|(id, _)| *id == source.setting))
            {
                sources.push(SettingSource { setting, ..*source });
            }
        }
        sources
    }

    /// Records which attached policies a new step has taken. `header` is the policy of its verb.
    pub(super) fn read_policies(&self, step: &Step, policies: &Policies<'p>, header: &Policy, frame: &Frame) {
        if self.effects.open.is_empty() && self.effects.assigned.is_empty() {
            return;
        }
        let timeout = policies.innermost(|policy| policies::timeout(policy, self.settings(frame)).is_some());
        self.effects.read_timeout(timeout.unwrap_or(header), frame);

        // For each attached line around the step, find the policy from which the step takes this value.
        let attachments = &self.program.attachments;
        for index in self.effects.open.iter().copied() {
            let used = &self.effects.uses[index];
            let winner = match used.line {
                // The timeout stops while this step waits for workloads.
                AttachmentLine::Timeout if step.kind == VerbKind::Recovery => None,
                AttachmentLine::Timeout => timeout,
                AttachmentLine::Retry => policies.innermost(|policy| policy.retry.is_some()),
                AttachmentLine::Window if step.can_change() => {
                    policies.innermost(|policy| self.sets_window(policy))
                }
                AttachmentLine::Window | AttachmentLine::Set(_) | AttachmentLine::Approve => continue,
            };

            // A line says nothing about a step that is outside of its policy.
            let own = &attachments[used.attachment].policy;
            if policies.innermost(|policy| std::ptr::eq(policy, own)).is_none() {
                continue;
            }

            // The winner is this attachment, another one, or none of them.
            let is_winner =
                |other: &Attachment| winner.is_some_and(|policy| std::ptr::eq(policy, &other.policy));
            let outcome = match attachments.iter().position(is_winner) {
                Some(other) if other == used.attachment => LineOutcome::Applied,
                Some(other) => LineOutcome::Replaced(other),
                None => LineOutcome::Ignored,
            };
            self.effects.raise(index, outcome);
        }
    }

    /// Gives the node that a new step drains, or whose workloads it awaits, the settings for them that an attachment has set.
    /// A node has one value in the whole run.
    pub(super) fn read_node_settings(&mut self, frame: &Frame) {
        let Some(step) = self.plan.steps.last().filter(|_| !frame.sources.is_empty()) else { return };
        let Some(node) = ClaimName::Drained.subject_in(&step.ensures).or(step.recovered_node()) else {
            return;
        };
        for id in self.program.run_settings.iter().copied() {
            let name = self.program.param(id).name.as_str();
            if !Attachment::NODE_SETTINGS.contains(&name)
                || !frame.sources.iter().any(|source| source.setting == id)
            {
                continue;
            }

            let value = self.settings(frame)[id as usize].clone();
            if self.node_settings.entry(node.to_string()).or_default().set_once(name, &value) {
                self.effects.read_setting(id, frame);
            }
        }
    }

    /// Writes the values that apply, and the lines without an effect, into the plan.
    pub(super) fn sum_up_effects(&mut self) {
        let mut lines: IndexMap<(usize, AttachmentLine), Vec<&LineUse>> = IndexMap::new();
        for used in &self.effects.uses {
            lines.entry((used.attachment, used.line)).or_default().push(used);
        }

        for ((attachment, line), uses) in lines {
            let mut values: IndexMap<&str, IndexSet<String>> = IndexMap::new();
            for used in uses.iter().filter(|used| used.outcome.get() == LineOutcome::Applied) {
                values.entry(used.text.trim_start_matches("set ")).or_default().insert(used.subject());
            }
            self.plan.idle_lines.extend(idle_line(self.program, &self.effects, &uses, !values.is_empty()));

            if values.is_empty()
                && let Some(other) = replacement(&uses)
            {
                let text = uses[0].text.trim_start_matches("set ");
                let line = format!("{text} is overridden by {}", self.program.attachments[other].place);
                self.plan.attachments[attachment].replaced.push(line);
            }

            // The plan shows each approval at its gate.
            for (text, subjects) in values.into_iter().filter(|_| line != AttachmentLine::Approve) {
                let value = OwnValue { text: text.to_string(), subjects: subjects.into_iter().collect() };
                self.plan.attachments[attachment].values.push(value);
            }
        }
    }
}

/// Returns the attachment that replaces a line at one of its points.
fn replacement(uses: &[&LineUse]) -> Option<usize> {
    uses.iter().find_map(|used| {
        if let LineOutcome::Replaced(other) = used.outcome.get() { Some(other) } else { None }
    })
}

/// Returns the error for a line of an attachment, if the steps of a point ignore it, or if it applies nowhere. `uses`
/// has the line at each of its points, and is not empty.
fn idle_line(
    program: &Program,
    effects: &AttachmentEffects,
    uses: &[&LineUse],
    applies_somewhere: bool,
) -> Option<IdleLine> {
    let attachment = &program.attachments[uses[0].attachment];
    let span = match uses[0].line {
        AttachmentLine::Set(index) => attachment.settings[index].1.span,
        AttachmentLine::Timeout
        | AttachmentLine::Retry
        | AttachmentLine::Window
        | AttachmentLine::Approve => attachment.span,
    };
    let error = |text: String, hints: &[String]| -> Diagnostic {
        let hints: Vec<&str> = hints.iter().map(String::as_str).collect();
        plan_error(code::K0905, Some(span), text, "this would have no effect", &hints)
    };

    // One point that ignores the line is an error, even if the line applies elsewhere.
    let ignored: Vec<&LineUse> =
        uses.iter().copied().filter(|used| used.outcome.get() == LineOutcome::Ignored).collect();
    if let Some(first) = ignored.first() {
        let subjects: IndexSet<String> = ignored.iter().map(|used| used.subject()).collect();
        let subjects: Vec<&str> = subjects.iter().map(String::as_str).collect();
        let text = format!("`{}` affects no step for {}", first.text, names(&subjects));
        let error = error(text, &[hint_for_ignored(program, effects, first, applies_somewhere)]);
        return Some(IdleLine { error, is_about_a_node: first.node.is_some() });
    }
    if applies_somewhere || attachment.may_miss.is_some() || replacement(uses).is_some() {
        return None;
    }

    // The line applies nowhere. Explain this with the point at which it came closest.
    let used = uses.iter().max_by_key(|used| used.outcome.get())?;
    let (cause, hint) = match used.line {
        AttachmentLine::Window => (
            "its attachment point makes no changes".to_string(),
            "only changes wait for a window; remove the line",
        ),
        AttachmentLine::Approve if attachment.point == AttachmentPoint::Workers => (
            "it asks after the canaries, and no nodes follow them".to_string(),
            "`at outage where worker` asks before each worker, and `at stage NAME` before a stage",
        ),
        _ => ("its attachment point has no steps".to_string(), "remove the line, or choose another point"),
    };
    let text = format!("`{}` has no effect, because {cause}", used.text);
    Some(IdleLine { error: error(text, &[hint.to_string(), ALLOW.to_string()]), is_about_a_node: false })
}

/// Says where a line belongs that the steps of a point have ignored.
fn hint_for_ignored(
    program: &Program,
    effects: &AttachmentEffects,
    used: &LineUse,
    applies_elsewhere: bool,
) -> String {
    let attachment = &program.attachments[used.attachment];
    let recovery_point = program
        .recovery
        .as_ref()
        .map(|call| AttachmentPoint::Verb(program.tasks[call.task.0 as usize].name.clone()));
    match used.line {
        AttachmentLine::Set(index) => {
            let place = place_of_setting(program, effects, attachment.settings[index].0);
            if applies_elsewhere && used.node.is_some() {
                return format!("add a `where` that excludes these nodes, such as `where worker`; {place}");
            }
            place
        }
        AttachmentLine::Timeout if recovery_point.as_ref() == Some(&attachment.point) => {
            "this step waits as long as its workloads make progress; use `set recovery_timeout=TIME`".into()
        }
        AttachmentLine::Window => {
            "a block inside this point has its own `window`; attach the window to this block, or `at outage`"
                .into()
        }
        AttachmentLine::Timeout | AttachmentLine::Retry | AttachmentLine::Approve => {
            "each step inside this point has its own value; attach the line to its verb, as in `at drain`"
                .into()
        }
    }
}

/// Says at which point a `set` has an effect.
fn place_of_setting(program: &Program, effects: &AttachmentEffects, id: u32) -> String {
    let param = program.param(id);
    let name = &param.name;
    if param.role == Some(ParamRole::Window) {
        return "use `window \"DAYS FROM-TO ZONE\"` instead of `set`".to_string();
    }
    if program.run_settings.contains(&id) {
        return format!("a drained node uses the same `{name}` for the whole run; set it once, `at outage`");
    }

    let readers = effects.readers.borrow();
    let mut stages = Vec::new();
    for (_, stage) in readers.iter().filter(|(setting, _)| *setting == id) {
        stages.push(format!("`at stage {stage}`"));
    }
    if stages.is_empty() {
        return format!("no step in this plan uses `{name}`; remove the line");
    }
    format!("for all nodes, `{name}` takes effect {}", stages.join(" and "))
}
