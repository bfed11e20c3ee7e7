//! The built-in functions, with their signatures and descriptions.

use crate::program::Func;
use crate::value::Type;

/// A built-in function.
pub(crate) struct Function {
    pub name: &'static str,
    /// The description of the arguments.
    pub takes: &'static str,
    /// The type of the argument, if there is only one type.
    pub argument: Option<Type>,
    pub result: Type,
    pub doc: &'static str,
}

impl Func {
    /// All functions, in the order of the reference.
    pub(crate) const ALL: [Func; 17] = [
        Func::First,
        Func::Rest,
        Func::Count,
        Func::Minor,
        Func::Label,
        Func::Bare,
        Func::Nodes,
        Func::Pools,
        Func::Zones,
        Func::Groups,
        Func::Hops,
        Func::Env,
        Func::File,
        Func::Command,
        Func::Contains,
        Func::ForNode,
        Func::FirstPatch,
    ];

    /// Returns the function with this name.
    pub(crate) fn named(name: &str) -> Option<Func> {
        Func::ALL.into_iter().find(|known| known.entry().name == name)
    }

    /// Returns the signature and the description.
    pub(crate) fn entry(self) -> Function {
        match self {
            Func::First => Function {
                name: "first",
                takes: "one set of nodes",
                argument: Some(Type::Nodes),
                result: Type::Node,
                doc: "`first(nodes)`: the first node of a set",
            },
            Func::Rest => Function {
                name: "rest",
                takes: "one set of nodes",
                argument: Some(Type::Nodes),
                result: Type::Nodes,
                doc: "`rest(nodes)`: a set without its first node",
            },
            Func::Count => Function {
                name: "count",
                takes: "one set or list",
                argument: None,
                result: Type::Number,
                doc: "`count(set)`: the number of elements of a set or a list",
            },
            Func::Minor => Function {
                name: "minor",
                takes: "one version",
                argument: Some(Type::Version),
                result: Type::Minor,
                doc: "`minor(version)`: the minor release of a version",
            },
            Func::Label => Function {
                name: "label",
                takes: "the name of a label, in quotes",
                argument: Some(Type::Text),
                result: Type::Text,
                doc: "`label(\"key\")`: a label of the node that `where` tests, or of the node of \
                      the loop",
            },
            Func::Bare => Function {
                name: "bare",
                takes: "one version",
                argument: Some(Type::Version),
                result: Type::Text,
                doc: "`bare(version)`: a version as a text without its `v`, as apt and dnf need it",
            },
            Func::FirstPatch => Function {
                name: "first_patch",
                takes: "one minor version",
                argument: Some(Type::Minor),
                result: Type::Version,
                doc: "`first_patch(minor)`: the first version of a minor release, such as `v1.37.0`",
            },
            Func::Nodes => Function {
                name: "nodes",
                takes: "the names of nodes, in quotes",
                argument: Some(Type::Text),
                result: Type::Nodes,
                doc: "`nodes(\"cp2\", \"cp3\")`: the nodes with these names",
            },
            Func::Pools => Function {
                name: "pools",
                takes: "one set of nodes",
                argument: Some(Type::Nodes),
                result: list_of_records(&[("name", Type::Text), ("nodes", Type::Nodes)]),
                doc: "`pools(nodes)`: the pools of a set, each with its `name` and its `nodes`",
            },
            Func::Zones => Function {
                name: "zones",
                takes: "one set of nodes",
                argument: Some(Type::Nodes),
                result: list_of_records(&[("name", Type::Text), ("nodes", Type::Nodes)]),
                doc: "`zones(nodes)`: the zones of a set, each with its `name` and its `nodes`",
            },
            Func::Groups => Function {
                name: "groups",
                takes: "a set of nodes and a fact",
                argument: Some(Type::Nodes),
                result: list_of_records(&[("name", Type::Text), ("nodes", Type::Nodes)]),
                doc: "`groups(nodes, label(\"rack\"))`: the nodes of a set by a label or a fact, \
                      each group with its `name` and its `nodes`",
            },
            Func::Hops => Function {
                name: "hops",
                takes: "the version to reach",
                argument: Some(Type::Version),
                result: list_of_records(&[
                    ("version", Type::Version),
                    ("kubelets", Type::Bool),
                    ("first", Type::Bool),
                    ("last", Type::Bool),
                ]),
                doc: "`hops(to=version)`: the versions to upgrade through, each with its `version`, \
                      whether it is the `first` or the `last` one, and whether the `kubelets` are \
                      upgraded too",
            },
            Func::Env => Function {
                name: "env",
                takes: "the name of a variable, in quotes",
                argument: Some(Type::Text),
                result: Type::Secret,
                doc: "`env(\"NAME\")`: a secret in an environment variable of kup",
            },
            Func::File => Function {
                name: "file",
                takes: "the path of a file, in quotes",
                argument: Some(Type::Path),
                result: Type::Secret,
                doc: "`file(\"PATH\")`: a secret in a file on the machine where kup runs",
            },
            Func::Command => Function {
                name: "command",
                takes: "a command line, in quotes",
                argument: Some(Type::Text),
                result: Type::Secret,
                doc: "`command(\"LINE\")`: a secret that a command prints on the machine where kup runs",
            },
            Func::Contains => Function {
                name: "contains",
                takes: "a text and a part of it",
                argument: Some(Type::Text),
                result: Type::Bool,
                doc: "`contains(os, \"24.04\")`: whether a text has this part",
            },
            Func::ForNode => Function {
                name: "for_node",
                takes: "a command line and a node",
                argument: Some(Type::Text),
                result: Type::Text,
                doc: "`for_node(line, node)`: the command of a parameter, with the node in the place of \
                      `${node}` or as its last word",
            },
        }
    }
}

/// Returns the names of the functions.
pub(crate) fn function_names() -> impl Iterator<Item = &'static str> + Clone {
    Func::ALL.into_iter().map(|func| func.entry().name)
}

fn list_of_records(fields: &[(&str, Type)]) -> Type {
    let fields = fields.iter().map(|(name, ty)| (name.to_string(), ty.clone()));
    Type::List(Box::new(Type::Record(fields.collect())))
}
