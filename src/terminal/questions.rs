//! Asks for the values that an operation needs: the sudo password, the parameters of a playbook, and a yes that
//! may need more information first.

use std::path::Path;

use dsl::program::{Param, Program};
use dsl::value::Type;
use engine::params::{self, GivenValue, RawValue, ValueOrigin};
use operations::files::paths::absolute;
use operations::plan::params::GivenValues;
use operations::plan::request::RunRequest;
use operations::{Error, PasswordSource, Result, one_line, printable};
use runtime::credentials::{is_credential_name, learn_text};

use crate::layout::width_of;
use crate::style::{BOLD, DIM, RED, RESET};
use crate::terminal::console::Console;

impl PasswordSource for Console {
    fn is_available(&self) -> bool {
        self.can_ask()
    }

    fn sudo_password(&self) -> Result<String> {
        if !self.can_ask() {
            return Err(Error::usage("cannot prompt for the sudo password without a terminal")
                .hint("pass it with `--sudo-password 'env(NAME)'` or `--sudo-password 'file(PATH)'`"));
        }
        match self.ask_secret("sudo password for the nodes: ") {
            Some(text) if !text.is_empty() => Ok(text),
            Some(_) | None => Err(Error::usage("no password was given").hint("nothing was changed")),
        }
    }
}

/// The answer to a question that has more than yes and no.
#[derive(PartialEq)]
pub(crate) enum PromptAnswer {
    Yes,
    No,
    /// The further answer with this text.
    Other(&'static str),
}

/// Asks a yes-or-no question with further answers, such as `details`. Their first letters must differ.
pub(crate) fn choose(console: Console, question: &str, others: &[&'static str]) -> PromptAnswer {
    let text = printable(question);
    let marked: Vec<String> =
        others.iter().map(|other| format!("[{}]{}", &other[..1], &other[1..])).collect();
    let answers =
        if marked.is_empty() { "[y/N] ".to_string() } else { format!("{} or [y/N] ", marked.join(", ")) };
    // The answers stay together, with room to type one.
    let fits = width_of(&text) + answers.len() + "yes".len() < console.layout().width();
    let mut prompt = format!("{BOLD}{text}{RESET}{}{answers}", if fits { " " } else { "\n" });

    loop {
        let answer = console.ask_text(&prompt).unwrap_or_default().to_lowercase();
        match answer.as_str() {
            "y" | "yes" => return PromptAnswer::Yes,
            "" | "n" | "no" => return PromptAnswer::No,
            word => match others.iter().find(|other| other.starts_with(word)) {
                Some(other) => return PromptAnswer::Other(other),
                None => prompt = format!("please answer {answers}"),
            },
        }
    }
}

/// Returns the values of the parameters. Asks for missing ones if there is a terminal.
pub(crate) fn parameters(console: Console, request: &RunRequest) -> Result<GivenValues> {
    let mut given = request.given()?;
    ask(console, &request.program, &mut given)?;
    request.must_have_no_login(&given)?;
    Ok(given)
}

/// Asks for required parameters that have no value, if there is a terminal.
fn ask(console: Console, program: &Program, given: &mut GivenValues) -> Result<()> {
    // If a given name matches no parameter, it may be a typo of the missing one. This is reported later.
    if given.keys().any(|name| !program.params.iter().any(|param| param.name == *name)) {
        return Ok(());
    }

    // Do not ask for secrets, because they could not be read again when the run is resumed.
    let open: Vec<&Param> = params::open(program, given).filter(|param| !param.ty.is_secret()).collect();
    if open.is_empty() || !console.can_ask() {
        return Ok(());
    }

    let folder = absolute(Path::new("."))?;
    for param in open {
        if let Some(answer) = ask_for(console, param, &folder) {
            given.insert(param.name.clone(), answer);
        }
    }
    Ok(())
}

/// Asks for one parameter until the answer is valid. Returns `None` at the end of the input.
fn ask_for(console: Console, param: &Param, folder: &Path) -> Option<GivenValue> {
    let help = if param.doc.is_empty() { param.ty.to_string() } else { one_line(&param.doc) };
    let question = format!("{BOLD}{}{RESET} {DIM}({help}){RESET}: ", printable(&param.name));
    loop {
        let is_hidden = param.ty == Type::Text && is_credential_name(&param.name);
        let text = if is_hidden { console.ask_secret(&question) } else { console.ask_text(&question) }?;
        learn_text(&param.name, &text);
        if text.is_empty() {
            continue;
        }

        let given = GivenValue {
            written: RawValue::Text(text),
            origin: ValueOrigin::Asked,
            folder: folder.to_path_buf(),
        };
        match given.value(&param.ty) {
            Ok(_) => return Some(given),
            Err(why) => console.alarm(&format!("{RED}invalid{RESET}: {}", printable(&why))),
        }
    }
}
