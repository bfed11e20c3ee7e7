//! Reads a journal. It tolerates only the damage that a crash can cause. All other damage is reported with
//! its position.

use engine::event::Event;
use engine::keys::PlanKeys;
use engine::plan::Plan;
use serde_json::value::RawValue;

use super::JournalError;
use super::format::{EVENT_VERSION, JournalHeader, JournalRecord, digest, unseal};
use crate::migration;

/// The content of a journal.
#[derive(Clone, Debug, PartialEq)]
pub struct JournalRecords {
    /// The header, which identifies the run.
    pub header: JournalHeader,
    /// The events, each with its time in milliseconds since the start of the run.
    pub events: Vec<(u64, Event)>,
    /// The clock time of each event, in milliseconds since the Unix epoch.
    pub times: Vec<u64>,
    /// An incomplete record at the end, which was being written when kup was killed. It is ignored.
    pub incomplete: Option<IncompleteRecord>,
    /// The chain hash of the last valid record.
    pub(super) chain: String,
    /// The position in the file where the valid part ends.
    pub(super) end: u64,
}

/// An incomplete record at the end of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncompleteRecord {
    /// The position in the file where the record starts.
    pub offset: u64,
    /// The length of the record, in bytes.
    pub bytes: u64,
}

impl JournalRecords {
    /// Returns the hash of the last record. It covers all records before it.
    pub fn chain(&self) -> &str {
        &self.chain
    }

    /// Returns the clock time of an event.
    pub fn time(&self, index: usize) -> Option<u64> {
        self.times.get(index).copied()
    }

    /// Returns the clock time from which the `at` of the last event counts.
    pub fn clock(&self) -> Option<u64> {
        let last = self.times.last().zip(self.events.last());
        last.map(|(time, (at, _))| time.saturating_sub(*at)).or(self.header.clock)
    }

    /// Parses a journal, which must belong to the plan with this digest.
    pub fn read(bytes: &[u8], plan: &Plan, plan_digest: &str) -> Result<JournalRecords, JournalError> {
        let (header, mut offset) = read_header(bytes, plan_digest)?;
        let keys = PlanKeys::new(plan);
        let mut events = Vec::new();
        let mut chain = header.chain();
        let mut clock = header.clock;
        let mut times = Vec::new();
        while offset < bytes.len() {
            let rest = &bytes[offset..];
            let length = rest.iter().position(|b| *b == b'\n');
            let line = length.map(|n| &rest[..n]).ok_or("the line is incomplete");
            let (body, hash) = match line.and_then(|line| verify(line, &chain)) {
                Ok(good) => good,
                // A crash can only damage the last write. If another record follows, the data was changed
                // after it had been safely on disk.
                Err(reason) if holds_later_record(rest) => {
                    return Err(damaged(offset, format!("{reason}, and more records follow")));
                }
                Err(_) => break,
            };

            // The hash is right, so the line was written to its end, and a crash cannot be the reason for an error.
            let unreadable = |error| damaged(offset, format!("cannot parse the line: {error}"));
            let record: JournalRecord<&RawValue> = serde_json::from_str(&body).map_err(unreadable)?;
            if record.v > EVENT_VERSION {
                return Err(JournalError::Version(record.v.into()));
            }
            let event = keys.in_journal(|| read_event(&record, plan, &events)).map_err(unreadable)?;
            let expected = events.len() as u64 + 1;
            if record.seq != expected {
                return Err(damaged(offset, format!("found record {} instead of {expected}", record.seq)));
            }

            clock = clock.map(|before| record.clock.unwrap_or(before));
            if let Some(clock) = clock {
                times.push(clock.saturating_add(record.at));
            }
            events.push((record.at, event));
            chain = hash;
            offset += length.map_or(rest.len(), |n| n + 1);
        }

        // The remaining bytes are the write that a crash has interrupted.
        let end = offset as u64;
        let bytes = (bytes.len() - offset) as u64;
        let incomplete = if bytes > 0 { Some(IncompleteRecord { offset: end, bytes }) } else { None };
        Ok(JournalRecords { header, events, times, incomplete, chain, end })
    }
}

fn read_event(
    record: &JournalRecord<&RawValue>,
    plan: &Plan,
    earlier: &[(u64, Event)],
) -> serde_json::Result<Event> {
    if record.v == EVENT_VERSION {
        return serde_json::from_str(record.event.get());
    }
    let mut event = serde_json::from_str(record.event.get())?;
    migration::convert_event(&mut event, plan, earlier);
    // `from_value` would compile a second parser for all events.
    serde_json::from_str(&event.to_string())
}

/// Parses the first line. Also returns the offset of the first record.
fn read_header(bytes: &[u8], plan: &str) -> Result<(JournalHeader, usize), JournalError> {
    if bytes.is_empty() {
        return Err(damaged(0, "the file is empty".to_string()));
    }
    let Some(first) = bytes.iter().position(|b| *b == b'\n') else {
        return Err(damaged(0, "the header is incomplete, so the run never started".to_string()));
    };
    let line =
        std::str::from_utf8(&bytes[..first]).map_err(|_| damaged(0, "the file is not text".to_string()))?;
    let header = JournalHeader::read(line)?;
    if header.plan != plan {
        return Err(JournalError::OtherRun { found: header.plan, wanted: plan.to_string() });
    }
    Ok((header, first + 1))
}

fn damaged(offset: usize, reason: String) -> JournalError {
    JournalError::Damaged { offset: offset as u64, reason }
}

/// Verifies the chain hash of a line. Returns the line without it, and the hash.
fn verify(line: &[u8], previous: &str) -> Result<(String, String), &'static str> {
    let line = std::str::from_utf8(line).map_err(|_| "the line is not text")?;
    let (body, chain) = unseal(line, "chain").ok_or("the line has no checksum")?;
    if digest(previous, &body) != chain {
        return Err("the line does not match its checksum");
    }
    Ok((body, chain.to_string()))
}

/// Returns whether a later record follows in `rest`. It is on a separate line, or directly after the damaged
/// one if the newline between them was lost. Inside a record this text cannot occur, because its quotes would
/// be escaped.
fn holds_later_record(rest: &[u8]) -> bool {
    const START: &[u8] = b"{\"seq\":";
    let starts = rest.windows(START.len()).enumerate().skip(1).filter(|(_, window)| *window == START);
    let mut lines = starts.map(|(at, _)| rest[at..].split(|b| *b == b'\n').next().unwrap_or_default());
    lines.any(looks_like_record)
}

/// Returns whether a line has the form of a record. The chain hash is not verified.
fn looks_like_record(line: &[u8]) -> bool {
    let Some((body, _)) = std::str::from_utf8(line).ok().and_then(|line| unseal(line, "chain")) else {
        return false;
    };
    serde_json::from_str::<serde_json::Value>(&body).is_ok_and(|v| v.get("seq").is_some())
}
