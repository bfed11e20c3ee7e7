//! `kup plan FILE --downloads`: lists what a run would download, for a cluster without internet.

use operations::{Exit, one_line};
use runtime::download::Download;

use crate::report::downloads::Downloads;
use crate::report::typed_line;
use crate::style::OutputStyle;
use crate::terminal::Console;

/// Prints the list.
pub(super) fn print(console: Console, found: Vec<Download>) -> Exit {
    let list = Downloads::new(found);
    for text in &list.unknown {
        console.warn_always(&format!("the list is incomplete: {}", one_line(text)));
    }

    if console.style == OutputStyle::Json {
        console.result(&typed_line("downloads", &list));
    } else {
        console.result(&list.text());
    }
    Exit::Done
}
