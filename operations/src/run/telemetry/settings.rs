//! The settings for OpenTelemetry, from the variables that its specification defines:
//! <https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/>
//! <https://opentelemetry.io/docs/specs/otel/protocol/exporter/>

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use runtime::address::Address;

/// The settings of a process.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TelemetrySettings {
    /// Where traces go, if they are wanted.
    pub(super) traces: Option<OtlpEndpoint>,
    /// Where metrics go, if they are wanted.
    pub(super) metrics: Option<OtlpEndpoint>,
    /// The attributes that the user gives to the traces and metrics, with the name of the service.
    pub(super) resource: BTreeMap<String, String>,
}

/// The server for one kind of data.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OtlpEndpoint {
    pub(super) url: String,
    pub(super) headers: Vec<(String, String)>,
}

impl OtlpEndpoint {
    /// Returns the host and the port. The rest of the URL can contain a password.
    pub(super) fn server(&self) -> &str {
        Address(&self.url).server()
    }
}

impl TelemetrySettings {
    /// Reads the settings. Returns `None` if the user wants no telemetry, and the reason if kup cannot send it.
    pub(super) fn read(
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Option<TelemetrySettings>, String> {
        // An empty variable counts as not set.
        let get = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        if get("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Ok(None);
        }
        let traces = endpoint(&get, "TRACES", "v1/traces")?;
        let metrics = endpoint(&get, "METRICS", "v1/metrics")?;
        if traces.is_none() && metrics.is_none() {
            return Ok(None);
        }
        let mut resource = BTreeMap::from([("service.name".to_string(), "kup".to_string())]);
        resource.extend(pairs(&get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default()));
        resource.extend(get("OTEL_SERVICE_NAME").map(|name| ("service.name".to_string(), name)));
        Ok(Some(TelemetrySettings { traces, metrics, resource }))
    }
}

/// Returns the server for a signal, `TRACES` or `METRICS`. Its own variables come first.
fn endpoint(
    get: &dyn Fn(&str) -> Option<String>,
    signal: &str,
    path: &str,
) -> Result<Option<OtlpEndpoint>, String> {
    let option = |name: &str| {
        get(&format!("OTEL_EXPORTER_OTLP_{signal}_{name}"))
            .or_else(|| get(&format!("OTEL_EXPORTER_OTLP_{name}")))
    };
    if get(&format!("OTEL_{signal}_EXPORTER")).is_some_and(|exporter| exporter.trim() == "none") {
        return Ok(None);
    }

    let url = if let Some(own) = get(&format!("OTEL_EXPORTER_OTLP_{signal}_ENDPOINT")) {
        own.trim().to_string()
    } else if let Some(common) = get("OTEL_EXPORTER_OTLP_ENDPOINT") {
        format!("{}/{path}", common.trim().trim_end_matches('/'))
    } else {
        return Ok(None);
    };

    if option("PROTOCOL").is_some_and(|protocol| protocol.trim() == "grpc") {
        let why = "kup sends JSON over HTTP, not gRPC; set OTEL_EXPORTER_OTLP_PROTOCOL=http/json and use the \
                   HTTP endpoint, usually on port 4318";
        return Err(why.to_string());
    }
    if !["http://", "https://"].iter().any(|scheme| url.starts_with(scheme)) {
        // The message does not quote the endpoint, because it can contain a password.
        return Err(format!(
            "the endpoint for {} must start with http:// or https://, for example http://collector.example:4318",
            signal.to_lowercase()
        ));
    }

    let mut headers = pairs(&option("HEADERS").unwrap_or_default());
    headers.push(("content-type".to_string(), "application/json".to_string()));
    Ok(Some(OtlpEndpoint { url, headers }))
}

/// Parses `name=value,name=value`, where the values are percent-encoded.
fn pairs(text: &str) -> Vec<(String, String)> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    let decoded = |value| percent_decode_str(value).decode_utf8_lossy().into_owned();
    pairs.map(|(name, value)| (name.trim().to_string(), decoded(value.trim()))).collect()
}

/// The span of another program in which the run happens, as `$TRACEPARENT` has it:
/// <https://www.w3.org/TR/trace-context/#traceparent-header>
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TraceParent {
    pub(super) trace: String,
    pub(super) span: String,
    /// Whether the other program records this trace.
    pub(super) is_sampled: bool,
}

