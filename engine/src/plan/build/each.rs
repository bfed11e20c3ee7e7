//! Expands an `each` into its lanes, with their order, batches and canaries.

use std::cmp::Ordering;

use dsl::code;
use dsl::eval::ClusterFacts;
use dsl::law::Law;
use dsl::program::{
    AttachmentPoint, BuiltInNodeSet, Each, Expr, ExprKind, FIRST_WORKERS, Func, OrderKey, Param, ParamRole,
};
use dsl::span::Span;
use dsl::value::{Batch, BatchSize, Value};

use super::attach::{AttachmentMatches, OutageScopes};
use super::expand::ExpansionPlace;
use super::policies::Policies;
use super::pool_limits::OwnPace;
use super::{Frame, PlanDraft, plan_error};
use crate::inventory::Node;
use crate::plan::{Gate, Lanes, PlanNote, ScopeId, ScopeKind, WrappedLane, service};

impl<'p> PlanDraft<'p> {
    /// Expands an `each` with its attachments.
    pub(super) fn each(&mut self, each: &'p Each, place: &ExpansionPlace<'p>, frame: &Frame) {
        let key = self.key_in(place, "each");
        let is_point = |outages: &OutageScopes, point: &AttachmentPoint| outages.is_each(point, &key);
        let mut matches = self.matches(&is_point, None, Some(place.stage), frame);
        let place = self.around_point(&matches, place);
        self.attach_before(&mut matches, &place);
        let inner = self.frame_at(&matches, frame);
        self.each_point(each, key, &place, &inner, &mut matches);
        self.attach_after(matches, &place, None);
    }

