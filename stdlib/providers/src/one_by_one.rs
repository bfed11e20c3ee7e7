//! Upgrades several parts of a cluster in one step, one after another. Only the provider knows their names, so a playbook cannot
//! have a step for each.

use std::sync::Arc;

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};
use serde::{Deserialize, Serialize};
use stdlib::handle;
use stdlib::verb::{Result, done, needs_with};

use crate::managed::{self, ManagedPart, PartVersions, UpgradePart};

/// The parts that such a step upgrades.
#[async_trait]
pub(crate) trait PartList: Send + Sync {
    /// The upgrade of one part.
    type One: ManagedPart;
    /// The argument with the name of one part.
    const ARGUMENT: &'static str;

    /// Returns the upgrade of one part.
    fn one(&self) -> Self::One;

    /// Returns the parts that still need an upgrade.
    async fn left(&self, cx: &Context) -> Result<Vec<(String, PartVersions)>>;

    /// Says that no part needs an upgrade.
    fn none_left(&self) -> String;
}

/// The action for such parts.
pub(crate) struct OneByOne<S>(pub(crate) S);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The part that is being upgraded.
    #[serde(rename = "group")]
    part: String,
    upgrade: managed::UpgradeHandle,
}

impl<S: PartList> OneByOne<S> {
    /// Returns the context of the step for a single part.
    fn of(cx: &Context, part: &str) -> Context {
        let mut args = (*cx.args).clone();
        args.insert(S::ARGUMENT.to_string(), Value::Text(part.to_string()));
        Context { args: Arc::new(args), key: format!("{}/{part}", cx.key), ..cx.clone() }
    }
}

/// Adds the name of the part to the handle and the reason.
fn named(name: &str, progress: Progress) -> Result<Progress> {
    let Progress::Pending { handle, reason, again } = progress else { return Ok(progress) };

    let handle = handle::write(&Handle { part: name.to_string(), upgrade: handle::read(&handle)? });
    let reason = reason.map(|at, part| if at == 0 { format!("{name}: {part}") } else { part.into() });
    Ok(Progress::Pending { handle, reason, again })
}

#[async_trait]
impl<S: PartList> Action for OneByOne<S> {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let left = self.0.left(cx).await?;
        if left.is_empty() {
            return Ok(done(self.0.none_left()));
        }

        let now: Vec<String> = left.iter().map(|(name, seen)| format!("{name} {}", seen.shown())).collect();
        let mut wanted: Vec<&str> = left.iter().map(|(_, seen)| seen.wanted.as_str()).collect();
        if wanted.iter().all(|version| *version == wanted[0]) {
            wanted.truncate(1);
        }
        let before = left.iter().map(|(name, seen)| (name.clone(), Value::Text(seen.now.clone())));
        Ok(needs_with(now.join(", "), wanted.join(", "), Value::Record(before.collect())))
    }

    /// Starts the upgrade of the next part.
    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let Some((part, _)) = self.0.left(cx).await?.into_iter().next() else {
            return Ok(Progress::Done(Value::None));
        };
        let started = UpgradePart(self.0.one()).start(&Self::of(cx, &part), &Value::None).await?;
        named(&part, started)
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let Handle { part, upgrade } = handle::read(handle)?;
        match UpgradePart(self.0.one()).poll(&Self::of(cx, &part), &handle::write(&upgrade)).await? {
            Progress::Done(_) => self.start(cx, &Value::None).await,
            pending => named(&part, pending),
        }
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let Value::Record(versions) = before else { return Ok(()) };
        for (part, old) in versions.iter().rev() {
            UpgradePart(self.0.one()).undo(&Self::of(cx, part), old).await?;
        }
        Ok(())
    }
}
