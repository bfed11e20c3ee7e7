//! Converts the pairs of pest to the syntax tree: drops punctuation, resolves the escapes of strings, and
//! passes text that cannot be parsed to [`super::syntax_error`], which reports it.

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::LazyLock;

use pest::Parser;
use pest::iterators::{Pair, Pairs};
use pest::pratt_parser::{Assoc, Op as PrattOp, PrattParser};

use super::foreign_syntax::{NO_TEMPLATES, in_interpolation, is_name};
use super::{Grammar, Rule, part_starts, syntax_error};
use crate::ast::{
    Arg, At, Block, Claim, Clause, Each, Expr, ExprKind, File, If, Item, Let, LetValue, Named, Op, Param,
    Policy, PolicyKind, Step, Stmt, Task, TaskBody, Type, TypeKind, Undo,
};
use crate::diagnostic::Diagnostic;
use crate::lexer::{is_version, plain_line_ends, unindented_lines};
use crate::messages::PlaybookProblem;
use crate::span::{FileId, Span};

/// The operators from lowest to highest precedence.
static PRECEDENCE: LazyLock<PrattParser<Rule>> = LazyLock::new(|| {
    let left = |rule| PrattOp::infix(rule, Assoc::Left);
    PrattParser::new()
        .op(left(Rule::where_op))
        .op(left(Rule::or_op))
        .op(left(Rule::and_op))
        .op(PrattOp::prefix(Rule::not_op))
        .op(left(Rule::compare_op))
        .op(left(Rule::sum_op))
        .op(PrattOp::postfix(Rule::fact))
});

/// The maximum number of parts in an expression and those around it. The tree of a longer one would be too
/// deep to traverse.
const MAX_PARTS: usize = 400;

/// Parses a part of a file that starts at `offset`. `input` is its text for the parser.
pub(super) fn part(file: FileId, text: &str, input: &str, offset: usize) -> (File, Vec<Diagnostic>) {
    let mut builder = AstBuilder::new(file, text, offset);
    let mut pairs = Grammar::parse(Rule::file, input).expect("the rule `file` accepts every text");
    let pairs = next(&mut pairs).into_inner();
    let mut items = Vec::with_capacity(pairs.len());
    // Consecutive lines that cannot be parsed are usually one error, so they are reported together.
    let mut broken: Option<Range<usize>> = None;
    for pair in pairs {
        let at = pair.as_span();
        let is_broken = pair.as_rule() == Rule::invalid_line;
        if (!is_broken || syntax_error::begins_item(pair.as_str()))
            && let Some(lines) = broken.take()
        {
            items.extend(builder.broken_item(lines));
        }
        if is_broken {
            broken = Some(broken.map_or(at.start(), |lines| lines.start)..at.end());
        } else if pair.as_rule() != Rule::EOI {
            items.push(builder.item(pair));
        }
    }
    (File { items, broken_names: builder.broken_names }, builder.found)
}

/// Parses a text that is a single expression. The spans are offsets in this text. Returns `None` if the text
/// has any error.
pub(crate) fn parse_expr(text: &str) -> Option<Expr> {
    part_starts(FileId(0), text).ok()?;
    let pair = Grammar::parse(Rule::single_expr, text).ok()?.next()?.into_inner().next()?;
    let mut builder = AstBuilder::new(FileId(0), text, 0);
    let expr = builder.expr(pair);
    builder.found.is_empty().then_some(expr)
}

pub(super) struct AstBuilder<'t> {
    pub(super) file: FileId,
    /// The parsed text as it is in the file. See [`super::marks::hide`].
    pub(super) source: &'t str,
    /// Where the parsed text begins within the file.
    pub(super) offset: usize,
    /// Where the last missing `}` was noticed: blocks that end there are missing the same one.
    pub(super) missing: Option<u32>,
    pub(super) found: Vec<Diagnostic>,
    broken_names: Vec<Span>,
    /// The number of parts in the expressions around the current one.
    parts: usize,
}

/// Returns the next pair. The grammar guarantees that there is one.
pub(super) fn next<'i>(pairs: &mut Pairs<'i, Rule>) -> Pair<'i, Rule> {
    pairs.next().expect("the grammar puts a pair here")
}

