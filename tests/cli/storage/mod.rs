//! The files of runs, also if they are damaged or the disk is full.

mod disk_errors;
mod journal;
mod stored_runs;
