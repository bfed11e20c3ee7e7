//! Checks tests: the playbook or the steps to test, and the names that the test refers to. If a test refers
//! to another playbook, that playbook is checked without its own tests, so two playbooks can test each other.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::ast::{self, Arg, Expect, TestCluster};
use crate::diagnostic::{Diagnostic, Severity};
use crate::messages::PlaybookProblem;
use crate::playbook_test::{
    Expectation, ExpectedCondition, ExpectedMessage, SHAPE, SelectedArgument, StepSelector, Test, TestAnswer,
    TestJoin, TestLeave, is_http_request,
};
use crate::program::{Expr, ExprKind, Func, Program, Stage, Task, TaskBody, TaskParam};
use crate::quantity::quantity;
use crate::source::Loader;
use crate::span::Span;
use crate::value::{Type, Value};
use crate::vocabulary::options::{AFTER, EXIT, POOL, STATUS, VERSION};
use crate::vocabulary::variant;

use super::expr::ExprFrame;
use super::load::{FilesToLoad, LoadedFiles, playbook_path};
use super::step::{one_line, word};
use super::{CheckedProgram, Checker, FileKind, NameMeaning, SemanticModel};

/// Words that look like the outcome of a step. After a verb, they are arguments.
const NOT_OUTCOMES: [&str; 7] = ["run", "runs", "started", "done", "skip", "fail", "undo"];

/// The playbooks that the tests of a file refer to, by path.
pub(super) type TestedPlaybooks = HashMap<String, CheckedProgram>;

/// The subject of a test.
enum TestSubject {
    /// The playbook in the same file.
    File,
    /// The steps of the test itself.
    Steps(Box<Stage>),
    /// Another playbook.
    Other(Arc<Program>),
}

/// A test whose program is not complete yet.
pub(super) struct IncompleteTest {
    subject: TestSubject,
    test: Test,
}

/// Checks the playbooks that the tests of the root refer to. If the root is an extension, each of them gets it.
pub(super) fn tested_playbooks(
    loaded: &LoadedFiles,
    loader: &dyn Loader,
    prelude: &[&str],
) -> TestedPlaybooks {
    let mut tested = TestedPlaybooks::new();
    let root = &loaded.modules[0];
    let own = root.ast.is_extension().then(|| root.path.clone());
    let extensions: Vec<String> = own.into_iter().chain(loader.extensions().iter().cloned()).collect();
    for item in &root.ast.items {
        let ast::Item::Test(test) = item else { continue };
        let Some(span) = test.lines.playbook else { continue };
        let path = playbook_path(&root.path, loaded.sources.slice(span));
        let files = FilesToLoad { root: &path, prelude, implied: &[], extensions: &extensions };
        let check = || SemanticModel::new(files, loader, FileKind::TestedPlaybook).into();
        tested.entry(path.clone()).or_insert_with(check);
    }
    tested
}

impl<'a> Checker<'a> {
    /// Checks the tests of the root.
    pub(super) fn playbook_tests(&mut self, is_playbook: bool) {
        if self.tested.is_none() {
            return;
        }
        let mut names: Vec<String> = Vec::new();
        for item in &self.root().ast.items {
            let ast::Item::Test(test) = item else { continue };
            let name = self.plain(&test.name, "a test name").unwrap_or_default();
            if names.contains(&name) {
                self.report(PlaybookProblem::Duplicate { what: "test", name: &name }, test.name.span);
            }
            names.push(name.clone());
            let test = self.test(test, name, is_playbook);
            self.tests.extend(test);
        }
    }

