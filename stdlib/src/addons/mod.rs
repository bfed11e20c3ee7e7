//! Add-ons: manifests and Helm charts. The verbs are declared in `addon.kup`.

use runtime::action::{Verb, verb};

use crate::checks::{api_check, dry_run};

mod apply_manifest;
pub(crate) mod ensure_field;
mod field_diff;
mod helm;
mod helm_upgrade;
mod manifest;
mod ownership;
pub(crate) mod wait_rollout;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        api_check("check manifest", |cx| Box::pin(dry_run(&apply_manifest::ApplyManifest, cx))),
        api_check("check release", |cx| Box::pin(dry_run(&helm_upgrade::HelmUpgrade, cx))),
        verb("apply manifest", apply_manifest::ApplyManifest),
        verb("helm upgrade", helm_upgrade::HelmUpgrade),
        verb("wait rollout", wait_rollout::WaitRollout::One),
        verb("wait manifest", wait_rollout::WaitRollout::Manifest),
        verb("wait release", wait_rollout::WaitRollout::Release),
    ]
}