    /// Expands an `each` into its scope and its lanes, without the steps that are attached to the `each` itself.
    fn each_point(
        &mut self,
        each: &'p Each,
        key: String,
        place: &ExpansionPlace<'p>,
        frame: &Frame,
        matches: &mut AttachmentMatches<'p>,
    ) {
        let Some(mut elements) = self.elements_of(each, place.stage, frame) else { return };
        // Leave out the nodes that are not chosen. Inside the lane of a node, all steps belong to this node, so nothing is left out.
        let is_in_node_lane = self.has_begun(place.scope);
        if !is_in_node_lane {
            elements.retain(|element| self.is_chosen(element));
        }
        if each.canary.is_some() {
            self.put_first_workers_first(&mut elements, frame);
        }
        let barriers = self.sort(&mut elements, &each.order);

        // Decide how many lanes run at a time, and add the scope around them.
        let place = place.clone().with(&each.policy).with_attached(matches);
        let one_by_one = self.goes_one_by_one(each, &elements, &place.policies);
        let Some(batch) = self.batch(each, frame, one_by_one) else { return };
        let Some(lanes) = self.lanes(each, &elements, &batch, one_by_one, frame) else { return };
        matches.has_only_canaries = lanes.canary >= elements.len();
        let first_step = self.plan.steps.len();
        let canaries = if each.canary.is_some() { Some(lanes.canary) } else { None };
        let has_canaries = lanes.canary > 0;
        let at_once = lanes.batches.iter().copied().fold(1, usize::max);
        let scope = self.scope(ScopeKind::Each(lanes), key, Some(place.scope));
        if elements.is_empty() && each.canary.is_some() {
            self.empty_canary_loops.push(scope);
        }
        if matches!(each.over.kind, ExprKind::Call(Func::Hops, _)) {
            self.hop_loops.push(scope);
        }
        if !one_by_one && matches!(batch[..], [BatchSize::Share(_)]) && self.takes_batch_setting(each) {
            self.plan.eaches_with_batch_setting.push(scope);
        }

        // Add one lane for each element.
        let mut lane_ids = Vec::with_capacity(elements.len());
        let mut questions = Vec::new();
        let mut own_pace = OwnPace::default();
        for element in elements {
            let (lane_place, lane_matches) = self.add_lane(&element, scope, has_canaries, &place, frame);
            let lane = lane_place.scope;
            lane_ids.push(lane);

            // A lane waits for its maintenance window, but kup always completes a node that it has started.
            if is_in_node_lane {
                self.hold_own(Gate::Scope(lane), &each.policy, &lane_place.policies, place.scope, each.span);
            } else {
                self.hold(Gate::Scope(lane), &lane_place.policies);
            }

            // An attachment can give this lane its own batch, or make it a canary.
            let mut lane_frame = self.frame_at(&lane_matches, frame);
            if let Some(attachment) = each.batch.as_ref().and_then(|batch| lane_matches.last_that_sets(batch))
                && !one_by_one
                && let Some(sizes) = self.batch(each, &lane_frame, false)
            {
                own_pace.add_batch(lane, attachment, sizes);
            } else if let Some(attachment) = self.apply_batch_limits(&lane_matches, at_once)
                && !one_by_one
            {
                own_pace.add_batch(lane, attachment, vec![BatchSize::Count(1)]);
            }
            for attachment in lane_matches.of_canary() {
                own_pace.add_canary(lane, attachment);
            }

            // Add the approval, the question and the steps of the lane.
            self.enter_lane(each, element, &mut lane_frame);
            lane_frame.set_missing(each.slot, self.missing_value(&each.over, frame));
            match canaries {
                None => self.ask(&each.policy, &lane_frame, Gate::Scope(lane)),
                // The approval is requested once, with the values of the first lane after the canaries.
                Some(n) if n + 1 == lane_ids.len() => self.ask(&each.policy, &lane_frame, Gate::Scope(scope)),
                Some(_) => {}
            }
            if let Some(call) = &each.asks {
                questions.extend(self.question(call, &lane_frame));
            }
            self.attach_gates(&lane_matches, Gate::Scope(lane), &lane_place, place.scope);
            self.lane_steps(each, lane_matches, &lane_place, &mut lane_frame, is_in_node_lane);
        }

        // Complete the `each`: the approvals and windows of its attachments, and its lanes.
        self.attach_gates(matches, Gate::Scope(scope), &place, place.scope);
        if let ScopeKind::Each(lanes) = &mut self.plan.scopes[scope.0 as usize].kind {
            lanes.lanes = lane_ids;
            lanes.questions = questions;
        }

        // The order needs limits only if the lanes take nodes out of service.
        let takes_nodes_out =
            self.plan.steps[first_step..].iter().any(|step| service::taken_out(step).is_some());
        if takes_nodes_out {
            self.limit_order(scope, &batch, &barriers, own_pace, &place.policies);
        }
    }

    /// Returns whether an `each` has `batch=batch`, in a playbook that takes its `failures` from the setting.
    fn takes_batch_setting(&self, each: &Each) -> bool {
        let is_budget = |param: &Param| param.is_setting && param.role == Some(ParamRole::Failures);
        let Some(ExprKind::Param(id)) = each.batch.as_ref().map(|batch| &batch.kind) else { return false };
        self.program.param(*id).name == "batch" && self.program.params.iter().any(is_budget)
    }

    /// Evaluates the set or list of an `each`. Notes an empty set, and nodes without a group.
    fn elements_of(&mut self, each: &'p Each, stage: ScopeId, frame: &Frame) -> Option<Vec<Value>> {
        let over = self.decide(&each.over, frame, stage)?;
        if over == Value::None {
            let hint = "put the loop inside `if LIST != none { ... }`";
            let message = "the list of this `each` has no value".to_string();
            self.find(plan_error(code::K0610, Some(each.over.span), message, "is `none`", &[hint]));
            return None;
        }

        let elements = elements(over);
        if elements.is_empty() && each.over.has_reading() {
            self.note(each.over.span, PlanNote::NothingRead);
        }
        if elements.is_empty() {
            // The default of a parameter can also contain a condition.
            let default = match &each.over.kind {
                ExprKind::Param(id) => self.program.param(*id).default.as_ref(),
                _ => None,
            };
            self.note_unmatched(default.unwrap_or(&each.over), each.over.span, frame);
        }
        self.note_ungrouped(each, &elements);
        Some(elements)
    }

