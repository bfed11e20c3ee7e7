//! Checks the items of a playbook, and the order of its stages.

use rustc_hash::{FxHashMap, FxHashSet};

use super::block::SurroundingSteps;
use super::cycle::cycles;
use super::expr::ExprFrame;
use super::{Checker, NameMeaning};
use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::messages::{PlaybookProblem, name_list};
use crate::program::{Block, Hook, Policy, Program, Stage, StageId};
use crate::span::Span;

/// The word after `after` for the start of the run, unless a stage has this name.
const START: &str = "start";

impl<'a> Checker<'a> {
    /// Checks the playbook with the hooks and attachments of all files. The tasks and parameters stay with the checker.
    pub(super) fn playbook(&mut self) -> Program {
        let loaded = self.loaded;
        let mut title: Option<String> = None;
        let mut policy = Policy::default();
        let mut stages: Vec<Stage> = Vec::with_capacity(loaded.modules[loaded.playbook].ast.items.len());
        let mut after_names: Vec<Option<&'a [Span]>> = Vec::with_capacity(stages.capacity());
        let mut blocks = Vec::with_capacity(stages.capacity());
        let mut on_failure = None;
        let mut hooks = Vec::new();
        let mut attachments = Vec::new();
        let mut hosts = Vec::new();
        // The `before` and `after` blocks of the playbook itself, and the slots that they need.
        let mut around = SurroundingSteps::default();
        let mut around_slots = 0;

        // The failure handler of an extending playbook replaces that of its base.
        let is_handler =
            |item: &ast::Item| matches!(item, ast::Item::On { event, .. } if self.text(*event) == "failure");
        let with_handler = loaded
            .chain
            .iter()
            .copied()
            .find(|module| loaded.modules[*module].ast.items.iter().any(is_handler));

        for (module, item) in loaded.items() {
            match item {
                // Each file can add attachments, hosts and hooks.
                ast::Item::At(written) => attachments.push(self.attachment(module, written)),
                ast::Item::Hosts(line) => {
                    self.outermost = true;
                    let (of_line, _) = self.policies(&mut ExprFrame::of(module), &[line]);
                    hosts.extend(of_line.hosts);
                    self.outermost = false;
                }
                ast::Item::On { event, block } if self.text(*event) != "failure" => {
                    hooks.extend(self.hook(module, *event, block));
                }
                // Only `on failure` is left.
                ast::Item::On { event, block } => {
                    if Some(module) == with_handler {
                        let handler = self.handler(module, *event, block, false);
                        if on_failure.is_some() {
                            self.duplicate("handler for", *event);
                        }
                        on_failure = on_failure.or(handler);
                    }
                }
                // `declare` has reported the other items that a module cannot have.
                _ if module != loaded.playbook => {}
                ast::Item::Playbook { title: text, block, span } => {
                    if title.is_some() {
                        let keyword = Span { end: span.start + "playbook".len() as u32, ..*span };
                        self.found.push(PlaybookProblem::TwoPlaybooks.at(keyword));
                        continue;
                    }
                    title = Some(self.plain(text, "the title").unwrap_or_default());
                    if let Some(block) = block {
                        self.outermost = true;
                        let mut frame = ExprFrame::of(module);
                        (policy, around) = self.only_policy(&mut frame, block);
                        around_slots = frame.slots;
                        self.outermost = false;
                    }
                }
                ast::Item::Stage { name, after, block } => {
                    stages.push(Stage::new(self.text(*name), *name));
                    blocks.push(block);
                    after_names.push(after.as_deref());
                }
                ast::Item::Use(_)
                | ast::Item::Base(_)
                | ast::Item::Set(_)
                | ast::Item::Param(_)
                | ast::Item::Let(_)
                | ast::Item::Task(_)
                | ast::Item::Broken { .. }
                | ast::Item::Test(_) => {}
            }
        }

        // The order of the stages decides which results each of them can use.
        self.order(&mut stages, &after_names);
        self.stage_bodies(&mut stages, &blocks);
        self.require_title_and_stage(title.as_deref(), &stages);
        let mut hooks = self.hooks_with_stages(hooks, &stages);
        let stages = stages_around(stages, &mut hooks, around, around_slots);

        let title = title.unwrap_or_default();
        let on_failure = on_failure.unwrap_or_default();
        policy.hosts.extend(hosts);
        let brackets = self.brackets.clone();
        Program { title, hooks, stages, on_failure, policy, attachments, brackets, ..Program::default() }
    }

