//! The `target` of a fleet: the version that its clusters should have, and the lines of the file that say when they can
//! get it.

use std::time::Duration;

use dsl::maintenance_window::MaintenanceWindow;
use dsl::value::{Minor, Version};
use dsl::written::WantedVersion;
use jiff::Timestamp;
use runtime::real;
use serde::Deserialize;
use stdlib::release::patches::PatchReleases;

use super::file::Fleet;
use super::record::{FleetRecord, RecordLine};
use crate::plan::params::today;
use crate::{Context, Error, Exit, Notice, Result};

/// The version that all clusters should have, and the rules for choosing it.
#[derive(Debug)]
pub struct FleetTarget {
    pub(super) wanted: WantedVersion,
    /// How old a patch must be.
    pub(super) age: Duration,
    /// The releases that the file marks as bad.
    pub(super) bad: Vec<Version>,
    /// An address with files such as `stable-1.36.txt`.
    pub(super) releases: Option<String>,
}

/// The value of `open`: the versions for which a wave can begin.
#[derive(Clone, Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected `true`, `false`, or the newest allowed version, such as `\"v1.36.8\"` or `\"v1.36\"`"
)]
pub(super) enum Open {
    All(bool),
    UpTo(WantedVersion),
}

impl Open {
    /// Returns whether a wave can begin with this version.
    pub(super) fn allows(&self, version: Option<&Version>) -> bool {
        match self {
            Open::All(is_open) => *is_open,
            Open::UpTo(WantedVersion::Minor(newest)) => {
                version.is_some_and(|version| version.minor() <= *newest)
            }
            Open::UpTo(WantedVersion::Patch(newest)) => version.is_some_and(|version| version <= newest),
        }
    }
}

/// The text of a valid maintenance window.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct WindowText(pub(super) String);

impl TryFrom<String> for WindowText {
    type Error = String;

    fn try_from(text: String) -> Result<WindowText, String> {
        MaintenanceWindow::parse(&text).map_err(|error| format!("{}; {}", error.why, error.hint))?;
        Ok(WindowText(text.split_whitespace().collect::<Vec<_>>().join(" ")))
    }
}

impl WindowText {
    /// Returns when the window opens, or `None` if it is open now.
    pub(super) fn opens(&self) -> Option<String> {
        let window = MaintenanceWindow::parse(&self.0).expect("`try_from` has parsed it");
        let state = window.at(Timestamp::now().as_second());
        (!state.open).then(|| window.local_time(state.until))
    }
}

/// A version, and why kup has chosen it.
#[derive(Clone, Debug)]
pub struct ChosenVersion {
    pub(super) version: Version,
    /// A sentence about the version.
    pub reason: String,
}

/// The `target` of a fleet, resolved for today's date.
pub(super) struct ResolvedTarget {
    pub(super) chosen: ChosenVersion,
    pub(super) patches: PatchReleases,
    /// Whether the playbook has the parameter `window`.
    pub(super) takes_window: bool,
    /// The line for the record, if `releases` has named a patch for the first time.
    pub(super) news: Option<RecordLine>,
}

impl FleetTarget {
    /// Chooses the version. Reports if a newer one may exist.
    pub(super) fn today(&self, cx: &Context, fleet: &Fleet) -> Result<ResolvedTarget> {
        // This also selects the tables. Mistakes in the playbook are reported with the plan.
        let program = fleet.compile()?.program;
        let takes_window =
            program.iter().flat_map(|program| &program.params).any(|param| param.name == "window");
        if program.is_some() && !takes_window && fleet.clusters().any(|cluster| cluster.window.is_some()) {
            cx.report(Notice::NoWindowParameter);
        }
        let mut patches = PatchReleases { bad: self.bad.clone(), ..PatchReleases::known() };
        for (version, day) in &FleetRecord::read(cx, fleet)?.published {
            patches.released.entry(version.clone()).or_insert(*day);
        }
        let news = self.learn(cx, &mut patches);
        let chosen = self.choose(cx, &patches).map_err(|why| {
            let hint = "set a different `target`, such as `\"v1.36.8\"`, or use newer data tables; see `kup doc fleets`";
            Error::new(Exit::Blocked, format!("`{}`: `target`: {why}", fleet.file.display())).hint(hint)
        })?;
        Ok(ResolvedTarget { chosen, patches, takes_window, news })
    }

    fn choose(&self, cx: &Context, patches: &PatchReleases) -> Result<ChosenVersion, String> {
        match &self.wanted {
            WantedVersion::Patch(version) => match patches.why_bad(version) {
                Some(why) => Err(format!("{version} {why}")),
                None => Ok(ChosenVersion {
                    version: version.clone(),
                    reason: format!("{version} is the `target`"),
                }),
            },
            WantedVersion::Minor(minor) => {
                let choice = patches.latest_patch(*minor, self.age, today())?;
                choice.warning.iter().for_each(|why| cx.report(Notice::PatchMayBeOld { why }));
                let reason = format!("{} is {}", choice.version, choice.reason);
                Ok(ChosenVersion { version: choice.version, reason })
            }
        }
    }

    /// Adds the patch that `releases` names. That file has no date, so the age of a new patch counts from today.
    fn learn(&self, cx: &Context, patches: &mut PatchReleases) -> Option<RecordLine> {
        let address = self.releases.as_ref()?;
        let WantedVersion::Minor(minor) = &self.wanted else { return None };
        let file = format!("stable-{}.{}.txt", minor.major, minor.minor);
        // The warning does not quote the address, which can contain a password.
        let warn = |why: &String| cx.report(Notice::ReleasesUnreadable { file: &file, why });
        let version =
            stable(&format!("{}/{file}", address.trim_end_matches('/')), *minor).inspect_err(warn).ok()?;
        patches.known_until = patches.known_until.max(today());
        if patches.released.contains_key(&version) {
            return None;
        }
        patches.released.insert(version.clone(), today());
        Some(RecordLine::Published { version, on: today() })
    }
}

/// Reads the newest patch of a minor from an address.
fn stable(url: &str, minor: Minor) -> Result<Version, String> {
    let runtime = super::runtime().map_err(|error| error.message)?;
    let get = |url: &str| runtime.block_on(real::http_client().send("GET", url, &[], ""));
    let mut answer = get(url);
    // A release page can lead to its CDN.
    if (300..400).contains(&answer.status) && answer.location.starts_with("https://") {
        answer = get(&answer.location);
    }
    let is_patch = |version: &Version| version.minor() == minor && !version.is_prerelease();
    match answer.status {
        0 => Err(answer.error),
        200 => answer
            .body
            .trim()
            .parse()
            .ok()
            .filter(is_patch)
            .ok_or(format!("the response is not a {minor} patch version")),
        status => Err(format!("HTTP status {status}")),
    }
}
