//! `kup doc [TOPIC]`: prints a page of the documentation, a verb, the verbs of a module, or a shipped playbook, as text
//! or as JSON. It also lists the other pages that mention a word. With `--site`, it writes everything as HTML pages.

mod answer;
mod lists;

use std::fs;
use std::path::Path;

use dsl::explanation::explanations;
use dsl::vocabulary::{self, LanguageWord};
use operations::library::shipped;
use operations::options::run::is_extension_file;
use operations::playbook::compile;
use operations::wording::count;
use operations::{Error, Exit, Result, one_line, printable, shell_word};
use stdlib::scripts;

use self::answer::DocAnswer;
use crate::cli::Cli;
use crate::doc::pages::{self, ManualPage};
use crate::doc::search::search;
use crate::doc::{FullReference, PageLine, PlaybookDoc, VerbDoc, WordDoc, site, terminal};
use crate::layout::{Layout, prose_rows};
use crate::style::{BOLD, DIM, GREEN, RESET};
use crate::terminal::Console;

/// The files for the monitoring of the user, which `docs/monitoring.md` names.
const MONITORING: [(&str, &str); 2] = [
    ("alerts.yml", include_str!("../../../packaging/monitoring/alerts.yml")),
    ("grafana-dashboard.json", include_str!("../../../packaging/monitoring/grafana-dashboard.json")),
];

/// Prints the documentation of a topic, or a list of topics.
pub(crate) fn doc(cli: &Cli, words: &[String], source: bool, folder: Option<&Path>) -> Result<Exit> {
    let reference = FullReference::shipped();
    if let Some(folder) = folder {
        return write(cli.console, &reference, folder);
    }

    let mut answer = DocAnswer::new(cli.console);
    match (words.join(" ").as_str(), answer.is_json()) {
        ("", true) => lists::as_json(&mut answer, &reference),
        ("", false) => lists::index(&mut answer),
        ("pages", false) => lists::all_pages(&mut answer),
        ("playbooks", false) => lists::playbooks(&mut answer, cli, &reference),
        ("verbs", false) => lists::verbs(&mut answer, reference.verbs()),
        (topic, _) => look_up(&mut answer, &reference, topic, source)?,
    }
    answer.show();
    Ok(Exit::Done)
}

/// Adds what a topic means, and where else it appears. Of several meanings, a person gets the page, and a program gets the
/// verbs. Files, playbooks and modules are printed alone, because people copy them.
fn look_up(answer: &mut DocAnswer, reference: &FullReference, topic: &str, source: bool) -> Result<()> {
    if let Some(text) = shipped_file(topic) {
        answer.text(text);
        return Ok(());
    }
    if let Some(name) = topic.strip_prefix("verb ")
        && add_verbs(answer, reference, name, source)
    {
        return Ok(());
    }

    let page = pages::find(topic).copied().or_else(|| pages::find_by_other_name(topic));
    if let Some(page) = &page
        && !answer.is_json()
    {
        add_page(answer, page, source);
        if !source {
            note_other_places(answer, reference, page, topic);
        }
        if reference.verbs().any(|verb| verb.name == topic || verb.name.starts_with(&format!("{topic} "))) {
            answer.note(format!("note: for the verb with the same name, run `kup doc verb {topic}`"));
        }
        return Ok(());
    }

    if add_library(answer, reference, topic, source)? {
        return Ok(());
    }
    let mut has_entry = add_verbs(answer, reference, topic, source);
    if !has_entry && let Some(page) = &page {
        answer.object(&PageLine::from(page), |_| page_text(page, source));
        return Ok(());
    }
    has_entry = has_entry || add_words(answer, topic, source);

    // A program that asks for an entry must not mistake search results for it.
    let has_results = !source && !answer.is_json() && add_search(answer, reference, topic, has_entry);
    if has_entry || has_results { Ok(()) } else { Err(not_found(reference, topic)) }
}

/// Returns a file for the monitoring, or a script for nodes.
fn shipped_file(name: &str) -> Option<&'static str> {
    if let Some((_, text)) = MONITORING.iter().find(|(file, _)| *file == name) {
        return Some(text);
    }
    scripts::ALL.iter().find(|script| script.name() == name).map(|script| script.text())
}

fn add_page(answer: &mut DocAnswer, page: &ManualPage, source: bool) {
    if page.is_section() {
        add_section(answer, page, source);
    } else {
        answer.text(&page_text(page, source));
    }
}

fn add_section(answer: &mut DocAnswer, section: &ManualPage, source: bool) {
    answer.object(&PageLine::from(section), |_| page_text(section, source));
    answer.note(format!("full page: kup doc {}", section.name));
}