    /// Reports a playbook without a title or without a stage.
    fn require_title_and_stage(&mut self, title: Option<&str>, stages: &[Stage]) {
        let loaded = self.loaded;
        // If a part of the file could not be parsed, it may contain the title or a stage.
        let is_in_playbook = |span: Span| span.file.0 as usize == loaded.playbook;
        let is_broken =
            self.found.iter().any(|d| d.span.is_some_and(is_in_playbook) && d.code.starts_with("K01"));
        let lacks_base = loaded.modules[loaded.playbook].ast.bases().next().is_some();
        match title {
            _ if is_broken || lacks_base => {}
            None if loaded.playbook > 0 => self.not_a_playbook(),
            None => self.found.push(PlaybookProblem::NoPlaybook.of_file()),
            Some(_) if stages.is_empty() => self.found.push(PlaybookProblem::NoStages.of_file()),
            Some(_) => {}
        }
    }

    /// Resolves the name of the stage of each hook that has one.
    fn hooks_with_stages(&mut self, hooks: Vec<(Hook, Option<Span>)>, stages: &[Stage]) -> Vec<Hook> {
        let resolve = |(hook, name): (Hook, Option<Span>)| Hook {
            stage: name.and_then(|name| self.stage_of_hook(name, stages)),
            ..hook
        };
        hooks.into_iter().map(resolve).collect()
    }

    /// Reports that a file is based on a module.
    fn not_a_playbook(&mut self) {
        let loaded = self.loaded;
        let problem = PlaybookProblem::UnknownPlaybook {
            path: &loaded.modules[loaded.playbook].path,
            why: "it is a module",
        };
        let span = loaded.chain.iter().rev().find_map(|module| loaded.modules[*module].ast.bases().next());
        self.found.push(Diagnostic { span, ..problem.of_file() });
    }

