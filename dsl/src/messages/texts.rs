//! The code, the message, the label and the hint of each [`PlaybookProblem`]. A message is a lowercase fragment without
//! a final period. The label is printed next to the underlined text.

use super::{END_OF_LINE, PlaybookProblem, error, warning};
use crate::code;
use crate::diagnostic::Diagnostic;
use crate::value::joined;
use crate::vocabulary::{LAWS, fact, fact_names, function_names, type_names};

impl PlaybookProblem<'_> {
    /// Creates a diagnostic about the whole file.
    #[expect(clippy::too_many_lines, reason = "one arm for each problem")]
    pub(crate) fn of_file(self) -> Diagnostic {
        match self {
            PlaybookProblem::Consequence => error("", "this is a consequence of another error"),

            // K01: syntax
            PlaybookProblem::Expected { expected, found } => {
                let problem = error(code::K0101, format!("expected {expected}, found {found}"))
                    .label(format!("expected {expected}"));
                if expected == "`{`" && found == END_OF_LINE {
                    problem.hint("put the `{` at the end of this line")
                } else {
                    problem
                }
            }
            PlaybookProblem::MissingClose => error(code::K0102, "unclosed `{`")
                .label("this block is never closed")
                .hint("add a `}` where the block ends"),
            PlaybookProblem::StrayClose => error(code::K0103, "unmatched `}`")
                .label("no block is open here")
                .hint("remove it, or add the `{` that is missing above"),
            PlaybookProblem::UnclosedString => error(code::K0104, "unterminated string")
                .label("this string is never closed")
                .hint("add a closing `\"` on this line, or use `\"\"\"` for a multi-line string"),
            PlaybookProblem::StepAtTopLevel(word) => {
                error(code::K0105, format!("step `{word}` is not allowed at the top level of a file"))
                    .label("not inside a stage")
                    .hint("move it into a stage: `stage NAME { ... }`")
            }
            PlaybookProblem::UnknownItem(word) => {
                error(code::K0105, format!("unknown item `{word}`")).label("not a top-level keyword").hint(
                    "a file can contain `use`, `playbook`, `param`, `let`, `stage`, `task`, `on`, `at`, `set`, \
                     `hosts` and `test`",
                )
            }
            PlaybookProblem::UnknownClause(word) => error(code::K0106, format!("unknown clause `{word}`"))
                .label("not a clause of a native task")
                .hint(
                    "the clauses are reads, changes, disrupts, decides, needs, ensures, follows, \
                     ends, gives, prepares, preflight, undo, long, timeout, retry, kind, argument, \
                     property, takes, rights, root, note and source",
                ),
            PlaybookProblem::InvalidClause { word, doc } => error(code::K0106, format!("invalid value for `{word}`"))
                .label("invalid value")
                .hint(format!("`{word}`: {doc}")),
            PlaybookProblem::NotAClaim(word) => {
                error(code::K0106, format!("the `{word}` clause is not allowed on a task with steps"))
                    .label("not allowed here")
                    .hint("only needs, ensures and ends are allowed; kup infers the rest from the steps")
            }
            PlaybookProblem::InvalidQuantity { text, why } => {
                error(code::K0107, format!("`{text}` {why}")).label("invalid value")
            }
            PlaybookProblem::TooDeep => error(code::K0108, "brackets are nested too deeply")
                .label("nesting limit exceeded")
                .hint("move the inner part into a task"),
            PlaybookProblem::TooLong => error(code::K0109, "this expression is too long")
                .label("too many parts")
                .hint("split it into smaller parts"),
            PlaybookProblem::UnknownEscape(text) => error(code::K0110, format!("unknown escape `\\{text}`"))
                .label("a backslash starts an escape")
                .hint("valid escapes are `\\n`, `\\t`, `\\\"`, `\\\\` and `\\$`"),
            PlaybookProblem::InvalidInterpolation(text) => {
                error(code::K0111, format!("invalid interpolation `{text}`"))
                    .label("`${` starts an expression")
                    .hint("write `${name}`, or `\\$` for a dollar sign")
            }
            PlaybookProblem::ForeignSyntax { what, instead } => {
                error(code::K0112, what).label("not kup syntax").hint(instead)
            }
            PlaybookProblem::OddSpace => warning(code::K0112, "this character is not an ASCII space")
                .label("the shell treats this as an ordinary character")
                .hint("replace it with an ASCII space, or remove it"),
            PlaybookProblem::OddQuotes => warning(code::K0112, "these are typographic quotes")
                .label("the shell treats this as an ordinary character")
                .hint("use straight quotes: `'`"),
            PlaybookProblem::OddDash => warning(code::K0112, "this dash is not an ASCII hyphen")
                .label("the shell treats this as an ordinary character")
                .hint("write `-` or `--`"),
            PlaybookProblem::TemplateInString(name) => warning(code::K0112, "`{{ }}` is not interpolated in strings")
                .label("not kup syntax")
                .hint(format!("write `${{{name}}}`")),
            PlaybookProblem::NotReplaced { written, name, is_raw, is_empty } => {
                let place = if is_raw { " in a `\"` string; `\"\"\"` strings are raw" } else { "" };
                let text = format!("`{written}` is not interpolated in this command");
                let is_field = written.starts_with(&format!("${{{name}."));
                let whole = if is_field { written.to_string() } else { format!("${{{name}}}") };
                let hint = format!("write `{whole}`{place}");
                if is_empty {
                    return error(code::K0112, text)
                        .label("the shell replaces this with nothing")
                        .hint(hint)
                        .hint(format!("for a variable of the environment, write `$(printenv {name})`"));
                }
                warning(code::K0112, text).label("passed to the shell unchanged").hint(hint)
            }
            PlaybookProblem::UnfilledInFile { written } => {
                let name = written.trim_matches(['$', '{', '}']);
                error(code::K0112, format!("the file would contain `{written}` instead of its value"))
                    .label("written unchanged")
                    .hint(format!("add `values=\"{name}={written}\"`, or `secrets=` for a secret"))
                    .hint("if the file needs this very text, add `values=[]`")
            }
            PlaybookProblem::Binary => {
                error(code::K0113, "this is not a text file").hint("pass the path to a `.kup` file")
            }
            PlaybookProblem::TooLarge { bytes, limit } => {
                error(code::K0114, format!("the file is too large ({bytes} bytes; the limit is {limit})"))
            }
            PlaybookProblem::Empty => error(code::K0115, "the file is empty")
                .hint("start with `playbook \"what it does\"` and a `stage`"),
            PlaybookProblem::Unreadable { path, why } => error(code::K0116, format!("cannot read `{path}`: {why}"))
                .hint("check the path and the file's permissions"),

            // K02: names
            PlaybookProblem::UnknownVerb(verb) => error(code::K0201, format!("unknown verb `{verb}`"))
                .label("no such verb")
                .hint("`kup doc verbs` lists all verbs; `use` imports a module's verbs"),
            PlaybookProblem::UnknownName { name, hint } => {
                error(code::K0202, format!("unknown name `{name}`")).label("not defined here").hint(hint)
            }
            PlaybookProblem::UnknownArgument { name, of, hint } => {
                error(code::K0203, format!("{of} has no argument `{name}`"))
                    .label("unknown argument")
                    .hint(hint)
            }
            PlaybookProblem::UnknownType(name) => {
                error(code::K0204, format!("unknown type `{name}`")).label("not a type").hint(format!(
                    "valid types are {}, `a | b`, `[T]`, `{{ name: T }}` and `T?`",
                    joined(type_names(), str::to_string)
                ))
            }
            PlaybookProblem::UnknownStage { name, known } => error(code::K0205, format!("unknown stage `{name}`"))
                .label("no such stage")
                .hint(format!("the stages are {known}")),
            PlaybookProblem::UnknownModule { path, why } => {
                let problem = error(code::K0206, format!("cannot import `{path}`: {why}"))
                    .label("failed to load this module");
                if path.starts_with("lib/") {
                    problem.hint(
                        "`kup add URL@TAG` adds a package to lib/ and kup.lock; `--path` adds a library \
                         directory",
                    )
                } else if !path.starts_with('.') && !path.starts_with("std/") {
                    problem.hint(format!(
                        "write `./{path}` for a file in the same directory; `--path` adds a library directory"
                    ))
                } else {
                    problem
                }
            }
            PlaybookProblem::UnknownNode(name) => error(code::K0603, format!("unknown node `{name}`"))
                .label("not in the inventory")
                .hint("`kup plan` lists the nodes"),
            PlaybookProblem::UnknownFact(name) => error(code::K0207, format!("unknown fact `{name}`"))
                .label("not a node fact")
                .hint(format!("the facts are {}", joined(fact_names(), str::to_string))),
            PlaybookProblem::UnknownFunction(name) => error(code::K0208, format!("unknown function `{name}`"))
                .label("not a function")
                .hint(format!("the functions are {}", joined(function_names(), str::to_string))),
            PlaybookProblem::UnknownLaw(name) => error(code::K0209, format!("unknown law `{name}`"))
                .label("not a law")
                .hint(format!("the laws are {}", joined(LAWS.iter().copied(), str::to_string))),
            PlaybookProblem::UnknownField { name, known } => {
                error(code::K0218, format!("this record has no field `{name}`"))
                    .label("unknown field")
                    .hint(format!("available fields are {known}"))
            }
            PlaybookProblem::UnknownEvent(event) => {
                error(code::K0210, format!("unknown event `{event}`")).label("not an event").hint(
                    "write `failure`, or `run`, `stage NAME`, `node`, `step` or `attempt` followed by \
                     `started`, `done`, `failed` or `waiting`",
                )
            }
            PlaybookProblem::Duplicate { what, name } => {
                error(code::K0211, format!("duplicate {what} `{name}`")).label("repeated here")
            }
            PlaybookProblem::Ambiguous { first, second } => {
                error(code::K0212, format!("ambiguous step: it could be {first} or {second}"))
                    .label("both verbs match")
                    .hint("rename one of the tasks, or remove one of the imports")
            }
            PlaybookProblem::KeywordAsVerb(word) => {
                error(code::K0213, format!("a verb cannot start with the keyword `{word}`"))
                    .label("reserved keyword")
                    .hint("start the verb with a different word")
            }
            PlaybookProblem::ReservedName(name) => error(code::K0214, format!("`{name}` is a reserved name"))
                .label("cannot be redefined")
                .hint("choose another name"),
            PlaybookProblem::UnusedParam(name) => {
                let problem = warning(code::K0215, format!("unused parameter `{name}`")).label("never used");
                if fact(name).is_some() {
                    problem.hint(format!(
                        "in a `where`, `{name}` is the node fact; rename the parameter, for example to \
                         `only_{name}`"
                    ))
                } else {
                    problem.hint("use it, or remove it")
                }
            }
            PlaybookProblem::UnusedTask(name) => warning(code::K0216, format!("unused task `{name}`"))
                .label("never used")
                .hint("use it, or remove it"),
            PlaybookProblem::UnusedModule(path) => warning(code::K0217, format!("unused module `{path}`"))
                .label("never used")
                .hint("use it, or remove it"),
            PlaybookProblem::HiddenByFact(name) => {
                error(code::K0219, format!("in a `where`, `{name}` always refers to the node fact"))
                    .label("the fact, not the parameter or variable")
                    .hint(format!("rename the parameter, for example to `only_{name}`"))
            }

            // K03: types
            PlaybookProblem::WrongType { expected, found, example } => {
                let problem = error(code::K0301, format!("expected {expected}, found {found}"))
                    .label(format!("expected {expected}"));
                if expected == "a version" && found == "a minor version" {
                    problem.hint("add the patch version, for example `v1.34.2`")
                } else if found == format!("{expected}, or none") {
                    problem.hint("remove the `?` after its type, and give it a default if it is optional")
                } else {
                    problem.hint(format!("try a value such as `{example}`"))
                }
            }
            PlaybookProblem::NotAMember { word, members, choices } => {
                error(code::K0302, format!("`{word}` is not one of `{members}`"))
                    .label("invalid value")
                    .hint(format!("choose one of {choices}"))
            }
            PlaybookProblem::MissingArgument { name, ty, task, example } => {
                error(code::K0303, format!("`{task}` requires `{name}` ({ty})"))
                    .label(format!("`{name}` is missing"))
                    .hint(format!("add `{name}={example}`"))
            }
            PlaybookProblem::MissingNode { name, task } => {
                let problem =
                    error(code::K0303, format!("`{task}` requires `{name}` outside an `each` over nodes"))
                        .label("no node in scope");
                // A step that is not about a node usually runs with `on=local`.
                if name == "on" {
                    problem
                        .hint("move the step into `each node in workers { }`, or run it locally: `on=local`")
                } else {
                    problem.hint(format!(
                        "move the step into `each node in workers {{ }}`, or pass a node: `{name}=...`"
                    ))
                }
            }
            PlaybookProblem::TooManyArguments { task, takes } => {
                error(code::K0304, format!("`{task}` takes {takes}")).label("unexpected argument")
            }
            PlaybookProblem::PositionalAfterNamed => error(code::K0305, "positional argument after a named argument")
                .label("positional argument")
                .hint("move it before the first `name=value`; separate list items with commas"),
            PlaybookProblem::NamedOnly { task, name } => {
                error(code::K0306, format!("argument `{name}` of `{task}` must be passed by name"))
                    .label("name required")
                    .hint(format!("write `{name}=...`"))
            }
            PlaybookProblem::WrongOperands { op, left, right } => {
                let problem = error(code::K0307, format!("cannot apply `{op}` to {left} and {right}"))
                    .label("incompatible types");
                if matches!(op, "==" | "!=") && lacks_conversion(left, right) {
                    problem.hint("convert the other side to a string: `\"${name}\"`")
                } else if matches!(op, "<" | "<=" | ">" | ">=" | "+" | "-") && [left, right].contains(&"a string") {
                    problem.hint("if the string is a result, declare its type: `let NAME: number = ...`")
                } else {
                    problem
                }
            }
            PlaybookProblem::NotACondition(found) => {
                let problem =
                    error(code::K0308, format!("expected a condition, found {found}")).label("not a bool");
                if found.starts_with("a record") {
                    problem.hint("use one of its fields: `result.field`")
                } else if found == "a string" {
                    problem.hint("add a comparison, or declare a result's type: `let NAME: bool = ...`")
                } else {
                    problem.hint("add a comparison: `==`, `!=`, `<`, `in`")
                }
            }
            PlaybookProblem::NotASet(found) => error(code::K0309, format!("expected a set of nodes, found {found}"))
                .label("not a set of nodes"),
            PlaybookProblem::HereOutsideEach => {
                error(code::K0310, "`here` is only available inside an `each` over nodes")
                    .label("no node in scope")
                    .hint("use it inside `each node in ... { }`, or name a node")
            }
            PlaybookProblem::OutOfRange(why) => error(code::K0311, why).label("out of range"),
            PlaybookProblem::WrongArguments { func, takes } => {
                error(code::K0312, format!("`{func}` takes {takes}")).label("wrong number of arguments")
            }
            PlaybookProblem::NotIterable(found) => error(code::K0313, format!("`each` cannot iterate over {found}"))
                .label("not a set or a list")
                .hint("use a set such as `workers`, or a list such as `[a, b]`"),
            PlaybookProblem::LabelOutsideWhere => {
                error(code::K0314, "`label` is only available inside a `where` or an `each`")
                    .label("no node in scope")
                    .hint("write `nodes where label(\"pool\") == \"gpu\"`")
            }
            PlaybookProblem::SecretInString => {
                error(code::K0319, "cannot interpolate a secret, because strings appear in plans and logs")
                    .label("this is a secret")
                    .hint("pass it to a verb: `run command \"...\" stdin=token`")
                    .hint(
                        "in a file, write `\\${TOKEN}`, and add `secrets={ name: \"TOKEN\", value: token }`",
                    )
            }
            PlaybookProblem::NoUpgradePath(why) => error(code::K0318, format!("no upgrade path: {why}"))
                .label("no upgrade path to this version")
                .hint("check the versions: `kubectl get nodes`, `kubectl version`"),
            PlaybookProblem::MissingField { name, ty, example } => {
                error(code::K0320, format!("missing field `{name}` ({ty})"))
                    .label(format!("`{name}` is missing"))
                    .hint(format!("add `{name}: {example}`"))
            }
            PlaybookProblem::EmptyList => error(code::K0315, "the list is empty").label("no elements"),
            PlaybookProblem::EmptySet => {
                error(code::K0316, "this set of nodes is empty").label("matches no node in this cluster")
            }
            PlaybookProblem::NotLiteral(what) => {
                error(code::K0317, format!("{what} must be a literal")).label("not a literal")
            }

            // K04: structure
            PlaybookProblem::NoPlaybook => {
                error(code::K0401, "this file has no `playbook`, so it is a module and cannot run")
                    .hint("add `playbook \"what it does\"` before the stages")
            }
            PlaybookProblem::TwoPlaybooks => error(code::K0402, "a file can have only one `playbook`")
                .label("second `playbook`")
                .hint("remove one, or split the file"),
            PlaybookProblem::NotInAModule(word) => error(code::K0403, format!("`{word}` is not allowed in a module"))
                .label("allowed only in a playbook")
                .hint("a module has no title, stages or `on failure`; add steps with `at stage NAME`"),
            PlaybookProblem::PolicyNotFirst => error(code::K0404, "policies must come first in their block")
                .label("this comes after a step")
                .hint("move it before the first step"),
            PlaybookProblem::PolicyNotAllowed => error(code::K0416, "policies are not allowed in this block")
                .label("it has no effect here")
                .hint("move it to a stage, task, `each` or step block"),
            PlaybookProblem::StepInStepBlock => {
                error(code::K0405, "a step cannot contain steps").label("nested step").hint(
                    "a step's block can only contain policies: timeout, retry, undo, name, \
                     long, allow, approve, window, before, after",
                )
            }
            PlaybookProblem::Recursion(cycle) => {
                error(code::K0406, format!("recursive task: {cycle}")).label("this closes the cycle")
            }
            PlaybookProblem::ModuleCycle(cycle) => error(code::K0407, format!("cyclic module import: {cycle}"))
                .label("this closes the cycle")
                .hint("move the shared tasks into a third file"),
            PlaybookProblem::StageCycle(cycle) => error(code::K0408, format!("cyclic stage dependency: {cycle}"))
                .label("waits for itself")
                .hint("order the stages with `after`"),
            PlaybookProblem::OnlyInHandlers(verb) => {
                error(code::K0409, format!("`{verb}` is only allowed in `on failure`"))
                    .label("not in a failure handler")
                    .hint("move it into `on failure { ... }`")
            }
            PlaybookProblem::HandlerNeedsDecision => {
                error(code::K0410, "`on failure` must contain exactly one action")
                    .label("expected a single action")
                    .hint("write one of `pause \"...\"`, `rollback`, `abort`, `continue failures=N`")
            }
            PlaybookProblem::NoEffect(verb) => {
                error(code::K0411, format!("the native task `{verb}` does not declare its effect"))
                    .label("no effect clause")
                    .hint(
                        "add `reads`, `changes node`, `changes cluster`, `changes here`, `disrupts node` \
                     or `decides`",
                    )
            }
            PlaybookProblem::UnknownEffect => error(code::K0412, "unknown effect").label("not an effect").hint(
                "write `reads`, `changes node`, `changes cluster`, `changes here`, `disrupts \
                     node` or `decides`",
            ),
            PlaybookProblem::NoStages => {
                error(code::K0414, "the playbook has no stages").hint("add `stage NAME { ... }`")
            }
            PlaybookProblem::EmptyUndo => error(code::K0415, "empty `undo` block").label("expected a step"),
            PlaybookProblem::OnlyDuringTheRun { name, what } => {
                let problem = error(
                    code::K0417,
                    format!("`{name}` is only known at run time, but {what} must be known at plan time"),
                )
                .label("run-time value");
                if what.ends_with("`if`") {
                    problem.hint("use `when`, which is evaluated at run time")
                } else if what.ends_with("`each`") {
                    problem.hint("read the whole list for the plan with a top-level `let`, and select its items with `if`")
                } else {
                    problem.hint("results can only be used in arguments, strings and `when`")
                }
            }
            PlaybookProblem::ResultOutOfScope { name, why } => {
                error(code::K0418, format!("result `{name}` is not in scope: {why}"))
                    .label("not in scope")
                    .hint("a result is in scope to the end of its block, and a stage's result also in the stages that wait for it")
            }
            PlaybookProblem::ResultInOwnBlock(name) => {
                error(code::K0418, format!("in its own step's block, result `{name}` is available only in `undo`"))
                    .label("not in scope")
                    .hint("use it in the step's `undo`, or in a later step")
            }
            PlaybookProblem::MisplacedHandler => error(code::K0416, "`on failure` is not allowed in this block")
                .label("not directly in a stage")
                .hint("move it into the stage's own block, or to the top level of the file"),
            PlaybookProblem::FieldOfString { name, field } => {
                error(code::K0426, format!("`{name}` is a string, so it has no field `{field}`"))
                    .label("a string")
                    .hint(format!("to parse JSON, declare its fields: `let {name}: {{ {field}: string }} = ...`"))
            }
            PlaybookProblem::NotParsable { why, hint } => error(code::K0426, why).label("this result").hint(hint),
            PlaybookProblem::NotReversible { why, hint } => error(code::K0427, why).label("in `during`").hint(hint),
            PlaybookProblem::ChangeInReading(verb) => {
                error(code::K0428, format!("a top-level `let` runs for the plan, but `{verb}` makes changes"))
                    .label("not read-only")
                    .hint("use `read command`, or move the `let` into a stage")
            }
            PlaybookProblem::ReadTooLate { name, user } => {
                error(code::K0428, format!("{user} is needed before `{name}` is read"))
                    .label("not read yet")
                    .hint("only steps and later `let` items can use a value that is read")
            }
            PlaybookProblem::NoResult(verb) => error(code::K0419, format!("`{verb}` does not return a result"))
                .label("nothing to bind")
                .hint("remove `let`; `kup doc VERB` shows what a verb returns"),
            PlaybookProblem::MisplacedGives => {
                error(code::K0425, "`gives` must be the last line of a task, outside any nested block")
                    .label("not at the end of a task")
                    .hint("move it to the last line of the task: `gives { count: todo.count }`")
            }
            PlaybookProblem::NotInAnUndo(what) => error(code::K0420, format!("{what} is not allowed in an `undo`"))
                .label("only steps are allowed here")
                .hint("move it before the step that has this `undo`"),
            PlaybookProblem::ApproveNotAllowed => {
                error(code::K0421, "approvals are not allowed in an `undo`, a handler or a hook")
                    .label("not allowed here")
                    .hint("move it to the step that makes the change")
            }
            PlaybookProblem::InvalidWindow { why, hint } => {
                error(code::K0422, why).label("not a maintenance window").hint(hint)
            }
            PlaybookProblem::WindowInLane => {
                error(code::K0423, "a window cannot apply partway through a node's steps")
                    .label("inside a node's lane")
                    .hint("move it to the top of the `each`, stage or playbook block")
            }
            PlaybookProblem::WindowNotAllowed => {
                error(code::K0424, "windows are not allowed in an `undo`, a handler or a hook")
                    .label("not allowed here")
                    .hint("move it to the top of a stage or `each` block")
            }

            // K05: tests
            PlaybookProblem::NothingToTest => {
                error(code::K0501, "this test has no steps, and the file has no playbook")
                    .label("nothing to test")
                    .hint("add steps, or `playbook ./FILE`")
            }
            PlaybookProblem::NothingExpected => error(code::K0502, "this test has no `expect`")
                .label("nothing is checked")
                .hint("add an expectation such as `expect done`"),
            PlaybookProblem::TwoSubjects => error(code::K0503, "a test cannot have both steps and a playbook")
                .label("the test already has steps")
                .hint("split it into two tests"),
            PlaybookProblem::BrokenPlaybook { path, why } => {
                error(code::K0504, format!("cannot test `{path}`: {why}"))
                    .label("this playbook has errors")
                    .hint(format!("run `kup check {path}`"))
            }
            PlaybookProblem::MissingTestParam { name, ty, example } => {
                error(code::K0505, format!("the playbook requires `{name}` ({ty})"))
                    .label(format!("does not set `{name}`"))
                    .hint(format!("add `set {name}={example}`"))
            }
            PlaybookProblem::AbsentVerb(verb) => warning(code::K0506, format!("the test has no step `{verb}`"))
                .label("no such step")
                .hint(format!("to assert that there is no such step, write `expect no {verb}`")),

            // K07: scripts and hooks
            PlaybookProblem::InvalidScript(why) => {
                error(code::K0701, format!("invalid script: {why}")).label("in this script")
            }
            PlaybookProblem::InvalidHost(text) => {
                error(code::K0702, format!("invalid host `{text}`")).label("expected a hostname").hint(
                    "write a hostname with an optional port: \
                     `prometheus.example:9090`",
                )
            }
            PlaybookProblem::MisplacedHosts => error(code::K0703, "`hosts` applies to the whole playbook")
                .label("not in the playbook block")
                .hint("move it to the playbook block: `playbook \"...\" { hosts ... }`"),
            PlaybookProblem::ChangeInHook(verb) => {
                error(code::K0704, format!("hooks are read-only, but `{verb}` makes changes"))
                    .label("not read-only")
                    .hint("move the step into a stage, `before { }` or `after { }`")
            }
            PlaybookProblem::ChangeInOrder(verb) => {
                error(code::K0704, format!("`order by` tasks are read-only, but `{verb}` makes changes"))
                    .label("not read-only")
                    .hint("kup calls this task again before each lane, so it must be read-only")
            }

            // K09: settings and attachments
            PlaybookProblem::NoMatch { text, playbook, hint } => {
                error(code::K0901, format!("`{text}` matches nothing in {playbook}"))
                    .label("no such point")
                    .hint(hint)
            }
            PlaybookProblem::PointWithoutNode => {
                error(code::K0903, "`where` is not allowed here, because this point has no node")
                    .label("node condition")
                    .hint(
                        "`where` works on a verb, `outage` or `canary`, for example `at outage where pool == \
                     \"web\"`",
                    )
            }
            PlaybookProblem::NotInAnAttachment(word) => {
                error(code::K0904, format!("`{word}` is not allowed in `at`")).label("not allowed here").hint(
                    "an `at` block can contain `before`, `after`, `during`, `timeout`, `retry`, `approve`, `window`, \
                     `set` and `allow no-match`",
                )
            }
            PlaybookProblem::StepInAttachment => error(code::K0904, "a step in `at` must be in `before` or `after`")
                .label("not in `before` or `after`")
                .hint("wrap it in `before { ... }` or `after { ... }`"),
            PlaybookProblem::PolicyAtCanary(word) => {
                let problem = error(
                    code::K0904,
                    format!(
                        "`{word}` is not allowed in `at canary`, because canaries are chosen at run time"
                    ),
                )
                .label("not allowed here");
                if word == "approve" {
                    problem.hint("`at workers { approve \"question\" }` asks after the canary")
                } else {
                    problem.hint("move it to `at outage` or `at workers`")
                }
            }
            PlaybookProblem::UnknownSetting { name, known } => {
                let problem = error(code::K0905, format!("unknown parameter or setting `{name}`"))
                    .label("not declared");
                if known.is_empty() {
                    problem.hint(format!("declare it: `param {name}: TYPE`"))
                } else {
                    problem.hint(format!("available names are {known}"))
                }
            }
            PlaybookProblem::UnreadSetting { of, name } => {
                error(code::K0905, format!("no step in {of} uses `{name}`"))
                    .label("this would have no effect")
                    .hint("remove it, or set it at a point whose steps use it")
            }
            PlaybookProblem::TwoDeclarations { name, file } => {
                error(code::K0906, format!("`{name}` is also declared in {file}"))
                    .label("declared again here")
                    .hint("rename it, or remove this line to use the existing one")
            }
            PlaybookProblem::NotInABasedPlaybook(word) => {
                error(code::K0907, format!("`{word}` is not allowed in a playbook that extends another"))
                    .label("defined by the base playbook")
                    .hint("add steps with `at stage NAME { after { ... } }`")
            }
            PlaybookProblem::UnknownPlaybook { path, why } => {
                error(code::K0908, format!("cannot extend `{path}`: {why}"))
                    .label("not a playbook")
                    .hint("`kup doc playbooks` lists the built-in playbooks; local paths start with `./`")
            }
            PlaybookProblem::CircularValue(cycle) => {
                error(code::K0909, format!("a parameter's value depends on itself: {cycle}"))
                    .label("this closes the cycle")
                    .hint("give one of them a value that does not depend on the others")
            }

            // K10: lints
            PlaybookProblem::HiddenName { name, what } => {
                warning(code::K1001, format!("`{name}` shadows {what} `{name}`"))
                    .label("name already in use")
                    .hint("rename one of them")
            }
            PlaybookProblem::BatchOfAll(nodes) => {
                warning(code::K1002, format!("this takes {nodes} out of service at the same time"))
                    .label("no node stays in service")
                    .hint("use a smaller batch, such as `batch=10%`")
            }
            PlaybookProblem::BatchOfServers(nodes) => {
                warning(code::K1003, format!("{nodes} always run one at a time, so `batch` has no effect"))
                    .label("no effect")
                    .hint("remove `batch`")
            }
            PlaybookProblem::TimeoutBelowGrace { timeout, grace } => warning(
                code::K1004,
                format!("the step times out after {timeout}, but pods may take {grace} to terminate"),
            )
            .label(format!("longer than {timeout}"))
            .hint("increase `timeout`, or reduce `grace`"),
            PlaybookProblem::EmptyBlock => {
                warning(code::K1005, "this block is empty").label("empty").hint("remove it, or add a policy")
            }
            PlaybookProblem::BlockWithoutStep(what) => warning(code::K1005, format!("{what} has no steps"))
                .label("empty")
                .hint("remove it, or add a step"),
            PlaybookProblem::EmptyCommandLine => {
                warning(code::K1005, "the command is empty, so the step does nothing")
                    .label("no command")
                    .hint("add a command, or remove the step")
            }
            PlaybookProblem::ConstantCondition => {
                warning(code::K1006, "this condition is always true or always false")
                    .label("constant condition")
                    .hint("compare a parameter, a fact or the loop variable, or remove the condition")
            }
            PlaybookProblem::ImpossibleRuntime(text) => {
                warning(code::K1006, format!("`runtime` includes the version, so it never equals `{text}`"))
                    .label("constant condition")
                    .hint(
                        "compare with the full value, such as `containerd://1.7.27`, or use \
                     `runtime_version`",
                    )
            }
            PlaybookProblem::SoakWithoutCanary => warning(code::K1007, "`soak` has no effect without a canary")
                .label("no effect")
                .hint("add `canary=1`, or end the block with the step `soak TIME` to wait after each lane"),
            PlaybookProblem::ZeroCanary => warning(code::K1007, "`canary=0` has no effect")
                .label("no effect")
                .hint("write `canary=1`, or remove it"),
            PlaybookProblem::MissingTimeout(verb) => warning(code::K1008, format!("`{verb}` has no timeout"))
                .label("may run forever")
                .hint("add `{ timeout 10m }`, or a `timeout` clause to the verb's header"),
            PlaybookProblem::UnsafeRetry(verb) => {
                warning(code::K1009, format!("`{verb}` cannot be undone and is not safe to retry"))
                    .label("not safe to repeat")
                    .hint("remove `retry`, so that a failure pauses the run")
            }
            PlaybookProblem::BackoffWithoutRetry => warning(code::K1010, "`backoff` has no effect with `retry 0`")
                .label("no effect")
                .hint("remove `backoff`, or increase the number of retries"),
            PlaybookProblem::ZeroRetry => warning(code::K1010, "`retry 0` is already the default for this step")
                .label("no effect")
                .hint("remove `retry 0`, or increase the number of retries"),
            PlaybookProblem::HandlerBeforeStage(event) => warning(
                code::K1011,
                format!("`on {event}` applies to the whole playbook, but stages follow it"),
            )
            .label("there are stages below")
            .hint("move it after the last stage"),
            PlaybookProblem::UndoAndAllow(law) => {
                warning(code::K1012, format!("the step has an `undo`, so `allow {law}` has no effect"))
                    .label("has both")
                    .hint("remove the `undo` or the `allow`")
            }
            PlaybookProblem::UndoOfSteps(verb) => {
                warning(code::K1012, format!("`{verb}` is undone step by step, so this `undo` never runs"))
                    .label("its `undo` never runs")
                    .hint("move the `undo` block to the step that it reverts")
            }
            PlaybookProblem::UndoWithoutChange(verb) => {
                warning(code::K1012, format!("`{verb}` changes nothing, so there is nothing to undo"))
                    .label("its `undo` never runs")
                    .hint("move the `undo` block to the step that it reverts")
            }
            PlaybookProblem::UndoOfScript(verb) => {
                warning(code::K1012, format!("`{verb}` is a script, so this `undo` never runs"))
                    .label("kup treats scripts as read-only")
                    .hint("make the change with `run command \"curl ...\" on=local`, and move the `undo` there")
            }
            PlaybookProblem::ReplacedUndo(verb) => {
                warning(code::K1028, format!("this step's `undo` block replaces the built-in undo of `{verb}`"))
                    .label("a rollback runs only the block, and keeps this change")
                    .hint(
                        "remove the block; to run a command after the restore, add it as the next step, with itself as \
                         its undo: `run command \"LINE\" { undo { run command \"LINE\" } }`",
                    )
            }
            PlaybookProblem::SingleParallel => warning(code::K1013, "this `parallel` has only one step")
                .label("only one step")
                .hint("add a step that can run at the same time, or remove `parallel`"),
            PlaybookProblem::UseOfPrelude(path) => {
                warning(code::K1014, format!("`{path}` is imported automatically"))
                    .label("no effect")
                    .hint("remove it")
            }
            PlaybookProblem::SecondUse(path) => warning(code::K1014, format!("`{path}` is already imported"))
                .label("no effect")
                .hint("remove it"),
            PlaybookProblem::EmptyTitle => warning(code::K1015, "the title is empty")
                .label("empty")
                .hint("describe what the playbook does"),
            PlaybookProblem::EmptyReason(law) => {
                warning(code::K1015, format!("`{law}` is disabled without a reason"))
                    .label("empty")
                    .hint("add a reason; it appears in the plan and the report")
            }
            PlaybookProblem::EmptyQuestion => warning(code::K1015, "this question is empty")
                .label("empty")
                .hint("say what the approver should check"),
            PlaybookProblem::UnusedLoopVariable(name) => {
                warning(code::K1016, format!("unused loop variable `{name}`"))
                    .label("every lane runs the same steps")
                    .hint("use the loop variable, or remove the loop")
            }
            PlaybookProblem::UnusedTaskParam { task, name } => {
                warning(code::K1017, format!("`{task}` never uses its parameter `{name}`"))
                    .label("never used")
                    .hint("use it, or remove it")
            }
            PlaybookProblem::EmptyHook(event) => warning(code::K1018, format!("`on {event}` has no steps"))
                .label("empty")
                .hint("add a step, or remove the hook"),
            PlaybookProblem::NodeHookWithoutLoop(event) => warning(
                code::K1018,
                format!("`on {event}` never fires, because there is no `each` over nodes"),
            )
            .label("never fires")
            .hint("write `on step`, or move the steps into `each node in ... { }`"),
            PlaybookProblem::FailedHookOfPausedRun => warning(
                code::K1018,
                "`on run failed` does not fire when a step fails, because the run pauses instead",
            )
            .label("not triggered by a failed step")
            .hint(
                "write `on run waiting`; `on run failed` fires only after `kup rollback`, or after `kup \
                 abort` on a run that is not paused",
            ),
            PlaybookProblem::FailedHookPastNoReturn(verb) => warning(
                code::K1018,
                format!("`on run failed` does not fire once `{verb}` has run, because the run pauses instead"),
            )
            .label("not triggered past the point of no return")
            .hint("add `on run waiting` with the same steps"),
            PlaybookProblem::WaitingHookOfFailedRun => {
                warning(code::K1018, "`on run waiting` does not fire when a failure rolls back or aborts the run")
                    .label("only triggered by a pause")
                    .hint("add `on run failed` with the same steps")
            }
            PlaybookProblem::AlertNeedsNode { event, task } => {
                warning(code::K1018, format!("`{task}` fails if `on {event}` fires without a node"))
                    .label("its script reads a field of `node`")
                    .hint("write `node?.name` in the script, or test `node == ()` first")
            }
            PlaybookProblem::UnusedResult(name) => warning(code::K1019, format!("unused result `{name}`"))
                .label("never used")
                .hint("use it, or remove the `let`"),
            PlaybookProblem::WhenWithoutResult => warning(code::K1020, "this condition is known at plan time")
                .label("uses no step result")
                .hint("use `if`, so that the plan contains only the steps that run"),
            PlaybookProblem::UnattendedApproval(asks) => warning(
                code::K1021,
                format!("the playbook {asks} during the run, and `--yes` does not cover approvals"),
            )
            .label("asked during the run")
            .hint("stay at the terminal, or answer a paused run with `kup approve`"),
            PlaybookProblem::DeadDrain { name, end } => warning(
                code::K1022,
                format!("`{name}` only evicts the pods, because no step runs before `{end}`"),
            )
            .label("no step uses it")
            .hint(
                "move the steps that need it in between; to only evict pods, add a check such as `check \
                 nodes ready`",
            ),
            PlaybookProblem::MissingResult(name) => warning(
                code::K1023,
                format!(
                    "`{name}` has no value if `unless=` skips this command, so steps that use it will fail"
                ),
            )
            .label("may be unset")
            .hint("get the value with `read command`, and guard the steps that use it with `when`"),
            PlaybookProblem::HiddenSetting { name, file } => {
                warning(code::K1024, format!("`{name}` shadows the setting `{name}` in {file}"))
                    .label(format!("`--set {name}=...` changes only this parameter, not the setting"))
                    .hint("rename it, or remove this line to use the setting")
            }
            PlaybookProblem::InvalidCommandLine(why) => warning(code::K1025, "shell syntax error in this command")
                .label("this would fail at run time")
                .hint(format!("`sh -n` reports: {why}")),
            PlaybookProblem::DeadPolicy(word, place) => warning(code::K1029, format!("`{word}` has no effect {place}"))
                .label("no effect")
                .hint("remove it, or move it to a step in a stage that makes a change"),
            PlaybookProblem::SkippedGate(place) => warning(code::K1029, format!("kup skips approvals and windows {place}"))
                .label("this task has one")
                .hint("move `approve` or `window` from the task to its calls in stages"),
            PlaybookProblem::InheritedRetry(verb) => warning(code::K1029, format!("an outer `retry` does not repeat `{verb}`"))
                .label("it sends a POST request")
                .hint("add `{ retry 3 }` to this step, or `{ retry 0 }` to send it once"),
            PlaybookProblem::SpaceAfterQuotes => warning(code::K1027, "trailing whitespace after `\"\"\"`")
                .label("the string starts with a blank line, and keeps its indentation")
                .hint("remove the whitespace at the end of this line"),
            PlaybookProblem::UnknownScriptFunction(message) => warning(code::K1026, message.to_string())
                .label("the script fails when it gets here")
                .hint("see `kup doc language` for the functions that scripts can call"),
        }
    }
}

/// Returns whether only one of two compared types is a string. The output of a command is a string, even if it looks
/// like a number.
fn lacks_conversion(left: &str, right: &str) -> bool {
    (left == "a string") != (right == "a string") && !left.contains("secret") && !right.contains("secret")
}
