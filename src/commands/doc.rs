//! `kup doc [TOPIC]`: prints a page of the documentation, a verb, the verbs of a module, or a shipped playbook, as text
//! or as JSON. With `--site`, writes everything as HTML pages.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use dsl::explanation::explanations;
use indexmap::IndexSet;
use operations::library::shipped;
use operations::options::RunOptions;
use operations::options::run::is_extension_file;
use operations::playbook::compile;
use operations::upgrade::cluster_kind::{ClusterKind, KnownCluster};
use operations::wording::count;
use operations::{Error, Exit, Result, printable, shell_word};
use serde::Serialize;

use crate::cli::Cli;
use crate::doc::pages::{self, Page};
use crate::doc::{PageLine, Playbook, Reference, Verb, Word, site, terminal};
use crate::report::line;
use crate::style::{BOLD, DIM, GREEN, RESET, Style};
use crate::terminal::Console;

/// The files for the monitoring of the user, which `guides/monitoring` names.
const MONITORING: [(&str, &str); 2] = [
    ("alerts.yml", include_str!("../../packaging/monitoring/alerts.yml")),
    ("grafana-dashboard.json", include_str!("../../packaging/monitoring/grafana-dashboard.json")),
];

/// Prints the documentation of a topic, or a list of topics.
pub(crate) fn doc(cli: &Cli, words: &[String], source: bool, folder: Option<&Path>) -> Result<Exit> {
    let console = cli.console;
    let reference = Reference::shipped();
    if let Some(folder) = folder {
        return write(console, &reference, folder);
    }
    if words.is_empty() {
        all(cli, &reference);
        return Ok(Exit::Done);
    }

    let topic = words.join(" ");
    if let Some((_, text)) = MONITORING.iter().find(|(name, _)| *name == topic) {
        console.result(text.trim_end());
        return Ok(Exit::Done);
    }

    if let Some(script) = stdlib::scripts::ALL.iter().find(|script| script.name() == topic) {
        console.result(script.text().trim_end());
        return Ok(Exit::Done);
    }

    let other = pages::find_by_other_name(&topic);
    // Programs still get the verbs with this name.
    if let Some(page) = other
        && console.style != Style::Json
    {
        match pages::definition(&topic).filter(|section| section.name == page.name && !source) {
            Some(section) => print_section(console, &section, source),
            None => console.result(&page_text(page, source)),
        }
        name_modules(console, &reference, &topic);
        return Ok(Exit::Done);
    }

    let is_in_reference = print_reference(console, &reference, &topic, source)?;
    match (pages::find(&topic).or(other), is_in_reference) {
        (Some(page), true) => {
            console.say(&format!("note: there is also a page with this name: kup doc {}.md", page.topic()));
        }
        (Some(page), false) => print(console, &PageLine::from(page), || page_text(page, source)),
        (None, true) => {}
        (None, false) => print_words(console, &reference, &topic, source)?,
    }
    Ok(Exit::Done)
}

/// Names the modules with verbs that begin with a word.
fn name_modules(console: Console, reference: &Reference, word: &str) {
    let verbs = reference.verbs().filter(|verb| verb.name.split(' ').next() == Some(word));
    let commands: IndexSet<String> = verbs.map(|verb| format!("`kup doc {}`", verb.module)).collect();
    if !commands.is_empty() {
        console
            .note(&format!("there are also verbs with this name: {}", Vec::from_iter(commands).join(", ")));
    }
}

/// Prints an object as JSON, or its text for people.
fn print(console: Console, object: &impl Serialize, text: impl FnOnce() -> String) {
    match console.style {
        Style::Json => console.result(&line(object)),
        Style::Human | Style::Plain => console.result(&text()),
    }
}

