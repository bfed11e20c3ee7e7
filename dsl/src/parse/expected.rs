//! Describes rules of the grammar for messages of the form "expected ...".

use indexmap::IndexSet;

use super::Rule;
use crate::messages::alternatives;

/// The description of rules without a readable name. It is used only if nothing else was expected.
const OTHER: &str = "something else";

/// Describes the rules that pest expected.
pub(super) fn describe_rules(rules: &[Rule]) -> String {
    let mut names: IndexSet<&str> = rules.iter().copied().map(name).collect();
    // `expect` has too many forms to list them.
    if names.contains(name(Rule::expect_steps)) {
        return name(Rule::expect_steps).to_string();
    }
    // Optional continuations are mentioned only if nothing else is expected.
    for weak in [OTHER, "an operator", "`.`", "`?`"] {
        if names.len() > 1 {
            names.retain(|n| *n != weak);
        }
    }
    if names.is_empty() { OTHER.to_string() } else { alternatives(&Vec::from_iter(names)) }
}

/// Returns the words with which a syntax error names a rule that was expected.
fn name(rule: Rule) -> &'static str {
    match rule {
        Rule::word | Rule::task_name => "a name",
        Rule::use_path => "a module such as `std/etcd` or `./file`",
        Rule::string | Rule::raw => "a quoted string",
        Rule::script => "`script`",
        Rule::quantity => "a number such as `3` or `10m`",
        Rule::version => "a version",
        Rule::expr
        | Rule::multiline_expr
        | Rule::list
        | Rule::record
        | Rule::paren
        | Rule::call
        | Rule::not_op
        | Rule::a_value => "a value",
        Rule::an_argument | Rule::named => "an argument",
        Rule::step | Rule::undo_step => "a step",

        Rule::a_open | Rule::block => "`{`",
        Rule::a_line_end => "the end of the line",
        Rule::a_colon => "`:`",
        Rule::a_equals => "`=`",
        Rule::a_comma => "`,`",
        Rule::semicolon => "`;`",
        Rule::a_open_paren | Rule::params => "`(`",
        Rule::a_close => "`)`",
        Rule::a_close_list => "`]`",
        Rule::optional => "`?`",

        Rule::fact => "a fact",
        Rule::range => "`..`",
        Rule::type_words | Rule::list_type | Rule::record_type | Rule::type_ref => "a type",
        Rule::a_close_record => "`}`",
        Rule::field_type => "a field `name: type`",
        Rule::field_value => "a field `name: value`",
        Rule::param => "a parameter `name: type`",

        Rule::a_in => "`in`",
        Rule::a_by => "`by`",
        Rule::a_if | Rule::condition => "`if`",
        Rule::a_task => "`task`",
        Rule::after => "`after`",
        Rule::stages => "a stage name or `start`",
        Rule::order => "`order by`",
        Rule::order_key | Rule::asked => "a fact",
        Rule::last => "`last`",
        Rule::backoff => "`backoff`",
        Rule::event => "an event such as `failure`",
        Rule::claim => "a fact such as `drained(node)`",

        Rule::test_block => "`{`",
        Rule::a_sim | Rule::sim_hosts => "`sim(` or `hosts(`",
        Rule::shape => "a cluster such as `3+5@v1.33.4`",
        Rule::seed => "`seed`",
        Rule::fault => "a fault such as `F40@w2`",
        Rule::a_changes => "`changes`",
        Rule::expect_plan
        | Rule::expect_changes
        | Rule::expect_failure
        | Rule::expect_end
        | Rule::expect_steps => "an expectation such as `done` or `drain on w1 ran`",
        Rule::code => "a code such as `K0602`",
        Rule::selector | Rule::selector_step => "a verb",
        Rule::step_word => "`ran`, `skipped`, `failed` or `undone`",
        Rule::itself => "`itself`",
        Rule::none => "`none`",

        Rule::compare_op | Rule::sum_op | Rule::and_op | Rule::or_op | Rule::where_op => "an operator",
        // Most rules of the grammar mean nothing to a user.
        _ => OTHER,
    }
}
