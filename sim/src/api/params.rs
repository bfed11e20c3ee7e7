//! The parameters in the query of a request.

use std::str::FromStr;

use axum::extract::Query;
use axum::http::Uri;

use super::admission::PodCreator;
use super::error::ApiError;

/// The query parameters that the simulator supports.
#[derive(Clone, Debug, Default)]
pub(super) struct QueryParams {
    pub(super) label_selector: String,
    pub(super) field_selector: String,
    pub(super) limit: usize,
    /// The position after the previous page.
    pub(super) token: String,
    pub(super) watch: bool,
    pub(super) resource_version: String,
    pub(super) timeout_seconds: Option<u64>,
    pub(super) send_initial_events: bool,
    pub(super) is_dry: bool,
    pub(super) force: bool,
    pub(super) field_manager: String,
    /// Whether server-side apply has already set `managedFields` for this request.
    pub(super) applies: bool,
    /// The minor version that the apiserver behaves like.
    pub(super) minor: u16,
    pub(super) creator: PodCreator,
}

impl QueryParams {
    /// Parses the query of a request. Ignores the parameters that the simulator does not support.
    pub(super) fn parse(uri: &Uri, minor: u16) -> Result<QueryParams, ApiError> {
        let mut params = QueryParams { minor, ..QueryParams::default() };
        // Every query is a valid list of pairs.
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri).unwrap_or_default();
        for (name, value) in pairs {
            match name.as_str() {
                "labelSelector" => params.label_selector = value,
                "fieldSelector" => params.field_selector = value,
                "limit" => params.limit = parsed(&name, &value)?,
                "continue" => params.token = value,
                "watch" => params.watch = matches!(value.as_str(), "1" | "true"),
                "resourceVersion" => params.resource_version = value,
                "timeoutSeconds" => params.timeout_seconds = Some(parsed(&name, &value)?),
                "sendInitialEvents" => params.send_initial_events = parsed(&name, &value)?,
                "dryRun" => params.is_dry = value == "All",
                "force" => params.force = parsed(&name, &value)?,
                "fieldManager" => params.field_manager = value,
                _ => (),
            }
        }
        Ok(params)
    }

    /// Returns the field manager of a request. The real server uses the client's name if the request sets none.
    pub(super) fn manager(&self) -> &str {
        if self.field_manager.is_empty() { "unknown" } else { &self.field_manager }
    }
}

fn parsed<T: FromStr>(name: &str, value: &str) -> Result<T, ApiError> {
    value.parse().map_err(|_| ApiError::bad_request(format!("invalid query: {name}={value}")))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_query_is_decoded_and_unknown_parameters_are_ignored() {
        let parse = |query: &str| QueryParams::parse(&format!("/?{query}").parse().unwrap(), 33);
        let query = "&labelSelector=app+in+%28web%2Capi%29&fieldSelector=metadata.name%3D%C3%A4&limit=5&pretty&dryRun=All";
        let params = parse(query).unwrap();
        assert_eq!((params.label_selector.as_str(), params.limit), ("app in (web,api)", 5));
        assert_eq!((params.field_selector.as_str(), params.is_dry), ("metadata.name=ä", true));
        assert_eq!(parse("continue=100%&limit=0").unwrap().token, "100%");
        assert_eq!(parse("limit=x").unwrap_err().code, 400);
        assert_eq!(parse("").unwrap().manager(), "unknown");
    }
}
