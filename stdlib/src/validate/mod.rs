//! Checks after an upgrade. The verbs are declared in `validate.kup`.

use runtime::action::{Verb, verb};

use crate::checks::{api_check, check};

pub mod check_addresses;
mod check_dns;
mod check_events;
mod check_gpus;
mod check_health;
mod check_versions;
mod try_writes;
mod workloads;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        check("check health", |cx| Box::pin(check_health::check(cx))),
        check("check versions", |cx| Box::pin(check_versions::check(cx))),
        api_check("check dns", |cx| Box::pin(check_dns::check(cx))),
        api_check("check gpus", |cx| Box::pin(check_gpus::check(cx))),
        api_check("check events", |cx| Box::pin(check_events::check(cx))),
        verb("check addresses", check_addresses::CheckAddresses),
        verb("try writes", try_writes::TryWrites),
        verb("record workloads", workloads::RecordWorkloads),
        verb("save workloads", workloads::SaveWorkloads),
        verb("wait workloads", workloads::WaitWorkloads),
        api_check("check workloads", |cx| Box::pin(workloads::check(cx))),
    ]
}