    /// Adds the steps of a lane, with the attached ones. `has_begun` is true inside the lane of a node.
    fn lane_steps(
        &mut self,
        each: &'p Each,
        mut matches: AttachmentMatches<'p>,
        place: &ExpansionPlace<'p>,
        frame: &mut Frame,
        has_begun: bool,
    ) {
        let first = self.plan.steps.len();
        self.attach_before(&mut matches, place);
        self.lane_body(each, place, frame);
        self.attach_after_with(matches, place, None, |draft| {
            // An `each` inside the lane of a node does not end the work on this node.
            if !has_begun {
                draft.await_recoveries(Some(first), place, frame, each.span);
            }
        });
    }

    /// Adds the steps that the playbook writes in a lane, and notes which come from its `before` and `after`.
    fn lane_body(&mut self, each: &'p Each, place: &ExpansionPlace<'p>, frame: &mut Frame) {
        let (before, rest) = each.body.0.split_at(each.before);
        let (body, after) = rest.split_at(rest.len() - each.after);
        let [before, body, after] = [before, body, after].map(|stmts| {
            let first = self.plan.steps.len();
            self.statements(stmts, place, frame);
            first..self.plan.steps.len()
        });

        let around: Vec<usize> = before.chain(after).collect();
        if !around.is_empty() {
            self.plan.wrapped_lanes.push(WrappedLane { around, body });
        }
    }

    /// Adds the scope of a lane to an `each`. Returns the place in it, and the attachments that match it.
    fn add_lane(
        &mut self,
        element: &Value,
        each: ScopeId,
        has_canaries: bool,
        place: &ExpansionPlace<'p>,
        frame: &Frame,
    ) -> (ExpansionPlace<'p>, AttachmentMatches<'p>) {
        let is_node = matches!(element, Value::Node(_));
        let of = lane_name(element);
        let key = self.key_in(place, &of);
        let is_point =
            |outages: &OutageScopes, point: &AttachmentPoint| outages.is_lane(point, &key, has_canaries);
        let of_lane = self.matches(&is_point, Some(&of), Some(place.stage), frame);
        let lane = self.scope(ScopeKind::Lane { of, is_node }, key, Some(each));
        let in_lane =
            ExpansionPlace { scope: lane, prefix: lane, file: None, ..place.clone() }.with_attached(&of_lane);
        (in_lane, of_lane)
    }

    /// Returns whether an element gets a lane. A group does if it contains a chosen node.
    fn is_chosen(&self, element: &Value) -> bool {
        let inventory = self.cluster.inventory;
        match (element, element.get("nodes")) {
            (Value::Node(name), _) => inventory.is_chosen(name),
            (_, Some(Value::Nodes(names))) => names.iter().any(|name| inventory.is_chosen(name)),
            _ => true,
        }
    }

    /// Notes an empty set if it has a condition that no node matches. Several lanes and calls note it only once.
    pub(super) fn note_unmatched(&mut self, set: &Expr, written: Span, frame: &Frame) {
        let mut conditions = Vec::new();
        set.any(&mut |part| {
            conditions.extend(matches!(part.kind, ExprKind::Where(..)).then_some(part));
            false
        });
        let matches_none = |set: &&Expr| self.eval_in(set, frame) == Ok(Value::Nodes(Vec::new()));
        if conditions.iter().any(matches_none) && !self.plan.unmatched.contains(&written) {
            self.plan.unmatched.push(written);
        }
    }

    /// Notes the nodes that have no value for the fact by which a set is grouped.
    fn note_ungrouped(&mut self, each: &Each, groups: &[Value]) {
        let has_no_name = |group: &&Value| group.get("name") == Some(&Value::Text(String::new()));
        if each.over.any(&mut |part| matches!(part.kind, ExprKind::Call(Func::Zones | Func::Groups, _)))
            && let Some(Value::Nodes(nodes)) =
                groups.iter().find(has_no_name).and_then(|group| group.get("nodes"))
        {
            self.note(each.over.span, PlanNote::Ungrouped(nodes.clone()));
        }
    }