    /// Checks a `test`, but does not give it its program yet. `is_playbook` says whether its file is a playbook.
    fn test(&mut self, written: &'a ast::Test, name: String, is_playbook: bool) -> Option<IncompleteTest> {
        let lines = &written.lines;
        let span = written.name.span;
        for line in &lines.repeated {
            self.duplicate_line("line", *line);
        }
        let (subject, path) = self.subject(written, is_playbook)?;

        // An `expect` with a syntax error was reported already.
        let is_expect = |line: &str| line.trim_start().starts_with("expect");
        if lines.expected.is_empty() && !self.text(written.block.span).lines().any(is_expect) {
            self.report(PlaybookProblem::NothingExpected, span);
        }

        let (joins, leaves) = self.joins_and_leaves(&lines.nodes);
        let test = Test {
            name,
            span,
            // An empty program, which `complete` replaces.
            program: Arc::default(),
            // A test without its own steps runs a whole playbook.
            is_playbook: written.block.stmts.is_empty(),
            sources: match subject {
                TestSubject::Other(_) => {
                    self.tested.and_then(|tested| Some(Arc::new(tested.get(&path)?.sources.clone())))
                }
                TestSubject::File | TestSubject::Steps(_) => None,
            },
            path,
            shape: match &lines.cluster {
                None => (SHAPE.to_string(), span),
                Some(TestCluster::Shape(span)) => (self.text(*span).to_string(), *span),
                Some(TestCluster::Hosts(hosts)) => self.hosts(hosts),
            },
            seed: lines.seed.map_or(0, |seed| self.number(seed)),
            faults: lines.faults.iter().map(|span| (self.text(*span).to_string(), *span)).collect(),
            answers: lines.answers.iter().filter_map(|answer| self.answer(answer)).collect(),
            approved: lines.approved.iter().filter_map(|text| self.plain(text, "a question")).collect(),
            accepted: lines
                .accepted
                .iter()
                .filter_map(|(finding, why)| {
                    self.plain(finding, "a finding").zip(self.plain(why, "a reason"))
                })
                .collect(),
            joins,
            leaves,
            values: lines.values.as_ref().and_then(|path| self.plain(path, "the path of a values file")),
            set: self.set(lines, &subject, span),
            expected: lines.expected.iter().filter_map(|(e, at)| self.expected(e, *at, &subject)).collect(),
        };
        Some(IncompleteTest { subject, test })
    }

    /// Checks the steps of a test. Returns what it tests, and the path of the file that contains this.
    fn subject(&mut self, test: &'a ast::Test, is_playbook: bool) -> Option<(TestSubject, String)> {
        let stage = self.stage(0, "test", test.name.span, &test.block);
        let root = &self.root().path;
        let has_steps = !test.block.stmts.is_empty();
        let subject = match test.lines.playbook {
            Some(span) if has_steps => Err(PlaybookProblem::TwoSubjects.at(span)),
            Some(span) => {
                let path = playbook_path(root, self.text(span));
                let checked = self.tested?.get(&path)?;
                let broken = || {
                    let first =
                        checked.diagnostics.iter().find(|found| found.severity == Severity::Error).cloned();
                    let why = first.unwrap_or_else(|| PlaybookProblem::NoPlaybook.of_file()).message;
                    PlaybookProblem::BrokenPlaybook { path: self.text(span), why: &why }.at(span)
                };
                let other = checked.program.clone().ok_or_else(broken);
                other.map(|other| (TestSubject::Other(Arc::new(other)), path))
            }
            None if has_steps => Ok((TestSubject::Steps(Box::new(stage)), root.clone())),
            None if is_playbook => Ok((TestSubject::File, root.clone())),
            None => Err(PlaybookProblem::NothingToTest.at(test.name.span)),
        };
        self.keep(subject)
    }

    /// Returns the hosts of a test in the form of `--sim`.
    fn hosts(&mut self, hosts: &[ast::Expr]) -> (String, Span) {
        let mut names: Vec<String> = Vec::with_capacity(hosts.len());
        for host in hosts {
            let Some(name) = self.plain(host, "a hostname") else { continue };
            let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
            if names.contains(&name) {
                self.report(PlaybookProblem::Duplicate { what: "host", name: &name }, host.span);
            } else if name.is_empty() || !name.chars().all(fits) {
                self.report(PlaybookProblem::invalid(&name, "is not a valid hostname"), host.span);
            }
            names.push(name);
        }
        (format!("hosts:{}", names.join(",")), ast::span_of(hosts))
    }

