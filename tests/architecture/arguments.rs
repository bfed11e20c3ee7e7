//! Code outside a verb reads its arguments through a struct or by their roles, and never by a string.

use std::collections::BTreeSet;

use dsl::program::{Task, TaskBody, TaskParam};
use dsl::source::{LoadError, Loader};
use dsl::value::{Batch, BatchSize, Type, Value};
use operations::library;
use runtime::action::Arguments;
use stdlib::args::{ARGS_STRUCTS, ArgsStruct};

use super::code;

/// The verbs whose struct has each parameter, except the node.
const COMPLETE: [&str; 11] = [
    "drain",
    "ensure packages",
    "etcd snapshot",
    "k3s snapshot",
    "os upgrade",
    "reboot",
    "rke2 snapshot",
    "soak",
    "try new node",
    "try node",
    "wait healthy",
];

/// The ways to find an argument by its name. The text before them has no whitespace.
const LOOKUPS: [&str; 7] = [
    "args.get(",
    "args.get_mut(",
    "args.contains_key(",
    "args[",
    "args).insert(",
    "args.insert(",
    "later.contains_key(",
];

struct Shipped;

impl Loader for Shipped {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        library::module(path).map(str::to_string).ok_or(LoadError::NotFound)
    }
}

fn native_verbs() -> Vec<Task> {
    let mut all = Vec::new();
    for (path, _) in library::modules() {
        let tasks = dsl::check_module(path, &Shipped, stdlib::PRELUDE).tasks;
        all.extend(
            tasks.into_iter().filter(|task| task.module == *path && matches!(task.body, TaskBody::Native)),
        );
    }
    all
}

/// Returns values of a type: each word, and `none` if it is allowed.
fn examples(ty: &Type) -> Vec<Value> {
    vec![match ty {
        Type::Word(words) => return words.iter().cloned().map(Value::Word).collect(),
        Type::Optional(of) => return examples(of).into_iter().chain([Value::None]).collect(),
        Type::List(of) => Value::List(examples(of)),
        Type::Bool => Value::Bool(true),
        Type::Number => Value::Number(1),
        Type::Text => Value::Text("a".into()),
        Type::Path => Value::Path("a".into()),
        Type::Node => Value::Node("a".into()),
        Type::Duration => Value::Duration(1),
        Type::Version => Value::Version("v1.34.2".parse().unwrap()),
        Type::Minor => Value::Minor("v1.34".parse().unwrap()),
        Type::Batch => Value::Batch(Batch(vec![BatchSize::Count(1)])),
        other => panic!("add an example of `{other}`"),
    }]
}

#[track_caller]
fn assert_accepts_each_value(known: &ArgsStruct, verb: &Task) {
    let first = |param: &TaskParam| (param.name.clone(), examples(&param.ty).remove(0));
    let usual: Arguments = verb.params.iter().map(first).collect();
    for param in &verb.params {
        for value in examples(&param.ty) {
            let mut args = usual.clone();
            args.insert(param.name.clone(), value);
            if let Err(failure) = (known.accepts)(&args) {
                panic!("{}: {}", verb.name, failure.message);
            }
        }
    }
}

#[test]
fn each_struct_of_arguments_agrees_with_its_headers() {
    let verbs = native_verbs();
    let header = |name: &str| verbs.iter().find(|verb| verb.name == name).expect(name);
    let params =
        |name: &str| BTreeSet::from_iter(header(name).params.iter().map(|param| param.name.as_str()));

    let mut complete = BTreeSet::new();
    for known in ARGS_STRUCTS {
        let fields = BTreeSet::from_iter((known.fields)().iter().copied());
        assert!(!fields.is_empty(), "{:?}", known.verbs);
        for verb in known.verbs {
            let params = params(verb);
            assert!(fields.is_subset(&params), "`{verb}` has {params:?}, but its struct has {fields:?}");
            if params.difference(&fields).all(|param| *param == "node") {
                complete.insert(*verb);
            }
        }
        for verb in known.verbs.iter().chain(known.shared_with) {
            assert_accepts_each_value(known, header(verb));
        }
    }

    for verb in COMPLETE {
        assert!(complete.contains(verb), "the struct of `{verb}` lacks one of {:?}", params(verb));
    }
}

/// Returns the code of each file without whitespace, so that line breaks hide nothing.
fn dense_files(folders: &[&str]) -> Vec<(String, String)> {
    let lines: Vec<_> = folders.iter().flat_map(|folder| code(folder)).collect();
    let mut files = Vec::new();
    for of_file in lines.chunk_by(|a, b| a.0 == b.0) {
        let text = of_file.iter().flat_map(|(.., line)| line.split_whitespace()).collect();
        files.push((of_file[0].0.clone(), text));
    }
    files
}

#[test]
fn the_engine_knows_no_argument_by_name() {
    // These get each name from a header, another step or the alias table.
    let generic = ["roles.rs", "new_settings.rs", "node_settings.rs", "undo.rs", "calls.rs", "plan/step.rs"];
    let names: BTreeSet<String> =
        native_verbs().into_iter().flat_map(|verb| verb.params).map(|param| param.name).collect();

    let mut found = Vec::new();
    for (file, text) in dense_files(&["engine/src/"]) {
        if file.ends_with("migration/verb_headers.rs") {
            continue;
        }
        let is_generic = generic.iter().any(|name| file.ends_with(&format!("/{name}")));
        for lookup in LOOKUPS {
            let is_fixed = |rest: &str| rest.starts_with(|c: char| c == '"' || c.is_uppercase());
            if text.split(lookup).skip(1).any(|rest| !is_generic || is_fixed(rest)) {
                found.push(format!("{file}: {lookup}"));
            }
        }

        // A call that is not planned yet has its names in the parameters of its task.
        for compared in text.split(".name==\"").skip(1).filter_map(|rest| rest.split('"').next()) {
            // `batch` is a setting of playbooks here.
            if names.contains(compared) && compared != "batch" {
                found.push(format!("{file}: `{compared}`"));
            }
        }
    }
    assert!(found.is_empty(), "give the parameter a role with `argument` in its header: {found:#?}");
}

#[test]
fn only_a_verb_reads_its_arguments_by_name() {
    let mut found = Vec::new();
    for (file, text) in dense_files(&["stdlib/src/", "stdlib/providers/src/", "operations/src/", "src/"]) {
        // `cx` is the context of the verb's own step.
        let text = text.replace("cx.args", "");
        for lookup in LOOKUPS {
            let by_string = text.contains(&format!("{lookup}\""));
            // A test in a playbook can name any argument.
            let of_step = text.contains(&format!("step.{lookup}")) && !file.ends_with("playbook_test.rs");
            if (by_string || of_step) && !file.ends_with("args/typed.rs") {
                found.push(format!("{file}: {lookup}"));
            }
        }
    }
    assert!(
        found.is_empty(),
        "use a struct of stdlib/src/args/verbs.rs, or the role of the argument: {found:#?}"
    );
}
