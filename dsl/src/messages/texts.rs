//! The code, the message, the label and the hint of each [`Problem`]. A message is a lowercase fragment without
//! a final period. The label is printed next to the underlined text.

use super::{END_OF_LINE, Problem, error, warning};
use crate::code;
use crate::diagnostic::Diagnostic;
use crate::value::joined;
use crate::vocabulary::{LAWS, fact, fact_names, function_names, type_names};

impl Problem<'_> {
    /// Creates a diagnostic about the whole file.
    pub(crate) fn of_file(self) -> Diagnostic {
        match self {
            Problem::Consequence => error("", "this is a consequence of another error"),
            // K01: syntax
            Problem::Expected { expected, found } => {
                let problem = error(code::K0101, format!("expected {expected}, found {found}"))
                    .label(format!("expected {expected}"));
                if expected == "`{`" && found == END_OF_LINE {
                    problem.hint("put the `{` at the end of this line")
                } else {
                    problem
                }
            }
            Problem::MissingClose => error(code::K0102, "a `}` is missing")
                .label("this block is never closed")
                .hint("add a `}` where the block ends"),
            Problem::StrayClose => error(code::K0103, "unmatched `}`")
                .label("no block is open here")
                .hint("remove it, or add the `{` that is missing above"),
            Problem::UnclosedString => error(code::K0104, "the closing quote is missing")
                .label("this string is never closed")
                .hint("add a `\"` on the same line; put a string with several lines into `\"\"\"`"),
            Problem::StepAtTopLevel(word) => error(
                code::K0105,
                format!("`{word}` is a step, and steps are not allowed at the top level of a file"),
            )
            .label("a step outside of every stage")
            .hint("put steps into a stage: `stage NAME { ... }`"),
            Problem::UnknownItem(word) => {
                error(code::K0105, format!("unknown item `{word}`")).label("no item starts with this").hint(
                    "a file contains `use`, `playbook`, `param`, `stage`, `task`, `on`, `at`, `set`, \
                     `hosts` and `test`",
                )
            }
            Problem::UnknownClause(word) => error(code::K0106, format!("unknown clause `{word}`"))
                .label("not a clause of a native task")
                .hint(
                    "the clauses are reads, changes, disrupts, decides, needs, ensures, follows, \
                     ends, gives, prepares, preflight, undo, long, timeout, retry, kind, argument, \
                     property, takes, rights, root, note and source",
                ),
            Problem::InvalidClause { word, doc } => {
                error(code::K0106, format!("`{word}` does not accept this"))
                    .label("not one of its values")
                    .hint(format!("`{word}`: {doc}"))
            }
            Problem::NotAClaim(word) => {
                error(code::K0106, format!("a task made of steps has no clause `{word}`"))
                    .label("not one of its clauses")
                    .hint("its clauses are needs, ensures and ends; kup sees the rest in its steps")
            }
            Problem::InvalidQuantity { text, why } => {
                error(code::K0107, format!("`{text}` {why}")).label("not a valid value")
            }
            Problem::TooDeep => error(code::K0108, "brackets are nested too deeply")
                .label("one level too many")
                .hint("move the inner part into a task"),
            Problem::TooLong => error(code::K0109, "this expression is too long")
                .label("too many parts")
                .hint("split it into smaller parts"),
            Problem::UnknownEscape(text) => error(code::K0110, format!("unknown escape `\\{text}`"))
                .label("a backslash starts an escape")
                .hint("escapes are `\\n`, `\\t`, `\\\"`, `\\\\` and `\\$`"),
            Problem::InvalidInterpolation(text) => {
                error(code::K0111, format!("`{text}` is not a valid `${{...}}`"))
                    .label("`${` starts an expression")
                    .hint("write `${name}`, or `\\$` for a dollar sign")
            }
            Problem::ForeignSyntax { what, instead } => {
                error(code::K0112, what).label("not the syntax of kup").hint(instead)
            }
            Problem::OddSpace => warning(code::K0112, "this character is not a plain space")
                .label("for a shell, this is a part of a word")
                .hint("write a plain space, or remove it"),
            Problem::OddQuotes => warning(code::K0112, "these are typographic quotes")
                .label("for a shell, this is a part of a word")
                .hint("write plain quotes: `'`"),
            Problem::OddDash => warning(code::K0112, "this dash does not begin an option")
                .label("for a shell, this is a part of a word")
                .hint("write `-` or `--`"),
            Problem::TemplateInString(name) => {
                warning(code::K0112, "kup does not replace `{{ }}` in a string")
                    .label("not the syntax of kup")
                    .hint(format!("write `${{{name}}}`"))
            }
            Problem::NotReplaced { written, name, is_raw } => {
                let place = if is_raw { " in a string with `\"`, and not with `\"\"\"`" } else { "" };
                warning(code::K0112, format!("kup does not replace `{written}` in this command"))
                    .label("the shell does not know this value")
                    .hint(format!("write `${{{name}}}`{place}"))
            }
            Problem::Binary => {
                error(code::K0113, "this is not a text file").hint("give the path of a `.kup` file")
            }
            Problem::TooLarge { bytes, limit } => {
                error(code::K0114, format!("the file has {bytes} bytes, and the limit is {limit}"))
            }
            Problem::Empty => error(code::K0115, "the file is empty")
                .hint("begin with `playbook \"what it does\"` and a `stage`"),
            Problem::Unreadable { path, why } => error(code::K0116, format!("cannot read `{path}`: {why}"))
                .hint("give the path of a `.kup` file that you can read"),
            // K02: names
            Problem::UnknownVerb(verb) => error(code::K0201, format!("unknown verb `{verb}`"))
                .label("no verb begins with this")
                .hint("`kup doc verbs` lists the verbs; `use` imports the verbs of a module"),
            Problem::UnknownName { name, hint } => {
                error(code::K0202, format!("unknown name `{name}`")).label("not defined here").hint(hint)
            }
            Problem::UnknownArgument { name, of, hint } => {
                error(code::K0203, format!("{of} has no argument `{name}`"))
                    .label("not one of its arguments")
                    .hint(hint)
            }
            Problem::UnknownType(name) => {
                error(code::K0204, format!("unknown type `{name}`")).label("not a type").hint(format!(
                    "types are {}, `a | b`, `[T]`, `{{ name: T }}` and `T?`",
                    joined(type_names(), str::to_string)
                ))
            }
            Problem::UnknownStage { name, known } => error(code::K0205, format!("unknown stage `{name}`"))
                .label("no stage has this name")
                .hint(format!("the stages are {known}")),
            Problem::UnknownModule { path, why } => {
                let problem = error(code::K0206, format!("cannot use `{path}`: {why}"))
                    .label("this module cannot be loaded");
                if path.starts_with("lib/") {
                    problem.hint(
                        "`kup add URL@TAG` adds a package to lib/ and kup.lock; `--path` gives the \
                     folder of a library",
                    )
                } else if !path.starts_with('.') && !path.starts_with("std/") {
                    problem.hint(format!(
                        "write `./{path}` for a file in the same folder; `--path` gives the folder of a \
                     library"
                    ))
                } else {
                    problem
                }
            }
            Problem::UnknownNode(name) => error(code::K0603, format!("there is no node `{name}`"))
                .label("not in the inventory")
                .hint("`kup plan` lists the nodes it knows"),
            Problem::UnknownFact(name) => error(code::K0207, format!("unknown fact `{name}`"))
                .label("not a fact of a node")
                .hint(format!("the facts are {}", joined(fact_names(), str::to_string))),
            Problem::UnknownFunction(name) => error(code::K0208, format!("unknown function `{name}`"))
                .label("not a function")
                .hint(format!("the functions are {}", joined(function_names(), str::to_string))),
            Problem::UnknownLaw(name) => error(code::K0209, format!("unknown law `{name}`"))
                .label("not a law")
                .hint(format!("the laws are {}", joined(LAWS.iter().copied(), str::to_string))),
            Problem::UnknownField { name, known } => {
                error(code::K0218, format!("this record has no field `{name}`"))
                    .label("not one of its fields")
                    .hint(format!("its fields are {known}"))
            }
            Problem::UnknownEvent(event) => {
                error(code::K0210, format!("unknown event `{event}`")).label("not an event").hint(
                    "write `failure`, or `run`, `stage NAME`, `node`, `step` or `attempt` and then \
                     `started`, `done`, `failed` or `waiting`",
                )
            }
            Problem::Duplicate { what, name } => {
                error(code::K0211, format!("duplicate {what} `{name}`")).label("second occurrence")
            }
            Problem::Ambiguous { first, second } => {
                error(code::K0212, format!("this step is ambiguous: it can be {first} or {second}"))
                    .label("both verbs match")
                    .hint("rename one of the two tasks, or remove the `use` of one module")
            }
            Problem::KeywordAsVerb(word) => {
                error(code::K0213, format!("`{word}` is a keyword, and no verb can begin with it"))
                    .label("a keyword")
                    .hint("begin the verb with another word")
            }
            Problem::ReservedName(name) => error(code::K0214, format!("`{name}` is a word of the language"))
                .label("this name has a fixed meaning")
                .hint("choose another name"),
            Problem::UnusedParam(name) => {
                let problem =
                    warning(code::K0215, format!("the parameter `{name}` is never used")).label("never used");
                if fact(name).is_some() {
                    problem.hint(format!(
                        "in a `where`, `{name}` is the fact of the node; give the parameter another \
                     name, such as `only_{name}`"
                    ))
                } else {
                    problem.hint("remove it, or use it")
                }
            }
            Problem::UnusedTask(name) => warning(code::K0216, format!("the task `{name}` is never used"))
                .label("never used")
                .hint("remove it, or use it"),
            Problem::UnusedModule(path) => warning(code::K0217, format!("the module `{path}` is never used"))
                .label("never used")
                .hint("remove it, or use it"),
            Problem::HiddenByFact(name) => {
                error(code::K0219, format!("in a `where`, `{name}` is always the fact of the node"))
                    .label("the fact, not the parameter or variable")
                    .hint(format!("give the parameter another name, such as `only_{name}`"))
            }
            // K03: types
            Problem::WrongType { expected, found, example } => {
                let problem = error(code::K0301, format!("expected {expected}, found {found}"))
                    .label(format!("expected {expected}"));
                if expected == "a version" && found == "a minor version" {
                    problem.hint("add the patch release, for example `v1.34.2`")
                } else if found == format!("{expected}, or none") {
                    problem.hint("remove the `?` after its type, and give it a default if it is optional")
                } else {
                    problem.hint(format!("write for example `{example}`"))
                }
            }
            Problem::NotAMember { word, members, choices } => {
                error(code::K0302, format!("`{word}` is not one of `{members}`"))
                    .label("not one of these words")
                    .hint(format!("choose one of {choices}"))
            }
            Problem::MissingArgument { name, ty, task, example } => {
                error(code::K0303, format!("`{task}` needs `{name}`, {ty}"))
                    .label(format!("`{name}` is missing"))
                    .hint(format!("add `{name}={example}`"))
            }
            Problem::MissingNode { name, task } => {
                let problem = error(
                    code::K0303,
                    format!("`{task}` needs `{name}`, because it is not inside an `each` over nodes"),
                )
                .label("there is no node here");
                // A step that is not about a node usually runs with `on=local`.
                if name == "on" {
                    problem.hint("put the step into `each node in workers { }`, or run it here: `on=local`")
                } else {
                    problem.hint(format!(
                        "put the step into `each node in workers {{ }}`, or give the node: `{name}=...`"
                    ))
                }
            }
            Problem::TooManyArguments { task, takes } => {
                error(code::K0304, format!("`{task}` takes {takes} without a name")).label("one too many")
            }
            Problem::PositionalAfterNamed => {
                error(code::K0305, "an unnamed argument comes after a named one")
                    .label("this argument has no name")
                    .hint("put it before the first `name=value`; the elements of a list need commas")
            }
            Problem::NamedOnly { task, name } => {
                error(code::K0306, format!("the argument `{name}` of `{task}` needs its name"))
                    .label("its name is missing")
                    .hint(format!("write `{name}=...`"))
            }
            Problem::WrongOperands { op, left, right } => {
                let problem = error(code::K0307, format!("`{op}` does not accept {left} and {right}"))
                    .label("incompatible types");
                if matches!(op, "==" | "!=") && lacks_conversion(left, right) {
                    problem.hint("convert the other side to a string: `\"${name}\"`")
                } else {
                    problem
                }
            }
            Problem::NotACondition(found) => {
                let problem = error(code::K0308, format!("expected a condition, found {found}"))
                    .label("neither true nor false");
                if found.starts_with("a record") {
                    problem.hint("use one of its fields: `result.field`")
                } else {
                    problem.hint("compare it with something: `==`, `!=`, `<`, `in`")
                }
            }
            Problem::NotASet(found) => error(code::K0309, format!("expected a set of nodes, found {found}"))
                .label("not a set of nodes"),
            Problem::HereOutsideEach => {
                error(code::K0310, "`here` is a node only inside an `each` over nodes")
                    .label("there is no node here")
                    .hint("use it inside `each node in ... { }`, or name a node")
            }
            Problem::OutOfRange(why) => error(code::K0311, why).label("out of range"),
            Problem::WrongArguments { func, takes } => {
                error(code::K0312, format!("`{func}` takes {takes}")).label("wrong number of arguments")
            }
            Problem::NotIterable(found) => error(code::K0313, format!("`each` cannot iterate over {found}"))
                .label("neither a set nor a list")
                .hint("give a set such as `workers`, or a list such as `[a, b]`"),
            Problem::LabelOutsideWhere => {
                error(code::K0314, "`label` needs the node of a `where` or an `each`")
                    .label("there is no node here")
                    .hint("write `nodes where label(\"pool\") == \"gpu\"`")
            }
            Problem::SecretInString => {
                error(code::K0319, "a secret cannot be part of a string, because kup shows strings")
                    .label("this is a secret")
                    .hint("pass it to a verb: `run command \"...\" stdin=token`")
                    .hint(
                        "in a file, write `\\${TOKEN}`, and add `secrets={ name: \"TOKEN\", value: token }`",
                    )
            }
            Problem::NoUpgradePath(why) => error(code::K0318, format!("there is no upgrade path: {why}"))
                .label("no upgrade path to this version")
                .hint("check the versions: `kubectl get nodes`, `kubectl version`"),
            Problem::MissingField { name, ty, example } => {
                error(code::K0320, format!("this record needs `{name}`, {ty}"))
                    .label(format!("`{name}` is missing"))
                    .hint(format!("add `{name}: {example}`"))
            }
            Problem::EmptyList => error(code::K0315, "the list is empty").label("no elements"),
            Problem::EmptySet => {
                error(code::K0316, "this set of nodes is empty").label("no node of this cluster is in it")
            }
            Problem::NotLiteral(what) => {
                error(code::K0317, format!("{what} must be a literal")).label("not a literal")
            }
            // K04: structure
            Problem::NoPlaybook => {
                error(code::K0401, "this file has no `playbook`, so it is a module and cannot run")
                    .hint("add `playbook \"what it does\"` before the stages")
            }
            Problem::TwoPlaybooks => error(code::K0402, "a file can have only one `playbook`")
                .label("the second one")
                .hint("keep one title, or make two files"),
            Problem::NotInAModule(word) => error(code::K0403, format!("`{word}` is not allowed in a module"))
                .label("allowed only in a playbook")
                .hint(
                    "a module has no title, no stage and no `on failure`; it adds steps with `at \
                     stage NAME`",
                ),
            Problem::PolicyNotFirst => error(code::K0404, "policies must come first in their block")
                .label("this comes after a step")
                .hint("move it before the first step"),
            Problem::PolicyNotAllowed => error(code::K0416, "policies are not allowed in this block")
                .label("it has no effect here")
                .hint("put it into the block of a stage, a task, an `each` or a step"),
            Problem::StepInStepBlock => error(code::K0405, "a step cannot contain steps")
                .label("a step in the block of another")
                .hint(
                    "the block after a step contains only policies: timeout, retry, undo, name, \
                     long, allow, approve, window, before, after",
                ),
            Problem::Recursion(cycle) => {
                error(code::K0406, format!("a task calls itself: {cycle}")).label("this closes the cycle")
            }
            Problem::ModuleCycle(cycle) => {
                error(code::K0407, format!("modules use each other in a cycle: {cycle}"))
                    .label("this closes the cycle")
                    .hint("move the shared tasks into a third file")
            }
            Problem::StageCycle(cycle) => {
                error(code::K0408, format!("stages wait for each other in a cycle: {cycle}"))
                    .label("waits for itself")
                    .hint("set the order of the stages with `after`")
            }
            Problem::OnlyInHandlers(verb) => error(
                code::K0409,
                format!("`{verb}` decides how a run continues, and is allowed only in `on failure`"),
            )
            .label("not in a handler")
            .hint("write it in `on failure { ... }`"),
            Problem::HandlerNeedsDecision => {
                error(code::K0410, "`on failure` needs exactly one step that decides how the run continues")
                    .label("this decides nothing")
                    .hint("write one of `pause \"...\"`, `rollback`, `abort`, `continue failures=N`")
            }
            Problem::NoEffect(verb) => {
                error(code::K0411, format!("the native task `{verb}` does not declare its effect"))
                    .label("no effect clause")
                    .hint(
                        "add `reads`, `changes node`, `changes cluster`, `changes here`, `disrupts node` \
                     or `decides`",
                    )
            }
            Problem::UnknownEffect => error(code::K0412, "unknown effect").label("not an effect").hint(
                "write `reads`, `changes node`, `changes cluster`, `changes here`, `disrupts \
                     node` or `decides`",
            ),
            Problem::NoStages => error(code::K0414, "the playbook has no stage, so it would do nothing")
                .hint("add `stage NAME { ... }`"),
            Problem::EmptyUndo => error(code::K0415, "an `undo` block needs a step").label("no step in it"),
            Problem::OnlyDuringTheRun { name, what } => {
                let problem = error(
                    code::K0417,
                    format!(
                        "`{name}` is known only during the run, but {what} must be known when the plan \
                     is made"
                    ),
                )
                .label("a result of the run");
                if what.ends_with("`if`") {
                    problem.hint("use `when`, which is evaluated during the run")
                } else {
                    problem.hint("use results only in arguments, in strings and in `when`")
                }
            }
            Problem::ResultOutOfScope { name, why } => {
                error(code::K0418, format!("the result `{name}` is not known here: {why}"))
                    .label("not in scope")
                    .hint("a result is known from the line after its `let` to the end of that block")
            }
            Problem::ResultInOwnBlock(name) => {
                error(code::K0418, format!("the result `{name}` is not known in the block of its own step"))
                    .label("the step can fail before it has a result")
                    .hint("let the command save the value in a file, and read that file in its `undo`")
            }
            Problem::NoResult(verb) => error(code::K0419, format!("`{verb}` has no result"))
                .label("no result to name")
                .hint("remove `let`; `kup doc VERB` shows the result of a verb"),
            Problem::MisplacedGives => {
                error(code::K0425, "`gives` must be the last line of a task, outside of inner blocks")
                    .label("not at the end of a task")
                    .hint("put it on the last line of the task: `gives { count: todo.count }`")
            }
            Problem::NotInAnUndo(what) => error(code::K0420, format!("{what} is not allowed in an `undo`"))
                .label("only steps are allowed here")
                .hint("put it before the step that the `undo` belongs to"),
            Problem::ApproveNotAllowed => {
                error(code::K0421, "approvals are not allowed in an `undo`, a handler or a hook")
                    .label("not allowed here")
                    .hint("put it after the step that changes something")
            }
            Problem::InvalidWindow { why, hint } => {
                error(code::K0422, why).label("not a maintenance window").hint(hint)
            }
            Problem::WindowInLane => error(
                code::K0423,
                "a window cannot interrupt a node, because a node that has started is always \
                     completed",
            )
            .label("inside the lane of a node")
            .hint("put it at the start of the block of the `each`, of its stage or of the playbook"),
            Problem::WindowNotAllowed => {
                error(code::K0424, "windows are not allowed in an `undo`, a handler or a hook")
                    .label("not allowed here")
                    .hint("put it at the start of the block of a stage or of an `each`")
            }
            // K05: tests
            Problem::NothingToTest => {
                error(code::K0501, "this test has no steps, and the file has no playbook")
                    .label("nothing to test")
                    .hint("add steps, or `playbook ./FILE`")
            }
            Problem::NothingExpected => error(code::K0502, "this test has no `expect`")
                .label("nothing is checked")
                .hint("write for example `expect done`"),
            Problem::TwoSubjects => error(code::K0503, "a test has its own steps or a playbook, not both")
                .label("in addition to steps")
                .hint("make two tests of it"),
            Problem::BrokenPlaybook { path, why } => {
                error(code::K0504, format!("cannot test `{path}`: {why}"))
                    .label("this playbook has errors")
                    .hint(format!("run `kup check {path}`"))
            }
            Problem::MissingTestParam { name, ty, example } => {
                error(code::K0505, format!("the playbook needs `{name}`, {ty}"))
                    .label(format!("does not set `{name}`"))
                    .hint(format!("add `set {name}={example}`"))
            }
            Problem::AbsentVerb(verb) => warning(code::K0506, format!("the test has no step `{verb}`"))
                .label("no such step")
                .hint(format!(
                    "name a step of the test; if it must not have this step, write `expect no {verb}`"
                )),
            // K07: scripts and hooks
            Problem::InvalidScript(why) => error(code::K0701, format!("the script cannot be read: {why}"))
                .label("this part of the script"),
            Problem::InvalidHost(text) => {
                error(code::K0702, format!("`{text}` is not a host")).label("not the name of a host").hint(
                    "write the name, and the port if it is not the default one: \
                     `prometheus.example:9090`",
                )
            }
            Problem::MisplacedHosts => error(code::K0703, "`hosts` applies to the whole playbook")
                .label("not in the block of the playbook")
                .hint("put it into the block of the playbook: `playbook \"...\" { hosts ... }`"),
            Problem::ChangeInHook(verb) => {
                error(code::K0704, format!("a hook cannot change anything, but `{verb}` does"))
                    .label("this changes something")
                    .hint("put the step into a stage, or into `before { }` or `after { }`")
            }
            Problem::ChangeInOrder(verb) => {
                error(code::K0704, format!("an order cannot change anything, but `{verb}` does"))
                    .label("this changes something")
                    .hint("kup asks for the order before each lane, so the task may only read")
            }
            // K09: settings and attachments
            Problem::NoMatch { text, playbook, hint } => {
                error(code::K0901, format!("`{text}` matches nothing in {playbook}"))
                    .label("no such point")
                    .hint(hint)
            }
            Problem::PointWithoutNode => error(code::K0903, "this point has no node for `where`")
                .label("a condition about a node")
                .hint(
                    "a verb, `outage` and `canary` have a node, for example `at outage where pool == \
                     \"web\"`",
                ),
            Problem::NotInAnAttachment(word) => {
                error(code::K0904, format!("`{word}` is not allowed in `at`")).label("not allowed here").hint(
                    "an `at` contains `before`, `after`, `timeout`, `retry`, `approve`, `window`, \
                     `set` and `allow no-match`",
                )
            }
            Problem::StepInAttachment => error(code::K0904, "a step in `at` must be in `before` or `after`")
                .label("kup does not know when this runs")
                .hint("write `before { ... }` or `after { ... }` around it"),
            Problem::PolicyAtCanary(word) => {
                let problem = error(
                    code::K0904,
                    format!(
                        "`{word}` is not allowed in `at canary`, because only the run knows which node \
                     is a canary"
                    ),
                )
                .label("not allowed here");
                if word == "approve" {
                    problem.hint("`at workers { approve \"question\" }` asks after the canary")
                } else {
                    problem.hint("move it to `at outage` or `at workers`")
                }
            }
            Problem::UnknownSetting { name, known } => {
                let problem = error(code::K0905, format!("there is no parameter or setting `{name}`"))
                    .label("nothing has this name");
                if known.is_empty() {
                    problem.hint(format!("declare it: `param {name}: TYPE`"))
                } else {
                    problem.hint(format!("there are {known}"))
                }
            }
            Problem::UnreadSetting { of, name } => {
                error(code::K0905, format!("no step of {of} reads `{name}`"))
                    .label("this would have no effect")
                    .hint("remove it, or set it at a point whose steps read it")
            }
            Problem::TwoDeclarations { name, file } => {
                error(code::K0906, format!("`{name}` is also declared in {file}"))
                    .label("the second declaration")
                    .hint("rename yours; to use the other one, remove this line")
            }
            Problem::NotInABasedPlaybook(word) => {
                let problem = error(
                    code::K0907,
                    format!("a playbook that is based on another one cannot have `{word}`"),
                )
                .label("the other playbook has this");
                if word == "on failure" {
                    problem.hint(
                        "react with a hook, such as `on step failed`; shipped upgrades also have `set \
                     failures=NUMBER`",
                    )
                } else {
                    problem.hint("add steps with `at stage NAME { after { ... } }`")
                }
            }
            Problem::UnknownPlaybook { path, why } => {
                error(code::K0908, format!("cannot base a playbook on `{path}`: {why}"))
                    .label("this is no playbook")
                    .hint("`kup doc playbooks` lists the shipped ones; a file of your own begins with `./`")
            }
            Problem::CircularValue(cycle) => {
                error(code::K0909, format!("the value of a parameter depends on itself: {cycle}"))
                    .label("this closes the circle")
                    .hint("give one of them a value that does not read the others")
            }
            // K10: lints
            Problem::HiddenName { name, what } => {
                warning(code::K1001, format!("`{name}` hides {what} `{name}`"))
                    .label("the same name again")
                    .hint("rename one of the two")
            }
            Problem::BatchOfAll(nodes) => {
                warning(code::K1002, format!("this takes {nodes} out of service at the same time"))
                    .label("no node stays in service")
                    .hint("use a smaller batch, such as `batch=10%`")
            }
            Problem::BatchOfServers(nodes) => {
                warning(code::K1003, format!("{nodes} always run one at a time, so `batch` has no effect"))
                    .label("no effect")
                    .hint("remove `batch`")
            }
            Problem::TimeoutBelowGrace { timeout, grace } => warning(
                code::K1004,
                format!("the step times out after {timeout}, but pods may take {grace} to terminate"),
            )
            .label(format!("longer than {timeout}"))
            .hint("give the step a longer `timeout`, or the pods a shorter `grace`"),
            Problem::EmptyBlock => {
                warning(code::K1005, "this block is empty").label("empty").hint("remove it, or add a policy")
            }
            Problem::BlockWithoutStep(what) => {
                warning(code::K1005, format!("{what} has no step, so it does nothing"))
                    .label("no step")
                    .hint("remove it, or add a step")
            }
            Problem::EmptyCommandLine => {
                warning(code::K1005, "this command line is empty, so the step does nothing")
                    .label("no command")
                    .hint("write the command, or remove the step")
            }
            Problem::ConstantCondition => warning(code::K1006, "this condition is always the same")
                .label("a constant")
                .hint("compare a parameter, a fact or the loop variable, or remove the condition"),
            Problem::ImpossibleRuntime(text) => {
                warning(code::K1006, format!("`runtime` contains the version, so it is never `{text}`"))
                    .label("always the same")
                    .hint(
                        "compare with the whole value, such as `containerd://1.7.27`, or compare \
                     `runtime_version`",
                    )
            }
            Problem::SoakWithoutCanary => {
                warning(code::K1007, "`soak` waits after the canaries, but there are none")
                    .label("no effect")
                    .hint(
                        "add `canary=1`, or end the block with the step `soak TIME` to wait after each lane",
                    )
            }
            Problem::ZeroCanary => {
                warning(code::K1007, "`canary=0` has no effect, because no lane runs first")
                    .label("no effect")
                    .hint("write `canary=1`, or remove it")
            }
            Problem::MissingTimeout(verb) => warning(code::K1008, format!("`{verb}` has no timeout"))
                .label("may run forever")
                .hint("add `{ timeout 10m }`, or a `timeout` to the header of the verb"),
            Problem::UnsafeRetry(verb) => {
                warning(code::K1009, format!("`{verb}` cannot be undone, and its header allows no retries"))
                    .label("not safe to repeat")
                    .hint("remove `retry`, so that a failure pauses the run")
            }
            Problem::BackoffWithoutRetry => warning(code::K1010, "`backoff` has no effect with `retry 0`")
                .label("no effect")
                .hint("remove `backoff`, or increase the number of retries"),
            Problem::ZeroRetry => warning(code::K1010, "this step has no retries anyway")
                .label("no effect")
                .hint("remove `retry 0`, or increase the number of retries"),
            Problem::HandlerBeforeStage(event) => warning(
                code::K1011,
                format!("`on {event}` applies to the whole playbook, but stages follow it"),
            )
            .label("there are stages below")
            .hint("move it after the last stage"),
            Problem::UndoAndAllow(law) => {
                warning(code::K1012, format!("the step has an `undo`, so `allow {law}` has no effect"))
                    .label("has both")
                    .hint("remove the `undo` or the `allow`")
            }
            Problem::UndoOfSteps(verb) => warning(
                code::K1012,
                format!("`{verb}` consists of steps that have their own undo, so this one never runs"),
            )
            .label("its `undo` never runs")
            .hint("put the `undo` block after the step that it undoes"),
            Problem::UndoWithoutChange(verb) => {
                warning(code::K1012, format!("`{verb}` changes nothing, so there is nothing to undo"))
                    .label("its `undo` never runs")
                    .hint("put the `undo` block after the step that it undoes")
            }
            Problem::SingleParallel => warning(code::K1013, "this `parallel` has only one step")
                .label("only one step")
                .hint("add a step that can run at the same time, or remove `parallel`"),
            Problem::UseOfPrelude(path) => {
                warning(code::K1014, format!("the verbs of `{path}` are always in scope"))
                    .label("no effect")
                    .hint("remove it")
            }
            Problem::SecondUse(path) => warning(code::K1014, format!("`{path}` is already in use"))
                .label("no effect")
                .hint("remove it"),
            Problem::EmptyTitle => {
                warning(code::K1015, "the title is empty").label("empty").hint("write what the playbook does")
            }
            Problem::EmptyReason(law) => {
                warning(code::K1015, format!("`{law}` is disabled without a reason"))
                    .label("empty")
                    .hint("write the reason for the readers of the report")
            }
            Problem::EmptyQuestion => warning(code::K1015, "this question is empty")
                .label("empty")
                .hint("write what the person should check"),
            Problem::UnusedLoopVariable(name) => {
                warning(code::K1016, format!("no step uses `{name}`, so all lanes do the same"))
                    .label("all lanes do the same")
                    .hint("use the loop variable, or remove the loop")
            }
            Problem::UnusedTaskParam { task, name } => {
                warning(code::K1017, format!("`{task}` never uses its parameter `{name}`"))
                    .label("never used")
                    .hint("remove it, or use it")
            }
            Problem::EmptyHook(event) => {
                warning(code::K1018, format!("`on {event}` has no step, so it does nothing"))
                    .label("no step")
                    .hint("add a step, or remove the hook")
            }
            Problem::NodeHookWithoutLoop(event) => warning(
                code::K1018,
                format!("`on {event}` never happens, because there is no `each` over nodes"),
            )
            .label("never happens")
            .hint("write `on step`, or put the steps into `each node in ... { }`"),
            Problem::FailedHookOfPausedRun => warning(
                code::K1018,
                "`on run failed` does not happen when a step fails, because the run then pauses",
            )
            .label("not when a step fails")
            .hint(
                "write `on run waiting`; `on run failed` happens only after `kup rollback`, or \
                     after `kup abort` of a run that is not paused",
            ),
            Problem::UnusedResult(name) => warning(code::K1019, format!("the result `{name}` is never used"))
                .label("never used")
                .hint("use it, or write the step without `let`"),
            Problem::WhenWithoutResult => warning(code::K1020, "this is known when the plan is made")
                .label("no result")
                .hint("use `if`, so that the plan contains only the steps that run"),
            Problem::UnattendedApproval(asks) => warning(
                code::K1021,
                format!("the playbook {asks} during the run, and `--yes` does not answer that"),
            )
            .label("asked during the run")
            .hint("stay at the terminal, or answer a paused run with `kup approve`"),
            Problem::DeadDrain { name, end } => warning(
                code::K1022,
                format!("`{name}` only moves the pods, because no step runs before `{end}`"),
            )
            .label("no step uses it")
            .hint(
                "write the steps that need it between them; to only move the pods, write a check \
                     there, such as `check nodes ready`",
            ),
            Problem::MissingResult(name) => warning(
                code::K1023,
                format!(
                    "`{name}` has no value if `unless=` skips this command, and the steps that use \
                     it then fail"
                ),
            )
            .label("can be missing")
            .hint(
                "get the value with `read command`, and let a `when` decide about the steps that \
                     use it",
            ),
            Problem::HiddenSetting { name, file } => {
                warning(code::K1024, format!("`{name}` hides the setting `{name}` of {file}"))
                    .label(format!("`--set {name}=...` reaches only this one; the setting keeps its default"))
                    .hint("rename yours; to use the setting, remove this line")
            }
            Problem::InvalidCommandLine(why) => warning(code::K1025, "the shell cannot parse this command")
                .label("it would fail during the run")
                .hint(format!("`sh -n` says: {why}")),
            Problem::SpaceAfterQuotes => warning(code::K1027, "trailing whitespace after `\"\"\"`")
                .label("the string starts with a blank line, and keeps its indentation")
                .hint("remove the whitespace at the end of this line"),
            Problem::UnknownScriptFunction(message) => warning(code::K1026, message.to_string())
                .label("the script fails when it gets here")
                .hint("a script can call its own functions, those of Rhai, and those in `kup doc language`"),
        }
    }
}

/// Returns whether only one of two compared types is a string. The output of a command is a string, even if it looks
/// like a number.
fn lacks_conversion(left: &str, right: &str) -> bool {
    (left == "a string") != (right == "a string") && !left.contains("secret") && !right.contains("secret")
}
