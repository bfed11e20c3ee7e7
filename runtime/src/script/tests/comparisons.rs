//! Every comparison of every pair of types is right, or an error.

use super::*;

const OPERATORS: [&str; 6] = ["==", "!=", "<", "<=", ">", ">="];

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Missing,
    Bool,
    Number,
    NaN,
    Array,
    Map,
    /// A string without a unit.
    Text(&'static str),
    /// A string with a unit.
    Amount(&'static str),
}

/// Two values of each type, with their ranks. As text, most strings have the opposite order.
const VALUES: [(Kind, [(&str, u8); 2]); 15] = [
    (Kind::Missing, [("from_json(\"null\")", 0), ("from_json(\"null\")", 0)]),
    (Kind::Bool, [("false", 0), ("true", 1)]),
    (Kind::Number, [("1", 0), ("10", 2)]),
    (Kind::Number, [("1.0", 0), ("9.5", 1)]),
    (Kind::NaN, [("parse_float(\"NaN\")", 0), ("(0.0 / 0.0)", 0)]),
    (Kind::Array, [("[1]", 0), ("[2]", 1)]),
    (Kind::Map, [("#{ a: 1 }", 0), ("#{ a: 2 }", 1)]),
    (Kind::Text("word"), [("\"w10\"", 1), ("\"w9\"", 2)]),
    (Kind::Text("word"), [("\"false\"", 0), ("\"zone\"", 3)]),
    (Kind::Text("number"), [("\"42\"", 0), ("\"100\"", 1)]),
    (Kind::Text("version"), [("\"v1.9.3\"", 0), ("\"v1.10.0\"", 1)]),
    (Kind::Text("time"), [("\"2026-01-01T11:00:00+02:00\"", 0), ("\"2026-01-01T10:00:00Z\"", 1)]),
    (Kind::Amount("duration"), [("\"5m\"", 0), ("\"1h\"", 1)]),
    (Kind::Amount("size"), [("\"512Mi\"", 0), ("\"2GiB\"", 1)]),
    (Kind::Amount("percentage"), [("\"5%\"", 0), ("\"12.5%\"", 1)]),
];

/// Returns the result of a script, or `None` for an error of a comparison.
fn result(text: &str) -> Option<String> {
    match run(text, &variables(), &[]) {
        ScriptResult::Decided(ScriptVerdict::Go(result)) => Some(result),
        ScriptResult::Broken(why)
            if why.starts_with("cannot compare") || why.starts_with("Function not found: m") =>
        {
            None
        }
        other => panic!("{text}: {other:?}"),
    }
}

fn check(text: &str, expected: Option<bool>) {
    assert_eq!(result(text), expected.map(|is| is.to_string()), "{text}");
}

fn equality(left: Kind, right: Kind, is_same_rank: bool) -> Option<bool> {
    let either = |a: Kind, b: Kind| match (a, b) {
        (Kind::Missing, Kind::Bool | Kind::Number | Kind::NaN) => false,
        (Kind::Missing, _) | (Kind::Text(_), Kind::Text(_)) | (Kind::Text("word"), Kind::Amount(_)) => true,
        _ => false,
    };
    if left == right && left != Kind::NaN {
        return Some(is_same_rank);
    }
    (either(left, right) || either(right, left)).then_some(false)
}

#[test]
fn every_pair_of_types_compares_rightly_or_fails() {
    let values = || VALUES.iter().flat_map(|(kind, values)| values.map(|(text, rank)| (*kind, text, rank)));
    for ((left, a, rank), (right, b, other)) in values().flat_map(|a| values().map(move |b| (a, b))) {
        let equal = equality(left, right, rank == other);
        let has_order = left == right && matches!(left, Kind::Number | Kind::Text(_) | Kind::Amount(_));
        let ordered = |holds: bool| has_order.then_some(holds);

        let orders = [rank < other, rank <= other, rank > other, rank >= other].map(ordered);
        for (operator, expected) in
            OPERATORS.into_iter().zip([equal, equal.map(|is| !is)].into_iter().chain(orders))
        {
            check(&format!("({a}) {operator} {b}"), expected);
        }

        let with = |test: &str| format!("let a = {a}; let b = {b}; {test}");
        for test in [
            "a == b",
            "a in [b]",
            "!(a !in [b])",
            "[b].index_of(a) == 0",
            "[[a]] == [[b]]",
            "!(#{ k: a } != #{ k: b })",
        ] {
            check(&with(test), equal);
        }
        for test in [
            "min(a, b) == a",
            "max(a, b) == b",
            "[b, a].order()[0] == a",
            "let c = [a, b]; c.sort_desc(); c[0] == b",
        ] {
            check(&with(test), ordered(rank <= other));
        }
        if matches!(right, Kind::Bool | Kind::Number | Kind::Text(_) | Kind::Amount(_)) {
            check(&with(&format!("switch a {{ {b} => true, _ => false }}")), equal);
        }
        check(&with("a == () && () == a && !(a != ())"), Some(left == Kind::Missing));
    }
}

#[test]
fn strings_compare_by_the_values_that_they_spell() {
    // The results of `==`, `!=`, `<`, `<=`, `>` and `>=`: true, false or an error.
    let (less, equal, unordered, error) = ("ftttff", "tfftft", "fteeee", "eeeeee");
    let rows = [
        ("v1.36.8", "v1.36.10", less),
        ("v1.37.0-rc.1", "v1.37.0", less),
        ("5.4.0-200-generic", "v5.15.0", less),
        ("1.36.8", "v1.36.8", equal),
        ("v1.9", "v1.10", less),
        ("v1.35.9", "v1.36", less),
        ("v1.36.8", "v1.36", "eefeet"),
        ("v9", "v10", less),
        ("containerd://1.7.3", "containerd://1.7.27", less),
        ("1.10", "1.9", unordered),
        ("1.10", "1.1", "eefeet"),
        ("0.5", "10", less),
        ("-10", "-9", less),
        ("1e+06", "1000000\\n", equal),
        ("0e12", "0e34", less),
        ("1700000000000000001", "1700000000000000002", less),
        ("60m", "1h", equal),
        ("250m", "1000m", less),
        ("1000m", "1", error),
        ("1024Mi", "1GiB", equal),
        ("1G", "1Gi", less),
        ("2Mbit", "1Gbit", unordered),
        ("2026-01-01", "2026-01-01T10:00:00Z", less),
        ("09:30", "10:00", less),
        ("NaN", "5", unordered),
        ("", "v1.2.3", unordered),
        ("3scale", "api", less),
        ("nginx:1.9", "redis:1.10", less),
        ("9", "a", less),
    ];
    for (a, b, results) in rows {
        for (operator, expected) in OPERATORS.into_iter().zip(results.chars()) {
            check(&format!("\"{a}\" {operator} \"{b}\""), (expected != 'e').then_some(expected == 't'));
        }
    }
}

#[test]
fn right_comparisons_keep_their_results() {
    for text in [
        "0.1 + 0.2 == 0.3 && 1.0 / 0.0 > 5 && 0.0 == 0 && 9007199254740993 > 9007199254740992",
        r#""ab"[0] == "a" && 'a' > '9' && "b" in "abc" && "a" in #{ a: 1 } && 3 in 1..5"#,
        r#"stage != "a" && stage?.name != "a" && [1] != [1, 2] && (1..2) == (1..2)"#,
        r#"let a = ["w9", "cp1", "w10"]; a.sort(); a == ["cp1", "w10", "w9"]"#,
        r#"fn none() { } none() == () && [1] != ()"#,
    ] {
        check(text, Some(true));
    }
}

#[test]
fn a_switch_compares_its_cases_like_equality() {
    for (text, expected) in [
        (r#"switch "0" { 1 | 0 => false, _ => true }"#, None),
        (r#"switch "7" { 0..5 => false, 5..=9 => false }"#, None),
        (r#"switch "0" { -1 if true => false, () => false }"#, None),
        (r#"switch 7.5 { 0..5 => false, 5..9 => true }"#, Some(true)),
        (r#"switch "60m" { "5m" => false, "1h" => true }"#, Some(true)),
        (r#"switch "x" { 0 => false, "0" => false, _ => true }"#, Some(true)),
        (r#"switch stage { 0 => false, () => true }"#, Some(true)),
        (
            r#"switch if true { "ü" } else { 2 } { "ü" => { switch 1.0 { 1 => true } } _ => false }"#,
            Some(true),
        ),
        (r#"`${switch `${limit}` { "3" => [1, 2 | 3].len() == 2, _ => false }}`"#, Some(true)),
    ] {
        check(text, expected);
    }
}

#[test]
fn a_missing_key_is_an_error_unless_the_script_tests_for_it() {
    for text in [
        r#"(node["rack"] ?? "y") == "y" && (node["name"] ?? "y") == "w1""#,
        r#"node.rack == () && node.name != () && node?["rack"] == () && stage?.rack == ()"#,
        r#"let m = #{ a: [#{ b: 1 }] }; (m.a[0]["c"] ?? m["a"][5] ?? m["a"][0].b) == 1"#,
        "fn get(key) { 1 }\n`ü ${node.rack ?? \"y\"}\n${node[`r${1}`] ?? 2}` == \"ü y\\n2\"",
    ] {
        check(text, Some(true));
    }
    for text in [r#"node["rack"]"#, r#"node.rack == "a""#, r#"node.label["rack"] ?? "y""#] {
        let found = run(text, &variables(), &[]);
        assert!(
            matches!(&found, ScriptResult::Broken(why) if why.contains("not found")),
            "{text}: {found:?}"
        );
    }
}
