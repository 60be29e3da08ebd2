//! Reduces responses to what Kafka Connect would send.
//!
//! Kafka's own classes reject a body with an unknown field. A client that understands connect-node's additions, such as
//! the command line or the web UI, asks for them with a header.

use std::collections::BTreeMap;

use connect_rest_model::{
    ConnectorStatus, EXTENDED_RESPONSE_HEADER, ExpandedConnector, TaskStatus, UnitStatus, ValidationResponse,
};
use warp::http::HeaderMap;

use super::error::ApiError;

/// The routes that Kafka Connect has too.
const KAFKA_ROUTES: [&str; 21] = [
    "/",
    "/health",
    "/connectors",
    "/connectors/{connector}",
    "/connectors/{connector}/config",
    "/connectors/{connector}/offsets",
    "/connectors/{connector}/topics",
    "/connectors/{connector}/topics/reset",
    "/connectors/{connector}/status",
    "/connectors/{connector}/pause",
    "/connectors/{connector}/resume",
    "/connectors/{connector}/stop",
    "/connectors/{connector}/restart",
    "/connectors/{connector}/tasks",
    "/connectors/{connector}/tasks/{task}/status",
    "/connectors/{connector}/tasks/{task}/restart",
    "/connector-plugins",
    "/connector-plugins/{plugin}/config",
    "/connector-plugins/{plugin}/config/validate",
    "/admin/loggers",
    "/admin/loggers/{logger}",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResponseForm {
    /// With connect-node's additional fields and more specific status codes.
    Extended,
    /// With only the fields and status codes of Kafka Connect.
    Kafka,
}

impl ResponseForm {
    /// Returns the form for a request to `route`, which is a path pattern of the route table.
    pub(super) fn of(route: &str, headers: &HeaderMap) -> ResponseForm {
        let header = headers.get(EXTENDED_RESPONSE_HEADER);
        let asks_for_extended = header.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"));

        match !asks_for_extended && KAFKA_ROUTES.contains(&route) {
            true => ResponseForm::Kafka,
            false => ResponseForm::Extended,
        }
    }

    pub(super) fn apply<T: HasExtensions>(self, value: T) -> T {
        match self {
            ResponseForm::Extended => value,
            ResponseForm::Kafka => value.without_extensions(),
        }
    }
}

/// A response that can contain more than Kafka Connect's. The implementations for bodies name every field, so that a
/// new field does not compile until it is either kept or removed.
pub(super) trait HasExtensions {
    fn without_extensions(self) -> Self;
}

impl HasExtensions for UnitStatus {
    fn without_extensions(self) -> Self {
        UnitStatus {
            state: self.state,
            worker_id: self.worker_id,
            version: self.version,
            trace: self.trace,
            restart: None,
            stall: None,
            skipped: None,
            runtime: None,
            waiting: None,
            stale: None,
        }
    }
}

impl HasExtensions for TaskStatus {
    fn without_extensions(self) -> Self {
        TaskStatus { id: self.id, state: self.state.without_extensions() }
    }
}

impl HasExtensions for ConnectorStatus {
    fn without_extensions(self) -> Self {
        ConnectorStatus {
            name: self.name,
            connector: self.connector.without_extensions(),
            tasks: self.tasks.into_iter().map(TaskStatus::without_extensions).collect(),
            connector_type: self.connector_type,
        }
    }
}

impl HasExtensions for BTreeMap<String, ExpandedConnector> {
    fn without_extensions(self) -> Self {
        // A client gets `change` and `target_state` only if it names them in `expand`.
        let reduce = |connector: ExpandedConnector| ExpandedConnector {
            info: connector.info,
            status: connector.status.map(ConnectorStatus::without_extensions),
            change: connector.change,
            target_state: connector.target_state,
        };

        self.into_iter().map(|(name, connector)| (name, reduce(connector))).collect()
    }
}

impl HasExtensions for ValidationResponse {
    fn without_extensions(self) -> Self {
        ValidationResponse {
            name: self.name,
            error_count: self.error_count,
            groups: self.groups,
            configs: self.configs,
            warnings: Vec::new(),
        }
    }
}

impl HasExtensions for ApiError {
    fn without_extensions(self) -> Self {
        self.unavailable_as_internal_error()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rest::endpoints;

    #[test]
    fn kafka_routes_are_in_the_route_table() {
        for route in KAFKA_ROUTES {
            assert!(endpoints().any(|(path, ..)| path == route), "{route}");
        }
    }

    #[test]
    fn kafka_form_needs_a_kafka_route_and_no_header() {
        let form = |route, header: Option<&str>| {
            let mut headers = HeaderMap::new();
            if let Some(value) = header {
                headers.insert(EXTENDED_RESPONSE_HEADER, value.parse().unwrap());
            }

            ResponseForm::of(route, &headers)
        };

        assert_eq!(form("/connectors", None), ResponseForm::Kafka);
        assert_eq!(form("/connectors", Some("false")), ResponseForm::Kafka);
        assert_eq!(form("/connectors", Some("TRUE")), ResponseForm::Extended);
        assert_eq!(form("/overview", None), ResponseForm::Extended);
    }
}