    /// Notes something about a part of the playbook, once for all lanes and calls that use it.
    pub(super) fn note(&mut self, part: Span, note: PlanNote) {
        let note = (part, note);
        if !self.plan.notes.contains(&note) {
            self.plan.notes.push(note);
        }
    }

    /// Returns the batch sizes of an `each` as they are written. If they are `ignored`, no `set` has an effect through them.
    fn batch(&mut self, each: &Each, frame: &Frame, ignored: bool) -> Option<Vec<BatchSize>> {
        let Some(written) = &each.batch else { return Some(Vec::new()) };
        let value = if ignored { self.eval_unused(written, frame) } else { self.eval(written, frame) };
        Some(match value? {
            Value::Batch(Batch(sizes)) => sizes,
            Value::Number(n) => vec![BatchSize::Count(u32::try_from(n).unwrap_or(1))],
            Value::Share(share) => vec![BatchSize::Share(share)],
            _ => Vec::new(),
        })
    }

    /// Returns whether the lanes run one at a time whatever `batch` says, because servers are among them.
    fn goes_one_by_one(&self, each: &Each, elements: &[Value], policies: &Policies<'p>) -> bool {
        // The hosts of an external etcd lose their quorum in the same way.
        let is_control_plane = |value: &Value| self.node(value).is_some_and(|node| !node.is_worker());
        // kup does not know which files the control plane reads, so even `write file` may interrupt it.
        (self.has_only_servers(each, elements) || elements.iter().any(is_control_plane))
            && !policies.allow(Law::OneControlPlaneAtATime)
    }

    fn has_only_servers(&self, each: &Each, elements: &[Value]) -> bool {
        // Workers can also be members of etcd. If a set does not say this, a law reports it.
        let names_etcd = each.over.any(&mut |part| part.kind == ExprKind::Set(BuiltInNodeSet::Etcd));
        let is_server = |node: &Node| !node.is_worker() || (names_etcd && node.etcd);
        !elements.is_empty() && elements.iter().all(|value| self.node(value).is_some_and(is_server))
    }