    /// Resolves the dependencies of the stages and reports cycles. `after_names` contains the names after the `after` of
    /// each stage.
    fn order(&mut self, stages: &mut [Stage], after_names: &[Option<&'a [Span]>]) {
        let mut ids: FxHashMap<&str, StageId> = FxHashMap::default();
        ids.reserve(stages.len());
        let mut stage_names: Vec<&str> = Vec::with_capacity(stages.len());
        for (i, stage) in stages.iter().enumerate() {
            self.references.add(stage.span, NameMeaning::Stage(i as u32));
            let name = self.text(stage.span);
            if ids.contains_key(name) {
                self.duplicate("stage", stage.span);
            } else {
                ids.insert(name, StageId(i as u32));
                stage_names.push(name);
            }
        }

        for (i, (stage, names)) in stages.iter_mut().zip(after_names).enumerate() {
            if names.is_none() && i > 0 {
                stage.after.push(StageId(i as u32 - 1));
            }
            for span in names.unwrap_or_default() {
                match ids.get(self.text(*span)) {
                    Some(id) => {
                        self.references.add(*span, NameMeaning::Stage(id.0));
                        if !stage.after.contains(id) {
                            stage.after.push(*id);
                        }
                    }
                    None if self.text(*span) == START => {}
                    None => self.unknown_stage(*span, &stage_names),
                }
            }
        }

        join_branches(stages, after_names);
        self.stage_cycle(stages);
    }

    /// Reports an unknown stage, unless its declaration has an error.
    pub(super) fn unknown_stage(&mut self, span: Span, known: &[&str]) {
        let name = self.text(span);
        if !self.broken_names.contains(name) {
            let problem = PlaybookProblem::UnknownStage { name, known: &name_list(known.iter().copied()) };
            self.found.push(problem.at(span).suggest(name, self.compared(known).iter().copied()));
        }
    }

    fn stage_cycle(&mut self, stages: &[Stage]) {
        let earlier = |stage: usize| {
            let Stage { after, span, .. } = &stages[stage];
            after.iter().map(move |before| (before.0 as usize, *span))
        };
        if let Some((cycle, _)) = cycles(stages.len(), earlier).first() {
            let names: Vec<&str> = cycle.iter().rev().map(|stage| stages[*stage].name.as_str()).collect();
            self.found.push(PlaybookProblem::StageCycle(&names.join(" -> ")).at(stages[cycle[0]].span));
        }
    }
}

/// Turns the `before` and `after` blocks of the playbook into separate stages.
fn stages_around(
    mut stages: Vec<Stage>,
    hooks: &mut [Hook],
    around: SurroundingSteps,
    slots: u32,
) -> Vec<Stage> {
    let Some(span) = stages.first().map(|stage| stage.span) else { return stages };
    let stage =
        |name: &str, body: Block, after: Vec<StageId>| Stage { after, body, slots, ..Stage::new(name, span) };
    let results = around.before.iter().flat_map(Block::steps).filter_map(|step| step.result.as_ref());
    let inherited = results.map(|result| (result.slot, result.span)).collect();

    // The new first stage moves each ID by one, and precedes the stages that followed no other.
    if let Some(before) = around.before {
        for later in &mut stages {
            for id in &mut later.after {
                id.0 += 1;
            }
            if later.after.is_empty() {
                later.after.push(StageId(0));
            }
        }
        for id in hooks.iter_mut().filter_map(|hook| hook.stage.as_mut()) {
            id.0 += 1;
        }
        stages.insert(0, stage("before", before, Vec::new()));
    }

    // The new last stage follows the stages that no other follows.
    if let Some(after) = around.after {
        let is_last = |id: &StageId| stages.iter().all(|stage| !stage.after.contains(id));
        let last: Vec<StageId> = (0..stages.len() as u32).map(StageId).filter(is_last).collect();
        stages.push(Stage { inherited, ..stage("after", after, last) });
    }
    stages
}

/// Lets each stage without `after` wait for all stages above it, except for those that wait for it. It follows the stage directly
/// above it already, and gets no edge that another one implies.
fn join_branches(stages: &mut [Stage], after_names: &[Option<&[Span]>]) {
    let looks_down = |(i, stage): (usize, &Stage)| stage.after.iter().any(|id| id.0 as usize > i);
    let has_forward_edges = stages.iter().enumerate().any(looks_down);

    // The stages that the last stage without `after` does not wait for, and that stage itself.
    let mut loose = Vec::new();
    for (i, names) in after_names.iter().enumerate() {
        let own = StageId(i as u32);
        if names.is_none() {
            let mut earlier: Vec<StageId> =
                loose.extract_if(.., |id| !has_forward_edges || !waits_for(stages, *id, own)).collect();
            let implied = earlier.iter().flat_map(|id| &stages[id.0 as usize].after).chain(&stages[i].after);
            let implied: FxHashSet<u32> = implied.map(|id| id.0).collect();
            earlier.retain(|id| !implied.contains(&id.0));
            stages[i].after.extend(earlier);
        }
        loose.push(own);
    }
}

/// Returns whether a stage waits for another one, directly or not.
pub(super) fn waits_for(stages: &[Stage], stage: StageId, other: StageId) -> bool {
    let mut seen = FxHashSet::default();
    let mut next = vec![stage];
    while let Some(id) = next.pop().filter(|_| !seen.contains(&other.0)) {
        next.extend(stages[id.0 as usize].after.iter().filter(|earlier| seen.insert(earlier.0)));
    }
    seen.contains(&other.0)
}
