//! The documentation: its pages, and the reference of verbs, playbooks and the words of the language. The reference
//! is built from the same declarations that the checker uses. All of it is printed as text, JSON or HTML.

mod links;
pub(crate) mod pages;
mod paint;
pub(crate) mod search;
pub(crate) mod site;
pub(crate) mod terminal;

use std::path::Path;

use dsl::program::{self, Effect, TaskBody};
use dsl::source::{LoadError, Loader, Sources};
use dsl::value::{Type, Value};
use dsl::vocabulary::LanguageWord;
use dsl::{CheckedModule, CheckedProgram};
use operations::library::settings::USUAL;
use operations::library::{self, shipped};
use operations::playbook::compile;
use pulldown_cmark::{CodeBlockKind, Event};
use serde::{Deserialize, Serialize};

use crate::report::VERSION;

/// The complete reference.
pub(crate) struct FullReference {
    /// The shipped modules with their verbs.
    pub(crate) modules: Vec<ModuleDoc>,
    /// The shipped playbooks, the experimental ones last.
    pub(crate) playbooks: Vec<PlaybookDoc>,
}

/// A shipped module.
pub(crate) struct ModuleDoc {
    /// The name, such as `std/node`.
    pub(crate) name: &'static str,
    /// The comment at the start of the module.
    pub(crate) about: String,
    /// The source text.
    pub(crate) text: &'static str,
    /// The verbs in source order.
    pub(crate) verbs: Vec<VerbDoc>,
}

/// A verb. `docs/json.md` documents its fields.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct VerbDoc {
    v: u32,
    #[serde(rename = "type")]
    kind: String,
    /// The words of the verb.
    pub(crate) name: String,
    /// The module that declares it.
    pub(crate) module: String,
    /// Whether it is implemented in Rust.
    native: bool,
    /// The declared effect of a native verb.
    effect: Option<String>,
    pub(crate) doc: String,
    /// The parameters, with the positional ones first.
    params: Vec<ParamDoc>,
    /// The header as written. For a verb that is written in kup, it includes the body.
    pub(crate) header: String,
}

/// A parameter of a verb or a playbook.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ParamDoc {
    name: String,
    /// The type as written.
    #[serde(rename = "type")]
    ty: String,
    /// Whether the argument must be given by its name.
    named: bool,
    /// The default as written. If `None`, the parameter is required.
    default: Option<String>,
    /// The description. Parameters of verbs have none.
    doc: String,
}

/// A shipped playbook. `docs/json.md` documents its fields.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PlaybookDoc {
    v: u32,
    #[serde(rename = "type")]
    kind: String,
    /// The name, such as `std/kubeadm-minor`.
    pub(crate) name: String,
    /// The title after `playbook`.
    title: String,
    /// The comment at the start of the playbook.
    pub(crate) doc: String,
    params: Vec<ParamDoc>,
    /// The source text.
    #[serde(skip)]
    pub(crate) text: &'static str,
}

/// A word of the language. `docs/json.md` documents its fields.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct WordDoc {
    v: u32,
    #[serde(rename = "type")]
    kind: String,
    name: String,
    is: String,
    doc: String,
}

/// A page. `docs/json.md` documents its fields.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PageLine {
    v: u32,
    #[serde(rename = "type")]
    kind: String,
    name: String,
    title: String,
    /// The text in Markdown.
    text: String,
}

impl From<&pages::ManualPage> for PageLine {
    fn from(page: &pages::ManualPage) -> PageLine {
        let name = page.name.to_string();
        let title = page.title().to_string();
        let text = page.text.to_string();
        PageLine { v: VERSION, kind: "page".to_string(), name, title, text }
    }
}

impl From<&LanguageWord> for WordDoc {
    fn from(word: &LanguageWord) -> WordDoc {
        let name = word.name.to_string();
        let is = word.kind.to_string();
        let doc = word.doc.clone();
        WordDoc { v: VERSION, kind: "word".to_string(), name, is, doc }
    }
}

impl FullReference {
    /// Builds the reference. A test ensures that everything that is shipped has no errors.
    pub(crate) fn shipped() -> FullReference {
        let modules = library::modules().iter().map(|(name, text)| ModuleDoc::read(name, text)).collect();
        let mut playbooks: Vec<PlaybookDoc> = shipped::all().map(PlaybookDoc::read).collect();
        playbooks.sort_by_key(|playbook| shipped::status(playbook.text).is_some());
        FullReference { modules, playbooks }
    }

