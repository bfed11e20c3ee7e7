//! Checks an `each`: its set or list, its order, its options and its loop variable.

use std::collections::HashMap;

use crate::ast;
use crate::messages::PlaybookProblem;
use crate::program::{Each, Expr, OrderKey};
use crate::value::Type;
use crate::vocabulary::options::{BATCH, CANARY, SOAK};
use crate::vocabulary::{fact, fact_names};

use super::expr::{ExprFrame, HereMeaning};
use super::{Checker, NameMeaning};

impl<'a> Checker<'a> {
    /// Checks an `each`. If its set is wrong, the block is still checked, and the result is `None`.
    pub(super) fn each(&mut self, frame: &mut ExprFrame<'a>, each: &'a ast::Each) -> Option<Each> {
        let over = self.expr(frame, &each.over, None);
        let over = self.keep(over).map(|over| match over.ty {
            Type::Node => Expr { ty: Type::Nodes, ..over },
            _ => over,
        });
        self.must_be_in_time(frame, over.as_ref(), "the set of an `each`");
        let element = over.as_ref().and_then(|over| self.element_type(each, &over.ty));

        // The keys of the order and the options cannot read the variable of the loop.
        let variable = self.text(each.name);
        let order = self.order_keys(frame, each, element.as_ref());
        let mut options = self.each_options(frame, each);
        let [batch, canary, soak] = [&BATCH, &CANARY, &SOAK].map(|option| options.remove(option.name));

        // Declare the variable. If its type is unknown, its uses are not reported as further errors.
        let slot = frame.slots;
        let outer_locals = frame.locals.len();
        frame.slots += 1;
        let may_be_node = element.as_ref().is_none_or(|e| *e == Type::Node);
        if let Some(element) = &element {
            frame.locals.push(variable, (element.clone(), slot));
            self.references.declare(slot, variable, element, each.name, each.block.span);
        }
        let is_marked_broken = element.is_none() && self.broken_names.insert(variable);
        let outer_here = frame.here;
        if may_be_node {
            frame.here = HereMeaning::Local(slot);
        }

        let asks = each.asks.as_ref().and_then(|asked| self.asked(frame, asked));
        let in_lane = frame.in_lane || element == Some(Type::Node);
        let (policy, around, body) = self.scope_of(frame, &each.block, in_lane);
        let [before, after] =
            [&around.before, &around.after].map(|block| block.as_ref().map_or(0, |block| block.0.len()));
        let body = around.with(body.0);

        // The scope of the variable ends.
        frame.here = outer_here;
        if is_marked_broken {
            self.broken_names.remove(variable);
        }
        // A loop without a type of its elements has an error, and has declared no variable.
        element.as_ref()?;
        frame.locals.truncate(outer_locals);

        let name = variable.to_string();
        let over = over?;
        Some(Each {
            name,
            slot,
            over,
            order,
            asks,
            batch,
            canary,
            soak,
            policy,
            body,
            before,
            after,
            span: each.span,
        })
    }

    /// Returns the type of the loop variable. `over` is the type of the set or list.
    fn element_type(&mut self, each: &ast::Each, over: &Type) -> Option<Type> {
        match over {
            Type::Nodes => Some(Type::Node),
            Type::List(of) => Some((**of).clone()),
            Type::Optional(list) if matches!(**list, Type::List(_)) => self.element_type(each, list),
            other => {
                let mut problem = PlaybookProblem::NotIterable(&other.describe()).at(each.over.span);
                if matches!(other, Type::Record(fields) if fields.iter().any(|(name, _)| name == "nodes")) {
                    problem.hints = vec![format!("write `{}.nodes`", self.text(each.over.span))];
                }
                self.found.push(problem);
                None
            }
        }
    }

    /// Checks the facts after `order by`.
    fn order_keys(
        &mut self,
        frame: &ExprFrame<'a>,
        each: &ast::Each,
        element: Option<&Type>,
    ) -> Vec<OrderKey> {
        let variable = self.text(each.name);
        let mut order = Vec::with_capacity(each.order.len());
        for (span, last) in &each.order {
            let name = self.text(*span);
            if fact(name).is_some() {
                self.references.add(*span, NameMeaning::Fact);
                if element.is_some_and(|e| *e != Type::Node) {
                    self.report(PlaybookProblem::NotASet("a list"), each.over.span);
                }
            } else {
                let problem = PlaybookProblem::UnknownFact(name).at(*span);
                let problem = match self.scopes[frame.module].contains_key(name) {
                    true => problem.did_you_mean(&format!("order by {name}({variable}) last")),
                    false => problem.suggest(name, fact_names()),
                };
                self.found.push(problem);
            }
            order.push(OrderKey { fact: name.to_string(), last: *last });
        }
        order
    }

    /// Checks the options of an `each`, and returns their values by name.
    fn each_options(&mut self, frame: &ExprFrame<'a>, each: &'a ast::Each) -> HashMap<&'static str, Expr> {
        let mut options = HashMap::new();
        for (name, values) in &each.options {
            let Some(option) = self.option("each", *name) else { continue };
            if options.remove(option.name).is_some() {
                self.duplicate("argument", *name);
            }
            let value = self.joined(frame, values, &option.ty);
            let value = self.keep(value);
            self.must_be_in_time(frame, value.as_ref(), &format!("`{}`", option.name));
            options.extend(value.map(|value| (option.name, value)));
        }
        options
    }
}
