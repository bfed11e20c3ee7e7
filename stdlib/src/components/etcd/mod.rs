//! The members of etcd, and the tools with which kup asks them.

pub(crate) mod cluster;
pub(crate) mod member;
