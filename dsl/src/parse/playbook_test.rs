//! Builds the tree of a `test`. Its block contains test lines and steps, which become two separate lists.

use pest::iterators::{Pair, Pairs};

use super::ast_builder::{AstBuilder, next};
use super::{Rule, syntax_error};
use crate::ast::{Block, Expect, NodeEvent, StepSelector, Test, TestAnswer, TestCluster, TestLines};

impl AstBuilder<'_> {
    /// Builds a test from its name and its block.
    pub(super) fn test(&mut self, mut inner: Pairs<'_, Rule>) -> Test {
        let name = self.atom(next(&mut inner));
        let block = next(&mut inner);
        let span = self.span_of(&block);
        let mut test = Test { name, lines: TestLines::default(), block: Block { stmts: Vec::new(), span } };
        block.into_inner().for_each(|line| self.test_line(&mut test, line));
        test
    }

    /// Adds a line to a test. A line that is not special to tests is one of its steps.
    fn test_line(&mut self, Test { lines, block, .. }: &mut Test, pair: Pair<'_, Rule>) {
        let at = self.span_of(&pair);
        let mut inner = pair.clone().into_inner();
        match pair.as_rule() {
            Rule::missing_close => self.missing_close(at, block.span),
            Rule::invalid_test => self.found.push(syntax_error::test(self.written(&pair), at)),
            Rule::test_of => {
                if lines.playbook.replace(self.next_span(&mut inner)).is_some() {
                    lines.repeated.push(at);
                }
            }
            Rule::test_on => {
                let cluster = match next(&mut inner) {
                    shape if shape.as_rule() == Rule::shape => TestCluster::Shape(self.span_of(&shape)),
                    hosts => TestCluster::Hosts(hosts.into_inner().map(|p| self.atom(p)).collect()),
                };
                if lines.cluster.replace(cluster).is_some() {
                    lines.repeated.push(at);
                }
                lines.seed = self.spans(inner, Rule::quantity).pop();
            }
            Rule::test_fault => lines.faults.extend(self.spans(inner, Rule::fault)),
            Rule::test_answer => lines.answers.push(self.answer(inner)),
            Rule::test_approve => lines.approved.push(self.atom(next(&mut inner))),
            Rule::test_accept => {
                lines.accepted.push((self.atom(next(&mut inner)), self.atom(next(&mut inner))))
            }
            Rule::test_values => {
                if lines.values.replace(self.atom(next(&mut inner))).is_some() {
                    lines.repeated.push(at);
                }
            }
            Rule::test_node => {
                let word = self.next_span(&mut inner);
                let node = self.next_span(&mut inner);
                lines.nodes.push(NodeEvent { word, node, options: inner.map(|p| self.named(p)).collect() });
            }
            Rule::test_set => lines.set.extend(inner.map(|p| self.named(p))),
            Rule::test_expect => lines.expected.push((self.expect(next(&mut inner)), at)),
            _ => block.stmts.push(self.stmt(pair)),
        }
    }

    fn answer(&mut self, mut inner: Pairs<'_, Rule>) -> TestAnswer {
        let line = self.atom(next(&mut inner));
        let node = inner.peek().filter(|p| p.as_rule() == Rule::word).map(|_| self.next_span(&mut inner));
        let output = self.atom(next(&mut inner));
        TestAnswer { line, node, output, options: inner.map(|p| self.named(p)).collect() }
    }

    fn expect(&mut self, pair: Pair<'_, Rule>) -> Expect {
        let rule = pair.as_rule();
        let mut inner = pair.into_inner();
        let first = next(&mut inner);
        match rule {
            Rule::expect_plan => Expect::Plan(self.atom(first)),
            Rule::expect_changes => Expect::Changes(self.span_of(&first)),
            Rule::expect_failure => Expect::Failure(self.atom(first)),
            // A diagnostic code is a word, and a message is a string.
            Rule::expect_end => {
                Expect::RunOutcome(self.span_of(&first), inner.next().map(|text| self.atom(text)))
            }
            _ if first.as_rule() == Rule::no_kw => {
                Expect::NoStep(self.selector(next(&mut inner)), inner.next().map(|word| self.span_of(&word)))
            }
            _ => match (self.selector(first), inner.next()) {
                (steps, None) => Expect::Planned(steps),
                (steps, Some(pair)) if pair.as_rule() == Rule::selector => {
                    Expect::Before(steps, self.selector(pair))
                }
                (steps, Some(word)) => Expect::StepOutcome(steps, self.span_of(&word)),
            },
        }
    }

    fn selector(&mut self, pair: Pair<'_, Rule>) -> StepSelector {
        let mut inner = pair.into_inner();
        StepSelector { step: self.step(next(&mut inner)), node: inner.next().map(|node| self.span_of(&node)) }
    }
}
