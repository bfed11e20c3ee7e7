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
    pub(crate) const ALL: [Func; 18] = [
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
        Func::Join,
    ];

    /// Returns the function with this name.
    pub(crate) fn named(name: &str) -> Option<Func> {
        Func::ALL.into_iter().find(|known| known.entry().name == name)
    }

    /// Returns the signature and the description.
    #[expect(clippy::too_many_lines, reason = "one arm for each function")]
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
                doc: "`count(set)`: the number of items in a set or list",
            },

            Func::Minor => Function {
                name: "minor",
                takes: "one version",
                argument: Some(Type::Version),
                result: Type::Minor,
                doc: "`minor(version)`: the minor version, such as `v1.37`",
            },
            Func::Label => Function {
                name: "label",
                takes: "a quoted label key, and optionally `default=`",
                argument: Some(Type::Text),
                result: Type::Text,
                doc: "`label(\"key\")`: a label's value on the current node of a `where` or `each`; \
                `default=\"VALUE\"` replaces a missing or empty one",
            },
            Func::Bare => Function {
                name: "bare",
                takes: "one version",
                argument: Some(Type::Version),
                result: Type::Text,
                doc: "`bare(version)`: the version as a string without the `v`, for apt and dnf",
            },
            Func::FirstPatch => Function {
                name: "first_patch",
                takes: "one minor version",
                argument: Some(Type::Minor),
                result: Type::Version,
                doc: "`first_patch(minor)`: the first release of a minor version, such as `v1.37.0`",
            },

            Func::Nodes => Function {
                name: "nodes",
                takes: "quoted node names",
                argument: Some(Type::Text),
                result: Type::Nodes,
                doc: "`nodes(\"cp2\", \"cp3\")`: the nodes with these names",
            },
            Func::Pools => Function {
                name: "pools",
                takes: "one set of nodes",
                argument: Some(Type::Nodes),
                result: list_of_records(&[("name", Type::Text), ("nodes", Type::Nodes)]),
                doc: "`pools(nodes)`: the nodes grouped by pool; each has `name` and `nodes`",
            },
            Func::Zones => Function {
                name: "zones",
                takes: "one set of nodes",
                argument: Some(Type::Nodes),
                result: list_of_records(&[("name", Type::Text), ("nodes", Type::Nodes)]),
                doc: "`zones(nodes)`: the nodes grouped by zone; each has `name` and `nodes`",
            },
            Func::Groups => Function {
                name: "groups",
                takes: "a set of nodes and a fact",
                argument: Some(Type::Nodes),
                result: list_of_records(&[("name", Type::Text), ("nodes", Type::Nodes)]),
                doc: "`groups(nodes, label(\"rack\"))`: the nodes grouped by a label or fact; each \
                group has `name` and `nodes`",
            },

            Func::Hops => Function {
                name: "hops",
                takes: "the target version",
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
                takes: "a quoted variable name",
                argument: Some(Type::Text),
                result: Type::Secret,
                doc: "`env(\"NAME\")`: a secret read from an environment variable",
            },
            Func::File => Function {
                name: "file",
                takes: "a quoted file path",
                argument: Some(Type::Path),
                result: Type::Secret,
                doc: "`file(\"PATH\")`: a secret read from a local file",
            },
            Func::Command => Function {
                name: "command",
                takes: "a quoted command",
                argument: Some(Type::Text),
                result: Type::Secret,
                doc: "`command(\"LINE\")`: a secret read from a local command's output",
            },

            Func::Contains => Function {
                name: "contains",
                takes: "a string and a substring",
                argument: Some(Type::Text),
                result: Type::Bool,
                doc: "`contains(os, \"24.04\")`: whether a string contains a substring",
            },
            Func::Join => Function {
                name: "join",
                takes: "a list or set, and a separator",
                argument: None,
                result: Type::Text,
                doc: "`join(list, \",\")`: the items of a list or set as one string",
            },
            Func::ForNode => Function {
                name: "for_node",
                takes: "a command line and a node",
                argument: Some(Type::Text),
                result: Type::Text,
                doc: "`for_node(line, node)`: the command with `${node}` replaced by the node name, or \
                with the name appended",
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