fn page_text(page: &ManualPage, source: bool) -> String {
    let text = if source { page.text.to_string() } else { terminal::formatted(page, terminal::width()) };
    text.trim_end().to_string()
}

/// Adds the module or the playbook with a name. Returns false if there is none.
fn add_library(answer: &mut DocAnswer, reference: &FullReference, name: &str, source: bool) -> Result<bool> {
    let playbook = reference.playbooks.iter().find(|playbook| playbook.name == name);
    if let Some(module) = reference.modules.iter().find(|module| module.name == name) {
        // A module without verbs has only settings.
        if source || module.verbs.is_empty() {
            answer.text(module.text);
        } else {
            if let Some(playbook) = playbook {
                answer.object(playbook, |layout| layout.line(&same_name(playbook)));
            }
            lists::verbs(answer, &module.verbs);
        }
    } else if let Some(text) = shipped::text(name) {
        answer.text(text);
    } else if let Some(playbook) = playbook {
        answer.object(playbook, |layout| {
            if source {
                playbook.text.trim_end().to_string()
            } else {
                with_wrapped_comments(&playbook.with_settings(), layout)
            }
        });
    } else if is_extension_file(Path::new(name)) && Path::new(name).is_file() {
        add_settings(answer, name)?;
    } else if let Some(unknown) = shipped::find(Path::new(name)) {
        unknown?;
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Explains that a name refers to both a module and a playbook.
fn same_name(playbook: &PlaybookDoc) -> String {
    let name = &playbook.name;
    let about = playbook.doc.lines().next().unwrap_or_default().trim();
    format!(
        "`{name}` is both a playbook and a module.\n\n\
         The playbook: {about}\n  to run it:   kup run {name}\n  to read it:  kup doc {name}.kup\n\n\
         The module provides the verbs below. Import them with `use {name}`.\n"
    )
}

/// Adds the parameters and settings of a playbook of the user.
fn add_settings(answer: &mut DocAnswer, file: &str) -> Result<()> {
    let checked = compile::read(Path::new(file), &[], &[])?;
    if checked.program.is_none() {
        let hint = format!("run `kup check {}` to see the errors", shell_word(file));
        return Err(Error::usage(format!("`{file}` is not a valid playbook")).hint(hint));
    }
    let playbook = PlaybookDoc::of(file.to_string(), &checked);
    answer.object(&playbook, |layout| with_wrapped_comments(&printable(&playbook.with_settings()), layout));
    Ok(())
}

/// Adds the verb with a name, or else lists those that begin with it. Returns false if there are none.
fn add_verbs(answer: &mut DocAnswer, reference: &FullReference, name: &str, source: bool) -> bool {
    if let Some(verb) = reference.verbs().find(|verb| verb.name == name) {
        match reference.modules.iter().find(|module| source && module.name == verb.module) {
            Some(module) => answer.text(module.text),
            None => answer.object(verb, |layout| verb_text(verb, layout)),
        }
        return true;
    }

    let start = format!("{name} ");
    let longer: Vec<&VerbDoc> = reference.verbs().filter(|verb| verb.name.starts_with(&start)).collect();
    lists::verbs(answer, longer.iter().copied());
    !longer.is_empty()
}

fn verb_text(VerbDoc { name, module, doc, header, .. }: &VerbDoc, layout: Layout) -> String {
    let indented = |text: &str| text.lines().map(|line| format!("\n  {line}")).collect::<String>();
    let mut about = doc.clone();
    if layout != Layout::UNLIMITED {
        // The lines of the comment are longer than those of most terminals, so each paragraph wraps anew.
        let width = layout.width().saturating_sub(2);
        let wrapped = |paragraph: &str| prose_rows(&paragraph.replace('\n', " "), width).join("\n");
        about = doc.split("\n\n").map(wrapped).collect::<Vec<_>>().join("\n\n");
    }

    let header = layout.line(&with_wrapped_comments(&indented(header), layout));
    format!("{BOLD}{name}{RESET}  {DIM}{module}{RESET}\n{}\n{header}", indented(&about))
}

/// Wraps the lines of code that are comments. Each new row is a comment too, so that a copy of the code still works.
fn with_wrapped_comments(code: &str, layout: Layout) -> String {
    let mut lines = Vec::new();
    for line in code.split('\n') {
        let (marks, text) = line.split_at(line.len() - line.trim_start_matches([' ', '#']).len());
        if marks.contains('#') {
            let rows = prose_rows(text, layout.width().saturating_sub(marks.len()));
            lines.extend(rows.iter().map(|row| format!("{marks}{row}")));
        } else {
            lines.push(line.to_string());
        }
    }
    lines.join("\n")
}

/// Adds the words of the language with a name, and the concept or the command. Returns false if there is none.
fn add_words(answer: &mut DocAnswer, topic: &str, source: bool) -> bool {
    let words = vocabulary::words();
    let found: Vec<&LanguageWord> = words.iter().filter(|word| word.name == topic).collect();
    let section = pages::definition(topic).or_else(|| pages::command(topic));
    if found.is_empty() {
        let Some(section) = section else { return false };
        add_section(answer, &section, source);
        return true;
    }

    for word in found {
        let head = format!("{BOLD}{}{RESET}  {DIM}{}{RESET}  ", word.name, word.kind);
        answer.object(&WordDoc::from(word), |layout| layout.wrap(&head, &word.doc));
    }
    if let Some(section) = section
        && !answer.is_json()
    {
        answer.text("");
        add_section(answer, &section, source);
    }
    answer.note("next: kup doc language".to_string());
    true
}

/// Adds the playbook or the error with this name, and the pages that mention it. Returns false if there are none.
fn add_search(answer: &mut DocAnswer, reference: &FullReference, topic: &str, has_entry: bool) -> bool {
    let namesake = namesake(reference, topic);
    let hits = search(pages::all(), topic);
    if namesake.is_none() && hits.is_empty() {
        return false;
    }

    if has_entry {
        answer.text("");
    }
    if let Some(namesake) = namesake {
        answer.prose(&namesake);
    }
    if !hits.is_empty() {
        lists::hits(answer, &one_line(topic), &hits);
    }
    true
}

/// Does the same after a page. This is a short note, so that it is still visible when the pager has closed.
fn note_other_places(answer: &mut DocAnswer, reference: &FullReference, page: &ManualPage, topic: &str) {
    let layout = answer.layout();
    if let Some(namesake) = namesake(reference, topic) {
        answer.note(layout.line(&namesake));
    }

    let hits = search(pages::all().filter(|other| other.name != page.name), topic);
    if !hits.is_empty() {
        let topics: Vec<&str> = hits.iter().map(|hit| hit.page.name).collect();
        answer.note(layout.line(&format!("`{}` also appears in: {}", one_line(topic), topics.join(", "))));
    }
}

/// Points to the playbook, the extension or the error code that a word names.
fn namesake(reference: &FullReference, word: &str) -> Option<String> {
    let code = word.to_uppercase();
    if explanations().iter().any(|page| page.code == code) {
        return Some(format!("`kup explain {code}` explains this error"));
    }

    let name = word.to_lowercase();
    let path = format!("std/{name}");
    if shipped::extensions().any(|extension| extension.name == name) {
        return Some(format!("`kup doc {path}` shows the extension with this name"));
    }
    let is_playbook = reference.playbooks.iter().any(|playbook| playbook.name == path);
    is_playbook.then(|| format!("`kup doc {path}` shows the playbook with this name"))
}

/// Returns the error for a topic without an entry.
fn not_found(reference: &FullReference, topic: &str) -> Error {
    let error = Error::usage(format!("there is no page, verb, module or playbook named `{topic}`"));
    if let Some(namesake) = namesake(reference, topic) {
        return error.hint(namesake);
    }
    if let Some(best) = search(pages::all(), topic).first() {
        return error.hint(format!("see also `kup doc {}`", best.page.name));
    }

    let names = reference.verbs().map(|verb| verb.name.as_str());
    let names = names.chain(reference.modules.iter().map(|module| module.name));
    let names = names.chain(pages::all().map(|page| page.name));
    let names = names.chain(pages::other_names().map(|(other, _)| other));
    match dsl::nearest(topic, names) {
        Some(name) => error.hint(format!("did you mean `{name}`?")),
        None => error.hint("no page mentions it; `kup doc` lists the topics"),
    }
}

/// Writes the HTML pages to a folder, which is created if necessary.
fn write(console: Console, reference: &FullReference, folder: &Path) -> Result<Exit> {
    let fail = |e: std::io::Error| Error::of_file(Exit::Usage, "write", folder, &e);
    let files = site::files(reference);
    fs::create_dir_all(folder).map_err(fail)?;
    for (file, content) in &files {
        fs::write(folder.join(file), content).map_err(fail)?;
    }
    let pages = count(files.len(), "page");
    let name = folder.display().to_string();
    console.say(&format!("wrote {GREEN}{pages}{RESET} to {}; open `index.html`", printable(&name)));
    Ok(Exit::Done)
}