    fn answer(&mut self, answer: &'a ast::TestAnswer) -> Option<TestAnswer> {
        let line = self.plain(&answer.line, "a command in a test");
        let output = self.plain(&answer.output, "command output in a test");
        let options = self.options("answer", &answer.options);
        let exit = match options.get(EXIT.name) {
            Some(Value::Number(n)) => u8::try_from(*n).unwrap_or_else(|_| {
                self.report(
                    PlaybookProblem::OutOfRange("the exit code must be between 0 and 255"),
                    answer.line.span,
                );
                0
            }),
            _ => 0,
        };
        let code = match options.get(STATUS.name) {
            None => u16::from(exit),
            Some(Value::Number(status @ 100..600)) if line.as_deref().is_none_or(is_http_request) => {
                *status as u16
            }
            Some(_) => {
                let rule = "`status` must be between 100 and 599, and only applies to a URL";
                self.report(PlaybookProblem::OutOfRange(rule), answer.line.span);
                0
            }
        };
        let node = answer.node.map(|node| self.text(node).to_string());
        Some(TestAnswer { line: line?, node, output: output?, code, after: time(&options) })
    }

    fn joins_and_leaves(&mut self, events: &'a [ast::NodeEvent]) -> (Vec<TestJoin>, Vec<TestLeave>) {
        let mut joins = Vec::new();
        let mut leaves = Vec::new();
        for event in events {
            let word = self.text(event.word);
            let span = event.node;
            let node = self.text(span).to_string();
            let mut options = self.options(word, &event.options);
            let after = time(&options);
            if word == "leave" {
                leaves.push(TestLeave { node, span, after });
                continue;
            }
            let pool = options.get(POOL.name).map(Value::to_string);
            let version = match options.remove(VERSION.name) {
                Some(Value::Version(version)) => Some(version),
                _ => None,
            };
            joins.push(TestJoin { node, span, pool, version, after });
        }
        (joins, leaves)
    }