    fn node(&self, value: &Value) -> Option<&'p Node> {
        if let Value::Node(name) = value { self.cluster.inventory.nodes.get(name) } else { None }
    }

    /// Returns how the lanes of an `each` run: their batch sizes, the number of canaries, and the soak after them.
    fn lanes(
        &mut self,
        each: &'p Each,
        elements: &[Value],
        batch: &[BatchSize],
        one_by_one: bool,
        frame: &Frame,
    ) -> Option<Lanes> {
        let total = elements.len();
        let canary = self.eval_or_none(each.canary.as_ref(), frame)?;
        let soak = self.eval_or_none(each.soak.as_ref(), frame)?;
        let canary = match canary {
            Value::Number(n) => usize::try_from(n).unwrap_or(0),
            Value::Share(share) => BatchSize::Share(share).of(total),
            _ => 0,
        };
        let soak = if let Value::Duration(ms) = soak { ms } else { 0 };

        // Servers go one by one. The plan notes this if it overrides the `batch` of workers in the same set.
        let mut batches: Vec<usize> = batch.iter().map(|size| size.of(total)).collect();
        if one_by_one && batches.iter().any(|size| *size > 1) && !self.has_only_servers(each, elements) {
            self.note(each.over.span, PlanNote::OneAtATime);
        }
        if one_by_one || batches.is_empty() {
            batches = vec![1];
        }

        // Note if all lanes are canaries. A single one needs no note: many playbooks use one canary, even with one node.
        // A list that was read can be shorter than its author expects.
        let is_notable = canary > 1 || each.over.has_reading();
        if is_notable && canary >= total && total > 0 && self.cluster.inventory.only.is_empty() {
            self.note(each.over.span, PlanNote::OnlyCanaries);
        }
        Some(Lanes { batches, canary: canary.min(total), soak, ..Lanes::default() })
    }

    /// Evaluates an expression that the playbook can leave out. Returns `None` only after an error.
    fn eval_or_none(&mut self, expr: Option<&Expr>, frame: &Frame) -> Option<Value> {
        match expr {
            Some(expr) => self.eval(expr, frame),
            None => Some(Value::None),
        }
    }

    /// Moves the nodes of `first_workers` before the others, but never before a control plane node.
    fn put_first_workers_first(&self, elements: &mut [Value], frame: &Frame) {
        let setting =
            self.program.params.iter().find(|param| param.is_shipped && param.name == FIRST_WORKERS);
        let Some(setting) = setting else { return };
        let first = self::elements(self.settings(frame)[setting.id as usize].clone());
        let last_server =
            elements.iter().rposition(|value| self.node(value).is_some_and(|node| node.control_plane));
        let workers = &mut elements[last_server.map_or(0, |at| at + 1)..];
        workers.sort_by_key(|worker| first.iter().position(|named| named == worker).unwrap_or(first.len()));
    }

    /// Sorts nodes by facts. Equal nodes stay in the order of the set. Returns the places of the nodes that differ from the one before.
    fn sort(&self, elements: &mut Vec<Value>, keys: &[OrderKey]) -> Vec<usize> {
        if keys.is_empty() {
            return Vec::new();
        }
        let facts = |element: &Value| -> Vec<Option<Value>> {
            let fact = |key: &OrderKey| match element {
                Value::Node(name) => self.cluster.fact(name, &key.fact),
                other => other.get(&key.fact).cloned(),
            };
            keys.iter().map(fact).collect()
        };
        let mut keyed: Vec<(Vec<Option<Value>>, Value)> =
            std::mem::take(elements).into_iter().map(|element| (facts(&element), element)).collect();
        let order = |a: &[Option<Value>], b: &[Option<Value>]| {
            let pairs = keys.iter().zip(a.iter().zip(b));
            let by = pairs.map(|(key, (a, b))| if key.last { has(a).cmp(&has(b)) } else { compare(a, b) });
            by.fold(Ordering::Equal, Ordering::then)
        };
        keyed.sort_by(|(a, _), (b, _)| order(a, b));
        let places = (1..keyed.len()).filter(|at| order(&keyed[at - 1].0, &keyed[*at].0).is_ne()).collect();
        elements.extend(keyed.into_iter().map(|(_, element)| element));
        places
    }
}

/// Returns the elements that an `each` iterates over.
pub(super) fn elements(over: Value) -> Vec<Value> {
    match over {
        Value::Nodes(names) => names.into_iter().map(Value::Node).collect(),
        Value::List(values) => values,
        other => vec![other],
    }
}

/// Returns the name of an element's lane. A record is named by its `name` or `version`.
fn lane_name(element: &Value) -> String {
    let name = ["name", "version"].into_iter().find_map(|field| element.get(field));
    match name.map(Value::to_string).as_deref() {
        Some("") => "none".to_string(),
        Some(name) => name.to_string(),
        None => element.to_string(),
    }
}

/// Returns whether a node has a fact at all, such as a GPU, a zone or a pool.
fn has(fact: &Option<Value>) -> bool {
    match fact {
        None | Some(Value::None) => false,
        Some(Value::Bool(b)) => *b,
        Some(Value::Number(n)) => *n != 0,
        Some(Value::Text(text)) => !text.is_empty(),
        Some(Value::List(items)) => !items.is_empty(),
        Some(_) => true,
    }
}

