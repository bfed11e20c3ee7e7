//! The codes of diagnostics. `build.rs` writes one constant for each page in `dsl/pages/`, so a code without a
//! page does not compile.
//!
//! K01 is syntax, K02 names, K03 types, K04 structure, K05 tests, K06 plans, K07 scripts and hooks, K08 laws,
//! K09 settings and attachments, and K10 lints.

include!(concat!(env!("OUT_DIR"), "/codes.rs"));
