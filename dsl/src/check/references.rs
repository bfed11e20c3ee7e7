//! The meaning of each name in the source. The editor features use it.

use crate::span::Span;
use crate::value::Type;

/// The names that were found so far, and the local variables.
#[derive(Debug, Default)]
pub(crate) struct References {
    /// Whether names are recorded. A long playbook has many, and only the editor features need them.
    pub(super) is_active: bool,
    pub(crate) all: Vec<Reference>,
    /// Task parameters, loop variables and results.
    pub(crate) locals: Vec<LocalVariable>,
    /// The local variable in each slot of the current frame.
    pub(super) slots: Vec<Option<u32>>,
}

/// A name, or all words of a verb, with its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) span: Span,
    pub(crate) meaning: NameMeaning,
}

/// The meaning of a name. The numbers are indexes into the lists of a [`SemanticModel`](super::SemanticModel).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameMeaning {
    /// A task.
    Verb(u32),
    /// A named argument: the task and the parameter.
    Argument(u32, u32),
    /// A parameter of the playbook.
    Param(u32),
    /// A local variable.
    Local(u32),
    /// A stage.
    Stage(u32),
    /// A module.
    Module(u32),
    /// A member of an enumeration.
    Member,
    /// A fact of a node.
    Fact,
    /// A field of a record.
    Field,
    /// A node set such as `workers`.
    Set,
    /// A constant such as `true`, `here` or `local`.
    Constant,
    /// A built-in function.
    Function,
    /// `batch`, `canary`, `soak`
    Option,
    /// The name of a law after `allow`.
    Law,
    /// A type.
    Type,
}

/// A variable that is in scope in a block.
#[derive(Clone, Debug)]
pub(crate) struct LocalVariable {
    pub(crate) name: String,
    pub(crate) ty: Type,
    /// The position of the declaration.
    pub(crate) span: Span,
    /// The part of the text in which the variable is in scope.
    pub(crate) within: Span,
}

impl References {
    /// Records the meaning of a name.
    pub(crate) fn add(&mut self, span: Span, meaning: NameMeaning) {
        if self.is_active {
            self.all.push(Reference { span, meaning });
        }
    }

    /// Records that a name refers to the variable in a slot.
    pub(crate) fn add_local(&mut self, span: Span, slot: u32) {
        if let Some(Some(local)) = self.slots.get(slot as usize).copied() {
            self.add(span, NameMeaning::Local(local));
        }
    }

    /// Records a declaration. From now on, the slot holds this variable.
    pub(crate) fn declare(&mut self, slot: u32, name: &str, ty: &Type, span: Span, within: Span) {
        if !self.is_active {
            return;
        }
        self.assign(slot, Some(self.locals.len() as u32));
        self.add(span, NameMeaning::Local(self.locals.len() as u32));
        self.locals.push(LocalVariable { name: name.to_string(), ty: ty.clone(), span, within });
    }

    /// Records which variable a slot holds.
    pub(super) fn assign(&mut self, slot: u32, local: Option<u32>) {
        let slot = slot as usize;
        if self.slots.len() <= slot {
            self.slots.resize(slot + 1, None);
        }
        self.slots[slot] = local;
    }

    /// Keeps the variable in a slot in scope up to an offset, and returns it.
    pub(super) fn extend_scope(&mut self, slot: u32, end: u32) -> Option<u32> {
        let local = (*self.slots.get(slot as usize)?)?;
        self.locals[local as usize].within.end = end;
        Some(local)
    }
}
