//! The arguments of a simulated tool, split into options and other words.

/// The parsed arguments. The methods take all spellings of one option, such as `["-y", "--yes"]`.
#[derive(Clone, Default)]
pub(crate) struct ToolArgs<'a> {
    /// The arguments that are neither an option nor the value of one.
    pub(crate) words: Vec<&'a str>,
    /// The options with their values, in order.
    pub(crate) options: Vec<(&'a str, Option<&'a str>)>,
}

impl<'a> ToolArgs<'a> {
    /// Parses arguments. Each option can have a value after `=`. Those in `with_value` otherwise take the next argument.
    pub(crate) fn parse(args: &[&'a str], with_value: &[&str]) -> ToolArgs<'a> {
        let mut parsed = ToolArgs::default();
        let mut args = args.iter().copied();
        while let Some(arg) = args.next() {
            match arg.split_once('=') {
                _ if !arg.starts_with('-') => parsed.words.push(arg),
                Some((name, value)) => parsed.options.push((name, Some(value))),
                None if with_value.contains(&arg) => parsed.options.push((arg, args.next())),
                None => parsed.options.push((arg, None)),
            }
        }
        parsed
    }

    /// Returns whether a flag without a value is present.
    pub(crate) fn has(&self, names: &[&str]) -> bool {
        self.options.iter().any(|(name, value)| names.contains(name) && value.is_none())
    }

    /// Returns all values of an option.
    pub(crate) fn values(&self, names: &[&str]) -> impl Iterator<Item = &'a str> {
        self.options.iter().filter(|(name, _)| names.contains(name)).filter_map(|(_, value)| *value)
    }

    /// Returns the last value of an option.
    pub(crate) fn value(&self, names: &[&str]) -> Option<&'a str> {
        self.values(names).last()
    }

    /// Returns the items of an option whose values are lists with commas.
    pub(crate) fn list(&self, names: &[&str]) -> Vec<&'a str> {
        self.values(names).flat_map(|list| list.split(',')).collect()
    }

    /// Returns the last value of a key in an option such as `-o KEY=VALUE`.
    pub(crate) fn setting(&self, names: &[&str], key: &str) -> Option<&'a str> {
        self.values(names).filter_map(|pair| pair.strip_prefix(key)?.strip_prefix('=')).last()
    }
}

/// Returns the argument after an option: `x` for `-o` in `-o x`.
pub(crate) fn option<'a>(args: &[&'a str], name: &str) -> Option<&'a str> {
    let at = args.iter().position(|arg| *arg == name)?;
    args.get(at + 1).copied()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn options_are_read_in_all_spellings() {
        let line = "upgrade --name c -g rg --yes w1 --format=json -o A=1 -o B=2,3 --async";
        let args = ToolArgs::parse(&line.split(' ').collect::<Vec<_>>(), &["--name", "-g", "-o"]);
        assert_eq!(args.words, ["upgrade", "w1"]);
        let values = ["--name", "-g", "--format", "--yes"].map(|name| args.value(&[name]));
        assert_eq!(values, [Some("c"), Some("rg"), Some("json"), None]);
        assert!(args.has(&["-y", "--yes"]) && args.has(&["--async"]) && !args.has(&["--force"]));
        assert_eq!((args.setting(&["-o"], "A"), args.list(&["-o"])), (Some("1"), vec!["A=1", "B=2", "3"]));
    }
}