/// Prints the module, the playbook or the verbs with a name. Returns false if there are none.
fn print_reference(console: Console, reference: &Reference, name: &str, source: bool) -> Result<bool> {
    let playbook = reference.playbooks.iter().find(|playbook| playbook.name == name);
    if let Some(module) = reference.modules.iter().find(|module| module.name == name) {
        // A module without verbs has only settings.
        if source || module.verbs.is_empty() {
            console.result(module.text.trim_end());
        } else {
            if let Some(playbook) = playbook {
                print(console, playbook, || same_name(playbook));
            }
            verbs(console, &module.verbs);
        }
    } else if let Some(text) = shipped::text(name) {
        console.result(text.trim_end());
    } else if let Some(playbook) = playbook {
        print(console, playbook, || {
            if source { playbook.text.trim_end().to_string() } else { playbook.with_settings() }
        });
    } else if is_extension_file(Path::new(name)) && Path::new(name).is_file() {
        print_settings(console, name)?;
    } else if let Some(unknown) = shipped::find(Path::new(name)) {
        unknown?;
    } else if let Some(verb) = reference.verbs().find(|verb| verb.name == name) {
        match reference.modules.iter().find(|module| source && module.name == verb.module) {
            Some(module) => console.result(module.text.trim_end()),
            None => print(console, verb, || verb_text(verb)),
        }
    } else {
        // The name may be the first words of some verbs.
        let start = format!("{name} ");
        let longer: Vec<&Verb> = reference.verbs().filter(|verb| verb.name.starts_with(&start)).collect();
        verbs(console, longer.iter().copied());
        return Ok(!longer.is_empty());
    }
    Ok(true)
}

/// Prints the parameters and settings of a playbook of the user.
fn print_settings(console: Console, file: &str) -> Result<()> {
    let checked = compile::read(Path::new(file), &[], &[])?;
    if checked.program.is_none() {
        let hint = format!("`kup check {}` shows its mistakes", shell_word(file));
        return Err(Error::usage(format!("`{file}` is not a playbook that can run")).hint(hint));
    }
    let playbook = Playbook::of(file.to_string(), &checked);
    print(console, &playbook, || printable(&playbook.with_settings()).to_string());
    Ok(())
}

fn verb_text(Verb { name, module, doc, header, .. }: &Verb) -> String {
    let indented = |text: &str| text.lines().map(|line| format!("\n  {line}")).collect::<String>();
    format!("{BOLD}{name}{RESET}  {DIM}{module}{RESET}\n{}\n{}", indented(doc), indented(header))
}

fn page_text(page: &Page, source: bool) -> String {
    let text = if source { page.text.to_string() } else { terminal::formatted(page, terminal::width()) };
    text.trim_end().to_string()
}

fn print_section(console: Console, section: &Page, source: bool) {
    print(console, &PageLine::from(section), || page_text(section, source));
    console.say(&format!("the whole page: kup doc {}", section.clear_topic()));
}

/// Prints the words of the language with a name, or else the concept or the command. Fails if there is none.
fn print_words(console: Console, reference: &Reference, topic: &str, source: bool) -> Result<()> {
    let words = dsl::vocabulary::words();
    let found: Vec<&dsl::vocabulary::Word> = words.iter().filter(|word| word.name == topic).collect();
    let section = pages::definition(topic).or_else(|| pages::command(topic));
    if found.is_empty() {
        print_section(console, &section.ok_or_else(|| unknown(reference, topic))?, source);
        return Ok(());
    }

    for word in found {
        let text = || format!("{BOLD}{}{RESET}  {DIM}{}{RESET}  {}", word.name, word.kind, word.doc);
        print(console, &Word::from(word), text);
    }
    if let Some(section) = section
        && console.style != Style::Json
    {
        console.result("");
        print_section(console, &section, source);
    }
    console.say("next: kup doc language");
    Ok(())
}

/// Returns the error for an unknown topic, with a similar name and the pages with a section about it.
fn unknown(reference: &Reference, topic: &str) -> Error {
    const MAX_PAGES: usize = 3;
    let mut error = Error::usage(format!("there is no page, verb, module or playbook `{topic}`"));

    let code = topic.to_uppercase();
    if explanations().iter().any(|page| page.code == code) {
        return error.hint(format!("`kup explain {code}` explains this error"));
    }
    let playbook = format!("std/{topic}");
    if reference.playbooks.iter().any(|shipped| shipped.name == playbook) {
        return error.hint(format!("did you mean `{playbook}`?"));
    }

    // Look for a similar name, and for pages with such a heading.
    let names = reference.verbs().map(|verb| verb.name.as_str());
    let names = names.chain(reference.modules.iter().map(|module| module.name));
    let near = dsl::nearest(topic, names.chain(pages::all().map(|page| page.topic())));
    let command = |page: &Page| format!("`kup doc {}`", page.clear_topic());
    let about: Vec<String> = pages::with_heading(topic).into_iter().take(MAX_PAGES).map(command).collect();
    if near.is_none() && about.is_empty() {
        return error.hint("`kup doc` lists them all");
    }

    if let Some(name) = near {
        error = error.hint(format!("did you mean `{name}`?"));
    }
    if !about.is_empty() {
        error = error.hint(format!("see also {}", about.join(", ")));
    }
    error
}

