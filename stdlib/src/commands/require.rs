//! `require`: a condition of the author.

use engine::problem::{Failure, Note};
use runtime::action::Context;

use crate::args;
use crate::host::failure;
use crate::verb::Result;

pub(super) async fn check(cx: &Context) -> Result<Note> {
    if args::is_true(cx, "condition") {
        return Ok("the condition is true".into());
    }
    Err(Failure::last(failure::printable(args::text(cx, "message")?)).for_certain())
}
