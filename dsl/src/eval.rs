//! Evaluates expressions with the facts of an inventory. Evaluation is pure: the same program, values and
//! facts give the same result.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashSet;
use std::fmt::Write;

use indexmap::{IndexMap, IndexSet};

use crate::check::batch_size;
use crate::diagnostic::Diagnostic;
use crate::messages::PlaybookProblem;
use crate::node_command::for_node;
use crate::printed::look_equal;
use crate::program::{BuiltInNodeSet, Expr, ExprKind, Func, Op};
use crate::value::{Batch, CHANGED, Minor, Secret, Type, Value, Version};

pub use crate::given_value::{ValuesFileData, parse_value, read_data};

/// The name under which [`ClusterFacts::fact`] has the `apiserver` of a control plane that the cluster does not show.
pub const HIDDEN_SERVER: &str = "";

/// The information about the cluster that expressions can use.
pub trait ClusterFacts {
    /// Returns the names of the nodes in a set, in the stable order of the inventory.
    fn set(&self, set: BuiltInNodeSet) -> Vec<String>;
    /// Returns a set as a value. An implementation that stores the sets should lend them, because each lane can ask
    /// for one.
    fn nodes(&self, set: BuiltInNodeSet) -> Cow<'_, Value> {
        Cow::Owned(Value::Nodes(self.set(set)))
    }
    /// Returns a fact of a node, or `None` if the node or the fact is unknown.
    fn fact(&self, node: &str, fact: &str) -> Option<Value>;
    /// Returns a label of a node.
    fn label(&self, node: &str, key: &str) -> Option<String>;
    /// Returns the versions to upgrade through to reach `to`. The error explains why there is no upgrade
    /// path.
    fn hops(&self, to: &Version) -> Result<Vec<Value>, String>;
    /// Returns the result of a step in the plan, or `None` if there is no result yet.
    fn result(&self, _step: u32) -> Option<Value> {
        None
    }
    /// Returns whether a step in the plan has changed something, or `None` if this is not known yet.
    fn changed(&self, _step: u32) -> Option<bool> {
        None
    }
}

/// The values that an expression can access.
#[derive(Clone, Copy)]
pub struct Env<'a> {
    /// The parameters of the playbook.
    pub params: &'a [Value],
    /// The frame of the task or stage: parameters, loop variables and results.
    pub locals: &'a [Value],
    /// Slots of the frame that hold an expression, because they wait for the results of steps or contain a reading. Sorted by slot.
    /// Settings are among them: see [`FIRST_SETTING`].
    pub later: &'a [(u32, Expr)],
    /// The node of the innermost `each`.
    pub here: Option<&'a str>,
    /// The node that `where` currently tests.
    pub it: Option<&'a str>,
    /// The information about the cluster.
    pub facts: &'a dyn ClusterFacts,
}

/// Evaluates an expression. It reports only errors that cannot be found in the text alone, such as an empty
/// set or a sum that is too large.
pub fn eval(expr: &Expr, env: &Env<'_>) -> Result<Value, Diagnostic> {
    eval_ref(expr, env).map(Cow::into_owned)
}

/// Evaluates `.changed` of a step. This needs no result, so it also works for a command that did not run.
fn changed(of: &Expr, field: &str, env: &Env<'_>) -> Option<bool> {
    let ExprKind::Result(step, _) = of.kind else { return None };
    if field == CHANGED { env.facts.changed(step) } else { None }
}

