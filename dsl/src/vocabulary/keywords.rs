//! The keywords and constants of the language, in the order of the reference. Descriptions are Markdown.

/// Words, each with a text about it.
pub(crate) struct Table(pub &'static [(&'static str, &'static str)]);

impl Table {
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
pub(crate) const OUTER_ITEMS: [&str; 3] = ["at", "set", "hosts"];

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
pub(crate) static KEYWORDS: Table = Table(&[
    ("use", "imports the verbs of modules: `use std/etcd, ./announce`"),
    (
        "playbook",
        "the title of the playbook; the policy in its block applies to the whole playbook. With a \
         path, the playbook on which the file is based: `playbook std/kubeadm-minor`",
    ),
    ("param", "an input of a playbook, or a setting of a module: `param target: version = v1.34.2`"),
    (
        "at",
        "attaches steps and policies to a verb, a stage, an `outage`, the `canary`, the \
         `control_plane` or the `workers`: `at outage where pool == \"web\" { before { ... } after { \
         ... } }`",
    ),
    ("stage", "a part of the run; stages run in order unless `after` changes it"),
    (
        "after",
        "the stages that must be done first, instead of the stage above; in a block, steps that run \
         after those of the block: `after { ... }`",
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
    (
        "set",
        "gives values to parameters and settings: `set batch=3`. In an `at`, only for this point; in \
         a test, for the tested playbook",
    ),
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
        "one lane for each element of a set or list; `batch=` limits how many lanes are out of \
         service at once",
    ),
    ("in", "the set of an `each`; between two values, whether the second one contains the first one"),
    (
        "order",
        "the order of the nodes: `order by gpu last`, or `order by TASK(node) last`, which the run \
         asks before each node",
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
        "a person must approve before it starts; in an `each` with `canary=`, after the canaries. In \
         a test, the question that is answered with yes",
    ),
    (
        "window",
        "the time in which nodes and other steps may start: `window \"Sat 02:00-05:00 \
         Europe/Berlin\"`, a parameter, or `none`",
    ),
    (
        "hosts",
        "the hosts that scripts can reach over HTTP: `hosts \"hooks.slack.com\", \
         \"prometheus:9090\"`. In a test, hosts without a cluster: `on hosts(\"pg1\", \"pg2\")`",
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
        "the role of the verb: restart, command, query, file, setup, condition, object, restore, drain, soak, wait, \
         drain_check, recovery, node_test, attachment_begin, attachment_end or release",
    ),
    (
        "argument",
        "the role of a parameter, whose type must fit: `argument command(line), guard(unless)`. \
         `kup doc language` lists the roles",
    ),
    (
        "property",
        "a fact that checks and forecasts need: restarts_runtime, changes_packages, configures_kubelet, \
         writes_static_pods, installs_addon, awaits_workloads or awaits_pods",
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
        "the fact that no longer holds after the step, so later steps do not need the preparation \
         before it",
    ),
    (
        "gives",
        "the result of a verb: a type in the header of a native task, and the last line of any other \
         task: `gives todo.count`",
    ),
]);

/// The constants, with their descriptions.
pub(crate) static CONSTANTS: Table = Table(&[
    ("true", "a bool"),
    ("false", "a bool"),
    ("none", "`none`: no value"),
    ("local", "`local`: the machine where kup runs"),
    ("here", "`here`: the node of the innermost `each`, or the node of the task"),
]);

/// The lines of policy that a step can have, each with an example for hints.
pub(crate) static POLICIES: Table = Table(&[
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
]);

/// The lines of a test that can also begin a step, each with an example for hints.
pub(crate) static TEST_LINES: Table = Table(&[
    ("answer", "answer \"cat /version\" on w1 with \"2.3.0\""),
    ("join", "join w6 after=10m"),
    ("leave", "leave w2 after=10m"),
]);
