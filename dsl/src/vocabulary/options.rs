//! The options of `each` and of the lines of a test, such as `batch=10%`.

use crate::value::Type;

/// An option of `each` or of a line of a test.
pub(crate) struct LineOption {
    pub name: &'static str,
    /// The first words of the lines that have the option.
    lines: &'static [&'static str],
    pub ty: Type,
    pub doc: &'static str,
}

/// All options, in the order of the reference.
pub(super) static OPTIONS: &[&LineOption] =
    &[&BATCH, &CANARY, &SOAK, &AFTER, &EXIT, &STATUS, &POOL, &VERSION];

pub(crate) static BATCH: LineOption = LineOption {
    name: "batch",
    lines: &["each"],
    ty: Type::Batch,
    doc: "`batch=10%`: how many lanes can be out of service at the same time. Defaults to 1; the \
    built-in upgrades use 10%",
};

pub(crate) static CANARY: LineOption = LineOption {
    name: "canary",
    lines: &["each"],
    ty: Type::Number,
    doc: "`canary=1`: how many lanes run first. They must succeed before the others start",
};

pub(crate) static SOAK: LineOption = LineOption {
    name: "soak",
    lines: &["each"],
    ty: Type::Duration,
    doc: "`soak=5m`: how long to wait after the canaries",
};

pub(crate) static AFTER: LineOption = LineOption {
    name: "after",
    lines: &["answer", "join", "leave"],
    ty: Type::Duration,
    doc: "`after=10m`: when this happens, in virtual time since the start of the test",
};

pub(crate) static EXIT: LineOption = LineOption {
    name: "exit",
    lines: &["answer"],
    ty: Type::Number,
    doc: "`exit=1`: the command's exit code. The default is 0",
};

pub(crate) static STATUS: LineOption = LineOption {
    name: "status",
    lines: &["answer"],
    ty: Type::Number,
    doc: "`status=503`: the HTTP status code. The default is 200",
};

pub(crate) static POOL: LineOption = LineOption {
    name: "pool",
    lines: &["join"],
    ty: Type::Text,
    doc: "`pool=\"web\"`: the node's pool. The default is its name without the number",
};

pub(crate) static VERSION: LineOption = LineOption {
    name: "version",
    lines: &["join"],
    ty: Type::Version,
    doc: "`version=v1.34.2`: the node's kubelet version. The default is the pool's version",
};

/// Returns the options of the lines that begin with a word.
pub(crate) fn options_of(line: &str) -> impl Iterator<Item = &'static LineOption> {
    OPTIONS.iter().copied().filter(move |option| option.lines.contains(&line))
}

/// Returns the description of an option.
pub(crate) fn option_doc(name: &str) -> Option<&'static str> {
    OPTIONS.iter().find(|option| option.name == name).map(|option| option.doc)
}
