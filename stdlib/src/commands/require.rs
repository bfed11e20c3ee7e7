//! `require`: a condition of the author.

use crate::verb::*;

pub(super) async fn check(cx: &Context) -> Result<Note> {
    if args::is_true(cx, "condition") {
        return Ok("the condition is true".into());
    }
    Err(Failure::last(failure::printable(args::text(cx, "message")?)).for_certain())
}