    /// Returns the verbs of all modules.
    pub(crate) fn verbs(&self) -> impl Iterator<Item = &VerbDoc> {
        self.modules.iter().flat_map(|module| &module.verbs)
    }
}

/// The path of a text that is shown in the documentation.
const SHOWN: &str = "shown.kup";

/// Loads the shipped modules and one text that is shown. It does not read files.
struct ShippedLoader<'t>(&'t str);

impl Loader for ShippedLoader<'_> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        let text = if path == SHOWN { Some(self.0) } else { shipped::text(path) };
        text.map(str::to_string).ok_or(LoadError::NotFound)
    }
}

impl ModuleDoc {
    fn read(name: &'static str, text: &'static str) -> ModuleDoc {
        let checked = dsl::check_module(name, &ShippedLoader(""), stdlib::PRELUDE);
        let verbs = checked.tasks.iter().map(|task| VerbDoc::of(task, name, text, &checked)).collect();
        ModuleDoc { name, about: head(text), text, verbs }
    }
}

impl VerbDoc {
    fn of(task: &program::Task, module: &str, text: &str, checked: &CheckedModule) -> VerbDoc {
        let native = matches!(task.body, TaskBody::Native);
        let start = text[..task.span.start as usize].rfind('\n').map_or(0, |at| at + 1);
        let mut lines = text[start..].lines();
        let mut header: Vec<&str> = lines.next().into_iter().collect();
        header.extend(lines.take_while(|l| l.starts_with([' ', ')', '{', '}'])));
        let param = |p: &program::TaskParam| ParamDoc {
            name: p.name.clone(),
            ty: p.ty.to_string(),
            named: !p.positional,
            default: p.default.as_ref().map(|d| default(value_of(d, &checked.settings), &checked.sources)),
            doc: String::new(),
        };
        VerbDoc {
            v: VERSION,
            kind: "verb".to_string(),
            name: task.name.clone(),
            module: module.to_string(),
            native,
            effect: effect(task.header.effect).filter(|_| native),
            doc: task.doc.clone(),
            params: task.params.iter().map(param).collect(),
            header: header.join("\n"),
        }
    }

    /// Returns the first sentence of the doc comment.
    pub(crate) fn first_sentence(&self) -> String {
        let doc = self.doc.lines().collect::<Vec<_>>().join(" ");
        doc.split_once(". ").map_or(doc.trim_end_matches('.'), |(first, _)| first).to_string()
    }
}

impl PlaybookDoc {
    fn read(playbook: shipped::ShippedPlaybook) -> PlaybookDoc {
        let name = playbook.path().trim_end_matches(".kup").to_string();
        let checked = compile::check(Path::new(&playbook.path()), playbook.text, &[]);
        PlaybookDoc { doc: head(playbook.text), text: playbook.text, ..PlaybookDoc::of(name, &checked) }
    }

    /// Returns the title, the parameters and the settings of any playbook.
    pub(crate) fn of(name: String, checked: &CheckedProgram) -> PlaybookDoc {
        let program = checked.program.as_ref();
        let param = |p: &program::Param| ParamDoc {
            name: p.name.clone(),
            ty: p.ty.to_string(),
            named: true,
            default: program.and_then(|program| default_of(p, program)).map(|d| default(d, &checked.sources)),
            doc: p.doc.clone(),
        };
        let mut params: Vec<&program::Param> = program.iter().flat_map(|program| &program.params).collect();
        let is_shipped =
            |param: &program::Param| library::module(checked.sources.path(param.span.file)).is_some();
        let rank =
            |param: &program::Param| USUAL.iter().position(|name| *name == param.name).unwrap_or(USUAL.len());
        params.sort_by_key(|param| is_shipped(param).then(|| rank(param)));
        PlaybookDoc {
            v: VERSION,
            kind: "playbook".to_string(),
            name,
            title: program.map_or(String::new(), |p| p.title.clone()),
            doc: String::new(),
            params: params.into_iter().map(param).collect(),
            text: "",
        }
    }

    /// Returns the source text, and then all parameters and settings as a comment. So it still is a playbook.
    pub(crate) fn with_settings(&self) -> String {
        let declaration = |ParamDoc { name, ty, default, .. }: &ParamDoc| match default.as_deref() {
            None | Some("none") => format!("{name}: {ty}"),
            Some(default) => format!("{name}: {ty} = {default}"),
        };
        let mut text = self.text.trim_end().to_string();
        if !self.params.is_empty() {
            text += "\n\n# Parameters and settings (override them with `--set NAME=VALUE`):";
            text.extend(
                self.params.iter().map(|param| format!("\n#   {:<38}  {}", declaration(param), param.doc)),
            );
        }
        text.trim().to_string()
    }
}

