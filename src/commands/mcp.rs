//! `kup mcp`: the server for agents, which an agent starts.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use operations::{Error, Exit, Result};

use crate::cli::Cli;
use crate::mcp;
use crate::mcp::tools::{Tools, global_options, option};

/// Answers an agent until it closes stdin. The options choose the cluster for plans.
pub(crate) fn mcp(
    cli: &Cli,
    ssh: Option<&str>,
    hosts: Option<&Path>,
    no_cluster: bool,
    libraries: &[PathBuf],
) -> Result<Exit> {
    if std::io::stdin().is_terminal() {
        return Err(Error::usage("`kup mcp` must be started by an agent, not from a terminal")
            .hint("`kup doc automation` shows how to set up an agent"));
    }
    let kup = std::env::current_exe().map_err(|e| Error::cannot("find the kup binary", &e))?;

    let mut plan = Vec::new();
    if let Some(file) = &cli.context.global.values {
        plan.push(option("--values", file));
    }
    if let Some(file) = hosts {
        plan.push(option("--hosts", file));
    }
    if let Some(destination) = ssh {
        plan.push(OsString::from(format!("--ssh={destination}")));
    }
    if no_cluster {
        plan.push(OsString::from("--no-cluster"));
    }

    let libraries = libraries.iter().map(|folder| option("--path", folder)).collect();
    let tools = Tools { kup, global: global_options(&cli.context.global), libraries, plan };
    mcp::serve(cli.console, &tools).map_err(|e| Error::cannot("read stdin", &e))?;
    Ok(Exit::Done)
}
