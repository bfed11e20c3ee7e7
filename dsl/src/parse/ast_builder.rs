//! Converts the pairs of pest to the syntax tree: drops punctuation, resolves the escapes of strings, and
//! passes text that cannot be parsed to [`super::syntax_error`], which reports it.

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::LazyLock;

use pest::Parser;
use pest::iterators::{Pair, Pairs};
use pest::pratt_parser::{Assoc, Op as PrattOp, PrattParser};

use super::foreign_syntax::{NO_TEMPLATES, in_interpolation, is_name};
use super::{Grammar, Rule, parse_expr, part_starts, syntax_error};
use crate::ast::*;
use crate::diagnostic::Diagnostic;
use crate::lexer::plain_line_ends;
use crate::messages::Problem;
use crate::span::{FileId, Span};

/// The operators from lowest to highest precedence.
static PRECEDENCE: LazyLock<PrattParser<Rule>> = LazyLock::new(|| {
    let left = |rule| PrattOp::infix(rule, Assoc::Left);
    PrattParser::new()
        .op(left(Rule::where_op))
        .op(left(Rule::or_op))
        .op(left(Rule::and_op))
        .op(PrattOp::prefix(Rule::not_op))
        .op(left(Rule::eq_op)
            | left(Rule::ne_op)
            | left(Rule::lt_op)
            | left(Rule::le_op)
            | left(Rule::gt_op)
            | left(Rule::ge_op)
            | left(Rule::in_op))
        .op(left(Rule::add_op) | left(Rule::sub_op))
        .op(PrattOp::postfix(Rule::fact))
});

/// The maximum number of parts in an expression and those around it. The tree of a longer one would be too
/// deep to traverse.
const PARTS: usize = 400;

