//! Text from outside is never executed, and a playbook needs only the rights that it declares.

mod credential_parameters;
mod injection;
mod masker;
mod permissions;
mod printed_credentials;
mod secrets;
