//! Applies the attachments of a program while it is expanded: finds those that match a point, and adds their steps, values and
//! policies.

use std::collections::HashSet;
use std::ops::Range;

use dsl::code;
use dsl::eval::FIRST_SETTING;
use dsl::program::{self, Attachment, AttachmentPoint, Block, Expr, Policy};
use dsl::value::Value;

use super::attachment_effects::{AttachmentLine, SettingSource};
use super::expand::{ExpansionPlace, node_in};
use super::policies::Policies;
use super::{Frame, PlanDraft, plan_error};
use crate::inventory::Inventory;
use crate::plan::{AttachedBlock, Gate, Plan, ScopeId, ScopeKind, Step, Undo, service};

/// The scopes of a plan that take nodes out of service, by their keys. Only a whole lane shows this, so they come from an
/// earlier expansion.
#[derive(Default)]
pub(super) struct OutageScopes {
    lanes: HashSet<String>,
    /// The `each` blocks with such a lane of a control plane node.
    of_control_plane: HashSet<String>,
    /// Those with such a lane of another node.
    of_workers: HashSet<String>,
}

impl OutageScopes {
    /// Returns whether an attachment of a program needs them.
    pub(super) fn are_needed(program: &program::Program) -> bool {
        program.attachments.iter().any(|attachment| {
            !matches!(attachment.point, AttachmentPoint::Verb(_) | AttachmentPoint::Stage(_))
        })
    }

    pub(super) fn of(plan: &Plan, inventory: &Inventory) -> OutageScopes {
        let mut outages = OutageScopes::default();
        for step in plan.ids().filter(|id| !plan.is_attached(*id)).map(|id| plan.step(id)) {
            let Some(node) = service::taken_out(step) else { continue };
            let Some(lane) = plan.around(step.scope).find(|scope| plan.node_of(*scope) == Some(node)) else {
                continue;
            };
            outages.lanes.insert(plan.scope(lane).key.clone());
            let eaches = match inventory.nodes.get(node).is_some_and(|node| node.control_plane) {
                true => &mut outages.of_control_plane,
                false => &mut outages.of_workers,
            };
            eaches.extend(plan.each_of(lane).map(|each| plan.scope(each).key.clone()));
        }
        outages
    }

    /// Returns whether a point is the `each` with this key.
    pub(super) fn is_each(&self, point: &AttachmentPoint, key: &str) -> bool {
        (*point == AttachmentPoint::ControlPlane && self.of_control_plane.contains(key))
            || (*point == AttachmentPoint::Workers && self.of_workers.contains(key))
    }

    /// Returns whether a point is the lane with this key.
    pub(super) fn is_lane(&self, point: &AttachmentPoint, key: &str, has_canaries: bool) -> bool {
        (*point == AttachmentPoint::Outage || (*point == AttachmentPoint::Canary && has_canaries))
            && self.lanes.contains(key)
    }
}

/// An attachment at one point.
pub(super) struct AttachmentMatch<'p> {
    index: usize,
    attachment: &'p Attachment,
    /// The frame of its `before`, and later that of its `after`.
    frame: Frame,
    /// The values of its `set` lines, by the IDs of their settings.
    values: Vec<(u32, Value)>,
    /// These lines.
    sources: Vec<SettingSource>,
    /// The index of its `before` in [`Plan::attached`].
    before: Option<usize>,
    /// Whether its `before` has a change that no rollback undoes.
    has_lasting_change: bool,
}

impl<'p> AttachmentMatch<'p> {
    fn new(index: usize, attachment: &'p Attachment, frame: Frame) -> AttachmentMatch<'p> {
        let (values, sources) = (Vec::new(), Vec::new());
        AttachmentMatch { index, attachment, frame, values, sources, before: None, has_lasting_change: false }
    }
}

/// The attachments at one point, in the order of their files.
#[derive(Default)]
pub(super) struct AttachmentMatches<'p> {
    all: Vec<AttachmentMatch<'p>>,
    /// The id of the first step of the point.
    pub(super) first_step: u32,
    /// The id of the first step of its `before` blocks.
    first_attached: u32,
    /// The index of the first of their lines in the effects.
    first_line: usize,
    /// Whether the point is an `each` whose approvals come after its last lane.
    pub(super) has_only_canaries: bool,
}

