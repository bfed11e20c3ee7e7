//! All problems that the language reports, with their codes, messages, labels and hints. K01 is syntax, K02
//! names, K03 types, K04 structure, K05 tests, and K07 scripts and hooks. To add a problem, add a variant and
//! its texts. The lints have their texts in their own files. Codes that need a plan are elsewhere: K06 in the planner
//! of the engine, and K08, the laws, in the command.

use crate::diagnostic::{Diagnostic, Severity};
use crate::span::Span;
use crate::vocabulary::{FUNCTIONS, LAWS, fact, fact_names, keyword_doc, names, type_names};

/// Describes the found token if a line ends too early.
pub(crate) const END_OF_LINE: &str = "the end of the line";

/// A problem in a playbook or a module.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Problem {
    // A consequence of another error that is already reported. It is never shown.
    Consequence,
    // K01: syntax
    Expected { expected: String, found: String },
    MissingClose,
    StrayClose,
    UnclosedString,
    StepAtTopLevel(String),
    UnknownItem(String),
    UnknownClause(String),
    InvalidClause(String),
    NotAClaim(String),
    InvalidQuantity { text: String, why: String },
    TooDeep,
    TooLong,
    UnknownEscape(char),
    InvalidInterpolation(String),
    ForeignSyntax { what: &'static str, instead: String },
    Binary,
    TooLarge { bytes: usize, limit: usize },
    Empty,
    Unreadable { path: String, why: String },
    // K02: names.
    UnknownVerb { words: String, near: Option<String> },
    UnknownName { name: String, hint: String },
    UnknownArgument { name: String, of: String, hint: String },
    UnknownType(String),
    UnknownStage { name: String, known: String },
    UnknownModule { path: String, why: String },
    UnknownNode(String),
    UnknownFact(String),
    UnknownFunction(String),
    UnknownLaw(String),
    UnknownField { name: String, known: String },
    UnknownEvent { event: String, near: Option<String> },
    Duplicate { what: &'static str, name: String },
    Ambiguous { first: String, second: String },
    KeywordAsVerb(String),
    ReservedName(String),
    UnusedParam(String),
    UnusedTask(String),
    UnusedModule(String),
    HiddenByFact(String),
    // K03: types
    WrongType { expected: String, found: String, example: String },
    NotAMember { word: String, members: Vec<String> },
    MissingArgument { name: String, ty: String, task: String, example: String },
    MissingNode { name: String, task: String },
    TooManyArguments { task: String, takes: usize },
    PositionalAfterNamed,
    NamedOnly { task: String, name: String },
    WrongOperands { op: &'static str, left: String, right: String },
    NotACondition(String),
    NotASet(String),
    HereOutsideEach,
    OutOfRange(String),
    WrongArguments { func: &'static str, takes: &'static str },
    NotIterable(String),
    LabelOutsideWhere,
    SecretInString,
    NoUpgradePath(String),
    MissingField { name: String, ty: String, example: String },
    EmptyList,
    EmptySet,
    NotLiteral(&'static str),
    // K04: structure
    NoPlaybook,
    TwoPlaybooks,
    NotInAModule(&'static str),
    PolicyNotFirst,
    PolicyNotAllowed,
    StepInStepBlock,
    Recursion(String),
    ModuleCycle(String),
    StageCycle(String),
    OnlyInHandlers(String),
    HandlerNeedsDecision,
    NoEffect(String),
    UnknownEffect,
    NoStages,
    EmptyUndo,
    OnlyDuringTheRun { name: String, what: String },
    ResultOutOfScope { name: String, why: &'static str },
    NoResult(String),
    MisplacedGives,
    NotInAnUndo(&'static str),
    ApproveNotAllowed,
    InvalidWindow { why: String, hint: String },
    WindowInLane,
    WindowNotAllowed,
    // K05: tests
    NothingToTest,
    NothingExpected,
    TwoSubjects,
    BrokenPlaybook { path: String, why: String },
    MissingTestParam { name: String, ty: String, example: String },
    AbsentVerb(String),
    // K07: scripts and hooks
    InvalidScript(String),
    InvalidHost(String),
    MisplacedHosts,
    ChangeInHook(String),
    ChangeInOrder(String),
}

impl Problem {
    /// Creates a diagnostic with a position.
    pub(crate) fn at(self, span: Span) -> Diagnostic {
        Diagnostic { span: Some(span), ..self.of_file() }
    }

    /// Creates a diagnostic about the whole file.
    pub(crate) fn of_file(self) -> Diagnostic {
        use Problem::*;
        match self {
            Consequence => error("", "this is a consequence of another error", ""),
            Expected { expected, found } => {
                let problem =
                    error("K0101", format!("expected {expected}, found {found}"), format!("expected {expected}"));
                match expected == "`{`" && found == END_OF_LINE {
                    true => problem.hint("put the `{` at the end of this line"),
                    false => problem,
                }
            }
            MissingClose => error("K0102", "a `}` is missing", "this block is never closed")
                .hint("add a `}` where the block ends"),
            StrayClose => error("K0103", "unmatched `}`", "no block is open here")
                .hint("remove it, or add the `{` that is missing above"),
            UnclosedString => error("K0104", "the closing quote is missing", "this string is never closed")
                .hint("add a `\"` on the same line; put a string with several lines into `\"\"\"`"),
            StepAtTopLevel(word) => error(
                "K0105",
                format!("`{word}` is a step, and steps are not allowed at the top level of a file"),
                "a step outside of every stage",
            )
            .hint("put steps into a stage: `stage NAME { ... }`"),
            UnknownItem(word) => error("K0105", format!("unknown item `{word}`"), "no item starts with this")
                .hint("a file contains `use`, `playbook`, `param`, `stage`, `task`, `on` and `test`"),
            UnknownClause(word) => {
                error("K0106", format!("unknown clause `{word}`"), "not a clause of a native task").hint(
                    "the clauses are reads, changes, disrupts, decides, needs, ensures, follows, ends, gives, \
                     prepares, preflight, undo, long, timeout, retry, kind, takes, rights, root, note and source",
                )
            }
            InvalidClause(word) => error("K0106", format!("`{word}` does not accept this"), "not one of its values")
                .hint(format!("`{word}`: {}", keyword_doc(&word).unwrap_or_default())),
            NotAClaim(word) => error(
                "K0106",
                format!("a task made of steps has no clause `{word}`"),
                "not one of its clauses",
            )
            .hint("its clauses are needs, ensures and ends; kup sees the rest in its steps"),
            InvalidQuantity { text, why } => error("K0107", format!("`{text}` {why}"), "not a valid value"),
            TooDeep => error("K0108", "brackets are nested too deeply", "one level too many")
                .hint("move the inner part into a task"),
            TooLong => error("K0109", "this expression is too long", "too many parts")
                .hint("split it into smaller parts"),
            UnknownEscape(c) => {
                error("K0110", format!("unknown escape `\\{}`", c.escape_debug()), "a backslash starts an escape")
                    .hint("escapes are `\\n`, `\\t`, `\\\"`, `\\\\` and `\\$`")
            }
            InvalidInterpolation(text) => error(
                "K0111",
                format!("`{text}` is not a valid `${{...}}`"),
                "`${` starts an expression",
            )
            .hint("write `${name}`, or `\\$` for a dollar sign"),
            ForeignSyntax { what, instead } => error("K0112", what, "not the syntax of kup").hint(instead),
            Binary => error("K0113", "this is not a text file", "").hint("give the path of a `.kup` file"),
            TooLarge { bytes, limit } => {
                error("K0114", format!("the file has {bytes} bytes, and the limit is {limit}"), "")
            }
            Empty => error("K0115", "the file is empty", "")
                .hint("begin with `playbook \"what it does\"` and a `stage`"),
            Unreadable { path, why } => error("K0116", format!("cannot read `{path}`: {why}"), "")
                .hint("give the path of a `.kup` file that you can read"),

            UnknownVerb { words, near } => error("K0201", format!("unknown verb `{words}`"), "no verb begins with this")
                .hint(match near {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => "`kup doc` lists the verbs; `use` imports the verbs of a module".to_string(),
                }),
            UnknownName { name, hint } => {
                error("K0202", format!("unknown name `{name}`"), "not defined here").hint(hint)
            }
            UnknownArgument { name, of, hint } => {
                error("K0203", format!("{of} has no argument `{name}`"), "not one of its arguments").hint(hint)
            }
            UnknownType(name) => {
                let types = type_names().collect::<Vec<_>>().join(", ");
                error("K0204", format!("unknown type `{name}`"), "not a type")
                    .hint(format!("types are {types}, `a | b`, `[T]`, `{{ name: T }}` and `T?`"))
            }
            UnknownStage { name, known } => {
                error("K0205", format!("unknown stage `{name}`"), "no stage has this name")
                    .hint(format!("the stages are {known}"))
            }
            UnknownModule { path, why } => {
                let problem =
                    error("K0206", format!("cannot use `{path}`: {why}"), "this module cannot be loaded");
                match path.starts_with('.') || path.starts_with("std/") {
                    true => problem,
                    false => problem.hint(format!(
                        "write `./{path}` for a file in the same folder; `--path` gives the folder of a library"
                    )),
                }
            }
            UnknownNode(name) => error("K0603", format!("there is no node `{name}`"), "not in the inventory")
                .hint("`kup plan` lists the nodes it knows"),
            UnknownFact(name) => error("K0207", format!("unknown fact `{name}`"), "not a fact of a node")
                .hint(format!("the facts are {}", fact_names().collect::<Vec<_>>().join(", "))),
            UnknownFunction(name) => error("K0208", format!("unknown function `{name}`"), "not a function")
                .hint(format!("the functions are {}", names(FUNCTIONS).collect::<Vec<_>>().join(", "))),
            UnknownLaw(name) => error("K0209", format!("unknown law `{name}`"), "not a law")
                .hint(format!("the laws are {}", LAWS.join(", "))),
            UnknownField { name, known } => {
                error("K0218", format!("this record has no field `{name}`"), "not one of its fields")
                    .hint(format!("its fields are {known}"))
            }
            UnknownEvent { event, near } => error("K0210", format!("unknown event `{event}`"), "not an event")
                .hint(near.map_or_else(
                    || {
                        "write `failure`, or `run`, `stage NAME`, `node`, `step` or `attempt` and then `started`, \
                         `done`, `failed` or `waiting`"
                            .to_string()
                    },
                    |near| format!("did you mean `on {near}`?"),
                )),
            Duplicate { what, name } => error("K0211", format!("duplicate {what} `{name}`"), "second occurrence"),
            Ambiguous { first, second } => error(
                "K0212",
                format!("this step is ambiguous: it can be {first} or {second}"),
                "both verbs match",
            )
            .hint("rename one of the two tasks, or remove the `use` of one module"),
            KeywordAsVerb(word) => {
                error("K0213", format!("`{word}` is a keyword, and no verb can begin with it"), "a keyword")
                    .hint("begin the verb with another word")
            }
            ReservedName(name) => {
                error("K0214", format!("`{name}` is a word of the language"), "this name has a fixed meaning")
                    .hint("choose another name")
            }
            UnusedParam(name) => {
                let hint = match fact(&name) {
                    Some(_) => format!(
                        "in a `where`, `{name}` is the fact of the node; give the parameter another name, such as \
                         `only_{name}`"
                    ),
                    None => "remove it, or use it".to_string(),
                };
                unused("K0215", format!("the parameter `{name}` is never used")).hint(hint)
            }
            UnusedTask(name) => {
                unused("K0216", format!("the task `{name}` is never used")).hint("remove it, or use it")
            }
            UnusedModule(path) => {
                unused("K0217", format!("the module `{path}` is never used")).hint("remove it, or use it")
            }
            HiddenByFact(name) => error(
                "K0219",
                format!("in a `where`, `{name}` is always the fact of the node"),
                "the fact, not the parameter or variable",
            )
            .hint(format!("give the parameter another name, such as `only_{name}`")),

            WrongType { expected, found, example } => {
                let hint = if expected == "a version" && found == "a minor version" {
                    "add the patch release, for example `v1.34.2`".to_string()
                } else if found == format!("{expected}, or none") {
                    "remove the `?` after its type, and give it a default if it is optional".to_string()
                } else {
                    format!("write for example `{example}`")
                };
                error("K0301", format!("expected {expected}, found {found}"), format!("expected {expected}"))
                    .hint(hint)
            }
            NotAMember { word, members } => error(
                "K0302",
                format!("`{word}` is not one of `{}`", members.join(" | ")),
                "not one of these words",
            )
            .hint(format!("choose one of {}", alternatives(members.iter().map(String::as_str)))),
            MissingArgument { name, ty, task, example } => {
                error("K0303", format!("`{task}` needs `{name}`, {ty}"), format!("`{name}` is missing"))
                    .hint(format!("add `{name}={example}`"))
            }
            MissingNode { name, task } => {
                // A step that is not about a node usually runs with `on=local`.
                let hint = match name.as_str() {
                    "on" => "run it here: `on=local`".to_string(),
                    name => format!("give the node: `{name}=...`"),
                };
                let message = format!("`{task}` needs `{name}`, because it is not inside an `each` over nodes");
                error("K0303", message, "there is no node here")
                    .hint(format!("put the step into `each node in workers {{ }}`, or {hint}"))
            }
            TooManyArguments { task, takes } => error(
                "K0304",
                match takes {
                    0 => format!("`{task}` takes no argument without a name"),
                    1 => format!("`{task}` takes only one argument without a name"),
                    takes => format!("`{task}` takes only {takes} arguments without a name"),
                },
                "one too many",
            ),
            PositionalAfterNamed => {
                error("K0305", "an unnamed argument comes after a named one", "this argument has no name")
                    .hint("put it before the first `name=value`; the elements of a list need commas")
            }
            NamedOnly { task, name } => {
                error("K0306", format!("the argument `{name}` of `{task}` needs its name"), "its name is missing")
                    .hint(format!("write `{name}=...`"))
            }
            WrongOperands { op, left, right } => {
                // The output of a command is a string, even if it looks like a number.
                let is_comparison = matches!(op, "==" | "!=") && (left == STRING) != (right == STRING);
                let is_secret = format!("{left}{right}").contains("secret");
                let problem =
                    error("K0307", format!("`{op}` does not accept {left} and {right}"), "incompatible types");
                match is_comparison && !is_secret {
                    true => problem.hint("convert the other side to a string: `\"${name}\"`"),
                    false => problem,
                }
            }
            NotACondition(found) => {
                let hint = match found.starts_with("a record") {
                    true => "use one of its fields: `result.field`",
                    false => "compare it with something: `==`, `!=`, `<`, `in`",
                };
                error("K0308", format!("expected a condition, found {found}"), "neither true nor false").hint(hint)
            }
            NotASet(found) => {
                error("K0309", format!("expected a set of nodes, found {found}"), "not a set of nodes")
            }
            HereOutsideEach => {
                error("K0310", "`here` is a node only inside an `each` over nodes", "there is no node here")
                    .hint("use it inside `each node in ... { }`, or name a node")
            }
            OutOfRange(why) => error("K0311", why, "out of range"),
            WrongArguments { func, takes } => {
                error("K0312", format!("`{func}` takes {takes}"), "wrong number of arguments")
            }
            NotIterable(found) => {
                error("K0313", format!("`each` cannot iterate over {found}"), "neither a set nor a list")
                    .hint("give a set such as `workers`, or a list such as `[a, b]`")
            }
            LabelOutsideWhere => {
                error("K0314", "`label` needs the node of a `where` or an `each`", "there is no node here")
                    .hint("write `nodes where label(\"pool\") == \"gpu\"`")
            }
            EmptyList => error("K0315", "the list is empty", "no elements"),
            EmptySet => error("K0316", "this set of nodes is empty", "no node of this cluster is in it"),
            NotLiteral(what) => error("K0317", format!("{what} must be a literal"), "not a literal"),
            NoUpgradePath(why) => {
                error("K0318", format!("there is no upgrade path: {why}"), "no upgrade path to this version")
                    .hint("check the versions: `kubectl get nodes`, `kubectl version`")
            }
            SecretInString => error(
                "K0319",
                "a secret cannot be part of a string, because kup shows strings",
                "this is a secret",
            )
            .hint("pass it to a verb: `run command \"...\" stdin=token`"),
            MissingField { name, ty, example } => {
                error("K0320", format!("this record needs `{name}`, {ty}"), format!("`{name}` is missing"))
                    .hint(format!("add `{name}: {example}`"))
            }

            NoPlaybook => error(NO_PLAYBOOK, "this file has no `playbook`, so it is a module and cannot run", "")
                .hint("add `playbook \"what it does\"` before the stages"),
            TwoPlaybooks => error("K0402", "a file can have only one `playbook`", "the second one")
                .hint("keep one title, or make two files"),
            NotInAModule(what) => {
                error("K0403", format!("`{what}` is not allowed in a module"), "allowed only in a playbook")
                    .hint("a module contains only `use`, `task` and `test`")
            }
            PolicyNotFirst => error("K0404", "policies must come first in their block", "this comes after a step")
                .hint("move it before the first step"),
            StepInStepBlock => error("K0405", "a step cannot contain steps", "a step in the block of another").hint(
                "the block after a step contains only policies: timeout, retry, undo, name, long, allow, approve, \
                 window, before, after",
            ),
            Recursion(cycle) => {
                error("K0406", format!("a task calls itself: {cycle}"), "this closes the cycle")
            }
            ModuleCycle(cycle) => {
                error("K0407", format!("modules use each other in a cycle: {cycle}"), "this closes the cycle")
                    .hint("move the shared tasks into a third file")
            }
            StageCycle(cycle) => {
                error("K0408", format!("stages wait for each other in a cycle: {cycle}"), "waits for itself")
                    .hint("set the order of the stages with `after`")
            }
            OnlyInHandlers(verb) => error(
                "K0409",
                format!("`{verb}` decides how a run continues, and is allowed only in `on failure`"),
                "not in a handler",
            )
            .hint("write it in `on failure { ... }`"),
            HandlerNeedsDecision => error(
                "K0410",
                "`on failure` needs exactly one step that decides how the run continues",
                "this decides nothing",
            )
            .hint("write one of `pause \"...\"`, `rollback`, `abort`, `continue failures=N`"),
            NoEffect(task) => {
                error("K0411", format!("the native task `{task}` does not declare its effect"), "no effect clause")
                    .hint(format!("add {EFFECTS}"))
            }
            UnknownEffect => {
                error("K0412", "unknown effect", "not an effect").hint(format!("write {EFFECTS}"))
            }
            NoStages => error("K0414", "the playbook has no stage, so it would do nothing", "")
                .hint("add `stage NAME { ... }`"),
            EmptyUndo => error("K0415", "an `undo` block needs a step", "no step in it"),
            PolicyNotAllowed => error("K0416", "policies are not allowed in this block", "it has no effect here")
                .hint("put it into the block of a stage, a task, an `each` or a step"),
            OnlyDuringTheRun { name, what } => {
                let hint = match what.ends_with("`if`") {
                    true => "use `when`, which is evaluated during the run",
                    false => "use results only in arguments, in strings and in `when`",
                };
                let message = format!(
                    "`{name}` is known only during the run, but {what} must be known when the plan is made"
                );
                error("K0417", message, "a result of the run").hint(hint)
            }
            ResultOutOfScope { name, why } => {
                error("K0418", format!("the result `{name}` is not known here: {why}"), "not in scope")
                    .hint("a result is known from the line after its `let` to the end of that block")
            }
            NoResult(task) => error("K0419", format!("`{task}` has no result"), "no result to name")
                .hint("remove `let`; `kup doc VERB` shows the result of a verb"),
            NotInAnUndo(what) => {
                error("K0420", format!("{what} is not allowed in an `undo`"), "only steps are allowed here")
                    .hint("put it before the step that the `undo` belongs to")
            }
            ApproveNotAllowed => error(
                "K0421",
                "approvals are not allowed in an `undo`, a handler or a hook",
                "not allowed here",
            )
            .hint("put it after the step that changes something"),
            InvalidWindow { why, hint } => error("K0422", why, "not a maintenance window").hint(hint),
            WindowInLane => error(
                "K0423",
                "a window cannot interrupt a node, because a node that has started is always completed",
                "inside the lane of a node",
            )
            .hint("put it at the start of the block of the `each`, of its stage or of the playbook"),
            WindowNotAllowed => {
                error("K0424", "windows are not allowed in an `undo`, a handler or a hook", "not allowed here")
                    .hint("put it at the start of the block of a stage or of an `each`")
            }
            MisplacedGives => error(
                "K0425",
                "`gives` must be the last line of a task, outside of inner blocks",
                "not at the end of a task",
            )
            .hint("put it on the last line of the task: `gives { count: todo.count }`"),

            NothingToTest => {
                error("K0501", "this test has no steps, and the file has no playbook", "nothing to test")
                    .hint("add steps, or `playbook ./FILE`")
            }
            NothingExpected => error("K0502", "this test has no `expect`", "nothing is checked")
                .hint("write for example `expect done`"),
            TwoSubjects => error("K0503", "a test has its own steps or a playbook, not both", "in addition to steps")
                .hint("make two tests of it"),
            BrokenPlaybook { path, why } => {
                error("K0504", format!("cannot test `{path}`: {why}"), "this playbook has errors")
                    .hint(format!("run `kup check {path}`"))
            }
            MissingTestParam { name, ty, example } => error(
                "K0505",
                format!("the playbook needs `{name}`, {ty}"),
                format!("does not set `{name}`"),
            )
            .hint(format!("add `set {name}={example}`")),
            AbsentVerb(verb) => Diagnostic {
                severity: Severity::Warning,
                ..error("K0506", format!("the test has no step `{verb}`"), "no such step")
            }
            .hint(format!("name a step of the test; if it must not have this step, write `expect no {verb}`")),

            InvalidScript(why) => {
                error("K0701", format!("the script cannot be read: {why}"), "this part of the script")
            }
            InvalidHost(host) => error("K0702", format!("`{host}` is not a host"), "not the name of a host")
                .hint("write the name, and the port if it is not the default one: `prometheus.example:9090`"),
            MisplacedHosts => {
                error("K0703", "`hosts` applies to the whole playbook", "not in the block of the playbook")
                    .hint("put it into the block of the playbook: `playbook \"...\" { hosts ... }`")
            }
            ChangeInHook(verb) => {
                error("K0704", format!("a hook cannot change anything, but `{verb}` does"), "this changes something")
                    .hint("put the step into a stage, or into `before { }` or `after { }`")
            }
            ChangeInOrder(verb) => error(
                "K0704",
                format!("an order cannot change anything, but `{verb}` does"),
                "this changes something",
            )
            .hint("kup asks for the order before each lane, so the task may only read"),
        }
    }
}

/// The code of the error that a file is a module. Such a file is then checked as a module.
pub(crate) const NO_PLAYBOOK: &str = "K0401";

const EFFECTS: &str =
    "`reads`, `changes node`, `changes cluster`, `changes here`, `disrupts node` or `decides`";

/// The description of the type `string`.
const STRING: &str = "a string";

fn error(code: &'static str, message: impl Into<String>, label: impl Into<String>) -> Diagnostic {
    Diagnostic {
        code,
        severity: Severity::Error,
        message: message.into(),
        span: None,
        label: label.into(),
        hints: Vec::new(),
        patch: None,
    }
}

fn unused(code: &'static str, message: String) -> Diagnostic {
    Diagnostic { severity: Severity::Warning, ..error(code, message, "never used") }
}

/// The number of names that a list contains. The others are only counted.
const LISTED: usize = 20;

/// Formats names as a list: `a`, `b` and `c`. Of a long list only the first names are shown.
pub(crate) fn name_list<'w>(words: impl IntoIterator<Item = &'w str>) -> String {
    let mut words = words.into_iter();
    let mut first: Vec<String> = words.by_ref().take(LISTED).map(|word| format!("`{word}`")).collect();
    match (words.count(), first.pop()) {
        (_, None) => String::new(),
        (0, Some(last)) if first.is_empty() => last,
        (0, Some(last)) => format!("{} and {last}", first.join(", ")),
        (more, Some(last)) => format!("{}, {last} and {more} more", first.join(", ")),
    }
}

/// Formats words as alternatives: `a`, `b` or `c`.
fn alternatives<'w>(words: impl Iterator<Item = &'w str>) -> String {
    let words: Vec<String> = words.map(|w| format!("`{w}`")).collect();
    match words.as_slice() {
        [] => String::new(),
        [one] => one.clone(),
        [init @ .., last] => format!("{} or {last}", init.join(", ")),
    }
}
