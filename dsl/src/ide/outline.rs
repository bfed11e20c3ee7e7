//! The outline of a file: its parameters, stages and tasks, and the loops in them.

use super::Analysis;
use crate::ast::{Block, Item, Stmt, TaskBody};
use crate::span::Span;

/// An entry of the outline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutlineItem {
    /// The name to show.
    pub name: String,
    /// The kind of the entry.
    pub kind: OutlineKind,
    /// The span of the whole construct.
    pub span: Span,
    /// The span of the name.
    pub name_span: Span,
    /// The entries inside this one.
    pub children: Vec<OutlineItem>,
}

/// The kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutlineKind {
    /// The playbook with its title.
    Playbook,
    /// A parameter.
    Param,
    /// A stage.
    Stage,
    /// A task.
    Task,
    /// A loop.
    Each,
    /// A handler or an attachment.
    Handler,
    /// A test.
    Test,
}

impl Analysis {
    /// Returns the outline of the file in source order.
    pub fn outline(&self) -> Vec<OutlineItem> {
        self.model.tree.items.iter().filter_map(|item| self.outline_item(item)).collect()
    }

    fn outline_item(&self, item: &Item) -> Option<OutlineItem> {
        let (kind, name_span, end, block) = match item {
            Item::Playbook { title, span, .. } => (OutlineKind::Playbook, title.span, *span, None),
            Item::Param(param) => (OutlineKind::Param, param.name, param.span, None),
            Item::Let(value) => (OutlineKind::Param, value.name, value.span, None),
            Item::Stage { name, block, .. } => (OutlineKind::Stage, *name, block.span, Some(block)),
            Item::Task(task) => {
                let (end, block) = match &task.body {
                    TaskBody::Block(block) => (block.span, Some(block)),
                    TaskBody::Script(span) => (*span, None),
                    TaskBody::Native => (task.name(), None),
                };
                (OutlineKind::Task, task.name(), end, block)
            }
            Item::On { event, block } => (OutlineKind::Handler, *event, block.span, None),
            Item::Test(test) => (OutlineKind::Test, test.name.span, test.block.span, Some(&test.block)),
            Item::Base(path) => (OutlineKind::Playbook, *path, *path, None),
            Item::At(at) => (OutlineKind::Handler, at.point, at.block.span, Some(&at.block)),
            Item::Use(_) | Item::Set(_) | Item::Hosts(_) | Item::Broken { .. } => return None,
        };
        let name = self.model.sources.slice(name_span).trim_matches('"');
        let name = match item {
            Item::On { .. } => format!("on {name}"),
            Item::At(_) => format!("at {name}"),
            _ => name.to_string(),
        };
        let children = block.map(|block| self.loops(block)).unwrap_or_default();
        Some(OutlineItem { name, kind, span: name_span.to(end), name_span, children })
    }

    fn loops(&self, block: &Block) -> Vec<OutlineItem> {
        let mut found = Vec::new();
        for stmt in &block.stmts {
            let inner = stmt.blocks().into_iter().flat_map(|block| self.loops(block));
            let Stmt::Each(each) = stmt else {
                found.extend(inner);
                continue;
            };
            let head = self.model.sources.slice(each.span);
            found.push(OutlineItem {
                name: head.split_whitespace().collect::<Vec<_>>().join(" "),
                kind: OutlineKind::Each,
                span: each.span.to(each.block.span),
                name_span: each.span,
                children: inner.collect(),
            });
        }
        found
    }
}
