//! The kup language: parses and checks text, and returns a [`program::Program`]. This crate does no I/O: a
//! loader provides the text, and problems are returned as [`diagnostic::Diagnostic`]s.

mod apply_fixes;
mod ast;
mod check;
pub mod code;
pub mod diagnostic;
pub mod eval;
pub mod explanation;
mod format;
pub mod former_names;
mod given_value;
pub mod ide;
pub mod law;
mod lexer;
mod lint;
pub mod maintenance_window;
mod messages;
pub mod node_command;
pub mod output;
mod parse;
pub mod partial_eval;
pub mod playbook_test;
pub mod printed;
pub mod program;
mod quantity;
mod scope;
mod similar_names;
pub mod source;
pub mod span;
mod synonyms;
pub mod value;
pub mod vocabulary;
pub mod wording;
pub mod written;

pub use apply_fixes::apply_fixes;
pub use check::{CheckedModule, CheckedProgram, check, check_any, check_module};
pub use format::{SyntaxErrors, format};
pub use lint::unattended;
pub use similar_names::nearest;

#[cfg(test)]
mod tests;
