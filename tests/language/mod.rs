//! Playbooks and extensions that users write.

mod before_after;
mod data;
mod disks_and_swap;
mod doubtful_results;
mod during;
mod effects;
mod extensions;
mod first_attempts;
mod hooks;
mod http_requests;
mod logged_run;
mod main_playbook;
mod missing_values;
mod modules;
mod order_and_failures;
mod policies;
mod random_extensions;
mod renamed;
mod runbooks;
mod samples;
mod scripts;
mod stage_rollback;
mod step_results;
mod templates;