/// Explains that a name refers to both a module and a playbook.
fn same_name(playbook: &Playbook) -> String {
    let name = &playbook.name;
    let about = playbook.doc.lines().next().unwrap_or_default().trim();
    format!(
        "`{name}` is the name of a playbook and of a module.\n\n\
         The playbook: {about}\n  to run it:   kup run {name}\n  to read it:  kup doc {name}.kup\n\n\
         The module has the verbs below; `use {name}` brings them into a playbook of your own.\n"
    )
}

/// Lists all pages, playbooks and verbs. The JSON output has the verbs, the playbooks and the words of the language.
fn all(cli: &Cli, reference: &Reference) {
    let console = cli.console;
    if console.style == Style::Json {
        verbs(console, reference.verbs());
        for playbook in &reference.playbooks {
            console.result(&line(playbook));
        }
        for word in dsl::vocabulary::words().iter() {
            console.result(&line(&Word::from(word)));
        }
        return;
    }

    let row = |name: &str, about: &str| console.result(&format!("{BOLD}{name:<24}{RESET} {about}"));
    let title = |title: &str| console.result(&format!("\n{title}:\n"));
    console.result(
        "`kup doc TOPIC` prints one of these topics, and `kup doc --site DIR` writes all as HTML pages.",
    );
    for group in pages::groups() {
        title(group.title);
        for (page, about) in &group.pages {
            row(&page.clear_topic(), about);
        }
    }

    title("Playbooks; `kup run std/NAME` runs one, and `kup doc std/NAME` prints it as a start for your own");
    let kind = kind_of_cluster(cli);
    let (fitting, others): (Vec<&Playbook>, Vec<&Playbook>) =
        reference.playbooks.iter().partition(|playbook| kind.is_none_or(|kind| kind.fits(playbook.text)));
    for playbook in fitting {
        let about = playbook.doc.lines().next().unwrap_or_default().trim();
        let status = shipped::status(playbook.text).and_then(|status| status.split('.').next());
        let status = status.map_or(String::new(), |word| format!("  {DIM}{word}{RESET}"));
        row(&playbook.name, &format!("{about}{status}"));
    }
    if let Some(kind) = kind {
        let names: Vec<&str> = others.iter().map(|playbook| playbook.name.as_str()).collect();
        let kind = kind.name();
        let names = names.join(", ");
        console.result(&format!("\n{DIM}Not for this cluster ({kind}): {names}{RESET}"));
    }

    title("Extensions; `--with std/NAME` adds one to a playbook");
    for extension in shipped::extensions() {
        let about = extension.text.lines().next().unwrap_or_default().trim_start_matches("# ");
        row(&format!("std/{}", extension.name), about);
    }

    title("Verbs, the steps of a playbook");
    verbs(console, reference.verbs());
}

/// Returns the kind of the cluster in the kubeconfig, if it answers soon. People also read the documentation while their
/// cluster is down. The request has its own thread, because a login plugin can block it.
fn kind_of_cluster(cli: &Cli) -> Option<ClusterKind> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let (sender, answer) = mpsc::channel();
    let cli = cli.clone();
    thread::spawn(move || {
        sender.send(KnownCluster::read(&cli.context, &RunOptions::default()).map(|one| one.kind))
    });
    answer.recv_timeout(TIMEOUT).ok()?.ok()
}

fn verbs<'v>(console: Console, verbs: impl IntoIterator<Item = &'v Verb>) {
    for verb @ Verb { name, module, .. } in verbs {
        print(console, verb, || {
            format!("{BOLD}{name:<24}{RESET} {}  {DIM}{module}{RESET}", verb.first_sentence())
        });
    }
}

/// Writes the HTML pages to a folder, which is created if necessary.
fn write(console: Console, reference: &Reference, folder: &Path) -> Result<Exit> {
    let fail = |e: std::io::Error| Error::of_file(Exit::Usage, "write", folder, &e);
    let files = site::files(reference);
    fs::create_dir_all(folder).map_err(fail)?;
    for (file, content) in &files {
        fs::write(folder.join(file), content).map_err(fail)?;
    }
    let pages = count(files.len(), "page");
    let name = folder.display().to_string();
    console.say(&format!("{}: {GREEN}{pages}{RESET}; open `index.html`", printable(&name)));
    Ok(Exit::Done)
}
