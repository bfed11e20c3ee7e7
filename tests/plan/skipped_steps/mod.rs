//! Tests that a run does what its playbook says. `dsl/reference.md` has the rules under "When a step is skipped".

mod examples;
mod generator;
mod on_change;
mod random;