impl<'t> AstBuilder<'t> {
    fn new(file: FileId, source: &'t str, offset: usize) -> AstBuilder<'t> {
        AstBuilder {
            file,
            source,
            offset,
            missing: None,
            found: Vec::new(),
            broken_names: Vec::new(),
            parts: 0,
        }
    }

    /// Returns the text of an invalid pair as it is in the file.
    pub(super) fn written(&self, pair: &Pair<'_, Rule>) -> &'t str {
        &self.source[pair.as_span().start()..pair.as_span().end()]
    }

    pub(super) fn span_of(&self, pair: &Pair<'_, Rule>) -> Span {
        let span = pair.as_span();
        self.span(span.start(), span.end())
    }

    pub(super) fn span(&self, start: usize, end: usize) -> Span {
        Span { file: self.file, start: (self.offset + start) as u32, end: (self.offset + end) as u32 }
    }

    /// Reports lines that are not an item, and returns the blocks in them.
    fn broken_item(&mut self, lines: Range<usize>) -> Vec<Item> {
        let start = lines.start;
        let span = self.span(lines.start, lines.end);
        let text = &self.source[lines];
        self.found.push(syntax_error::item(text, span));
        self.broken_names.extend(syntax_error::item_name(text, span));
        self.recovered_items(text, start)
    }

    /// Returns the span of the next pair.
    pub(super) fn next_span(&self, pairs: &mut Pairs<'_, Rule>) -> Span {
        self.span_of(&next(pairs))
    }

    /// Returns the spans of the pairs of a rule.
    pub(super) fn spans(&self, pairs: Pairs<'_, Rule>, rule: Rule) -> Vec<Span> {
        pairs.filter(|p| p.as_rule() == rule).map(|p| self.span_of(&p)).collect()
    }

    /// Returns the names after `after`, which are one pair.
    fn stages(&self, after: Pair<'_, Rule>) -> Vec<Span> {
        let names = next(&mut after.into_inner());
        let whole = self.span_of(&names);
        let text = names.as_str();
        text.split(',').map(|name| whole.of_part(text, name.trim())).collect()
    }

    /// Builds an item at the top level of a file.
    fn item(&mut self, pair: Pair<'_, Rule>) -> Item {
        let span = self.span_of(&pair);
        let rule = pair.as_rule();
        let mut inner = pair.into_inner();
        match rule {
            Rule::use_item => Item::Use(self.spans(inner, Rule::use_path)),
            Rule::playbook_item => {
                let title = self.atom(next(&mut inner));
                Item::Playbook { title, block: inner.next().map(|p| self.block(p)), span }
            }
            Rule::base_item => Item::Base(self.next_span(&mut inner)),
            Rule::set_item => Item::Set(inner.map(|p| self.named(p)).collect()),
            Rule::hosts => {
                Item::Hosts(Policy { kind: PolicyKind::Hosts(inner.map(|p| self.atom(p)).collect()), span })
            }
            Rule::at_item => {
                let point = self.next_span(&mut inner);
                let has_filter = inner.len() > 1;
                let filter = if has_filter { Some(self.expr(next(&mut inner))) } else { None };
                Item::At(Box::new(At { point, filter, block: self.block(next(&mut inner)) }))
            }
            Rule::param_item => Item::Param(self.param(next(&mut inner))),
            Rule::let_item => {
                let (name, ty) = self.let_head(&mut inner);
                let value = next(&mut inner);
                let value = match value.as_rule() {
                    Rule::step => LetValue::Reading(self.step(value)),
                    _ => LetValue::Constant(self.expr(value)),
                };
                Item::Let(Box::new(Let { name, ty, value, span }))
            }
            Rule::stage_item => {
                let name = self.next_span(&mut inner);
                let has_after = inner.len() > 1;
                let after = if has_after { Some(self.stages(next(&mut inner))) } else { None };
                Item::Stage { name, after, block: self.block(next(&mut inner)) }
            }
            Rule::task_item | Rule::native_item => Item::Task(self.task(inner, span.start)),
            Rule::on_item => {
                Item::On { event: self.next_span(&mut inner), block: self.block(next(&mut inner)) }
            }
            _ => Item::Test(Box::new(self.test(inner))),
        }
    }

    fn task(&mut self, mut inner: Pairs<'_, Rule>, start: u32) -> Task {
        let words = self.spans(next(&mut inner).into_inner(), Rule::word);
        let mut params = Vec::new();
        let mut clauses = Vec::new();
        let mut body = TaskBody::Native;
        for pair in inner {
            match pair.as_rule() {
                Rule::params => params = self.params(pair.into_inner()),
                Rule::block => body = TaskBody::Block(self.block(pair)),
                Rule::script => {
                    let raw = self.next_span(&mut pair.into_inner());
                    body = TaskBody::Script(Span { start: raw.start + 3, end: raw.end - 3, ..raw });
                }
                Rule::invalid_clause => {
                    self.found.push(syntax_error::clause(self.written(&pair), self.span_of(&pair)))
                }
                _ => clauses.push(self.clause(pair)),
            }
        }
        Task { words, params, clauses, body, start }
    }

    /// Builds the parameters of a task, and says whether each of them is positional.
    fn params(&mut self, pairs: Pairs<'_, Rule>) -> Vec<(Param, bool)> {
        let positional = pairs.clone().take_while(|p| p.as_rule() == Rule::param).count();
        let params = pairs.filter(|p| p.as_rule() == Rule::param).enumerate();
        params.map(|(at, pair)| (self.param(pair), at < positional)).collect()
    }

    fn param(&mut self, pair: Pair<'_, Rule>) -> Param {
        let span = self.span_of(&pair);
        let mut inner = pair.into_inner();
        let name = self.next_span(&mut inner);
        let ty = self.ty(next(&mut inner));
        Param { name, ty, default: inner.next().map(|p| self.expr(p)), span }
    }

    fn ty(&mut self, pair: Pair<'_, Rule>) -> Type {
        let mut inner = pair.into_inner();
        let what = next(&mut inner);
        let kind = match what.as_rule() {
            Rule::type_words => TypeKind::Words(self.spans(what.into_inner(), Rule::word)),
            Rule::record_type => {
                let fields = what.into_inner().map(|field| {
                    let mut inner = field.into_inner();
                    (self.next_span(&mut inner), self.ty(next(&mut inner)))
                });
                TypeKind::Record(fields.collect())
            }
            _ => TypeKind::List(Box::new(self.ty(next(&mut what.into_inner())))),
        };
        Type { kind, optional: inner.next().is_some() }
    }

    /// Builds a clause in the header of a task.
    fn clause(&mut self, pair: Pair<'_, Rule>) -> Clause {
        let span = self.span_of(&pair);
        let mut inner = pair.clone().into_inner();
        match pair.as_rule() {
            Rule::timeout | Rule::retry => Clause::Policy(self.policy(pair)),
            Rule::flag => Clause::Flag(span),
            Rule::gives => Clause::Gives(self.next_span(&mut inner), self.ty(next(&mut inner))),
            Rule::detail => Clause::Detail(self.next_span(&mut inner), inner.map(|p| self.atom(p)).collect()),
            Rule::effect => {
                Clause::Effect(self.next_span(&mut inner), inner.next().map(|p| self.span_of(&p)))
            }
            Rule::claims => {
                Clause::Claims(self.next_span(&mut inner), inner.map(|p| self.claim(p)).collect())
            }
            // Only `undo` is left.
            _ => {
                let what = next(&mut inner);
                let undo = match what.as_rule() {
                    Rule::itself => Undo::Itself,
                    Rule::none => Undo::None(self.atom(next(&mut inner))),
                    _ => Undo::Step(self.step(what)),
                };
                Clause::Undo(undo, self.condition(inner))
            }
        }
    }

    /// Builds the condition among the pairs of a clause, if there is one.
    fn condition(&mut self, mut pairs: Pairs<'_, Rule>) -> Option<Expr> {
        let condition = pairs.find(|p| p.as_rule() == Rule::condition)?;
        Some(self.expr(next(&mut condition.into_inner())))
    }

    fn claim(&mut self, pair: Pair<'_, Rule>) -> Claim {
        let mut inner = pair.into_inner();
        let fact = self.next_span(&mut inner);
        Claim { fact, of: self.spans(inner.clone(), Rule::word), when: self.condition(inner) }
    }

    pub(super) fn block(&mut self, pair: Pair<'_, Rule>) -> Block {
        let span = self.span_of(&pair);
        let inner = pair.into_inner();
        // Most blocks have one statement, but a growing vector would reserve space for four.
        let mut stmts = Vec::with_capacity(inner.len());
        for pair in inner {
            match pair.as_rule() {
                Rule::missing_close => self.missing_close(self.span_of(&pair), span),
                Rule::invalid_stmt => {
                    let at = pair.as_span().start();
                    let text = self.written(&pair);
                    self.found.push(syntax_error::stmt(text, self.span_of(&pair)));
                    self.broken_names.extend(syntax_error::let_name(text, self.span_of(&pair)));
                    stmts.extend(self.recovered_stmts(text, at));
                }
                _ => stmts.push(self.stmt(pair)),
            }
        }
        Block { stmts, span }
    }

    /// Reports a missing `}` only once if several blocks end at the same position.
    pub(super) fn missing_close(&mut self, at: Span, block: Span) {
        if self.missing.replace(at.start) != Some(at.start) {
            let open = Span { end: block.start + 1, ..block };
            self.found.push(PlaybookProblem::MissingClose.at(open));
        }
    }

    pub(super) fn stmt(&mut self, pair: Pair<'_, Rule>) -> Stmt {
        match pair.as_rule() {
            Rule::step => Stmt::Step(self.step(pair)),
            Rule::each_stmt => Stmt::Each(Box::new(self.each(pair))),
            Rule::let_stmt => {
                let mut inner = pair.into_inner();
                let (name, ty) = self.let_head(&mut inner);
                Stmt::Let(name, ty.map(Box::new), self.step(next(&mut inner)))
            }
            Rule::if_stmt => Stmt::If(self.choice(pair.into_inner())),
            Rule::when_stmt => Stmt::When(self.choice(pair.into_inner())),
            Rule::gives_stmt => Stmt::Gives(self.expr(next(&mut pair.into_inner()))),
            Rule::parallel_stmt => Stmt::Parallel(self.block(next(&mut pair.into_inner()))),
            _ => Stmt::Policy(self.policy(pair)),
        }
    }

    /// Builds the name and the type of a `let`, and leaves its value in `inner`.
    fn let_head(&mut self, inner: &mut Pairs<'_, Rule>) -> (Span, Option<Type>) {
        let name = self.next_span(inner);
        let has_type = inner.len() > 1;
        (name, has_type.then(|| self.ty(next(inner))))
    }

    /// Builds an `if` or a `when`. A block follows each condition, and the block of `else` has none.
    fn choice(&mut self, mut inner: Pairs<'_, Rule>) -> If {
        let mut arms = Vec::new();
        while inner.len() > 1 {
            arms.push((self.expr(next(&mut inner)), self.block(next(&mut inner))));
        }
        If { arms, other: inner.next().map(|other| self.block(other)) }
    }

    /// Builds `each NAME in SET order by KEYS OPTIONS { }`.
    fn each(&mut self, pair: Pair<'_, Rule>) -> Each {
        let whole = self.span_of(&pair);
        let mut inner = pair.into_inner();
        let name = self.next_span(&mut inner);
        let over = self.expr(next(&mut inner));
        let block = inner.next_back().expect("the grammar ends `each` with a block");
        // The span of a loop is its head, without the block.
        let end = inner.clone().next_back().map_or(over.span, |last| self.span_of(&last)).end;

        let mut order = Vec::new();
        let mut asks = None;
        let mut options = Vec::new();
        for pair in inner {
            if pair.as_rule() == Rule::named {
                options.push(self.named(pair));
                continue;
            }
            // This is `order by`. A key is a fact, or a step that is asked for the order.
            for key in pair.into_inner() {
                if key.as_rule() == Rule::order_key {
                    let mut parts = key.into_inner();
                    let fact = self.next_span(&mut parts);
                    let has_last = parts.next().is_some();
                    order.push((fact, has_last));
                } else if key.as_rule() == Rule::asked {
                    asks = Some(Step { span: self.span_of(&key), ..self.step(key) });
                }
            }
        }

        Each { name, over, order, asks, options, block: self.block(block), span: Span { end, ..whole } }
    }

    fn policy(&mut self, pair: Pair<'_, Rule>) -> Policy {
        let span = self.span_of(&pair);
        let rule = pair.as_rule();
        let mut inner = pair.into_inner();
        let kind = match rule {
            Rule::long_policy => PolicyKind::Long,
            Rule::hosts => PolicyKind::Hosts(inner.map(|p| self.atom(p)).collect()),
            Rule::timeout => PolicyKind::Timeout(self.next_span(&mut inner)),
            Rule::retry => {
                let numbers = self.spans(inner, Rule::quantity);
                PolicyKind::Retry(numbers[0], numbers.get(1).copied().zip(numbers.last().copied()))
            }
            Rule::undo_policy => PolicyKind::Undo(self.block(next(&mut inner))),
            Rule::before => PolicyKind::Before(self.block(next(&mut inner))),
            Rule::after_policy => PolicyKind::After(self.block(next(&mut inner))),
            Rule::during => PolicyKind::During(self.block(next(&mut inner))),
            Rule::handler => PolicyKind::Handler(self.block(next(&mut inner))),
            Rule::name_policy => PolicyKind::Name(self.atom(next(&mut inner))),
            Rule::approve => PolicyKind::Approve(self.atom(next(&mut inner))),
            Rule::window => PolicyKind::Window(self.atom(next(&mut inner))),
            _ => PolicyKind::Allow(self.next_span(&mut inner), self.atom(next(&mut inner))),
        };
        Policy { kind, span }
    }

    /// Builds a step. Words, arguments and the block are siblings in the pairs of pest. `join` is a comma
    /// between two values.
    pub(super) fn step(&mut self, pair: Pair<'_, Rule>) -> Step {
        let mut span = self.span_of(&pair);
        let inner = pair.into_inner();
        // `words` is one pair, but usually two arguments.
        let mut args: Vec<Arg> = Vec::with_capacity(inner.len() + 1);
        let mut block = None;
        let mut is_after_comma = false;
        let mut fact_count = 0;

        for pair in inner {
            let place = self.span_of(&pair);
            match pair.as_rule() {
                Rule::block => {
                    block = Some(self.block(pair));
                    break;
                }
                Rule::words => {
                    let text = pair.as_str();
                    let word = |span| Arg::Plain(vec![Expr { kind: ExprKind::Word, span }]);
                    args.extend(text.split_terminator(' ').map(|part| word(place.of_part(text, part))));
                }
                Rule::join => is_after_comma = true,
                Rule::named => {
                    let (name, values) = self.named(pair);
                    args.push(Arg::Named(name, values));
                }
                // A fact belongs to the value before it. The limit keeps the tree from getting too deep.
                Rule::fact => {
                    fact_count += 1;
                    if fact_count <= MAX_PARTS
                        && let Some(Arg::Plain(values)) = args.last_mut()
                        && let Some(of) = values.pop()
                    {
                        values.push(self.fact(of, pair));
                    }
                }
                _ => {
                    let value = self.atom(pair);
                    match args.last_mut() {
                        Some(Arg::Plain(values)) if is_after_comma => values.push(value),
                        _ => args.push(Arg::Plain(vec![value])),
                    }
                    is_after_comma = false;
                }
            }
            // The span of a step ends before its block.
            span.end = place.end;
        }
        Step { args, block, span }
    }

    pub(super) fn named(&mut self, pair: Pair<'_, Rule>) -> Named {
        let mut inner = pair.into_inner();
        (self.next_span(&mut inner), inner.map(|p| self.expr(p)).collect())
    }

    fn fact(&self, of: Expr, pair: Pair<'_, Rule>) -> Expr {
        let name = self.span_of(&pair);
        let span = of.span.to(name);
        Expr { kind: ExprKind::Fact(Box::new(of), name), span }
    }

    /// Builds an expression from its flat list of values and operators, by their precedence.
    fn expr(&mut self, pair: Pair<'_, Rule>) -> Expr {
        let place = self.span_of(&pair);
        let mut inner = pair.into_inner();
        if inner.len() == 1 {
            return self.atom(next(&mut inner));
        }

        // The limit counts the parts of the enclosing expressions too.
        let outer_parts = self.parts;
        if outer_parts + inner.len() > MAX_PARTS {
            return Expr { kind: ExprKind::Endless, span: place };
        }
        self.parts += inner.len();

        // Only one closure can borrow this builder. The others only compute spans, so a second one serves them.
        let second_builder = AstBuilder::new(self.file, self.source, self.offset);
        let expr = PRECEDENCE
            .map_primary(|pair| self.atom(pair))
            .map_prefix(|op, right: Expr| {
                // The operator starts after the keyword `not`, which has three characters.
                let op = second_builder.span_of(&op);
                let span = Span { start: op.start - 3, ..op.to(right.span) };
                Expr { kind: ExprKind::Not(Box::new(right)), span }
            })
            .map_postfix(|of, pair| second_builder.fact(of, pair))
            .map_infix(|left, op, right| {
                let span = left.span.to(right.span);
                let (left, right) = (Box::new(left), Box::new(right));
                let kind = match Op::of(op.as_str()) {
                    Some(op) => ExprKind::Binary(op, left, right),
                    None => ExprKind::Where(left, right),
                };
                Expr { kind, span }
            })
            .parse(inner);
        self.parts = outer_parts;
        expr
    }

    pub(super) fn atom(&mut self, pair: Pair<'_, Rule>) -> Expr {
        let span = self.span_of(&pair);
        let kind = match pair.as_rule() {
            Rule::raw => ExprKind::Text(unindent(&pair.as_str()[3..pair.as_str().len() - 3])),
            Rule::string => self.text(pair.as_str(), span),
            Rule::version => ExprKind::Version,
            Rule::quantity => ExprKind::Quantity,
            Rule::list => ExprKind::List(pair.into_inner().map(|p| self.expr(p)).collect()),
            Rule::record => ExprKind::Record(pair.into_inner().map(|p| self.field(p)).collect()),
            Rule::paren => {
                let inner = self.expr(next(&mut pair.into_inner()));
                // The text of these is read at their span, so it must not have the parentheses.
                let is_text = matches!(inner.kind, ExprKind::Word | ExprKind::Quantity | ExprKind::Version);
                return if is_text { inner } else { Expr { span, ..inner } };
            }
            Rule::call => {
                let mut inner = pair.into_inner();
                ExprKind::Call(self.next_span(&mut inner), inner.map(|p| self.argument(p)).collect())
            }
            _ => ExprKind::Word,
        };
        Expr { kind, span }
    }

    /// Builds a field of a record, or a named argument of a function.
    fn field(&mut self, pair: Pair<'_, Rule>) -> (Span, Expr) {
        let mut inner = pair.into_inner();
        (self.next_span(&mut inner), self.expr(next(&mut inner)))
    }

    fn argument(&mut self, pair: Pair<'_, Rule>) -> Expr {
        if pair.as_rule() != Rule::by_name {
            return self.expr(pair);
        }
        let span = self.span_of(&pair);
        let (name, value) = self.field(pair);
        Expr { kind: ExprKind::Named(name, Box::new(value)), span }
    }

    /// Resolves the escapes of a string and parses the expressions in `${ }`.
    fn text(&mut self, quoted: &str, span: Span) -> ExprKind {
        let body = &quoted[1..quoted.len() - 1];
        let distance_to_special =
            |from: usize| body.as_bytes()[from..].iter().position(|b| matches!(b, b'\\' | b'$'));
        if distance_to_special(0).is_none() {
            return ExprKind::Text(body.to_string());
        }

        // The offset of `body` in the parsed text.
        let base = span.start as usize + 1 - self.offset;
        // A template is `${{ name }}`, as in CI systems, and is an error. The last `}}` is searched once, and not for each `${{`.
        let last_template_end = LazyCell::new(|| body.rfind("}}"));

        // `text` collects the plain text since `text_start`. Each `${ }` moves it to `parts`.
        let mut parts = Vec::new();
        let mut text = String::new();
        let mut text_start = 0;
        let mut i = 0;
        while let Some(c) = body[i..].chars().next() {
            let width = c.len_utf8();
            if c == '\\' {
                let escaped = body[i + 1..].chars().next().unwrap_or('\\');
                text.extend(self.unescape(escaped, base + i));
                i += 1 + escaped.len_utf8();
            } else if body[i..].starts_with("${{")
                && *last_template_end > Some(i)
                && let Some((name, width)) = template(&body[i..])
            {
                self.report_template(name, self.span(base + i, base + i + width));
                i += width;
                text_start = i;
            } else if body[i..].starts_with("${") {
                let end = body[i..].find('}').map(|e| i + e);
                let written = &body[i..end.map_or(body.len(), |e| e + 1)];
                let place = self.span(base + i, base + i + written.len());
                if !text.is_empty() {
                    let part = self.span(base + text_start, base + i);
                    parts.push(Expr { kind: ExprKind::Text(std::mem::take(&mut text)), span: part });
                }
                parts.extend(self.interpolation(written, place));
                i += written.len();
                text_start = i;
            } else {
                // Copy all up to the next special character at once.
                let end = distance_to_special(i + width).map_or(body.len(), |length| i + width + length);
                text.push_str(&body[i..end]);
                i = end;
            }
        }

        if parts.is_empty() {
            return ExprKind::Text(text);
        }
        if !text.is_empty() {
            let part = self.span(base + text_start, base + body.len());
            parts.push(Expr { kind: ExprKind::Text(text), span: part });
        }
        ExprKind::Interpolated(parts)
    }

    /// Reports `${{ name }}`, which is the syntax of CI systems.
    fn report_template(&mut self, name: &str, place: Span) {
        let instead = format!("write `${{{name}}}`");
        let problem = PlaybookProblem::foreign(NO_TEMPLATES, instead).at(place);
        self.found.push(problem.fix(place, format!("${{{name}}}")));
    }

    /// Returns the character that an escape means, or reports an unknown escape. Its backslash is at `at`.
    fn unescape(&mut self, escaped: char, at: usize) -> Option<char> {
        match escaped {
            'n' => Some('\n'),
            't' => Some('\t'),
            '"' | '\\' | '$' => Some(escaped),
            other => {
                let place = self.span(at, at + 1 + other.len_utf8());
                self.found.push(PlaybookProblem::UnknownEscape(&other.escape_debug().to_string()).at(place));
                None
            }
        }
    }

    /// Parses a `${ }` of a string, which can lack its `}`. Returns its expression, or reports the error.
    fn interpolation(&mut self, written: &str, place: Span) -> Option<Expr> {
        // `closed` is the text between the braces, if the `}` is there. A single name needs no parser.
        let closed = written[2..].strip_suffix('}');
        if closed.is_some_and(is_variable) {
            let span = Span { start: place.start + 2, end: place.end - 1, ..place };
            return Some(Expr { kind: ExprKind::Word, span });
        }

        let inner = &*with_plain_quotes(closed.unwrap_or(&written[2..]));
        // Too many nested brackets would overflow the stack of the parser.
        if part_starts(self.file, inner).is_err() {
            self.found.push(PlaybookProblem::TooDeep.at(place));
            return None;
        }
        // The grammar would read the rest as a comment.
        if closed.is_some() && inner.contains('#') {
            let instead =
                "write `${bare(target)}` for a version without its `v`, or `\\${` for a shell variable";
            self.found.push(PlaybookProblem::foreign("`#` is not supported in `${ }`", instead).at(place));
            return None;
        }

        let start = place.start as usize + 2;
        let foreign = match (closed, Grammar::parse(Rule::single_expr, inner)) {
            (Some(_), Ok(mut pairs)) => {
                // The positions of the pairs count from the start of `inner`.
                let outer_offset = std::mem::replace(&mut self.offset, start);
                let expr = self.expr(next(&mut next(&mut pairs).into_inner()));
                self.offset = outer_offset;
                return Some(expr);
            }
            (Some(_), Err(error)) => in_interpolation(inner, syntax_error::position(&error)),
            (None, _) => None,
        };

        // The syntax of another language has a better message.
        self.found.push(match foreign {
            Some(foreign) => foreign.diagnostic(Span { start: start as u32, ..place }),
            None => PlaybookProblem::InvalidInterpolation(written).at(place),
        });
        None
    }
}

/// Turns `label(\"a\")` into `label( "a" )`. The spaces keep all positions.
fn with_plain_quotes(expr: &str) -> String {
    let mut plain = String::with_capacity(expr.len());
    for (index, part) in expr.split("\\\"").enumerate() {
        if index > 0 {
            plain.push_str(if index % 2 == 1 { " \"" } else { "\" " });
        }
        plain.push_str(part);
    }
    plain
}

/// Returns whether an expression is a single word. Most expressions in strings are, and need no parser.
fn is_variable(expr: &str) -> bool {
    is_name(expr) && expr != "not" && !is_version(expr)
}

/// Parses `${{ name }}`, the syntax of CI systems. Returns the name and the length of the template.
fn template(text: &str) -> Option<(&str, usize)> {
    let inner = text.strip_prefix("${{")?;
    // An expression has no `$`, and only a comment follows a `#`. So the text up to the first of them is enough to find
    // out whether this is a template. The next `}}` can be far away.
    let start = inner.split_inclusive(['$', '#']).next()?;
    let expr = start.split_once("}}").map_or(start, |(expr, _)| expr);
    parse_expr(expr.trim())?;
    let (name, _) = inner.split_once("}}")?;
    Some((name.trim(), 3 + name.len() + 2))
}

/// Removes the common indentation of a multi-line string, and the line break after the opening quotes.
fn unindent(text: &str) -> String {
    let text = plain_line_ends(text);
    let Some(body) = text.strip_prefix('\n') else { return text.into_owned() };
    unindented_lines(body).collect::<Vec<_>>().join("\n")
}
