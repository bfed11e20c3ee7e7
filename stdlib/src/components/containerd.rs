//! Compares the settings that releases of containerd print. The tables of a setting differ between the versions of the format, and
//! some settings have a new name. So a setting counts as the same if it has the same name and value, or the same text.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::document::leaves;

/// The settings with a value, by their paths.
#[derive(Default)]
pub(crate) struct ContainerdSettings(BTreeMap<String, String>);

impl ContainerdSettings {
    pub(crate) fn of(document: &Json) -> ContainerdSettings {
        let mut all = leaves(document);
        // These only describe the file.
        all.retain(|path, _| !matches!(path.as_str(), "version" | "imports"));
        ContainerdSettings(all)
    }

    /// Reads TOML. Other text has no settings.
    pub(crate) fn parse(text: &str) -> ContainerdSettings {
        ContainerdSettings::of(&toml::from_str(text).unwrap_or_default())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the last part of a path.
    pub(crate) fn name(path: &str) -> &str {
        path.rsplit('.').next().unwrap_or(path)
    }

    /// Returns the path and the value of each setting that is not off.
    pub(crate) fn active(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(path, value)| (path.as_str(), value.as_str()))
            .filter(|(_, value)| *value != "false")
    }

    /// Returns whether a setting of another release is among these.
    pub(crate) fn has(&self, path: &str, value: &str) -> bool {
        let is_text = value.contains(['/', ':', '.']);
        self.0.iter().any(|(other, known)| {
            if is_text {
                known.contains(value)
            } else {
                known == value && ContainerdSettings::name(other) == ContainerdSettings::name(path)
            }
        })
    }

    /// Returns the paths of the user's settings that a new release does not use: it warns of them, or it does not print them.
    pub(crate) fn ignored_by(
        &self,
        new: &ContainerdSettings,
        defaults: &ContainerdSettings,
        warnings: &str,
    ) -> Vec<&str> {
        let unknown = unknown_keys(warnings);
        let mut paths = Vec::new();
        for (path, value) in self.active() {
            let is_named = unknown.iter().any(|key| format!(".{path}.").contains(key));
            let is_own = !defaults.is_empty() && !defaults.has(path, value);
            if (is_named || is_own) && !new.has(path, value) {
                paths.push(path);
            }
        }
        paths
    }

    /// Returns the switches that have the other value in a new release, as `NAME=VALUE`.
    pub(crate) fn switched_in(&self, new: &ContainerdSettings) -> Vec<String> {
        let mut all = Vec::new();
        for (path, value) in &self.0 {
            let other = if value == "true" { "false" } else { "true" };
            if matches!(value.as_str(), "true" | "false") && new.has(path, other) && !new.has(path, value) {
                // A single word, such as `disable`, means nothing without its plugin.
                let words = if ContainerdSettings::name(path).contains('_') { 1 } else { 2 };
                let start = path.rmatch_indices('.').nth(words - 1).map_or(0, |(at, _)| at + 1);
                all.push(format!("{}={other}", &path[start..]));
            }
        }
        all.sort();
        all.dedup();
        all
    }

    /// Returns the image of the sandboxes.
    pub(crate) fn sandbox(&self) -> Option<&str> {
        let is_sandbox =
            |path: &str| path.ends_with(".pinned_images.sandbox") || path.ends_with(".sandbox_image");
        self.active()
            .filter(|(path, _)| is_sandbox(path))
            .min_by_key(|(path, _)| path.ends_with(".sandbox_image"))
            .map(|(_, image)| image)
    }
}

/// Returns the keys in warnings such as `msg="Ignoring unknown key in TOML" key="registry configs HOST tls"`. Each has the form of a
/// path, with a dot at both ends.
fn unknown_keys(warnings: &str) -> Vec<String> {
    let mut keys = Vec::new();
    for line in warnings.lines().filter(|line| line.contains("unknown key")) {
        let Some((_, rest)) = line.split_once(" key=") else { continue };
        let key = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split('"').next(),
            None => rest.split(' ').next(),
        };
        keys.push(format!(".{}.", key.unwrap_or_default().replace(' ', ".")));
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: &str = "version = 2\n[plugins.cri]\nsandbox_image = 'k8s.example/pause:3.8'\nenable_cdi = false\nshim = 'old'\n";
    const NEW: &str = "version = 3\n[plugins.images]\npinned_images = { sandbox = 'hub.example/pause:3.9' }\nenable_cdi = true\n";

    #[test]
    fn only_a_value_of_the_user_counts_as_ignored() {
        let own = DEFAULTS.replace("k8s.example/pause:3.8", "hub.example/pause:3.9")
            + "disable_cgroup = false\nno_pivot = true\n[plugins.cri.configs.'harbor.example'.tls]\nca_file = '/ca.crt'\n";
        let (old, new) = (ContainerdSettings::parse(&own), ContainerdSettings::parse(NEW));
        let warnings = "msg=\"Ignoring unknown key in TOML\" key=disable_cgroup plugin=a\n\
                        msg=\"Ignoring unknown key in TOML\" key=\"configs harbor.example tls\" plugin=a\n";
        let ca = "plugins.cri.configs.harbor.example.tls.ca_file";

        assert_eq!(
            old.ignored_by(&new, &ContainerdSettings::parse(DEFAULTS), ""),
            [ca, "plugins.cri.no_pivot"]
        );
        assert_eq!(old.ignored_by(&new, &ContainerdSettings::default(), warnings), [ca]);
        assert_eq!(old.switched_in(&new), ["enable_cdi=true"]);
        assert_eq!(old.sandbox(), new.sandbox());
    }
}
