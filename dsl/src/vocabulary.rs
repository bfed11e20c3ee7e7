//! All words of the language with their descriptions. The checker, the hints of diagnostics, the editor
//! features and the reference read these tables. Add new words here.

use std::sync::LazyLock;

use crate::explanation::{Explanation, explanations};
use crate::program::{Func, Set};
use crate::value::{NAMED_TYPES, Type};

/// A word of the language, for the reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// The word.
    pub name: &'static str,
    /// The kind: `word`, `type`, `function`, `set`, `constant`, `fact`, `option` or `law`.
    pub kind: &'static str,
    /// The description, in Markdown. Laws are described elsewhere.
    pub doc: String,
}

/// The keywords that start an item of a file.
pub(crate) const ITEMS: [&str; 8] = ["use", "playbook", "param", "stage", "task", "native", "on", "test"];

/// The keywords that start a clause of a native task. `retry` can follow too, but is never suggested.
pub(crate) const CLAUSES: [&str; 20] = [
    "reads",
    "changes",
    "disrupts",
    "decides",
    "needs",
    "ensures",
    "follows",
    "ends",
    "gives",
    "prepares",
    "preflight",
    "long",
    "undo",
    "timeout",
    "kind",
    "takes",
    "rights",
    "root",
    "note",
    "source",
];

/// The clauses that a task made of steps can have.
pub(crate) const CLAIMS: [&str; 3] = ["needs", "ensures", "ends"];

/// Keywords that cannot be the first word of a verb.
pub(crate) const KEYWORDS: [&str; 26] = [
    "use", "playbook", "param", "stage", "task", "native", "on", "test", "each", "if", "else", "parallel",
    "timeout", "retry", "undo", "name", "long", "allow", "hosts", "when", "let", "gives", "window",
    "approve", "before", "after",
];

/// The policy lines that a step can have, each with an example.
pub(crate) const POLICIES: [(&str, &str); 11] = [
    ("timeout", "timeout 5m"),
    ("retry", "retry 3"),
    ("backoff", "retry 3 backoff 5s..1m"),
    ("undo", "undo { ... }"),
    ("long", "long"),
    ("name", "name \"...\""),
    ("allow", "allow LAW \"why\""),
    ("approve", "approve \"question\""),
    ("window", "window \"Sat 02:00-05:00\""),
    ("before", "before { ... }"),
    ("after", "after { ... }"),
];

/// The names of the laws, which are the titles of their pages.
pub(crate) static LAWS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let pages = explanations().iter().filter(|page| page.code.starts_with("K08"));
    pages.map(Explanation::title).collect()
});

/// The facts of a node with their types, and with an example if the values are not obvious.
pub(crate) static FACTS: LazyLock<[(&str, Type, &str); 21]> = LazyLock::new(|| {
    let one_of = |words: &[&str]| Type::Word(words.iter().map(|word| (*word).to_string()).collect());
    [
        ("name", Type::Text, ""),
        ("role", one_of(&["control_plane", "etcd", "worker"]), ""),
        ("control_plane", Type::Bool, ""),
        ("etcd", Type::Bool, ""),
        ("stacked", Type::Bool, ""),
        ("worker", Type::Bool, ""),
        ("taints", Type::List(Box::new(Type::Text)), "nvidia.com/gpu=present:NoSchedule"),
        ("gpu", Type::Number, ""),
        ("zone", Type::Text, "eu-central-1a"),
        ("pool", Type::Text, "web"),
        ("os", Type::Text, "Ubuntu 24.04.2 LTS"),
        ("arch", Type::Text, "amd64"),
        ("kernel", Type::Text, "6.8.0-60-generic"),
        ("cgroup", one_of(&["v1", "v2"]), ""),
        ("runtime", Type::Text, "containerd://1.7.27"),
        ("runtime_version", Type::Version, "v1.7.27"),
        ("ready", Type::Bool, ""),
        ("kubelet", Type::Version, ""),
        ("apiserver", Type::Version, ""),
        ("package_manager", Type::Text, "apt"),
        ("windows", Type::Bool, ""),
    ]
});

/// The sets of nodes that every inventory has.
pub(crate) const SETS: &[(&str, Set, &str)] = &[
    ("nodes", Set::Nodes, "all nodes"),
    ("control_plane", Set::ControlPlane, "nodes with an API server"),
    ("workers", Set::Workers, "nodes without an API server"),
    ("etcd", Set::Etcd, "nodes with an etcd member"),
];

