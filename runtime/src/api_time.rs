//! Converts the times in API objects. k8s-openapi uses an older release of jiff than kup.

use jiff::Timestamp;

/// Returns the same moment in kup's type.
pub fn convert(time: k8s_openapi::jiff::Timestamp) -> Timestamp {
    Timestamp::from_nanosecond(time.as_nanosecond()).expect("both releases have the same range")
}