/// Evaluates an expression like [`eval`], but does not copy a value that exists already, such as an argument.
pub fn eval_ref<'e>(expr: &'e Expr, env: &Env<'e>) -> Result<Cow<'e, Value>, Diagnostic> {
    let existing = |value: &'e Value| convert(Cow::Borrowed(value), &expr.ty, expr);

    let value = match &expr.kind {
        ExprKind::Literal(value) => return existing(value),
        ExprKind::Reading(of) => return convert(eval_ref(of, env)?, &expr.ty, expr),
        ExprKind::Param(_) | ExprKind::Local(_) if let Some(later) = env.later(expr) => {
            if waits(later) {
                return Err(not_yet(expr));
            }
            return convert(eval_ref(later, env)?, &expr.ty, expr);
        }

        ExprKind::Param(id) => return existing(slot(env.params, *id, expr)?),
        ExprKind::Local(id) => return existing(slot(env.locals, *id, expr)?),
        ExprKind::Result(step, _) => env.facts.result(*step).ok_or_else(|| not_yet(expr))?,
        ExprKind::Field(of, field) if let Some(changed) = changed(of, field, env) => Value::Bool(changed),
        ExprKind::Field(of, field) => match eval_ref(of, env)? {
            Cow::Borrowed(of) => return existing(of.get(field).ok_or_else(|| not_yet(expr))?),
            Cow::Owned(Value::Record(mut fields)) => {
                fields.swap_remove(field).ok_or_else(|| not_yet(expr))?
            }
            Cow::Owned(_) => return Err(not_yet(expr)),
        },

        ExprKind::Here => match env.here {
            Some(node) => Value::Node(node.to_string()),
            None if matches!(expr.ty, Type::Optional(_)) => Value::None,
            None => return Err(PlaybookProblem::HereOutsideEach.at(expr.span)),
        },
        ExprKind::It => match env.it {
            Some(node) => Value::Node(node.to_string()),
            None => return Err(PlaybookProblem::LabelOutsideWhere.at(expr.span)),
        },
        ExprKind::Set(set) => return convert(env.facts.nodes(*set), &expr.ty, expr),
        ExprKind::Fact(of, fact) if let Some(version) = hidden_apiserver(of, fact, env) => version,
        ExprKind::Fact(of, fact) => match &*eval_ref(of, env)? {
            Value::Node(node) => env.facts.fact(node, fact).unwrap_or(Value::None),
            _ => Value::None,
        },

        ExprKind::Call(func, args) => call(*func, args, expr, env)?,
        ExprKind::Not(of) => Value::Bool(!truth(of, env)?),
        ExprKind::Binary(op, left, right) => binary(*op, left, right, expr, env)?,
        ExprKind::Text(parts) => {
            let mut text = String::new();
            for part in parts {
                // Writing to a string never fails.
                let _ = write!(text, "{}", eval_ref(part, env)?);
            }
            Value::Text(text)
        }

        ExprKind::List(items) => Value::List(items.iter().map(|i| eval(i, env)).collect::<Result<_, _>>()?),
        ExprKind::Record(fields) => {
            let field = |(name, of): &(String, Expr)| Ok((name.clone(), eval(of, env)?));
            Value::Record(fields.iter().map(field).collect::<Result<_, Diagnostic>>()?)
        }
        ExprKind::Where(set, cond) => {
            let mut kept = Vec::new();
            for node in names(eval(set, env)?) {
                if truth(cond, &Env { it: Some(&node), ..*env })? {
                    kept.push(node);
                }
            }
            Value::Nodes(kept)
        }
    };

    convert(Cow::Owned(value), &expr.ty, expr)
}

/// In [`Env::later`], the slot of a setting is this number plus its ID.
pub const FIRST_SETTING: u32 = 1 << 31;

impl<'a> Env<'a> {
    /// Returns the expression that a variable or a setting waits for, or `None` if it has a value.
    pub(crate) fn later(&self, variable: &Expr) -> Option<&'a Expr> {
        let slot = match variable.kind {
            ExprKind::Local(slot) => slot,
            ExprKind::Param(id) => FIRST_SETTING + id,
            _ => return None,
        };
        self.later.binary_search_by_key(&slot, |(waits, _)| *waits).ok().map(|at| &self.later[at].1)
    }
}

/// Returns whether an entry of [`Env::later`] has no value before the run.
pub(crate) fn waits(later: &Expr) -> bool {
    later.has_result() || !later.has_reading()
}

fn slot<'v>(values: &'v [Value], id: u32, expr: &Expr) -> Result<&'v Value, Diagnostic> {
    values.get(id as usize).ok_or_else(|| not_yet(expr))
}

fn not_yet(expr: &Expr) -> Diagnostic {
    PlaybookProblem::OutOfRange("this value is only known at run time").at(expr.span)
}

fn truth(expr: &Expr, env: &Env<'_>) -> Result<bool, Diagnostic> {
    Ok(*eval_ref(expr, env)? == Value::Bool(true))
}

