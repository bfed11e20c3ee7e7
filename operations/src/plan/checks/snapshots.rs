//! Warns of snapshots in the Git work tree of a CI job. `actions/checkout` and the GitLab runner clean it before each job,
//! also of ignored files.

use std::collections::BTreeSet;
use std::path::Path;

use engine::claim::ClaimName;
use stdlib::args::snapshot_directory;

use crate::files::paths::normalized;
use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;

/// Returns a warning if a plan saves a snapshot in a work tree. A simulation writes no file.
pub(super) fn warning(review: &PlanReview) -> Vec<PlanIssue> {
    if review.cluster.simulated {
        return Vec::new();
    }

    let saves = review
        .plan
        .steps
        .iter()
        .filter(|step| step.work.is_wanted() && ClaimName::Snapshot.is_in(&step.ensures));
    let folders: BTreeSet<String> = saves.filter_map(snapshot_directory).collect();
    folders
        .into_iter()
        .filter_map(|folder| in_work_tree(&engine::local_path(&review.session.playbook_dir, &folder).ok()?))
        .collect()
}

/// Returns a warning if a folder for snapshots is in a work tree. The folder need not exist.
pub fn in_work_tree(folder: &Path) -> Option<PlanIssue> {
    // GitHub, GitLab, Jenkins and most others set this variable.
    std::env::var_os("CI")?;
    let folder = normalized(folder);
    // A link can lead out of the work tree.
    let existing = folder.ancestors().find_map(|path| path.canonicalize().ok())?;
    if !existing.ancestors().any(|path| path.join(".git").exists()) {
        return None;
    }

    let text = format!(
        "`{}` is in a Git work tree, where the next CI job can delete the snapshots",
        folder.display()
    );
    let fix = "use a directory outside it, such as /var/lib/kup/snapshots";
    Some(PlanIssue::new(Topic::Other, "snapshots", text).with_fix(fix))
}