    /// Returns the values of the options of a line, such as `after=10m`.
    fn options(&mut self, line: &str, written: &'a [ast::Named]) -> HashMap<&'static str, Value> {
        let mut options = HashMap::new();
        for (name, values) in written {
            let Some(option) = self.option(line, *name) else { continue };
            let value = self.joined(&ExprFrame::default(), values, &option.ty);
            match self.keep(value) {
                None => {}
                Some(Expr { kind: ExprKind::Literal(value), .. }) => {
                    let earlier = options.insert(option.name, value);
                    if earlier.is_some() {
                        self.duplicate("argument", *name);
                    }
                }
                Some(value) => self.report(PlaybookProblem::NotLiteral("an option in a test"), value.span),
            }
        }
        options
    }

    /// Checks the parameter values of a test, and that no required parameter is missing. Returns each name with its value as text.
    fn set(&mut self, lines: &ast::TestLines, subject: &TestSubject, test: Span) -> Vec<(String, String)> {
        let values = &lines.set;
        let (is_in_this_file, params) = match subject {
            TestSubject::File | TestSubject::Steps(_) => (true, self.params.clone()),
            TestSubject::Other(program) => (false, program.params.clone()),
        };
        let params = Vec::from_iter(params.into_iter().filter(|param| param.definition.is_none()));
        let names = || params.iter().map(|p| p.name.as_str());

        let mut set: Vec<(String, String)> = Vec::with_capacity(values.len());
        for (name, written) in values {
            let text = self.text(*name);
            let Some(index) = names().rposition(|known| known == text) else {
                let known: Vec<&str> = names().collect();
                self.found.push(self.unknown_argument(text, *name, "the playbook", &known));
                continue;
            };
            if is_in_this_file {
                self.references.add(*name, NameMeaning::Param(params[index].id));
            }
            let text = params[index].name.as_str();
            if set.iter().any(|(known, _)| known == text) {
                self.duplicate("parameter", *name);
            }

            // Variables have no value here, so only literals are allowed. The names of nodes depend on the simulated cluster, so
            // they are not checked.
            let whole = ast::span_of(written);
            if !is_of_nodes(&params[index].ty) {
                let value = self.joined(&ExprFrame::default(), written, &params[index].ty);
                let Some(value) = self.keep(value) else { continue };
                if !is_constant(&value) {
                    self.report(PlaybookProblem::NotLiteral("a parameter value in a test"), whole);
                }
            }

            let given = written[0].literal_text().unwrap_or_else(|| self.text(whole).to_string());
            set.push((text.to_string(), given));
        }

        // A test with steps needs only the parameters that these steps use, and a values file can have the others.
        if matches!(subject, TestSubject::File | TestSubject::Other(_)) && lines.values.is_none() {
            for param in &params {
                let is_required = param.default.is_none() && !matches!(param.ty, Type::Optional(_));
                if is_required && !values.iter().any(|(name, _)| self.text(*name) == param.name) {
                    let ty = &param.ty.describe();
                    let example = &param.ty.example();
                    self.report(PlaybookProblem::MissingTestParam { name: &param.name, ty, example }, test);
                }
            }
        }
        set
    }

    /// Checks an `expect` line of a test.
    fn expected(&mut self, expect: &'a Expect, span: Span, subject: &TestSubject) -> Option<Expectation> {
        let condition = match expect {
            Expect::Plan(text) => ExpectedCondition::Plan(self.plain(text, "a plan")?, text.span),
            Expect::Changes(number) => ExpectedCondition::Changes(self.number(*number)),
            Expect::Failure(text) => ExpectedCondition::Failure(self.plain(text, "a failure message")?),
            Expect::RunOutcome(word, message) => {
                let message = match message {
                    None => ExpectedMessage::Anything,
                    Some(code) if matches!(code.kind, ast::ExprKind::Word) => {
                        ExpectedMessage::Code(self.text(code.span).to_string())
                    }
                    Some(text) => ExpectedMessage::Text(self.plain(text, "an outcome message")?),
                };
                ExpectedCondition::RunOutcome(variant(self.text(*word))?, message)
            }
            Expect::Planned(steps) => ExpectedCondition::Planned(self.selector(steps, subject)?),
            Expect::NoStep(steps, word) => {
                let outcome = word.and_then(|word| variant(self.text(word)));
                ExpectedCondition::NoStep(self.selector(steps, subject)?, outcome)
            }
            Expect::StepOutcome(steps, word) => {
                ExpectedCondition::StepOutcome(self.selector(steps, subject)?, variant(self.text(*word))?)
            }
            Expect::Before(first, second) => {
                let first = self.selector(first, subject);
                ExpectedCondition::Before(first?, self.selector(second, subject)?)
            }
        };
        Some(Expectation { condition, span, text: one_line(self.text(span)) })
    }

    /// Checks the steps that an `expect` names, such as `drain on w1`: a verb, and then arguments as a plan shows them.
    fn selector(&mut self, steps: &'a ast::StepSelector, subject: &TestSubject) -> Option<StepSelector> {
        let args = &steps.step.args;
        let words: Vec<&str> = args.iter().map_while(|arg| Some(self.text(word(arg)?))).collect();
        let (is_in_this_file, tasks) = match subject {
            TestSubject::File | TestSubject::Steps(_) => (true, &self.tasks),
            TestSubject::Other(program) => (false, &program.tasks),
        };

        // The longest verb wins.
        let verb = (1..=words.len()).rev().find_map(|n| {
            let name = words[..n].join(" ");
            tasks.iter().position(|task| task.name == name).map(|id| (id, n))
        });
        let Some((id, verb_words)) = verb else {
            // The word can also be a mistyped outcome, as in `expect done`.
            let words = words.join(" ");
            let names = tasks.iter().map(|task| task.name.as_str());
            let outcomes = ["done", "paused", "undone", "failed", "refused"];
            let problem = PlaybookProblem::UnknownVerb(&words).at(steps.step.span);
            self.found.push(
                problem.suggest(&words, names.chain(outcomes)).hint(
                    "valid outcomes are `done`, `paused`, `undone` (rolled back), `failed` or `refused`",
                ),
            );
            return None;
        };

        let task = tasks[id].clone();
        if is_in_this_file {
            let verb = args[0].span().to(args[verb_words - 1].span());
            self.references.add(verb, NameMeaning::Verb(id as u32));
        }

        let (args, mistake) = self.selected(&task, &args[verb_words..])?;
        let node = steps.node.map(|node| self.text(node).to_string());

        // `mistake` is the reason why no step of a plan can match, if there is one.
        let has_node = task.params.iter().any(|p| p.name == "node" || p.name == "on");
        let mistake = match task.body {
            TaskBody::Steps { .. } if !args.is_empty() => Some(format!(
                "`{}` is a task with steps, so its arguments do not appear in the plan",
                task.name
            )),
            TaskBody::Native if node.is_some() && !has_node => {
                Some(format!("`{}` does not run on a node", task.name))
            }
            TaskBody::Steps { .. } | TaskBody::Native | TaskBody::Script(_) => mistake,
        };
        Some(StepSelector { verb: task.name, args, node, mistake })
    }

    /// Formats an argument as in a plan.
    fn as_shown(&self, arg: &Arg) -> String {
        let value =
            |value: &ast::Expr| value.literal_text().unwrap_or_else(|| one_line(self.text(value.span)));
        let joined = |values: &[ast::Expr]| match values {
            [ast::Expr { kind: ast::ExprKind::Text(text), .. }] => Value::Text(text.clone()).argument(),
            _ => values.iter().map(value).collect::<Vec<_>>().join(", "),
        };
        match arg {
            Arg::Plain(values) => joined(values),
            Arg::Named(name, values) => format!("{}={}", self.text(*name), joined(values)),
        }
    }

    /// Returns the arguments of a selector, and why no step can have them. Nodes are not arguments here, because
    /// they are written after `on`.
    fn selected(&mut self, task: &Task, args: &[Arg]) -> Option<(Vec<SelectedArgument>, Option<String>)> {
        let mut positional = task.params.iter().filter(|p| p.positional);
        let mut selected = Vec::with_capacity(args.len());
        let mut mistake = None;
        for arg in args {
            let (param, values) = match arg {
                Arg::Plain(values) => match positional.next() {
                    Some(param) if !is_of_nodes(&param.ty) => (param, values),
                    Some(_) | None => {
                        let expected = "`on NODE`, `ran`, `skipped`, `failed`, `undone` or `before`";
                        let found = format!("`{}`", self.text(values[0].span));
                        self.report(PlaybookProblem::expected(expected, found), arg.span());
                        return None;
                    }
                },
                Arg::Named(name, values) => {
                    let text = self.text(*name);
                    let Some(param) = task.slot_of(text).map(|slot| &task.params[slot]) else {
                        self.found.push(self.unknown_task_argument(text, arg.span(), task));
                        return None;
                    };
                    (param, values)
                }
            };

            let value = match self.selected_value(task, param, values) {
                Ok(value) => value,
                Err(why) => {
                    mistake.get_or_insert(why);
                    None
                }
            };
            selected.push(SelectedArgument { param: param.name.clone(), value, text: self.as_shown(arg) });
        }
        Some((selected, mistake))
    }

    /// Returns the value of an argument in a selector, or `None` if only its text is known. The error is the reason why no step
    /// can have it.
    fn selected_value(
        &mut self,
        task: &Task,
        param: &TaskParam,
        values: &[ast::Expr],
    ) -> Result<Option<Value>, String> {
        let word = match values {
            [ast::Expr { kind: ast::ExprKind::Word, span }] => Some(self.text(*span)),
            _ => None,
        };

        // The names of nodes depend on the simulated cluster, so they are not checked.
        if is_of_nodes(&param.ty) {
            return Ok(match word {
                Some(name) if *param.ty.bare() == Type::Node => Some(Value::Node(name.to_string())),
                _ => None,
            });
        }

        // An expectation does not use the names of the playbook, so the check leaves no trace.
        let references_before = self.references.all.len();
        let errors_before = self.found.len();
        let used_params = self.used_params.clone();
        let value = self.joined(&ExprFrame::default(), values, &param.ty);
        self.references.all.truncate(references_before);
        self.found.truncate(errors_before);
        self.used_params = used_params;

        match (value, word) {
            (Ok(Expr { kind: ExprKind::Literal(value), .. }), _) => Ok(Some(value)),
            (Ok(value), _) if is_constant(&value) => Ok(None),
            // The word was probably meant as the outcome of the step.
            (Err(_), Some(word)) if NOT_OUTCOMES.contains(&word) => Err(format!(
                "`{word}` is an argument of `{}` here; write `ran`, `skipped`, `failed` or `undone`, or put it in quotes",
                task.name
            )),
            // A plan shows a single word without quotes.
            (Err(_), Some(_)) if matches!(param.ty.innermost(), Type::Text | Type::Path) => Ok(None),
            (Ok(value), _) => {
                Err(format!("write the value of `{}`, as the plan shows it", self.text(value.span)))
            }
            (Err(why), _) => Err(format!("`{}` of `{}`: {}", param.name, task.name, why.message)),
        }
    }

    /// Parses a count.
    fn number(&mut self, span: Span) -> u64 {
        let text = self.text(span);
        match quantity(text) {
            Ok(Value::Number(n)) if n >= 0 => n as u64,
            _ => {
                self.report(
                    PlaybookProblem::invalid(text, "is not a count; expected a number such as `3`"),
                    span,
                );
                0
            }
        }
    }
}

/// Returns the value of `after=`, in milliseconds.
fn time(options: &HashMap<&str, Value>) -> u64 {
    match options.get(AFTER.name) {
        Some(Value::Duration(ms)) => *ms,
        _ => 0,
    }
}

/// Adds the program to each test: the playbook of the file, the test's own steps with the same tasks, or
/// another playbook.
pub(super) fn complete(
    tests: Vec<IncompleteTest>,
    file: Option<&Program>,
    checker: &Checker<'_>,
    tasks: &[Task],
) -> Vec<Test> {
    // Clone the program only if a test needs it, because it can be large.
    let is_tested = tests.iter().any(|test| matches!(test.subject, TestSubject::File));
    let file = if is_tested { file.cloned().map(Arc::new) } else { None };

    let mut completed = Vec::with_capacity(tests.len());
    for IncompleteTest { subject, test } in tests {
        let program = match subject {
            TestSubject::File => file.clone(),
            TestSubject::Steps(stage) => Some(Arc::new(program_of_steps(checker, tasks, &test.name, *stage))),
            TestSubject::Other(program) => Some(program),
        };
        if let Some(program) = program {
            completed.push(Test { program, ..test });
        }
    }
    completed
}

/// Returns a program whose only stage has the steps of a test.
fn program_of_steps(checker: &Checker<'_>, tasks: &[Task], title: &str, stage: Stage) -> Program {
    let mut program = Program {
        title: title.to_string(),
        tasks: tasks.to_vec(),
        stages: vec![stage],
        ..Program::default()
    };
    checker.add_recovery(&mut program);
    checker.add_params(&mut program);
    program
}

/// Warns about expectations that mean the steps of a verb which the test never calls. Only `expect no VERB` can
/// mean that.
pub(super) fn absent_verbs(test: &Test) -> Vec<Diagnostic> {
    let called: HashSet<&str> = test.program.called().map(|task| task.name.as_str()).collect();
    let absent = |expected: &Expectation| {
        let (first, second) = match &expected.condition {
            ExpectedCondition::Planned(steps)
            | ExpectedCondition::StepOutcome(steps, _)
            | ExpectedCondition::NoStep(steps, Some(_)) => (steps, None),
            ExpectedCondition::Before(first, second) => (first, Some(second)),
            ExpectedCondition::NoStep(_, None)
            | ExpectedCondition::Plan(..)
            | ExpectedCondition::Changes(_)
            | ExpectedCondition::Failure(_)
            | ExpectedCondition::RunOutcome(..) => return None,
        };
        let mut verbs = std::iter::once(first).chain(second).map(|steps| &steps.verb);
        let verb = verbs.find(|verb| !called.contains(verb.as_str()))?;
        Some(PlaybookProblem::AbsentVerb(verb).at(expected.span))
    };
    test.expected.iter().filter_map(absent).collect()
}

/// Returns whether a value consists only of literals.
fn is_constant(value: &Expr) -> bool {
    // A call of these functions is the place of a secret.
    !value.any(&mut |part| match &part.kind {
        ExprKind::Call(func, _) => !matches!(func, Func::Env | Func::File | Func::Command),
        kind => !matches!(kind, ExprKind::Literal(_) | ExprKind::List(_) | ExprKind::Record(_)),
    })
}

/// Returns whether the values are nodes. Their names depend on the simulated cluster of the test.
fn is_of_nodes(ty: &Type) -> bool {
    ty.contains(&Type::Node) || ty.contains(&Type::Nodes)
}