/// Builds the syntax tree of a file.
pub(super) fn file(
    file: FileId,
    text: &str,
    offset: usize,
    mut pairs: Pairs<'_, Rule>,
) -> (File, Vec<Diagnostic>) {
    let mut builder = Builder::new(file, text, offset);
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

/// Builds the tree of a text that is a single expression. Returns `None` if the text has any error.
pub(super) fn single_expr(text: &str) -> Option<Expr> {
    let pair = Grammar::parse(Rule::single_expr, text).ok()?.next()?.into_inner().next()?;
    let mut builder = Builder::new(FileId(0), text, 0);
    let expr = builder.expr(pair);
    builder.found.is_empty().then_some(expr)
}

pub(super) struct Builder<'t> {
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

impl<'t> Builder<'t> {
    fn new(file: FileId, source: &'t str, offset: usize) -> Builder<'t> {
        Builder { file, source, offset, missing: None, found: Vec::new(), broken_names: Vec::new(), parts: 0 }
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
        let (start, text) = (lines.start, &self.source[lines]);
        self.found.push(syntax_error::item(self.file, text, self.offset + start));
        if let Some((from, to)) = syntax_error::item_name(text) {
            self.broken_names.push(self.span(start + from, start + to));
        }
        self.recovered_items(text, start)
    }

    fn words(&self, pairs: Pairs<'_, Rule>) -> Vec<Span> {
        pairs
            .filter(|p| matches!(p.as_rule(), Rule::word | Rule::use_path))
            .map(|p| self.span_of(&p))
            .collect()
    }

    /// Returns the names after `after`, which are one pair.
    fn stages(&self, names: &Pair<'_, Rule>) -> Vec<Span> {
        let whole = self.span_of(names);
        let mut start = whole.start;
        let name = |part: &str| {
            let blanks = part.len() - part.trim_start().len();
            let end = start + part.trim_end().len() as u32;
            let span = Span { start: start + blanks as u32, end, ..whole };
            start += part.len() as u32 + 1;
            span
        };
        names.as_str().split(',').map(name).collect()
    }

    fn item(&mut self, pair: Pair<'_, Rule>) -> Item {
        let span = self.span_of(&pair);
        let rule = pair.as_rule();
        let mut inner = pair.into_inner();
        match rule {
            Rule::use_item => Item::Use(self.words(inner)),
            Rule::playbook_item => {
                let title = self.atom(next(&mut inner));
                Item::Playbook { title, block: inner.next().map(|p| self.block(p)), span }
            }
            Rule::param_item => Item::Param(self.param(next(&mut inner))),
            Rule::stage_item => {
                let name = self.span_of(&next(&mut inner));
                let mut after = None;
                let mut pair = next(&mut inner);
                if pair.as_rule() == Rule::after {
                    after = Some(self.stages(&next(&mut pair.into_inner())));
                    pair = next(&mut inner);
                }
                Item::Stage { name, after, block: self.block(pair) }
            }
            Rule::task_item | Rule::native_item => Item::Task(self.task(inner, rule, span.start)),
            Rule::on_item => {
                let event = self.span_of(&next(&mut inner));
                Item::On { event, block: self.block(next(&mut inner)) }
            }
            _ => Item::Test(Box::new(self.test(inner))),
        }
    }

    fn task(&mut self, inner: Pairs<'_, Rule>, rule: Rule, start: u32) -> Task {
        let mut task = Task {
            words: Vec::new(),
            positional: Vec::new(),
            named: Vec::new(),
            claims: Vec::new(),
            body: TaskBody::Native(Vec::new()),
            start,
        };
        let mut clauses = Vec::new();
        for pair in inner {
            match pair.as_rule() {
                Rule::task_name => task.words = self.words(pair.into_inner()),
                Rule::params => {
                    let mut is_named = false;
                    for pair in pair.into_inner() {
                        match pair.as_rule() {
                            Rule::semicolon => is_named = true,
                            Rule::param if is_named => task.named.push(self.param(pair)),
                            Rule::param => task.positional.push(self.param(pair)),
                            _ => {}
                        }
                    }
                }
                Rule::block => task.body = TaskBody::Block(self.block(pair)),
                Rule::script => {
                    let raw = self.span_of(&next(&mut pair.into_inner()));
                    task.body = TaskBody::Script(Span { start: raw.start + 3, end: raw.end - 3, ..raw });
                }
                Rule::invalid_clause => {
                    let (at, text) = (pair.as_span().start(), self.written(&pair));
                    self.found.push(syntax_error::clause(self.file, text, self.offset + at));
                }
                _ => clauses.push(self.clause(pair)),
            }
        }
        match rule {
            Rule::native_item => task.body = TaskBody::Native(clauses),
            _ => task.claims = clauses,
        }
        task
    }

    fn param(&mut self, pair: Pair<'_, Rule>) -> Param {
        let span = self.span_of(&pair);
        let mut inner = pair.into_inner();
        let name = self.span_of(&next(&mut inner));
        let mut rest = inner.filter(|p| !matches!(p.as_rule(), Rule::colon | Rule::equals));
        let ty = rest.next().expect("a parameter has a type");
        let ty = self.ty(ty);
        Param { name, ty, default: rest.next().map(|p| self.expr(p)), span }
    }

    fn ty(&mut self, pair: Pair<'_, Rule>) -> Type {
        let mut inner = pair.into_inner();
        let what = next(&mut inner);
        let kind = match what.as_rule() {
            Rule::type_words => TypeKind::Words(self.words(what.into_inner())),
            Rule::record_type => {
                let fields = what.into_inner().map(|field| {
                    let mut inner = field.into_inner();
                    let name = self.span_of(&next(&mut inner));
                    (name, self.ty(next(&mut inner)))
                });
                TypeKind::Record(fields.collect())
            }
            _ => TypeKind::List(Box::new(self.ty(next(&mut what.into_inner())))),
        };
        Type { kind, optional: inner.next().is_some() }
    }

    fn clause(&mut self, pair: Pair<'_, Rule>) -> Clause {
        let rule = pair.as_rule();
        let span = self.span_of(&pair);
        if matches!(rule, Rule::timeout | Rule::retry) {
            return Clause::Policy(self.policy(pair));
        }
        let mut inner = pair.into_inner();
        match rule {
            Rule::flag => Clause::Flag(span),
            Rule::gives => {
                let word = self.span_of(&next(&mut inner));
                Clause::Gives(word, self.ty(next(&mut inner)))
            }
            Rule::detail => {
                let word = self.span_of(&next(&mut inner));
                Clause::Detail(word, inner.map(|p| self.atom(p)).collect())
            }
            Rule::effect => {
                let word = self.span_of(&next(&mut inner));
                Clause::Effect(word, inner.next().map(|p| self.span_of(&p)))
            }
            Rule::claims => {
                let word = self.span_of(&next(&mut inner));
                Clause::Claims(word, inner.map(|p| self.claim(p)).collect())
            }
            _ => {
                let what = next(&mut inner);
                let undo = match what.as_rule() {
                    Rule::itself => Undo::Itself,
                    Rule::none => Undo::None(self.atom(next(&mut inner))),
                    _ => Undo::Step(self.step(what)),
                };
                Clause::Undo(undo, inner.next().map(|p| self.condition(p)))
            }
        }
    }

    fn condition(&mut self, pair: Pair<'_, Rule>) -> Expr {
        let expr = pair.into_inner().find(|p| p.as_rule() == Rule::expr);
        self.expr(expr.expect("a condition has an expression"))
    }

    fn claim(&mut self, pair: Pair<'_, Rule>) -> Claim {
        let mut inner = pair.into_inner();
        let fact = self.span_of(&next(&mut inner));
        let mut claim = Claim { fact, of: Vec::new(), when: None };
        for pair in inner {
            match pair.as_rule() {
                Rule::word => claim.of.push(self.span_of(&pair)),
                Rule::condition => claim.when = Some(self.condition(pair)),
                _ => {}
            }
        }
        claim
    }

    pub(super) fn block(&mut self, pair: Pair<'_, Rule>) -> Block {
        let span = self.span_of(&pair);
        let inner = pair.into_inner();
        // Most blocks have one statement, but a growing vector would reserve space for four.
        let mut stmts = Vec::with_capacity(inner.len());
        for pair in inner {
            match pair.as_rule() {
                Rule::missing_close => {
                    let at = self.span_of(&pair);
                    self.missing_close(at, span);
                }
                Rule::invalid_stmt => {
                    let (at, text) = (pair.as_span().start(), self.written(&pair));
                    self.found.push(syntax_error::stmt(self.file, text, self.offset + at));
                    if let Some((from, to)) = syntax_error::let_name(text) {
                        self.broken_names.push(self.span(at + from, at + to));
                    }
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
            self.found.push(Problem::MissingClose.at(open));
        }
    }

    pub(super) fn stmt(&mut self, pair: Pair<'_, Rule>) -> Stmt {
        match pair.as_rule() {
            Rule::step => Stmt::Step(self.step(pair)),
            Rule::each_stmt => Stmt::Each(Box::new(self.each(pair))),
            Rule::let_stmt => {
                let mut inner = pair.into_inner();
                let name = self.span_of(&next(&mut inner));
                Stmt::Let(name, Box::new(self.step(next(&mut inner))))
            }
            rule @ (Rule::if_stmt | Rule::when_stmt) => {
                let mut arms = Vec::new();
                let mut cond = None;
                let mut other = None;
                for pair in pair.into_inner() {
                    match pair.as_rule() {
                        Rule::expr => cond = Some(self.expr(pair)),
                        _ => {
                            let block = self.block(pair);
                            match cond.take() {
                                Some(cond) => arms.push((cond, block)),
                                None => other = Some(block),
                            }
                        }
                    }
                }
                let choice = If { arms, other };
                if rule == Rule::if_stmt { Stmt::If(choice) } else { Stmt::When(choice) }
            }
            Rule::gives_stmt => Stmt::Gives(self.expr(next(&mut pair.into_inner()))),
            Rule::parallel_stmt => Stmt::Parallel(self.block(next(&mut pair.into_inner()))),
            _ => Stmt::Policy(self.policy(pair)),
        }
    }

    fn each(&mut self, pair: Pair<'_, Rule>) -> Each {
        let start = self.span_of(&pair);
        let mut inner = pair.into_inner();
        let name = self.span_of(&next(&mut inner));
        let over = self.expr(next(&mut inner));
        let mut span = start.to(over.span);
        span.end = over.span.end;
        let (mut order, mut asks, mut options) = (Vec::new(), None, Vec::new());
        for pair in inner {
            let place = self.span_of(&pair);
            match pair.as_rule() {
                Rule::order => {
                    for key in pair.into_inner() {
                        if key.as_rule() == Rule::order_key {
                            let mut parts = key.into_inner();
                            order.push((self.span_of(&next(&mut parts)), parts.next().is_some()));
                        } else if key.as_rule() == Rule::asked {
                            let span = self.span_of(&key);
                            asks = Some(Step { span, ..self.step(key) });
                        }
                    }
                    span.end = place.end;
                }
                Rule::named => {
                    options.push(self.named(pair));
                    span.end = place.end;
                }
                _ => return Each { name, over, order, asks, options, block: self.block(pair), span },
            }
        }
        unreachable!("the grammar ends `each` with a block")
    }

    fn policy(&mut self, pair: Pair<'_, Rule>) -> Policy {
        let span = self.span_of(&pair);
        let rule = pair.as_rule();
        let mut inner = pair.into_inner().filter(|p| !matches!(p.as_rule(), Rule::backoff | Rule::range));
        let kind = match rule {
            Rule::long_policy => PolicyKind::Long,
            Rule::hosts => PolicyKind::Hosts(inner.map(|p| self.atom(p)).collect()),
            _ => {
                let mut part = || inner.next();
                let first = part().expect("this policy has a value");
                match rule {
                    Rule::timeout => PolicyKind::Timeout(self.span_of(&first)),
                    Rule::retry => {
                        let backoff = part().zip(part());
                        PolicyKind::Retry(
                            self.span_of(&first),
                            backoff.map(|(a, b)| (self.span_of(&a), self.span_of(&b))),
                        )
                    }
                    Rule::undo_policy => PolicyKind::Undo(self.block(first)),
                    Rule::before => PolicyKind::Before(self.block(first)),
                    Rule::after_policy => PolicyKind::After(self.block(first)),
                    Rule::name_policy => PolicyKind::Name(self.atom(first)),
                    Rule::approve => PolicyKind::Approve(self.atom(first)),
                    Rule::window => PolicyKind::Window(self.atom(first)),
                    _ => {
                        let reason = part().expect("`allow` has a reason");
                        PolicyKind::Allow(self.span_of(&first), self.atom(reason))
                    }
                }
            }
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
        let (mut block, mut joined, mut facts) = (None, false, 0);
        for pair in inner {
            let place = self.span_of(&pair);
            match pair.as_rule() {
                Rule::block => {
                    block = Some(self.block(pair));
                    break;
                }
                Rule::words => {
                    // A space follows each word.
                    let mut start = place.start;
                    for word in pair.as_str().split_terminator(' ') {
                        let span = Span { start, end: start + word.len() as u32, ..place };
                        args.push(Arg::Plain(vec![Expr { kind: ExprKind::Word, span }]));
                        start = span.end + 1;
                    }
                }
                Rule::join => joined = true,
                Rule::named => {
                    let (name, values) = self.named(pair);
                    args.push(Arg::Named(name, values));
                }
                Rule::fact => {
                    facts += 1;
                    if facts > PARTS {
                        continue;
                    }
                    if let Some(Arg::Plain(values)) = args.last_mut()
                        && let Some(of) = values.pop()
                    {
                        values.push(self.fact(of, pair));
                    }
                }
                _ => {
                    let value = self.atom(pair);
                    match args.last_mut() {
                        Some(Arg::Plain(values)) if joined => values.push(value),
                        _ => args.push(Arg::Plain(vec![value])),
                    }
                    joined = false;
                }
            }
            span.end = place.end;
        }
        Step { args, block, span }
    }

    pub(super) fn named(&mut self, pair: Pair<'_, Rule>) -> (Span, Vec<Expr>) {
        let mut inner = pair.into_inner();
        let name = self.span_of(&next(&mut inner));
        (name, inner.map(|p| self.expr(p)).collect())
    }

    fn fact(&self, of: Expr, pair: Pair<'_, Rule>) -> Expr {
        let name = self.span_of(&pair);
        let span = of.span.to(name);
        Expr { kind: ExprKind::Fact(Box::new(of), name), span }
    }

    fn expr(&mut self, pair: Pair<'_, Rule>) -> Expr {
        let place = self.span_of(&pair);
        let mut inner = pair.into_inner();
        if inner.len() == 1 {
            return self.atom(next(&mut inner));
        }
        let around = self.parts;
        if around + inner.len() > PARTS {
            return Expr { kind: ExprKind::Endless, span: place };
        }
        self.parts += inner.len();
        // The closures cannot all borrow this builder.
        let light = Builder::new(self.file, self.source, self.offset);
        let expr = PRECEDENCE
            .map_primary(|pair| self.atom(pair))
            .map_prefix(|op, right: Expr| {
                // The operator starts after the keyword `not`, which has three characters.
                let op = light.span_of(&op);
                let span = Span { start: op.start - 3, ..op.to(right.span) };
                Expr { kind: ExprKind::Not(Box::new(right)), span }
            })
            .map_postfix(|of, pair| light.fact(of, pair))
            .map_infix(|left, op, right| {
                let span = left.span.to(right.span);
                let kind = ExprKind::Binary(operator(op.as_rule()), Box::new(left), Box::new(right));
                Expr { kind, span }
            })
            .parse(inner);
        self.parts = around;
        expr
    }

    pub(super) fn atom(&mut self, pair: Pair<'_, Rule>) -> Expr {
        let span = self.span_of(&pair);
        let kind = match pair.as_rule() {
            Rule::raw => ExprKind::Text(unindent(&pair.as_str()[3..pair.as_str().len() - 3])),
            Rule::string => self.text(pair.as_str(), span),
            Rule::version => ExprKind::Version,
            Rule::quantity => ExprKind::Quantity,
            Rule::list => {
                let values = pair.into_inner().filter(|p| p.as_rule() == Rule::multiline_expr);
                ExprKind::List(values.map(|p| self.expr(p)).collect())
            }
            Rule::record => {
                let fields = pair.into_inner().filter(|p| p.as_rule() == Rule::field_value);
                let field = |pair: Pair<'_, Rule>| {
                    let mut inner = pair.into_inner();
                    let name = self.span_of(&next(&mut inner));
                    (name, self.expr(next(&mut inner)))
                };
                ExprKind::Record(fields.map(field).collect())
            }
            Rule::paren => {
                let inner = self.expr(next(&mut pair.into_inner()));
                // The text of these is read at their span, so it must not have the parentheses.
                let is_text = matches!(inner.kind, ExprKind::Word | ExprKind::Quantity | ExprKind::Version);
                return if is_text { inner } else { Expr { span, ..inner } };
            }
            Rule::call => {
                let mut inner = pair.into_inner();
                let name = self.span_of(&next(&mut inner));
                let args = inner.filter_map(|p| match p.as_rule() {
                    Rule::multiline_expr => Some(self.expr(p)),
                    Rule::by_name => {
                        let span = self.span_of(&p);
                        let mut inner = p.into_inner();
                        let name = self.span_of(&next(&mut inner));
                        let value = Box::new(self.expr(next(&mut inner)));
                        Some(Expr { kind: ExprKind::Named(name, value), span })
                    }
                    _ => None,
                });
                let args = args.collect();
                ExprKind::Call(name, args)
            }
            _ => ExprKind::Word,
        };
        Expr { kind, span }
    }

    /// Resolves the escapes of a string and parses the expressions in `${ }`.
    fn text(&mut self, quoted: &str, span: Span) -> ExprKind {
        let body = &quoted[1..quoted.len() - 1];
        let special = |from: usize| body.as_bytes()[from..].iter().position(|b| matches!(b, b'\\' | b'$'));
        if special(0).is_none() {
            return ExprKind::Text(body.to_string());
        }
        let base = span.start as usize + 1 - self.offset;
        // Where the last template ends. This is searched once, and not for each `${{`.
        let last_end = LazyCell::new(|| body.rfind("}}"));
        let (mut parts, mut text) = (Vec::new(), String::new());
        let mut text_start = 0;
        let mut i = 0;
        while let Some(c) = body[i..].chars().next() {
            let width = c.len_utf8();
            if c == '\\' {
                let escaped = body[i + 1..].chars().next().unwrap_or('\\');
                match escaped {
                    'n' => text.push('\n'),
                    't' => text.push('\t'),
                    '"' | '\\' | '$' => text.push(escaped),
                    other => {
                        let place = self.span(base + i, base + i + 1 + other.len_utf8());
                        self.found.push(Problem::UnknownEscape(other.escape_debug().to_string()).at(place));
                    }
                }
                i += 1 + escaped.len_utf8();
            } else if body[i..].starts_with("${{")
                && *last_end > Some(i)
                && let Some((name, width)) = template(&body[i..])
            {
                let place = self.span(base + i, base + i + width);
                let instead = format!("write `${{{name}}}`");
                let problem = Problem::foreign(NO_TEMPLATES, instead).at(place);
                self.found.push(problem.fix(place, format!("${{{name}}}")));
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
                let end = special(i + width).map_or(body.len(), |length| i + width + length);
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

    /// Parses a `${ }` of a string, which can lack its `}`. Returns its expression, or reports the error.
    fn interpolation(&mut self, written: &str, place: Span) -> Option<Expr> {
        let closed = written[2..].strip_suffix('}');
        if closed.is_some_and(is_variable) {
            let span = Span { start: place.start + 2, end: place.end - 1, ..place };
            return Some(Expr { kind: ExprKind::Word, span });
        }
        let inner = closed.unwrap_or(&written[2..]);
        if part_starts(self.file, inner).is_err() {
            self.found.push(Problem::TooDeep.at(place));
            return None;
        }
        let start = place.start as usize + 2;
        let parsed = Grammar::parse(Rule::single_expr, inner);
        let error = parsed.as_ref().err();
        let foreign = error.and_then(|error| in_interpolation(inner, syntax_error::position(error)));
        match (closed, parsed) {
            (Some(_), Ok(mut pairs)) => {
                let offset = std::mem::replace(&mut self.offset, start);
                let expr = pairs.next().and_then(|p| p.into_inner().next());
                let expr = self.expr(expr.expect("`single_expr` contains one expression"));
                self.offset = offset;
                Some(expr)
            }
            (closed, _) => {
                self.found.push(match foreign.filter(|_| closed.is_some()) {
                    Some(foreign) => foreign.diagnostic(self.file, start),
                    None => Problem::InvalidInterpolation(written.to_string()).at(place),
                });
                None
            }
        }
    }
}

/// Returns whether an expression is a single word. Most expressions in strings are, and need no parser.
fn is_variable(expr: &str) -> bool {
    let is_version = expr.starts_with('v') && expr[1..].starts_with(|c: char| c.is_ascii_digit());
    is_name(expr) && expr != "not" && !is_version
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
    let indent = |l: &str| l.len() - l.trim_start_matches([' ', '\t']).len();
    let common = body.lines().filter(|l| !l.trim().is_empty()).map(indent).min().unwrap_or(0);
    let lines: Vec<&str> = body.split('\n').map(|l| l.get(common.min(indent(l))..).unwrap_or("")).collect();
    lines.join("\n")
}

fn operator(rule: Rule) -> Op {
    match rule {
        Rule::eq_op => Op::Eq,
        Rule::ne_op => Op::Ne,
        Rule::lt_op => Op::Lt,
        Rule::le_op => Op::Le,
        Rule::gt_op => Op::Gt,
        Rule::ge_op => Op::Ge,
        Rule::and_op => Op::And,
        Rule::or_op => Op::Or,
        Rule::in_op => Op::In,
        Rule::add_op => Op::Add,
        Rule::sub_op => Op::Sub,
        _ => Op::Where,
    }
}
