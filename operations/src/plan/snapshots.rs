//! Warns of snapshots in a Git work tree. `actions/checkout` and the GitLab runner clean it before each job, also of ignored
//! files.

use std::collections::BTreeSet;
use std::path::Path;

use engine::claim::Name;

use super::planning::Planned;
use crate::files::paths::normalized;

/// Returns a warning if a plan saves a snapshot in a work tree. A simulation writes no file.
pub fn warning(planned: &Planned) -> Option<String> {
    if planned.cluster.simulated {
        return None;
    }

    let saves =
        planned.plan.steps.iter().filter(|step| step.work.is_wanted() && Name::Snapshot.is_in(&step.ensures));
    let folders: BTreeSet<&str> = saves.filter_map(|step| step.args.get("into")?.as_text()).collect();
    folders
        .into_iter()
        .find_map(|folder| in_work_tree(&engine::local_path(&planned.session.playbook_dir, folder).ok()?))
}

/// Returns a warning if a folder for snapshots is in a work tree. The folder need not exist.
pub fn in_work_tree(folder: &Path) -> Option<String> {
    let folder = normalized(folder);
    // A link can lead out of the work tree.
    let existing = folder.ancestors().find_map(|path| path.canonicalize().ok())?;
    existing.ancestors().any(|path| path.join(".git").exists()).then(|| {
        format!(
            "`{}` is in a Git work tree, where `git clean` or the next CI job deletes the snapshots, and a commit \
             publishes all Secrets; name a folder outside of it, such as /var/lib/kup/snapshots",
            folder.display()
        )
    })
}
