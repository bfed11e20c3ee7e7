//! Highlights kup code in HTML and in a terminal. The colors depend on the meaning of the words, as in an editor.

use std::cell::RefCell;

use dsl::ide::{Analysis, TokenClass};
use maud::{Html, ToHtml, html};

use super::{SHOWN, ShippedLoader};
use crate::style::{BOLD, CYAN, DIM, GREEN, RESET};

thread_local! {
    // The page is reused for all texts.
    static PAGE: RefCell<Analysis> = RefCell::new(Analysis::new(SHOWN, stdlib::PRELUDE));
}

/// Renders kup code as HTML, with a `span` around each highlighted part. The code can be incomplete.
pub(super) fn painted(text: &str) -> Html {
    let paint = |(class, _): TokenStyle, part: &str| html! { span class=(class) { (part) } }.into_string();
    Html::from_already_escaped(highlighted(text, |part| part.to_html().into_string(), paint))
}

/// Colors kup code for a terminal. The code can be incomplete.
pub(super) fn colored(text: &str) -> String {
    let paint = |(_, color): TokenStyle, part: &str| {
        color.map_or(part.into(), |color| format!("{color}{part}{RESET}"))
    };
    highlighted(text, str::to_string, paint)
}

/// A class in HTML, and a color in a terminal.
type TokenStyle = (&'static str, Option<&'static str>);

fn style(class: TokenClass) -> TokenStyle {
    match class {
        TokenClass::Keyword => ("k", Some(BOLD)),
        TokenClass::Function => ("f", Some(CYAN)),
        TokenClass::Parameter | TokenClass::Property => ("p", None),
        TokenClass::Variable | TokenClass::Namespace => ("v", None),
        TokenClass::EnumMember | TokenClass::Number | TokenClass::Type => ("n", None),
        TokenClass::String => ("s", Some(GREEN)),
        TokenClass::Comment => ("c", Some(DIM)),
    }
}

/// Renders the parts of the text that have a meaning with `paint`, and the others with `plain`.
fn highlighted(text: &str, plain: fn(&str) -> String, paint: fn(TokenStyle, &str) -> String) -> String {
    PAGE.with_borrow_mut(|page| {
        page.read(&ShippedLoader(text));
        let mut out = String::with_capacity(text.len() * 3);
        let mut done = 0;
        for part in page.highlights() {
            out.push_str(&plain(&text[done..part.start]));
            out.push_str(&paint(style(part.class), &text[part.start..part.end]));
            done = part.end;
        }
        out.push_str(&plain(&text[done..]));
        out
    })
}