/// Returns the names of the nodes in a value.
fn names(value: Value) -> Vec<String> {
    match value {
        Value::Nodes(names) => names,
        Value::Node(name) => vec![name],
        Value::List(items) => items.into_iter().flat_map(names).collect(),
        _ => Vec::new(),
    }
}

/// Returns the elements of a list, or the nodes of a set.
fn elements(value: Value, ty: &Type) -> Vec<Value> {
    match (value, ty) {
        (Value::List(items), Type::List(_)) => items,
        (value, _) => names(value).into_iter().map(Value::Node).collect(),
    }
}

fn call(func: Func, args: &[Expr], expr: &Expr, env: &Env<'_>) -> Result<Value, Diagnostic> {
    match (func, args) {
        (Func::Label, [key, of, default @ ..]) => {
            let key = eval(key, env)?;
            let of = eval(of, env)?;
            let label = key.as_text().zip(of.as_text()).and_then(|(key, node)| env.facts.label(node, key));
            match (label.unwrap_or_default(), default) {
                (label, [default]) if label.is_empty() => eval(default, env),
                (label, _) => Ok(Value::Text(label)),
            }
        }
        (Func::Join, [list, separator]) => {
            let items = elements(eval(list, env)?, &list.ty);
            let items: Vec<String> = items.iter().map(Value::to_string).collect();
            Ok(Value::Text(items.join(&eval_ref(separator, env)?.to_string())))
        }
        (Func::Groups, [set, key]) => {
            groups(names(eval(set, env)?), |node| eval(key, &Env { it: Some(node), ..*env }))
        }
        (Func::Nodes, _) => named_nodes(args, env),
        (Func::Contains, [whole, part]) => {
            let (whole, part) = (eval_ref(whole, env)?, eval_ref(part, env)?);
            let texts = whole.as_text().zip(part.as_text());
            Ok(Value::Bool(texts.is_some_and(|(whole, part)| whole.contains(part))))
        }
        (Func::ForNode, [line, node]) => {
            let text = eval_ref(line, env)?.to_string();
            let node = eval_ref(node, env)?.to_string();
            match for_node(&text, &node, env.facts) {
                Ok(filled) => Ok(Value::Text(filled)),
                Err(why) => {
                    let why = format!("this command {why}");
                    Err(PlaybookProblem::OutOfRange(&why).at(line.span).label("the command"))
                }
            }
        }
        (Func::Groups | Func::Contains | Func::ForNode | Func::Join, _) | (_, [] | [_, _, ..]) => {
            let problem =
                PlaybookProblem::WrongArguments { func: func.entry().name, takes: func.entry().takes };
            Err(problem.at(expr.span))
        }
        (_, [arg]) => call_with_one(func, arg, expr, env),
    }
}

/// Returns the value of `first(control_plane).apiserver` in a cluster that shows no control plane node. Playbooks ask for the
/// version of a cluster with these words.
fn hidden_apiserver(node: &Expr, fact: &str, env: &Env<'_>) -> Option<Value> {
    let ExprKind::Call(Func::First, args) = &node.kind else { return None };
    let is_control_plane = matches!(args.first()?.kind, ExprKind::Set(BuiltInNodeSet::ControlPlane));
    if is_control_plane && fact == "apiserver" { env.facts.fact(HIDDEN_SERVER, fact) } else { None }
}

