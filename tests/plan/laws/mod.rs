//! Tests of the laws on whole playbooks: playbooks as users write them, shipped playbooks with one mistake, random
//! playbooks on simulated clusters, clusters that change during a run, uncordoned nodes, and rollbacks.

mod command_line;
mod corpus;
mod live;
mod messages;
mod mutants;
mod random;
mod stale_reports;
mod uncordoned;

use std::collections::HashMap;

use dsl::program::Program;
use dsl::source::{LoadError, Loader};
use engine::inventory::Inventory;
use engine::law::{self, Law};
use engine::params::{self, GivenValue};
use engine::plan::{self, Plan};
use sim::{Cluster, Shape};

pub(crate) use self::uncordoned::uncordon;
use crate::support::service_hosts;

/// A playbook in memory that can use the standard library.
struct Text<'t>(&'t str);

impl Loader for Text<'_> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == "book.kup" {
            return Ok(self.0.to_string());
        }
        operations::library::module(path).map(str::to_string).ok_or(LoadError::NotFound)
    }
}

/// Checks the text of a playbook.
pub(crate) fn program(text: &str) -> Program {
    let checked = dsl::check("book.kup", &Text(text), stdlib::PRELUDE);
    checked.program.unwrap_or_else(|| panic!("{text}\n{:?}", checked.diagnostics))
}

/// Parses a shape, in the short form or as TOML.
pub(crate) fn parse_shape(text: &str) -> Shape {
    let shape = if text.contains('=') { Shape::from_toml(text) } else { Shape::parse(text) };
    shape.unwrap()
}

/// Reads the inventory of a simulated cluster.
fn inventory(shape: &str) -> Inventory {
    sim::runtime().block_on(async {
        let cluster = Cluster::start(parse_shape(shape), 7, Vec::new());
        let hosts = service_hosts(&cluster);
        stdlib::inventory::read(&cluster.ports(), hosts.as_deref(), &[]).await.unwrap()
    })
}

/// The judgement of a playbook for a cluster.
struct Judgement {
    /// The digest of the plan. Empty if there is no plan.
    digest: String,
    /// The broken laws, or the errors that prevent a plan.
    broken: Vec<String>,
}

/// Plans a playbook as if every step had work, and judges the plan.
fn judge(program: &Program, given: &[(&str, &str)], inventory: &Inventory) -> Judgement {
    let given = given.iter().map(|(name, value)| (name.to_string(), GivenValue::set(*value))).collect();
    let values = params::resolve(program, &given, inventory).unwrap();
    let mut plan = match plan::build(program, inventory, &values) {
        Ok(plan) => plan,
        Err(found) => {
            let broken = found.iter().map(|error| format!("{}: {}", error.code, error.message)).collect();
            return Judgement { digest: String::new(), broken };
        }
    };
    plan::expect_work(&mut plan, &HashMap::new());
    Judgement { digest: plan::digest(&plan), broken: broken_laws(&plan, inventory) }
}

/// Returns the broken laws that prevent a run. A missing undo is only a warning.
pub(crate) fn broken_laws(plan: &Plan, inventory: &Inventory) -> Vec<String> {
    let mut violations = law::violations(plan, inventory);
    violations.retain(|violation| violation.law != Law::UndoOrSaySo);
    for violation in &violations {
        assert!(!violation.schedule.is_empty(), "a violation needs a schedule: {violation:?}");
    }
    violations.iter().map(|violation| format!("{}: {}", violation.law.name(), violation.text)).collect()
}