/// Returns the comment at the start of a text.
fn head(text: &str) -> String {
    let lines = text.lines().take_while(|line| line.starts_with('#'));
    lines.map(|line| line.trim_start_matches('#').trim_end()).collect::<Vec<_>>().join("\n")
}

/// Returns the default of a setting in place of its name.
fn value_of<'e>(expr: &'e program::Expr, settings: &'e [program::Param]) -> &'e program::Expr {
    let program::ExprKind::Param(id) = expr.kind else { return expr };
    settings[id as usize].default.as_ref().map_or(expr, |default| value_of(default, settings))
}

/// Returns the default of a parameter. If a playbook's own parameter falls back to a setting, this is the setting's default.
fn default_of<'p>(param: &'p program::Param, program: &'p program::Program) -> Option<&'p program::Expr> {
    let default = param.default.as_ref()?;
    match default.kind {
        program::ExprKind::Param(id) if !param.is_setting && program.param(id).is_setting => {
            program.param(id).default.as_ref()
        }
        _ => Some(default),
    }
}

/// Formats a default value as written. An optional parameter without a default has `none`.
fn default(expr: &program::Expr, sources: &Sources) -> String {
    match (&expr.kind, &expr.ty) {
        (program::ExprKind::Literal(Value::None), Type::Optional(_)) => "none".to_string(),
        _ => sources.slice(expr.span).to_string(),
    }
}

/// Reads the rest of a block of code in Markdown. Returns its language and its text. A note can follow the language:
/// `kup wrong`.
fn code_block<'t>(kind: CodeBlockKind, events: &mut impl Iterator<Item = Event<'t>>) -> (String, String) {
    let language = if let CodeBlockKind::Fenced(language) = kind { language.into() } else { String::new() };
    let mut code = String::new();
    while let Some(Event::Text(text)) = events.next() {
        code += &text;
    }
    (language, code.trim_end().to_string())
}

/// Returns an effect in words: `disrupts node`.
fn effect(effect: Effect) -> Option<String> {
    Some(serde_json::json!(effect).as_str()?.replace('_', " "))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_shipped_verb_has_a_doc_a_header_and_what_it_takes() {
        let reference = FullReference::shipped();
        assert!(reference.verbs().count() > 25);
        for verb in reference.verbs() {
            assert!(verb.first_sentence().len() > 10, "{}", verb.name);
            let first = verb.header.lines().next().unwrap();
            assert!(first.contains(&format!("task {} (", verb.name)), "{:?}", verb.header);
            assert_eq!(verb.native, verb.effect.is_some(), "{}", verb.name);
        }
        let drain = reference.verbs().find(|v| v.name == "drain").unwrap();
        assert_eq!(drain.effect.as_deref(), Some("disrupts node"));
        let params: Vec<_> = drain.params.iter().map(|p| (p.name.as_str(), p.default.as_deref())).collect();
        assert_eq!(
            params,
            [
                ("node", Some("here")),
                ("grace", Some("none")),
                ("emptydir", Some("refuse")),
                ("unmanaged", Some("refuse")),
                ("surge", Some("false")),
                ("balancer_wait", Some("15s")),
                ("repairs_kubelet", Some("false")),
                ("job_wait", Some("none")),
                ("job_selector", Some("none")),
                ("bypass_pdbs", Some("[]")),
                ("marks_for_balancers", Some("not balancer_mark in turn_off")),
                ("marks_for_autoscalers", Some("not autoscaler_mark in turn_off")),
                ("tests_admission", Some("not admission_test in turn_off")),
                ("pulls_images", Some("not image_pull in turn_off")),
                ("orders_injectors", Some("not injector_order in turn_off"))
            ]
        );
        let header: Vec<&str> = drain.header.lines().collect();
        assert!(header.len() > 5 && header.iter().any(|l| l.trim() == "undo     itself"));
    }

    #[test]
    fn every_shipped_playbook_has_a_title_and_parameters_with_their_comments() {
        let reference = FullReference::shipped();
        for playbook in &reference.playbooks {
            assert!(!playbook.title.is_empty() && !playbook.doc.is_empty(), "{}", playbook.name);
            assert!(playbook.params.iter().all(|p| !p.doc.is_empty()), "{}", playbook.name);
        }
    }
}