/// Evaluates the call of a function with one argument.
fn call_with_one(func: Func, arg: &Expr, expr: &Expr, env: &Env<'_>) -> Result<Value, Diagnostic> {
    let fact = |node: &str, fact: &str| env.facts.fact(node, fact);
    let value = eval_ref(arg, env)?;

    Ok(match func {
        Func::First => {
            let first = match &*value {
                Value::Nodes(names) => names.first().cloned().map(Value::Node),
                _ => elements(value.into_owned(), &arg.ty).into_iter().next(),
            };
            first.ok_or_else(|| PlaybookProblem::EmptySet.at(arg.span))?
        }
        Func::Rest => {
            let rest = elements(value.into_owned(), &arg.ty).into_iter().skip(1);
            if expr.ty == Type::Nodes {
                Value::Nodes(rest.flat_map(names).collect())
            } else {
                Value::List(rest.collect())
            }
        }
        Func::Count => Value::Number(match &*value {
            Value::Nodes(names) => names.len() as i64,
            Value::List(items) => items.len() as i64,
            _ => 0,
        }),

        // The conversion to the type of the call does the work.
        Func::Minor => value.into_owned(),

        // Prefer the node group of the cloud provider. The label `pool` can be set by users to any value.
        Func::Pools => groups(names(value.into_owned()), |node| {
            Ok(fact(node, "group").or_else(|| fact(node, "pool")).unwrap_or(Value::None))
        })?,
        Func::Zones => {
            groups(names(value.into_owned()), |node| Ok(fact(node, "zone").unwrap_or(Value::None)))?
        }

        Func::Bare => match &*value {
            Value::Version(version) => Value::Text(version.bare()),
            _ => Value::None,
        },
        Func::FirstPatch => match &*value {
            Value::Minor(Minor { major, minor }) => {
                let (pre, vendor) = Default::default();
                Value::Version(Version { major: *major, minor: *minor, patch: 0, pre, vendor })
            }
            _ => Value::None,
        },

        // They can have several arguments, and are evaluated above.
        Func::Groups | Func::Nodes | Func::Contains | Func::ForNode | Func::Join => Value::None,

        Func::Hops => match &*value {
            Value::Version(to) => {
                let hops =
                    env.facts.hops(to).map_err(|why| PlaybookProblem::NoUpgradePath(&why).at(expr.span))?;
                Value::List(hops)
            }
            _ => Value::List(Vec::new()),
        },

        Func::Env | Func::File | Func::Command => {
            let text = value.as_text().unwrap_or_default().to_string();
            let is_empty = || PlaybookProblem::OutOfRange("the secret's source is empty").at(arg.span);
            Value::Secret(Secret::of(func.entry().name, text).ok_or_else(is_empty)?)
        }

        Func::Label => match (env.it, value.as_text()) {
            (Some(node), Some(key)) => Value::Text(env.facts.label(node, key).unwrap_or_default()),
            _ => Value::None,
        },
    })
}

/// Returns the nodes with these names, each of them once. A mistyped name is an error, because the run would otherwise
/// leave out this node.
fn named_nodes(names: &[Expr], env: &Env<'_>) -> Result<Value, Diagnostic> {
    let mut nodes = IndexSet::new();
    for written in names {
        let name = eval_ref(written, env)?.to_string();
        if env.facts.fact(&name, "name").is_none() {
            let problem = PlaybookProblem::UnknownNode(&name).at(written.span);
            let known = env.facts.set(BuiltInNodeSet::Nodes);
            let problem = problem.suggest(&name, known.iter().map(String::as_str));
            return Err(Diagnostic { patch: None, ..problem });
        }
        nodes.insert(name);
    }
    Ok(Value::Nodes(nodes.into_iter().collect()))
}

/// Groups nodes by a value. The groups have the order in which they first occur. Nodes without a value form a
/// group with an empty name.
fn groups(nodes: Vec<String>, of: impl Fn(&str) -> Result<Value, Diagnostic>) -> Result<Value, Diagnostic> {
    let mut groups: IndexMap<String, Vec<String>> = IndexMap::new();
    for node in nodes {
        let name = match of(&node)? {
            Value::None => String::new(),
            value => value.to_string(),
        };
        groups.entry(name).or_default().push(node);
    }
    let group = |(name, nodes)| {
        let fields = [("name", Value::Text(name)), ("nodes", Value::Nodes(nodes))];
        Value::Record(fields.map(|(field, value)| (field.to_string(), value)).into_iter().collect())
    };
    Ok(Value::List(groups.into_iter().map(group).collect()))
}