impl TraceParent {
    /// Parses `00-TRACE-SPAN-FLAGS`. Returns `None` if this is invalid; the run then has its own trace.
    pub(super) fn parse(text: &str) -> Option<TraceParent> {
        let parts: Vec<&str> = text.trim().split('-').collect();
        let [version, trace, span, flags, ..] = parts[..] else { return None };
        let is_hex = |text: &str, length: usize| {
            text.len() == length && text.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'a'..=b'f'))
        };
        let is_id = |text: &str, length: usize| is_hex(text, length) && text.bytes().any(|b| b != b'0');
        // Later versions can have more parts.
        let is_known = is_hex(version, 2) && version != "ff" && (version != "00" || parts.len() == 4);
        let is_valid = is_known && is_id(trace, 32) && is_id(span, 16) && is_hex(flags, 2);
        let is_sampled = u8::from_str_radix(flags, 16).is_ok_and(|flags| flags & 1 == 1);
        is_valid.then(|| TraceParent { trace: trace.to_string(), span: span.to_string(), is_sampled })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Option<TelemetrySettings>, String> {
        let get = |name: &str| variables.iter().find(|(n, _)| *n == name).map(|(_, value)| value.to_string());
        TelemetrySettings::read(&get)
    }

    fn urls(variables: &[(&str, &str)]) -> [Option<String>; 2] {
        let settings = read(variables).unwrap();
        let (traces, metrics) = settings.map_or((None, None), |settings| (settings.traces, settings.metrics));
        [traces, metrics].map(|endpoint| endpoint.map(|endpoint| endpoint.url))
    }

    #[test]
    fn telemetry_is_off_unless_the_user_names_a_server() {
        const ALL: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318/");
        let traces = "http://c:4318/v1/traces".to_string();
        let metrics = "http://c:4318/v1/metrics".to_string();
        assert_eq!(urls(&[]), [None, None]);
        assert_eq!(urls(&[("OTEL_SERVICE_NAME", "x"), ("OTEL_EXPORTER_OTLP_ENDPOINT", "")]), [None, None]);
        assert_eq!(urls(&[ALL]), [Some(traces.clone()), Some(metrics)]);
        assert_eq!(urls(&[ALL, ("OTEL_SDK_DISABLED", "True")]), [None, None]);
        assert_eq!(urls(&[ALL, ("OTEL_METRICS_EXPORTER", "none")]), [Some(traces.clone()), None]);
        let own = ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://p:9090/api/v1/otlp/v1/metrics");
        assert_eq!(urls(&[ALL, own]), [Some(traces), Some(own.1.to_string())]);
        assert_eq!(urls(&[own]), [None, Some(own.1.to_string())]);
    }

    #[test]
    fn a_server_that_kup_cannot_reach_is_an_error() {
        let grpc =
            [("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4317"), ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")];
        assert!(read(&grpc).unwrap_err().contains("port 4318"));
        let error = read(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "ann:secret@c:4318")]).unwrap_err();
        assert!(error.contains("the endpoint for traces") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn the_name_of_a_server_has_no_password() {
        for (url, server) in [
            ("http://c:4318/v1/traces", "c:4318"),
            ("https://ann:secret@c?token=secret", "c"),
            ("https://ann:sec/ret@c/v1/traces", "c"),
        ] {
            assert_eq!(OtlpEndpoint { url: url.to_string(), headers: Vec::new() }.server(), server);
        }
    }

    #[test]
    fn headers_and_attributes_are_decoded() {
        let settings = read(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://c"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20a%3Db, x=1"),
            ("OTEL_EXPORTER_OTLP_METRICS_HEADERS", "y=100%"),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=a,k8s.cluster.name=blue"),
            ("OTEL_SERVICE_NAME", "upgrades"),
        ]);
        let settings = settings.unwrap().unwrap();
        let headers = |endpoint: Option<OtlpEndpoint>| {
            let headers = endpoint.unwrap().headers.into_iter().filter(|(name, _)| name != "content-type");
            headers.map(|(name, value)| format!("{name}: {value}")).collect::<Vec<_>>()
        };
        assert_eq!(headers(settings.traces), ["authorization: Bearer a=b", "x: 1"]);
        assert_eq!(headers(settings.metrics), ["y: 100%"]);
        assert_eq!(settings.resource["service.name"], "upgrades");
        assert_eq!(settings.resource["k8s.cluster.name"], "blue");
    }

    #[test]
    fn only_a_valid_parent_is_used() {
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        let span = "00f067aa0ba902b7";
        let parent = |flags: &str| TraceParent::parse(&format!("00-{trace}-{span}-{flags}"));
        let is_sampled = true;
        let expected = TraceParent { trace: trace.to_string(), span: span.to_string(), is_sampled };
        assert_eq!(parent("01"), Some(expected));
        assert!(!parent("00").unwrap().is_sampled);
        for wrong in [
            "",
            "00",
            "00-x-y-01",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
        ] {
            assert_eq!(TraceParent::parse(wrong), None, "{wrong}");
        }
    }
}
