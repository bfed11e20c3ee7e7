//! Writes to the terminal and reads from it: results, messages, questions and the live view.

pub(crate) mod console;
mod held_waits;
mod live_view;
mod notices;
pub(crate) mod pager;
pub(crate) mod questions;
mod waiting;

pub(crate) use self::console::Console;
