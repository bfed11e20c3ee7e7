//! Detects an Ansible inventory that was given in place of a hosts file.

/// Returns whether a text is an Ansible inventory.
pub(super) fn is_inventory(text: &str) -> bool {
    const WORDS: [&str; 6] = ["ansible_", ":children]", ":vars]", "hosts:", "children:", "\"hosts\":"];
    const GROUPS: [&str; 6] = ["[all]", "[etcd]", "[kube", "[master", "[worker", "[control"];
    let has_sign = |line: &str| {
        WORDS.iter().any(|word| line.contains(word)) || GROUPS.iter().any(|group| line.starts_with(group))
    };
    let lines = || text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let is_toml = lines().any(|line| line.starts_with("[["))
        || text.parse::<toml::Table>().is_ok_and(|file| file.contains_key("host"));
    !is_toml && lines().any(has_sign)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inventory_leads_to_the_command_that_converts_it() {
        for text in [
            "w1 ansible_host=10.0.0.1\n",
            "[kube_node]\nw1\n",
            "[a]\nw1\n[b:children]\na\n",
            "a:\n  hosts:\n    w[1:2].example:\n",
            r#"{"a": {"hosts": ["w1"]}}"#,
        ] {
            assert!(crate::hosts::parse(text).unwrap_err().to_string().contains("`kup hosts "), "{text}");
        }
    }

    #[test]
    fn ignores_a_hosts_file() {
        for text in [
            "",
            "[[host]]\nname = \"a\"\nlabels = { ansible_group = \"a\" }\n",
            "[host]\nname = \"a\" # was ansible_host\n",
            "host = [{ name = \"a\", ssh = \"ansible_user@a\" }]",
            "a b c",
            "x: 1\n",
        ] {
            assert!(!is_inventory(text), "{text}");
        }
    }
}