fn binary(op: Op, left: &Expr, right: &Expr, expr: &Expr, env: &Env<'_>) -> Result<Value, Diagnostic> {
    // These two evaluate their right side only if they need it.
    match op {
        Op::And => return Ok(Value::Bool(truth(left, env)? && truth(right, env)?)),
        Op::Or => return Ok(Value::Bool(truth(left, env)? || truth(right, env)?)),
        Op::Eq | Op::Ne | Op::Lt | Op::Le | Op::Gt | Op::Ge | Op::In | Op::Add | Op::Sub => {}
    }

    let l = eval_ref(left, env)?;
    let r = eval_ref(right, env)?;
    let order = |wanted: fn(Ordering) -> bool| Value::Bool(compare(&l, &r).is_some_and(wanted));
    Ok(match op {
        Op::Eq => Value::Bool(same(&l, &r)),
        Op::Ne => Value::Bool(!same(&l, &r)),
        Op::Lt => order(Ordering::is_lt),
        Op::Le => order(Ordering::is_le),
        Op::Gt => order(Ordering::is_gt),
        Op::Ge => order(Ordering::is_ge),
        Op::In => Value::Bool(match &*r {
            Value::Nodes(names) => l.as_text().is_some_and(|l| names.iter().any(|n| n == l)),
            Value::List(items) => items.iter().any(|i| same(i, &l)),
            _ => false,
        }),
        Op::Add | Op::Sub => return sum(op, l.into_owned(), r.into_owned(), expr),
        Op::And | Op::Or => Value::None,
    })
}

fn sum(op: Op, left: Value, right: Value, expr: &Expr) -> Result<Value, Diagnostic> {
    let add = op == Op::Add;
    let unsigned = if add { u64::checked_add } else { u64::checked_sub };
    let signed = if add { i64::checked_add } else { i64::checked_sub };
    let value = match (left, right) {
        (Value::Number(l), Value::Number(r)) => signed(l, r).map(Value::Number),
        (Value::Duration(l), Value::Duration(r)) => unsigned(l, r).map(Value::Duration),
        (Value::Size(l), Value::Size(r)) => unsigned(l, r).map(Value::Size),
        (l, r) => {
            let mut l = names(l);
            let r = names(r);
            if add {
                let known: HashSet<String> = l.iter().cloned().collect();
                l.extend(r.into_iter().filter(|n| !known.contains(n)));
            } else {
                let removed: HashSet<String> = r.into_iter().collect();
                l.retain(|n| !removed.contains(n));
            }
            Some(Value::Nodes(l))
        }
    };
    let why = if add { "the sum is too large" } else { "the difference is negative" };
    value.ok_or_else(|| PlaybookProblem::OutOfRange(why).at(expr.span))
}

/// Compares two values. Strings, words, paths and node names are equal if their texts look equal.
fn same(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Version(v), Value::Minor(m)) | (Value::Minor(m), Value::Version(v)) => v.minor() == *m,
        _ => match (left.as_text(), right.as_text()) {
            (Some(left), Some(right)) => look_equal(left, right),
            _ => left == right,
        },
    }
}

/// Compares two values of the same type. Returns `None` if they have no order.
fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::Number(l), Value::Number(r)) => Some(l.cmp(r)),
        (Value::Duration(l), Value::Duration(r)) | (Value::Size(l), Value::Size(r)) => Some(l.cmp(r)),
        (Value::Share(l), Value::Share(r)) => Some(l.cmp(r)),
        (Value::Version(l), Value::Version(r)) => Some(l.cmp(r)),
        (Value::Minor(l), Value::Minor(r)) => Some(l.cmp(r)),
        _ => None,
    }
}

/// Converts a value to the type that the checker determined.
fn convert<'v>(value: Cow<'v, Value>, ty: &Type, expr: &Expr) -> Result<Cow<'v, Value>, Diagnostic> {
    Ok(Cow::Owned(match (ty, &*value) {
        (Type::Optional(of), _) if *value != Value::None => return convert(value, of, expr),
        (Type::Minor, Value::Version(version)) => Value::Minor(version.minor()),
        (Type::Batch, Value::List(items)) => {
            Value::Batch(Batch(items.iter().map(|i| batch_size(i, expr.span)).collect::<Result<_, _>>()?))
        }
        (Type::Batch, Value::Number(_) | Value::Share(_)) => {
            Value::Batch(Batch(vec![batch_size(&value, expr.span)?]))
        }
        (Type::Nodes, Value::Node(node)) => Value::Nodes(vec![node.clone()]),
        (Type::Nodes, Value::List(_)) => Value::Nodes(names(value.into_owned())),
        (Type::Path, Value::Text(text) | Value::Word(text) | Value::Node(text)) => Value::Path(text.clone()),
        (Type::Text, Value::Path(text) | Value::Word(text) | Value::Node(text)) => Value::Text(text.clone()),
        _ => return Ok(value),
    }))
}