impl<'p> AttachmentMatches<'p> {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the policies that replace those of the point. The last one wins.
    pub(super) fn policies(&self) -> impl DoubleEndedIterator<Item = &'p Policy> + use<'_, 'p> {
        self.all.iter().map(|found| &found.attachment.policy)
    }

    /// Returns the index of the last attachment that sets one of the settings in an expression.
    pub(super) fn last_that_sets(&self, expr: &Expr) -> Option<usize> {
        let is_read = |(id, _): &(u32, Value)| expr.params().iter().any(|(read, _)| read == id);
        self.all.iter().rfind(|found| found.values.iter().any(is_read)).map(|found| found.index)
    }

    /// Returns the indexes of the attachments to the canary.
    pub(super) fn of_canary(&self) -> impl Iterator<Item = usize> {
        self.all
            .iter()
            .filter(|found| found.attachment.point == AttachmentPoint::Canary)
            .map(|found| found.index)
    }

    /// Returns whether an `after` uses the result of the point.
    pub(super) fn use_result(&self) -> bool {
        self.all.iter().any(|found| found.attachment.uses(Attachment::RESULT))
    }
}

impl<'p> PlanDraft<'p> {
    /// Returns the attachments of a call.
    pub(super) fn matches_of_call(
        &mut self,
        call: &program::Step,
        stage: Option<ScopeId>,
        frame: &Frame,
    ) -> AttachmentMatches<'p> {
        let task = self.task(call);
        let is_point = |_: &OutageScopes, point: &AttachmentPoint| matches!(point, AttachmentPoint::Verb(name) if *name == task.name);
        if !self.program.attachments.iter().any(|attachment| is_point(&self.outages, &attachment.point)) {
            return AttachmentMatches::default();
        }
        // The call itself reports an argument without a value.
        let named =
            task.params.iter().zip(&call.args).filter(|(param, _)| program::is_node_param(&param.name));
        let mut nodes = named.filter_map(|(_, arg)| node_in(&self.eval_in(arg, frame).ok()?));
        let node = nodes.next().or_else(|| frame.here.clone());
        self.matches(&is_point, node.as_deref(), stage, frame)
    }

    /// Returns the attachments of a point. Without a `stage`, the point is in an `undo` block, and is not counted.
    pub(super) fn matches(
        &mut self,
        is_point: &dyn Fn(&OutageScopes, &AttachmentPoint) -> bool,
        node: Option<&str>,
        stage: Option<ScopeId>,
        outer: &Frame,
    ) -> AttachmentMatches<'p> {
        let mut matches =
            AttachmentMatches { first_line: self.effects.next(), ..AttachmentMatches::default() };
        let program = self.program;
        for (index, attachment) in program.attachments.iter().enumerate() {
            if outer.has_no_points || !is_point(&self.outages, &attachment.point) {
                continue;
            }

            let frame = self.frame_of(attachment, node, stage, outer);
            let is_match = self.holds_for_node(attachment, &frame, stage);
            // The counts show later whether an attachment matches nothing, which is an error.
            if stage.is_some() {
                self.plan.attachments[index].points += 1;
                self.plan.attachments[index].matches += usize::from(is_match);
            }

            if is_match && node.is_none() && attachment.uses(Attachment::NODE) {
                let text = format!("`{}` uses `node`, but matches a step without a node", attachment.text);
                let hints = ["add `where name in nodes`, so that it matches only steps that run on a node"];
                self.find(plan_error(code::K0903, Some(attachment.span), text, "not always a node", &hints));
            } else if is_match {
                let found = self.with_lines(AttachmentMatch::new(index, attachment, frame), stage.is_some());
                matches.all.push(found);
            }
        }
        matches
    }

    /// Returns the last attachment of a lane with `set batch=1`. These lines have their effect, and so has each batch that a
    /// loop with `at_once` lanes cannot exceed.
    pub(super) fn apply_batch_limits(
        &self,
        matches: &AttachmentMatches<'p>,
        at_once: usize,
    ) -> Option<usize> {
        for found in &matches.all {
            for (source, (setting, value)) in found.sources.iter().zip(&found.values) {
                let is_met =
                    matches!(value, Value::Batch(sizes) if sizes.0.iter().all(|size| size.of(1) >= at_once));
                let is_batch = self.program.param(*setting).name == Attachment::BATCH;
                if is_batch && (is_met || found.attachment.is_one_at_a_time) {
                    self.effects.apply(source);
                }
            }
        }
        matches.all.iter().rfind(|found| found.attachment.is_one_at_a_time).map(|found| found.index)
    }

    /// Evaluates the values of a match, and begins to follow its lines if it `counts`.
    fn with_lines(&mut self, mut found: AttachmentMatch<'p>, counts: bool) -> AttachmentMatch<'p> {
        for (line, (setting, written)) in found.attachment.settings.iter().enumerate() {
            let Some(value) = self.eval(written, &found.frame) else { continue };
            let mut source = SettingSource { setting: *setting, attachment: found.index, used: None };
            if counts {
                let text = format!("set {}={}", self.program.param(*setting).name, value.brief());
                let node = found.frame.here.as_deref();
                let used = self.effects.begin(found.index, AttachmentLine::Set(line), text, node);
                self.effects.note_value(used, *setting, &value);
                source.used = Some(used);
            }
            found.sources.push(source);
            found.values.push((*setting, value));
        }

        if counts {
            self.begin_policies(found.index, &found.frame);
        }
        found
    }

    fn frame_of(
        &self,
        attachment: &Attachment,
        node: Option<&str>,
        stage: Option<ScopeId>,
        outer: &Frame,
    ) -> Frame {
        let mut locals = vec![Value::None; attachment.slots as usize];
        if let Some(node) = node {
            locals[Attachment::NODE as usize] = Value::Node(node.to_string());
        }
        if let Some(stage) = stage {
            locals[Attachment::STAGE as usize] = Value::Text(self.plan.scope(stage).key.clone());
        }
        Frame {
            locals,
            later: outer.waiting_settings().collect(),
            missing: Default::default(),
            here: node.map(String::from),
            settings: outer.settings.clone(),
            sources: outer.sources.clone(),
            has_no_points: true,
        }
    }

    /// Returns whether the condition after `where` holds. It does not without a node.
    fn holds_for_node(&mut self, attachment: &Attachment, frame: &Frame, stage: Option<ScopeId>) -> bool {
        let Some(filter) = &attachment.filter else { return true };
        let nodes = match (&frame.here, stage) {
            (None, _) => None,
            (Some(_), Some(stage)) => self.decide(filter, frame, stage),
            (Some(_), None) => self.eval(filter, frame),
        };
        matches!(nodes, Some(Value::Nodes(nodes)) if !nodes.is_empty())
    }

    /// Returns whether the condition of an attachment holds for any node of the cluster.
    pub(super) fn holds_somewhere(&mut self, attachment: &Attachment) -> bool {
        self.cluster.inventory.nodes.keys().any(|node| {
            let frame = self.frame_of(attachment, Some(node), None, &Frame::default());
            self.holds_for_node(attachment, &frame, None)
        })
    }

    /// Returns the frame inside a point, with the values of its attachments.
    pub(super) fn frame_at(&self, matches: &AttachmentMatches<'p>, outer: &Frame) -> Frame {
        let mut frame = outer.clone();
        for found in &matches.all {
            frame.settings = self.changed_settings(&frame, found.values.clone());
            frame.later.retain(|(slot, _)| found.values.iter().all(|(id, _)| *slot != FIRST_SETTING + id));
            frame.sources.extend(&found.sources);
        }
        frame
    }

    /// Adds the approvals and the window of the attachments to the gate of their point. `place` has their policies.
    pub(super) fn attach_gates(
        &mut self,
        matches: &AttachmentMatches<'p>,
        gate: Gate,
        place: &ExpansionPlace<'p>,
        around: ScopeId,
    ) {
        for AttachmentMatch { attachment, frame, .. } in &matches.all {
            self.ask(&attachment.policy, frame, gate);
            self.hold_own(gate, &attachment.policy, &place.policies, around, attachment.span);
        }
    }

    /// Adds the `before` blocks. The steps of the point must follow.
    pub(super) fn attach_before(&mut self, matches: &mut AttachmentMatches<'p>, place: &ExpansionPlace<'p>) {
        matches.first_attached = self.plan.steps.len() as u32;
        for found in &mut matches.all {
            found.before = self.attach(found, &found.attachment.before, false, place);
        }
        matches.first_step = self.plan.steps.len() as u32;
    }

    /// Adds the `after` blocks, in reverse order. `result` is that of the point.
    pub(super) fn attach_after(
        &mut self,
        matches: AttachmentMatches<'p>,
        place: &ExpansionPlace<'p>,
        result: Option<&Expr>,
    ) {
        self.attach_after_with(matches, place, result, |_| {});
    }

    /// Adds the `after` blocks of a point in reverse order, and calls `recover`, which adds the wait of a lane for its
    /// workloads. The `after` of an outage can be what they need, so it comes before this wait. That of a canary
    /// tests them, so it comes last.
    pub(super) fn attach_after_with(
        &mut self,
        matches: AttachmentMatches<'p>,
        place: &ExpansionPlace<'p>,
        result: Option<&Expr>,
        recover: impl FnOnce(&mut Self),
    ) {
        if matches.is_empty() {
            return recover(self);
        }
        let point = matches.first_step..self.plan.steps.len() as u32;
        let (of_canary, others): (Vec<_>, Vec<_>) = matches
            .all
            .into_iter()
            .rev()
            .partition(|found| found.attachment.point == AttachmentPoint::Canary);

        for found in others {
            self.attach_one_after(found, &point, place, result);
        }
        recover(self);
        for found in of_canary {
            self.attach_one_after(found, &point, place, result);
        }

        // Close the lines of the attachments. An `approve` has an effect only if a step follows it.
        let has_step_after_approval =
            self.plan.steps.len() as u32 > matches.first_attached && !matches.has_only_canaries;
        self.effects.end(matches.first_line, !point.is_empty(), has_step_after_approval);
    }

    fn attach_one_after(
        &mut self,
        mut found: AttachmentMatch<'p>,
        point: &Range<u32>,
        place: &ExpansionPlace<'p>,
        result: Option<&Expr>,
    ) {
        if let Some(result) = result {
            found.frame.bind(Attachment::RESULT, result.clone());
        }
        let attachment = found.attachment;
        let after = self.attach(&mut found, &attachment.after, true, place);
        for at in found.before.into_iter().chain(after) {
            self.plan.attached[at].point = point.clone();
        }
    }

    /// Adds each `after` that an earlier run can have left unfinished: those of a `node`, or else those of points
    /// without one. Such a block runs only if the cluster still has the record of its attachment.
    pub(super) fn attach_unfinished(
        &mut self,
        node: Option<&str>,
        place: &ExpansionPlace<'p>,
        outer: &Frame,
    ) {
        let program = self.program;
        for (index, attachment) in program.attachments.iter().enumerate().rev() {
            if outer.has_no_points || !self.can_finish(attachment, node) {
                continue;
            }
            let frame = self.frame_of(attachment, node, Some(place.stage), outer);
            if !self.holds_for_node(attachment, &frame, Some(place.stage)) {
                continue;
            }

            // This counts as a match, so that the plan does not show the attachment as unused.
            self.plan.attachments[index].points += 1;
            self.plan.attachments[index].matches += 1;
            let mut found = AttachmentMatch::new(index, attachment, frame);
            let is_after = true;
            if let Some(at) = self.attach(&mut found, &attachment.after, is_after, place) {
                let block = &mut self.plan.attached[at];
                block.is_of_earlier_run = true;
                // The record alone decides whether it runs, and not whether the node is a canary of this run.
                block.is_for_canary = false;
            }
        }
    }

    /// Returns whether this playbook can run the `after` of an attachment for an earlier run, at a node or without one.
    fn can_finish(&self, attachment: &'p Attachment, node: Option<&str>) -> bool {
        // The record of `at stage` belongs to a stage of the other playbook.
        let fits =
            attachment.point.has_node() == node.is_some() && attachment.point != AttachmentPoint::Stage(None);
        fits && self.record_of(attachment).is_some() && attachment.can_end_alone()
    }

    /// Returns the name under which the cluster records an attachment. Plain hosts have no place for it.
    fn record_of(&self, attachment: &'p Attachment) -> Option<&'p str> {
        attachment.record.as_deref().filter(|_| !self.cluster.inventory.cluster.is_empty())
    }

    /// Adds the steps of an attached block, and those that write and remove its record in the cluster. The record lasts
    /// from the first change of `before` to the end of `after`, so it shows a later run that the `after` is missing.
    fn recorded_block(
        &mut self,
        found: &mut AttachmentMatch<'p>,
        block: &'p Block,
        is_after: bool,
        place: &ExpansionPlace<'p>,
    ) {
        let program = self.program;
        let (Some(records), Some(_)) = (&program.records, self.record_of(found.attachment)) else {
            return self.block(block, place, &mut found.frame);
        };
        if is_after {
            self.block(block, place, &mut found.frame);
            return self.record_step(&records.end, found, place);
        }

        // The checks at the start of `before` change nothing, so they run before the record is written.
        let checks = block.0.iter().take_while(|stmt| !program.can_change(stmt)).count();
        self.statements(&block.0[..checks], place, &mut found.frame);
        let begin = self.plan.steps.len();
        self.record_step(&records.begin, found, place);
        self.statements(&block.0[checks..], place, &mut found.frame);

        // If a rollback leaves a change of `before` in place, the `after` is still missing, so the record must stay.
        let stays = |step: &Step| step.can_change() && matches!(step.undo, Undo::Nothing | Undo::OneWay(_));
        if let Some((begin, changes)) = self.plan.steps[begin..].split_first_mut()
            && changes.iter().any(stays)
        {
            begin.undo = Undo::Nothing;
            found.has_lasting_change = true;
        }
    }

    fn record_step(
        &mut self,
        call: &'p program::Step,
        found: &AttachmentMatch<'p>,
        place: &ExpansionPlace<'p>,
    ) {
        let Attachment { record, point, span, .. } = found.attachment;
        let mut name = record.clone().unwrap_or_default();
        if *point == AttachmentPoint::Stage(None) {
            name = format!("{name} {}", self.plan.scope(place.stage).key);
        }
        let subject = found.frame.here.clone().filter(|_| point.has_node()).map_or(Value::None, Value::Text);
        let mut frame = Frame {
            locals: vec![Value::Text(name), subject],
            later: Vec::new(),
            missing: Default::default(),
            ..found.frame.clone()
        };

        // The policies around the point are meant for the user's steps.
        let place = ExpansionPlace { policies: Policies::default(), line: Some(*span), ..place.clone() };
        let first = self.plan.steps.len();
        self.call(call, &place, &mut frame);
        for step in &mut self.plan.steps[first..] {
            // Its node and its attachment are those of its block.
            step.text.clone_from(&step.action);
            if found.has_lasting_change {
                step.undo = Undo::Nothing;
            }
        }
    }

    /// Adds a block in a new scope. Returns its index in [`Plan::attached`], unless it is empty.
    fn attach(
        &mut self,
        found: &mut AttachmentMatch<'p>,
        block: &'p Block,
        is_after: bool,
        place: &ExpansionPlace<'p>,
    ) -> Option<usize> {
        if block.0.is_empty() {
            return None;
        }

        let Attachment { name, place: line, point, .. } = found.attachment;
        let side = if is_after { "after" } else { "before" };
        let is_for_canary = *point == AttachmentPoint::Canary;
        let title = format!("{side}, from {line}{}", if is_for_canary { ", only on a canary" } else { "" });
        // The name of the file is part of the keys, so the keys of the other steps stay the same.
        let inner = place.of_attachment(name);
        let key = self.key_in(&inner, side);
        let scope = self.scope(ScopeKind::Task(title), key, Some(place.scope));

        // `point` stays empty until `attach_one_after` knows the steps of the point.
        let stage = &self.plan.scope(place.stage).key;
        self.plan.attached.push(AttachedBlock {
            attachment: found.index,
            scope,
            is_after,
            before: found.before.map(|before| self.plan.attached[before].scope),
            point: 0..0,
            subject: found.frame.here.clone().unwrap_or_else(|| format!("stage {stage}")),
            is_for_canary,
            is_of_earlier_run: false,
        });
        self.recorded_block(found, block, is_after, &ExpansionPlace { scope, ..inner });
        Some(self.plan.attached.len() - 1)
    }
}
