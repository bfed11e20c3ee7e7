//! `kup capture`: writes a copy of a cluster as a shape file, which `--sim` simulates.

use operations::rehearsal::capture::{ClusterCopy, hide_names};
use operations::rehearsal::cluster_copy::{copy_cluster, no_kubeconfig, shape_file};
use operations::{Exit, Result, printable};

use crate::cli::Cli;

/// Prints the shape file of a cluster to stdout, and its differences from the cluster to stderr.
/// `sim` selects a simulated cluster.
pub(crate) fn capture(cli: &Cli, sim: Option<&str>, anonymous: bool) -> Result<Exit> {
    let (_, mut copied) = copy_cluster(&cli.context, sim)?.map_err(|missing| no_kubeconfig(&missing))?;
    if anonymous {
        hide_names(&mut copied.shape);
    }
    cli.console.text(&shape_file(&copied)?);
    print_differences(cli, &copied);
    Ok(Exit::Done)
}

/// Prints how the copy differs from the cluster.
pub(super) fn print_differences(cli: &Cli, copied: &ClusterCopy) {
    for difference in copied.differences.sentences() {
        cli.console.note(&printable(&difference));
    }
}
