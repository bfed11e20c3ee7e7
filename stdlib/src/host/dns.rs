//! Builds the DNS queries that scripts send from a host. <https://www.rfc-editor.org/rfc/rfc1035#section-4>
//!
//! kup does not use `hickory-proto` for this one question. Even without its default features, version 0.26 adds 25 crates
//! to the build, most of them for URLs and international names.

/// The ID in the header of each query and its response.
pub(crate) const ID: [u8; 2] = *b"ku";

// Record types.
pub(crate) const A: u8 = 1;
pub(crate) const PTR: u8 = 12;
pub(crate) const AAAA: u8 = 28;

/// Returns a query with one question, and with recursion desired.
pub(crate) fn query(name: &str, record_type: u8) -> Vec<u8> {
    let mut bytes = [&ID[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
    for label in name.split_terminator('.') {
        bytes.push(u8::try_from(label.len()).unwrap_or(63));
        bytes.extend(label.as_bytes());
    }
    bytes.extend([0, 0, record_type, 0, 1]);
    bytes
}

/// Formats a query as an argument of `printf`.
pub(crate) fn escaped(query: &[u8]) -> String {
    query.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}
