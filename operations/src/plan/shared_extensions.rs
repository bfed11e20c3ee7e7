//! The extensions in a values file. The file serves all playbooks, so its extensions must not stop one that has no use for them, such
//! as a backup.

use std::path::{Path, PathBuf};

use dsl::CheckedProgram;
use dsl::program::{Effect, Program, VerbKind};

use super::values_connection;
use crate::files::loader;
use crate::library::shipped;
use crate::options::RunOptions;
use crate::options::run::is_same_extension;
use crate::playbook::compile;
use crate::{Context, Notice, Result};

pub(super) struct SharedExtensions(Vec<PathBuf>);

impl SharedExtensions {
    pub(super) fn of(args: &RunOptions) -> SharedExtensions {
        // The argument parser has reported an invalid list.
        let listed = args.values.as_deref().and_then(|file| values_connection::extensions(file).ok());
        SharedExtensions(listed.unwrap_or_default())
    }

    /// Checks a playbook with all extensions. One that takes no node out of service runs without the shared ones if they only
    /// fit an upgrade, for example because they name its stages.
    pub(super) fn compile(&self, cx: &Context, file: &Path, args: &RunOptions) -> Result<CheckedProgram> {
        let mut checked = compile::read(file, &args.path, &args.with)?;
        if let Some(program) = &mut checked.program {
            for attachment in &mut program.attachments {
                let source = checked.sources.path(attachment.span.file);
                attachment.is_optional = self.contains(Path::new(source));
            }
        }
        if checked.program.is_some() || self.0.is_empty() {
            return Ok(checked);
        }

        let others = Vec::from_iter(args.with.iter().filter(|path| !self.contains(path)).cloned());
        let alone = compile::read(file, &args.path, &others)?;
        let fit_upgrade =
            compile::read(Path::new("std/kubeadm-minor"), &args.path, &self.0)?.program.is_some();
        if !fit_upgrade || alone.program.as_ref().is_none_or(disrupts) {
            return Ok(checked);
        }
        cx.report(Notice::ExtensionsExcluded(&self.0));
        Ok(alone)
    }

    /// Returns whether one of them, or a built-in extension, declares a setting.
    pub(super) fn declare(&self, name: &str) -> bool {
        let own = self.0.iter().filter_map(|path| loader::read(path, "extension").ok());
        let mut texts = own.chain(shipped::extensions().map(|extension| extension.text.to_string()));
        texts.any(|text| format!("\n{text}").contains(&format!("\nparam {name}:")))
    }

    fn contains(&self, extension: &Path) -> bool {
        self.0.iter().any(|own| is_same_extension(own, extension))
    }
}

/// A user's command or a provider may also take a node out of service.
fn disrupts(program: &Program) -> bool {
    program.called().any(|task| {
        let header = &task.header;
        header.effect == Effect::DisruptsNode
            || matches!(header.kind, VerbKind::Drain | VerbKind::Command)
            || (header.effect == Effect::ChangesCluster && !header.ensures.is_empty())
    })
}