/// Words with a fixed meaning.
pub(crate) const CONSTANTS: &[(&str, &str)] = &[
    ("true", "a bool"),
    ("false", "a bool"),
    ("none", "`none`: no value"),
    ("local", "`local`: the machine where kup runs"),
    ("here", "`here`: the node of the innermost `each`, or the node of the task"),
];

/// The options of `each`, with the names of their types.
pub(crate) const EACH_OPTIONS: &[(&str, &str, &str)] = &[
    (
        "batch",
        "batch",
        "`batch=10%`: how many lanes can be out of service at the same time. The default is one",
    ),
    ("canary", "number", "`canary=1`: how many lanes run first. They must succeed before the others start"),
    ("soak", "duration", "`soak=5m`: how long to wait after the canaries"),
];

/// The lines of a test that can also begin a step, each with an example.
pub(crate) const TEST_LINES: [(&str, &str); 3] = [
    ("answer", "answer \"cat /version\" on w1 with \"2.3.0\""),
    ("join", "join w6 after=10m"),
    ("leave", "leave w2 after=10m"),
];

/// The options of the lines of a test: the lines that have the option, its name, its type and its description.
pub(crate) static TEST_OPTIONS: [(&[&str], &str, Type, &str); 4] = [
    (
        &["answer", "join", "leave"],
        "after",
        Type::Duration,
        "`after=10m`: when this happens, in virtual time since the start of the test",
    ),
    (&["answer"], "exit", Type::Number, "`exit=1`: the exit code of the command. The default is 0"),
    (
        &["join"],
        "pool",
        Type::Text,
        "`pool=\"web\"`: the pool of the node. The default is its name without the number",
    ),
    (
        &["join"],
        "version",
        Type::Version,
        "`version=v1.34.2`: the version of its kubelet. The default is that of the pool",
    ),
];

/// The built-in functions.
pub(crate) const FUNCTIONS: &[(&str, Func, &str)] = &[
    ("first", Func::First, "`first(nodes)`: the first node of a set"),
    ("rest", Func::Rest, "`rest(nodes)`: a set without its first node"),
    ("count", Func::Count, "`count(set)`: the number of elements of a set or a list"),
    ("minor", Func::Minor, "`minor(version)`: the minor release of a version"),
    (
        "label",
        Func::Label,
        "`label(\"key\")`: a label of the node that `where` tests, or of the node of the loop",
    ),
    ("bare", Func::Bare, "`bare(version)`: a version as a text without its `v`, as apt and dnf need it"),
    ("nodes", Func::Nodes, "`nodes(\"cp2\", \"cp3\")`: the nodes with these names"),
    ("pools", Func::Pools, "`pools(nodes)`: the pools of a set, each with its `name` and its `nodes`"),
    ("zones", Func::Zones, "`zones(nodes)`: the zones of a set, each with its `name` and its `nodes`"),
    (
        "groups",
        Func::Groups,
        "`groups(nodes, label(\"rack\"))`: the nodes of a set by a label or a fact, each group with its `name` and \
         its `nodes`",
    ),
    (
        "hops",
        Func::Hops,
        "`hops(to=version)`: the versions to upgrade through, each with its `version`, whether it is the `first` or \
         the `last` one, and whether the `kubelets` are upgraded too",
    ),
    ("env", Func::Env, "`env(\"NAME\")`: a secret in an environment variable of kup"),
    ("file", Func::File, "`file(\"PATH\")`: a secret in a file on the machine where kup runs"),
    (
        "command",
        Func::Command,
        "`command(\"LINE\")`: a secret that a command prints on the machine where kup runs",
    ),
];

