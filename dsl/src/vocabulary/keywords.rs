//! The keywords and constants of the language, in the order of the reference. Descriptions are Markdown.

/// Words, each with a text about it.
pub(crate) struct WordTable(pub &'static [(&'static str, &'static str)]);

impl WordTable {
    /// Returns the words.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.0.iter().map(|(name, _)| *name)
    }

    /// Returns the text about a word, if the table has it.
    pub(crate) fn doc(&self, word: &str) -> Option<&'static str> {
        self.0.iter().find(|(name, _)| *name == word).map(|(_, doc)| *doc)
    }
}

/// The keywords that start an item of a file.
pub(crate) const ITEMS: [&str; 8] = ["use", "playbook", "param", "stage", "task", "native", "on", "test"];

/// The keywords that start an item only at the top level of a file. In a block, they start a step or a policy.
pub(crate) const OUTER_ITEMS: [&str; 4] = ["at", "set", "hosts", "let"];

/// The keywords that start a clause of a native task.
pub(crate) const CLAUSES: &[&str] = &[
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
    "retry",
    "kind",
    "argument",
    "property",
    "takes",
    "rights",
    "root",
    "note",
    "source",
];

/// The clauses that a task made of steps can have.
pub(crate) const CLAIMS: [&str; 3] = ["needs", "ensures", "ends"];

/// The keywords that cannot be the first word of a verb.
pub(crate) const RESERVED: &[&str] = &[
    "use", "playbook", "param", "stage", "task", "native", "on", "test", "each", "if", "else", "parallel",
    "timeout", "retry", "undo", "name", "long", "allow", "hosts", "when", "let", "gives", "window",
    "approve", "before", "after",
];

