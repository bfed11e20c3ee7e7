//! Checks the `target` of `fleet.toml`, and the fields that belong to it.

use stdlib::release::patches::DEFAULT_AGE;
use toml::Spanned;

use super::{FleetFile, FleetFileError, mistake};
use crate::fleet::target::{FleetTarget, Open};

/// With a `target`, a key also has the version, such as `-v1-36-12`. This much is left for the two names.
const MAX_NAMES_WITH_TARGET: usize = 52;

impl FleetFile {
    /// Returns the target of the fleet with this name, if the file has one.
    pub(super) fn target(&self, fleet: &str) -> Result<Option<FleetTarget>, FleetFileError> {
        let Some(wanted) = &self.target else {
            let hint = "add `target = \"v1.36\"` above the waves, instead of `set.target`";
            let needs = |(field, at)| mistake(at, format!("{field} needs a `target`"), hint);
            return self.fields_of_target().next().map_or(Ok(None), needs);
        };
        if self.jobs.is_some() {
            let hint = "remove `jobs`, and run `kup fleet apply` from a CronJob; see `kup doc fleets`";
            let message = "a fleet with a `target` cannot have `jobs`".to_string();
            return mistake(wanted.span().start, message, hint);
        }
        if let Some(name) =
            self.set.keys().find(|name| ["target", "window"].contains(&name.get_ref().as_str()))
        {
            let hint = format!("replace it with `{name}`, without `set.`, above the waves");
            let message = format!("a fleet with a `target` cannot have `set.{name}`");
            return mistake(name.span().start, message, hint);
        }
        let mut clusters = self.wave.iter().flat_map(|wave| &wave.clusters);
        if let Some(name) = clusters.find(|name| fleet.len() + name.get_ref().len() > MAX_NAMES_WITH_TARGET) {
            let hint = format!(
                "with a `target`, the two names are limited to {MAX_NAMES_WITH_TARGET} characters in total"
            );
            return mistake(name.span().start, format!("`{name}` is too long for the fleet `{fleet}`"), hint);
        }
        Ok(Some(FleetTarget {
            wanted: wanted.get_ref().clone(),
            age: self.age.as_ref().map_or(DEFAULT_AGE, |age| age.get_ref().0),
            bad: self.bad.iter().flat_map(Spanned::get_ref).map(|version| version.0.clone()).collect(),
            releases: self.releases.clone().map(Spanned::into_inner),
        }))
    }

    /// Returns the fields that have no meaning without a `target`, with their positions.
    fn fields_of_target(&self) -> impl Iterator<Item = (&'static str, usize)> {
        fn at<T>(name: &'static str, field: Option<&Spanned<T>>) -> Option<(&'static str, usize)> {
            Some((name, field?.span().start))
        }
        let waves = || self.wave.iter();
        let versions =
            waves().flat_map(|wave| &wave.open).find(|open| matches!(open.get_ref(), Open::UpTo(_)));
        let with_window = self.cluster.iter().find(|(_, access)| access.window.is_some());
        let fields = [
            at("`age`", self.age.as_ref()),
            at("`bad`", self.bad.as_ref()),
            at("`releases`", self.releases.as_ref()),
            at("`window`", self.window.iter().chain(waves().flat_map(|wave| &wave.window)).next()),
            at("`window`", with_window.map(|(name, _)| name)),
            at("`open` with a version", versions),
        ];
        fields.into_iter().flatten()
    }
}