/// Compares two values of the same fact. Unknown values come last.
fn compare(a: &Option<Value>, b: &Option<Value>) -> Ordering {
    match (a, b) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Greater,
        (Some(_), None) => Ordering::Less,
        (Some(Value::Number(a)), Some(Value::Number(b))) => a.cmp(b),
        (Some(Value::Bool(a)), Some(Value::Bool(b))) => a.cmp(b),
        (Some(Value::Version(a)), Some(Value::Version(b))) => a.cmp(b),
        (Some(a), Some(b)) => a.to_string().cmp(&b.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use dsl::source::{LoadError, Loader};
    use dsl::value::Value;
    use indexmap::IndexMap;

    use crate::inventory::{Inventory, Node};
    use crate::plan::tests::playbook::Folders;
    use crate::plan::{Plan, PlanNote, ScopeKind, build};

    struct Book(String);

    impl Loader for Book {
        fn load(&self, path: &str) -> Result<String, LoadError> {
            if path == "book.kup" { Ok(self.0.clone()) } else { Folders.load(path) }
        }
    }

    /// Makes the plan of some steps for three workers. The last one has no zone.
    fn plan(steps: &str) -> Plan {
        let text = format!(
            "playbook \"p\"\nstage s {{\n{steps}\nrun command \"x\" on=local\n}}\n\
             task cordon all (which: nodes) {{ each node in which {{ cordon }} }}\n\
             task leads (node: node) {{ let role = read command \"role\" on=node\n gives role == \"leader\" }}\n"
        );
        let checked = dsl::check("book.kup", &Book(text), &["std/node", "std/run"]);
        let program = checked.program.unwrap_or_else(|| panic!("{:#?}", checked.diagnostics));
        let node = |(name, zone): (&str, &str)| {
            let zone = ("topology.kubernetes.io/zone".to_string(), zone.to_string());
            let labels: IndexMap<String, String> =
                [zone].into_iter().filter(|(_, zone)| !zone.is_empty()).collect();
            (name.to_string(), Node { name: name.to_string(), labels, ..Node::default() })
        };
        let nodes = [("w1", "a"), ("w2", "b"), ("w3", "")].map(node).into_iter().collect();
        build(&program, &Inventory { nodes, ..Inventory::default() }, &[]).expect("a plan")
    }

    #[test]
    fn nodes_without_the_fact_of_their_group_are_noted() {
        let plan = plan("each zone in zones(workers) { each node in zone.nodes { cordon } }");
        let groups = plan.scopes.iter().filter_map(|scope| match &scope.kind {
            ScopeKind::Lane { of, is_node: false } => Some(of.as_str()),
            _ => None,
        });
        assert_eq!(groups.collect::<Vec<_>>(), ["a", "b", "none"]);
        let notes: Vec<&PlanNote> = plan.notes.iter().map(|(_, note)| note).collect();
        assert_eq!(notes, [&PlanNote::Ungrouped(vec!["w3".to_string()])]);
    }

    #[test]
    fn an_order_by_a_task_becomes_a_question_for_each_lane() {
        let plan = plan("each node in workers order by leads(node) last { cordon }");
        let mut scopes = plan.scope_ids();
        let lane = scopes.find(|id| plan.scope(*id).key == "s/w2").expect("the lane of w2");
        let question = plan.question(lane).expect("a question");
        assert_eq!((question.steps.len(), question.steps[0].node.as_deref()), (1, Some("w2")));
        let answer = |role: &str| question.answer(vec![Value::Text(role.to_string())]);
        assert_eq!((answer("leader"), answer("replica")), (Ok(Value::Bool(true)), Ok(Value::Bool(false))));
    }

    #[test]
    fn a_condition_that_no_node_matches_is_noted_also_within_a_set_and_an_argument() {
        for (steps, unmatched) in [
            ("each node in workers where zone == \"c\" { cordon }", 1),
            ("each zone in zones(workers where zone == \"c\") { run command \"${zone.name}\" on=local }", 1),
            ("cordon all which=workers where zone == \"c\"", 1),
            ("cordon all which=workers where zone == \"a\"", 0),
            // The condition matches one node, which `rest` leaves out.
            ("each node in rest(workers where zone == \"a\") { cordon }", 0),
        ] {
            assert_eq!(plan(steps).unmatched.len(), unmatched, "{steps}");
        }
    }
}