/// The keywords and their descriptions.
pub(crate) const DESCRIBED_KEYWORDS: &[(&str, &str)] = &[
    ("use", "imports the verbs of modules: `use std/etcd, ./announce`"),
    ("playbook", "the title of the playbook; the policy in its block applies to the whole playbook"),
    ("param", "an input: `param target: version = v1.34.2`"),
    ("stage", "a part of the run; stages run in order unless `after` changes it"),
    (
        "after",
        "the stages that must be done first, instead of the stage above; in a block, steps that run after those of \
         the block: `after { ... }`",
    ),
    ("start", "the start of the run: `stage NAME after start` waits for no other stage"),
    ("before", "steps that run before those of the scope, or before the step"),
    ("task", "a verb that consists of other verbs"),
    ("native", "a verb that is implemented in Rust"),
    ("on", "reacts to an event: `on failure { pause \"...\" }`, `on stage workers done { ... }`"),
    ("test", "expectations that `kup test` checks on a simulated cluster"),
    ("sim", "the cluster of a test: `on sim(3+5@v1.33.4)`"),
    ("seed", "the seed for the random numbers of the simulated cluster"),
    ("fault", "a fault that a test injects: `fault F40@w2`"),
    ("answer", "what a command prints in a test: `answer \"cat /version\" on w1 with \"2.3.0\"`"),
    ("with", "the output of the command of an `answer`"),
    ("join", "a node that joins the cluster during a test: `join w6 after=10m`"),
    ("leave", "a node that leaves the cluster during a test: `leave w2 after=10m`"),
    ("set", "parameters of the tested playbook: `set target=v1.34.2`"),
    ("expect", "an expectation of a test: `expect done`, `expect drain on w1 ran`"),
    ("done", "the run succeeds"),
    ("paused", "the run is paused"),
    ("undone", "the run failed and was rolled back; or a step was undone"),
    ("refused", "the run does not start"),
    ("failure", "an attempt failed with this message; after `on`, a step failed after all its retries"),
    ("plan", "the plan is equal to this text; `kup test --update` writes it"),
    ("skipped", "the step did not run, because its work was already done or not needed"),
    (
        "each",
        "one lane for each element of a set or list; `batch=` limits how many lanes are out of service at once",
    ),
    ("in", "the set of an `each`; between two values, whether the second one contains the first one"),
    (
        "order",
        "the order of the nodes: `order by gpu last`, or `order by TASK(node) last`, which the run asks before each \
         node",
    ),
    ("by", "the facts that `order` compares"),
    ("last", "nodes with this fact come last, or those for which the task gives `true`"),
    ("if", "a condition that is evaluated when the plan is made"),
    ("else", "the steps to plan if the condition is false"),
    ("let", "gives a name to the result of a step: `let todo = os updates`"),
    ("when", "a condition that is evaluated during the run: its steps run or are skipped"),
    ("parallel", "steps that can run in any order"),
    ("timeout", "the time limit of one attempt"),
    ("retry", "how often to retry, and the delays between the attempts: `retry 3 backoff 5s..1m`"),
    ("backoff", "the upper bounds of the first and the last delay"),
    ("undo", "steps that undo the change, instead of the undo of the verb"),
    ("name", "the name of the step or the scope in reports"),
    ("long", "the step runs detached on its node and is polled"),
    ("allow", "disables a law here, with the reason"),
    (
        "approve",
        "a person must approve before it starts; in an `each` with `canary=`, after the canaries. In a test, the \
         question that is answered with yes",
    ),
    (
        "window",
        "the time in which nodes and other steps may start: `window \"Sat 02:00-05:00 Europe/Berlin\"`",
    ),
    (
        "hosts",
        "the hosts that scripts can reach over HTTP: `hosts \"hooks.slack.com\", \"prometheus:9090\"`. In a test, \
         hosts without a cluster: `on hosts(\"pg1\", \"pg2\")`",
    ),
    ("where", "selects the nodes of a set for which a condition is true"),
    ("and", "true if both sides are true"),
    ("or", "true if one side is true"),
    ("not", "true if the condition is false"),
    ("reads", "the verb changes nothing"),
    ("changes", "the verb changes its `node`, the `cluster`, or something `here`, where kup runs"),
    ("disrupts", "the verb takes its node out of service"),
    ("decides", "the verb decides how a run continues; only in `on failure`"),
    ("needs", "the facts that must hold before the step"),
    ("ensures", "the facts that hold after the step"),
    ("follows", "the step has work only if an earlier step that ensures this fact has work"),
    ("prepares", "the step has work only if a later step that needs its facts has work"),
    ("preflight", "the verb is also checked when the plan is made, and a failure blocks the run"),
    (
        "kind",
        "the role of the verb: restart, command, query, file, object, restore, drain, soak or drain_check",
    ),
    ("takes", "the usual duration of the verb: `takes 23s`, `takes 7s on control_plane`"),
    (
        "rights",
        "the rights that the verb needs in the cluster: `rights \"get patch nodes\"`, or `rights none`",
    ),
    ("root", "the programs that the verb runs as root: `root \"apt-get\", \"dnf\"`"),
    ("note", "further rights of the verb in words: `note \"what helm asks for\"`"),
    ("source", "a document that the verb is based on: `source \"https://kubernetes.io/docs\"`"),
    ("itself", "the verb undoes its own change"),
    (
        "ends",
        "the fact that no longer holds after the step, so later steps do not need the preparation before it",
    ),
    (
        "gives",
        "the result of a verb: a type in the header of a native task, and the last line of any other task: `gives \
         todo.count`",
    ),
];