/// All keywords, with their descriptions.
pub(crate) static KEYWORDS: WordTable = WordTable(&[
    ("use", "imports verbs from modules: `use std/etcd, ./announce`"),
    (
        "playbook",
        "declares the playbook's title; policies in its block apply to the whole playbook. With a path, \
         extends that playbook: `playbook std/kubeadm-minor`",
    ),
    ("param", "declares a playbook parameter or a module setting: `param target: version = v1.34.2`"),
    (
        "at",
        "attaches steps and policies to a verb, a stage, an `outage`, the `canary`, the \
         `control_plane` or the `workers`: `at outage where pool == \"web\" { before { ... } after { \
         ... } }`",
    ),
    ("stage", "a phase of the run; stages run in file order unless they have `after`"),
    (
        "after",
        "the stages to wait for, instead of the previous stage; in a block, steps that run last: `after \
         { ... }`",
    ),
    ("start", "the start of the run: `stage NAME after start` waits for no other stage"),
    ("before", "steps that run before the enclosing block or step"),
    (
        "during",
        "a temporary change: its steps run before the enclosing block or step, and their `undo` blocks after it",
    ),
    ("task", "defines a verb from other verbs"),
    ("native", "declares a verb implemented in Rust"),
    (
        "on",
        "handles an event: `on failure { pause \"...\" }`, `on stage workers done { ... }`. A stage can have its own `on failure`",
    ),
    ("test", "expectations that `kup test` checks on a simulated cluster"),
    ("sim", "the test's simulated cluster: `on sim(3+5@v1.33.4)`"),
    ("seed", "the simulator's random seed"),
    ("fault", "a fault that a test injects: `fault F40@w2`"),
    ("answer", "mocks a command's output in a test: `answer \"cat /version\" on w1 with \"2.3.0\"`"),
    ("with", "the mocked output in an `answer`"),
    ("accept", "accepts a finding in a test, like `--accept`: `accept \"disk-space@w2\" why=\"known\"`"),
    ("values", "a test's values file, like `--values`: `values \"./prod.toml\"`"),
    ("join", "a node that joins the cluster during a test: `join w6 after=10m`"),
    ("leave", "a node that leaves the cluster during a test: `leave w2 after=10m`"),
    (
        "set",
        "assigns parameters and settings: `set batch=3`. In an `at` block it applies only to that \
         point; in a test, to the playbook under test",
    ),
    ("expect", "a test assertion: `expect done`, `expect drain on w1 ran`"),
    ("done", "the run succeeds"),
    ("paused", "the run is paused"),
    ("undone", "the run failed and was rolled back; or a step was undone"),
    ("refused", "the run does not start"),
    ("failure", "an attempt failed with this message; after `on`, a step failed after all its retries"),
    ("plan", "the plan matches this string; `kup test --update` writes it"),
    ("skipped", "the step did not run, because its work was already done or not needed"),
    (
        "each",
        "loops over a set or list, with one lane per item; `batch=` limits how many lanes are out of \
         service at once",
    ),
    ("in", "the set that an `each` loops over; as an operator, tests membership"),
    (
        "order",
        "sorts the nodes: `order by gpu last`, or `order by TASK(node) last`, which is re-evaluated \
         before each node",
    ),
    ("by", "the facts that `order` sorts by"),
    ("last", "nodes with this fact come last, or those for which the task gives `true`"),
    ("if", "a condition evaluated at plan time"),
    ("else", "the steps to plan if the condition is false"),
    (
        "let",
        "names a step's result: `let free: number = read command \"...\"`. At the top level, a constant, or a value that is read for the plan",
    ),
    ("when", "a condition evaluated at run time; its steps are skipped if it is false"),
    ("parallel", "steps that can run in any order"),
    ("timeout", "the time limit for each attempt"),
    ("retry", "the number of retries, and the delay between attempts: `retry 3 backoff 5s..1m`"),
    ("backoff", "the delay between attempts, or its initial and maximum value"),
    ("undo", "steps that revert the change, replacing the verb's own undo"),
    ("name", "the display name of the step or block"),
    ("long", "the step runs detached on its node and is polled"),
    ("allow", "disables a law in this block; requires a reason"),
    (
        "approve",
        "requires approval before the block starts, or after the canaries in an `each` with `canary=`. \
         In a test, answers a question with yes",
    ),
    (
        "window",
        "the maintenance window in which changes may start: `window \"Sat 02:00-05:00 \
         Europe/Berlin\"`, a parameter, or `none`",
    ),
    (
        "hosts",
        "the hosts that scripts can reach over HTTP: `hosts \"hooks.slack.com\", \
         \"prometheus:9090\"`. In a test, hosts without a cluster: `on hosts(\"pg1\", \"pg2\")`",
    ),
    ("where", "filters a set of nodes by a condition"),
    ("and", "true if both sides are true"),
    ("or", "true if either side is true"),
    ("not", "true if the condition is false"),
    ("reads", "the verb is read-only"),
    ("changes", "the verb changes its `node`, the `cluster`, or the local machine (`here`)"),
    ("disrupts", "the verb takes its node out of service"),
    ("decides", "the verb decides how a run continues; only in `on failure`"),
    ("needs", "preconditions: facts that must hold before the step"),
    ("ensures", "postconditions: facts that hold after the step"),
    ("follows", "the step runs only if an earlier step that ensures this fact makes a change"),
    ("prepares", "the step runs only if a later step that needs its facts makes a change"),
    ("preflight", "the verb also runs at plan time, and a failure blocks the run"),
    (
        "kind",
        "the role of the verb: restart, command, query, file, setup, condition, object, restore, drain, soak, wait, \
         drain_check, recovery, node_test, attachment_begin, attachment_end or release",
    ),
    (
        "argument",
        "assigns roles to parameters: `argument command(line), guard(unless)`. The roles are command, \
         script, content, template, replaced, guard, kept_files, sensitive, interval, file, service, running, if_stopped, \
        object, namespace, key, health_scope, force, tests, static_pods, packages, runtime_package, \
        patches, kubelet_configuration, downgrade and emptydir",
    ),
    (
        "property",
        "a trait used by checks and forecasts: restarts_runtime, changes_packages, configures_kubelet, \
         writes_static_pods, installs_addon, awaits_workloads, awaits_pods, awaits_rollout, awaits_approval or \
         looks_ahead",
    ),
    ("takes", "the verb's typical duration: `takes 23s`, `takes 7s on control_plane`"),
    ("rights", "the RBAC permissions that the verb needs: `rights \"get patch nodes\"`, or `rights none`"),
    ("root", "the binaries that the verb runs as root: `root \"apt-get\", \"dnf\"`"),
    ("note", "a free-text note on other permissions: `note \"what helm asks for\"`"),
    ("source", "a document that the verb is based on: `source \"https://kubernetes.io/docs\"`"),
    ("itself", "the verb undoes its own change"),
    ("ends", "a fact that no longer holds after the step"),
    (
        "gives",
        "a verb's result: its type in a native task's header, or its value on the last line of any \
         other task: `gives todo.count`",
    ),
]);

/// The constants, with their descriptions.
pub(crate) static CONSTANTS: WordTable = WordTable(&[
    ("true", "a bool"),
    ("false", "a bool"),
    ("none", "`none`: no value"),
    ("local", "`local`: the machine where kup runs"),
    ("here", "`here`: the current node of the innermost `each` or task"),
]);

/// The lines of policy that a step can have, each with an example for hints.
pub(crate) static POLICIES: WordTable = WordTable(&[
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
    ("during", "during { ... }"),
]);

/// The lines of a test that can also begin a step, each with an example for hints.
pub(crate) static TEST_LINES: WordTable = WordTable(&[
    ("answer", "answer \"cat /version\" on w1 with \"2.3.0\""),
    ("accept", "accept \"disk-space@w2\" why=\"known\""),
    ("values", "values \"./prod.toml\""),
    ("join", "join w6 after=10m"),
    ("leave", "leave w2 after=10m"),
]);
