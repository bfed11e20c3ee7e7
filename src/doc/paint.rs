//! Highlights kup code in HTML and in a terminal. The colors depend on the meaning of the words, as in an editor.

use std::cell::RefCell;

use dsl::ide::{Analysis, TokenClass};

use super::site::escaped;
use super::{SHOWN, Shipped};
use crate::cli::console::{BOLD, CYAN, DIM, GREEN, RESET};

thread_local! {
    // The page is reused for all texts.
    static PAGE: RefCell<Analysis> = RefCell::new(Analysis::new(SHOWN, stdlib::PRELUDE));
}

/// Renders kup code as HTML, with a `span` around each highlighted part. The code can be incomplete.
pub(super) fn painted(text: &str) -> String {
    highlighted(text, |class, part| {
        let class = match class {
            None => return escaped(part),
            Some(TokenClass::Keyword) => "k",
            Some(TokenClass::Function) => "f",
            Some(TokenClass::Parameter | TokenClass::Property) => "p",
            Some(TokenClass::Variable | TokenClass::Namespace) => "v",
            Some(TokenClass::EnumMember | TokenClass::Number | TokenClass::Type) => "n",
            Some(TokenClass::String) => "s",
            Some(TokenClass::Comment) => "c",
        };
        format!("<span class={class}>{}</span>", escaped(part))
    })
}

/// Colors kup code for a terminal. The code can be incomplete.
pub(super) fn colored(text: &str) -> String {
    highlighted(text, |class, part| {
        let color = match class {
            Some(TokenClass::Keyword) => BOLD,
            Some(TokenClass::Function) => CYAN,
            Some(TokenClass::String) => GREEN,
            Some(TokenClass::Comment) => DIM,
            None
            | Some(
                TokenClass::Parameter
                | TokenClass::Property
                | TokenClass::Variable
                | TokenClass::Namespace
                | TokenClass::EnumMember
                | TokenClass::Number
                | TokenClass::Type,
            ) => return part.to_string(),
        };
        format!("{color}{part}{RESET}")
    })
}

/// Renders each part of the text. A part without a meaning has no class.
fn highlighted(text: &str, render: impl Fn(Option<TokenClass>, &str) -> String) -> String {
    PAGE.with_borrow_mut(|page| {
        page.read(&Shipped(text));
        let (mut out, mut done) = (String::with_capacity(text.len() * 3), 0);
        for part in page.highlights() {
            out.push_str(&render(None, &text[done..part.start]));
            out.push_str(&render(Some(part.class), &text[part.start..part.end]));
            done = part.end;
        }
        out.push_str(&render(None, &text[done..]));
        out
    })
}
