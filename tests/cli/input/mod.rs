//! Arguments, parameters and files, as people write them.

mod input_files;
mod invalid_arguments;
mod misplaced_node;
mod parameters;
mod portable_request;
mod record_parameters;
mod saved_files;
mod settings;
mod shared_settings;
mod spellings;
mod target;