/// Returns the description of a keyword.
pub(crate) fn keyword_doc(word: &str) -> Option<&'static str> {
    DESCRIBED_KEYWORDS.iter().find(|(name, _)| *name == word).map(|(_, doc)| *doc)
}

/// Returns the names in a table.
pub(crate) fn names<T: 'static>(
    table: &'static [(&'static str, T, &'static str)],
) -> impl Iterator<Item = &'static str> + Clone {
    table.iter().map(|(name, ..)| *name)
}

/// Returns the names of the types that have one.
pub(crate) fn type_names() -> impl Iterator<Item = &'static str> + Clone {
    NAMED_TYPES.iter().map(|named| named.name)
}

/// Returns the names of the facts.
pub fn fact_names() -> impl Iterator<Item = &'static str> + Clone {
    FACTS.iter().map(|(name, ..)| *name)
}

/// Returns the type of a fact.
pub(crate) fn fact(name: &str) -> Option<Type> {
    FACTS.iter().find(|(fact, ..)| *fact == name).map(|(_, ty, _)| ty.clone())
}

/// Returns the end of the description of a fact: an example, if there is one.
pub(crate) fn fact_example(name: &str) -> String {
    match FACTS.iter().find(|(fact, ..)| *fact == name) {
        Some((_, _, "")) | None => String::new(),
        Some((.., example)) => format!(", for example `{example}`"),
    }
}

/// Returns whether the language gives this name a meaning, so that no parameter or result can have it.
pub(crate) fn is_taken(name: &str) -> bool {
    names(SETS).chain(CONSTANTS.iter().map(|(name, _)| *name)).any(|taken| taken == name)
}

/// Returns all words of the language, grouped by kind.
pub fn words() -> Vec<Word> {
    let word = |name: &'static str, kind: &'static str, doc: &str| Word { name, kind, doc: doc.to_string() };
    let mut all: Vec<Word> = DESCRIBED_KEYWORDS.iter().map(|(name, doc)| word(name, "word", doc)).collect();
    let example = |ty: &crate::value::NamedType| format!("for example `{}`", ty.example);
    all.extend(NAMED_TYPES.iter().map(|ty| word(ty.name, "type", &example(ty))));
    all.extend(FUNCTIONS.iter().map(|(name, _, doc)| word(name, "function", doc)));
    all.extend(SETS.iter().map(|(name, _, doc)| word(name, "set", doc)));
    all.extend(CONSTANTS.iter().map(|(name, doc)| word(name, "constant", doc)));
    let fact = |name: &str, ty: &Type| format!("a fact of a node: {ty}{}", fact_example(name));
    all.extend(FACTS.iter().map(|(name, ty, _)| word(name, "fact", &fact(name, ty))));
    all.extend(EACH_OPTIONS.iter().map(|(name, _, doc)| word(name, "option", doc)));
    all.extend(TEST_OPTIONS.iter().map(|(_, name, _, doc)| word(name, "option", doc)));
    all.extend(LAWS.iter().map(|name| word(name, "law", "a law; `allow` lifts it, with a reason")));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_has_a_description_and_occurs_once() {
        let all = words();
        assert!(all.len() > 90);
        assert!(all.iter().all(|word| !word.doc.is_empty()), "{all:?}");
        for (i, word) in all.iter().enumerate() {
            assert!(all[..i].iter().all(|w| (w.name, w.kind) != (word.name, word.kind)), "{word:?} twice");
        }
        let runtime = all.iter().find(|word| word.name == "runtime").unwrap();
        assert_eq!(runtime.doc, "a fact of a node: string, for example `containerd://1.7.27`");
    }
}
