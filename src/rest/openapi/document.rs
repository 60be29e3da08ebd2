//! Assembles the document from the route table and the descriptions of the operations.

use connect_access::Requirement;
use connect_rest_model::{APPLY_SET_BYTES_MAX, NOTE_BYTES_MAX};
use serde_json::{Map, Value, json};

use super::operation::{Operation, Request, Response, flag, reference, task_number, text};
use super::operations::{self, TAGS};
use super::schemas::{Direction, Schemas};
use crate::rest::{BODY_BYTES_MAX, BODY_READ_TIMEOUT, endpoints};

const INTRODUCTION: &str = "\
    The REST API of Kafka Connect, and the endpoints that connect-node adds to it. Any worker accepts any request.\n\n\
    Times are milliseconds since the Unix epoch, and rates are records per second. A *unit* is a connector instance or \
    a task. Later releases may add fields to responses and values to enumerations.\n\n\
    `x-required-role` is the lowest role that may call an operation: `probe`, `monitor`, `view`, `operate`, `edit` or \
    `admin`. \
    `x-requires-records` means that the caller also needs the `records` grant. A worker without authentication lets \
    everyone do everything.\n\n\
    A write that does not list the parameter `dryRun` rejects `dryRun=true` with 400. Every GET operation also \
    supports HEAD, and OPTIONS lists the methods of a path.";

pub fn generate() -> Value {
    let operations = operations::all();
    let mut schemas = Schemas::new();
    let mut paths = json!({});

    for (path, method, requirement) in endpoints() {
        let route = format!("{method} {path}");
        let operation = operations.iter().find(|operation| operation.route == route);
        let operation = operation.unwrap_or_else(|| panic!("describe {route} in the openapi module of its handler"));
        paths[path][method.to_lowercase()] = operation_object(operation, path, requirement, &mut schemas);
    }

    let tags: Vec<_> = TAGS.iter().map(|tag| json!({"name": tag.name, "description": tag.description})).collect();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "connect-node REST API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": INTRODUCTION,
            "license": {"name": "Apache License 2.0", "identifier": env!("CARGO_PKG_LICENSE")},
        },
        // A relative URL stays correct behind a proxy that adds a path.
        "servers": [{"url": ".", "description": "The worker that serves this document."}],
        // The empty alternative is for a worker without authentication, or with a role for `anonymous`.
        "security": [{"password": []}, {"token": []}, {"certificate": []}, {}],
        "tags": tags,
        "paths": paths,
        "components": {
            "securitySchemes": security_schemes(),
            "parameters": shared_parameters(),
            "headers": shared_headers(),
            "responses": Map::from_iter(common_errors().into_iter().map(CommonError::component)),
            "schemas": schemas.into_components(),
        },
    })
}

fn operation_object(operation: &Operation, path: &str, requirement: Requirement, schemas: &mut Schemas) -> Value {
    let mut object = json!({
        "operationId": operation.id,
        "tags": [operation.tag],
        "summary": operation.summary,
        "description": format!("{}\n\n{}", operation.details, access_sentence(path, requirement)).trim(),
    });
    match requirement {
        Requirement::Peer => object["security"] = json!([]),
        Requirement::Anyone => {}
        Requirement::Role(role) | Requirement::RoleAndRecords(role) => object["x-required-role"] = role.as_str().into(),
    }
    if matches!(requirement, Requirement::RoleAndRecords(_)) {
        object["x-requires-records"] = true.into();
    }
    let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let parameters: Vec<_> = in_path.map(path_parameter).chain(operation.parameters.iter().cloned()).collect();
    if !parameters.is_empty() {
        object["parameters"] = parameters.into();
    }
    if let Some(Request { body, example, is_required }) = &operation.request {
        let mut content = schemas.content(Direction::Request, std::slice::from_ref(body));
        content["application/json"]["example"] = example.clone();
        object["requestBody"] = json!({"required": is_required, "content": content});
    }
    object["responses"] = responses(operation, requirement, schemas).into();
    object
}

fn access_sentence(path: &str, requirement: Requirement) -> String {
    let scope = if path.contains("{connector}") { " on the connector" } else { "" };
    match requirement {
        Requirement::Peer => "Only other workers call this endpoint. It ignores credentials.".to_owned(),
        Requirement::Anyone => "Needs no credentials, but rejects invalid ones.".to_owned(),
        Requirement::Role(role) => format!("Needs the role `{role}`{scope}."),
        Requirement::RoleAndRecords(role) if scope.is_empty() => {
            format!("Needs the role `{role}`, and the `records` grant on all connectors.")
        }
        Requirement::RoleAndRecords(role) => format!("Needs the role `{role}` and the `records` grant{scope}."),
    }
}

fn path_parameter(name: &str) -> Value {
    let description = match name {
        "connector" => "The connector's name.",
        "copy" => "The name of a database copy.",
        "logger" => "A logger name: a Kafka Connect class or package, a Rust module path, or `root`.",
        "member" => "A worker id, which is its advertised `host:port`.",
        "name" => "The savepoint's name.",
        "plugin" => "The plugin's class name or alias.",
        "task" => "The task's number.",
        "topic" => "The topic's name.",
        _ => panic!("describe the path parameter {name}"),
    };
    let schema = if name == "task" { task_number() } else { text() };
    json!({"name": name, "in": "path", "required": true, "description": description, "schema": schema})
}

/// Returns the responses of an operation, including the common errors that it does not describe itself.
fn responses(operation: &Operation, requirement: Requirement, schemas: &mut Schemas) -> Map<String, Value> {
    let mut responses = Map::new();
    for CommonError { status, name, .. } in common_errors() {
        let applies = match status {
            401 | 429 => requirement != Requirement::Peer,
            408 | 413 => operation.request.is_some(),
            _ => true,
        };
        if applies {
            responses.insert(status.to_string(), reference("responses", name));
        }
    }
    for (status, Response { description, bodies, headers }) in &operation.responses {
        let mut response = json!({"description": description});
        let view_age = (*status == 200 && reads_view(operation)).then_some(&"View-Age-Ms");
        for name in headers.iter().chain((*status == 503).then_some(&"Retry-After")).chain(view_age) {
            response["headers"][*name] = reference("headers", name);
        }
        if !bodies.is_empty() {
            response["content"] = schemas.content(Direction::Response, bodies);
        }
        responses.insert(status.to_string(), response);
    }
    responses.sort_keys();
    responses
}

/// Returns whether an operation responds from the worker's view of the internal topics, even if that is outdated.
fn reads_view(operation: &Operation) -> bool {
    let Some(path) = operation.route.strip_prefix("GET ") else { return false };
    ["/overview", "/activity"].contains(&path) || path.starts_with("/connectors") && !path.contains("/savepoints")
}

/// An error that the router, or the service behind every endpoint, can return.
struct CommonError {
    status: u16,
    name: &'static str,
    description: String,
}

impl CommonError {
    fn component(self) -> (String, Value) {
        let content = json!({"application/json": {"schema": reference("schemas", "ErrorResponse")}});
        let mut response = json!({"description": self.description, "content": content});
        let headers = [(401, "WWW-Authenticate"), (429, "Retry-After"), (503, "Retry-After")];
        for (_, name) in headers.iter().filter(|it| it.0 == self.status) {
            response["headers"][*name] = reference("headers", name);
        }
        (self.name.to_owned(), response)
    }
}

fn common_errors() -> Vec<CommonError> {
    let error = |status, name, description: &str| CommonError { status, name, description: description.to_owned() };
    vec![
        error(400, "BadRequest", "The request is invalid. The message says what to change."),
        error(401, "Unauthorized", "The credentials are missing or wrong."),
        error(
            403,
            "Forbidden",
            "The caller lacks a role or grant, the worker's settings do not allow the request, or it comes from a web \
             page of another origin.",
        ),
        error(406, "NotAcceptable", "The `Accept` header does not allow JSON."),
        error(408, "RequestTimeout", &format!("The body did not arrive within {} s.", BODY_READ_TIMEOUT.as_secs())),
        error(413, "ContentTooLarge", &format!("The body is larger than {BODY_BYTES_MAX} bytes.")),
        error(415, "UnsupportedMediaType", "The `Content-Type` is not JSON, or the body is compressed."),
        error(429, "TooManyRequests", "There are too many waiting requests, unread responses or failed sign-ins."),
        error(500, "InternalError", "A plugin panicked or hung, or the request took too long."),
        error(
            503,
            "Unavailable",
            "The worker is starting, stopping, overloaded, evicted or unable to reach Kafka. This also replaces 404 \
             while the worker's view of the cluster is outdated.",
        ),
    ]
}

fn security_schemes() -> Value {
    json!({
        "password": {"type": "http", "scheme": "basic", "description": "A user name and password."},
        "token": {
            "type": "http",
            "scheme": "bearer",
            "description": "A token from `connect-node token`, or an access token from the OpenID Connect issuer that \
                            `GET /whoami` names.",
        },
        "certificate": {"type": "mutualTLS", "description": "A client certificate, on an HTTPS listener."},
    })
}

fn shared_parameters() -> Value {
    let any = json!({"type": "string", "enum": ["*"]});
    let parameters = [
        ("dryRun", "query", flag(false), "Check the request and report its effect, but change nothing.".to_owned()),
        (
            "secrets",
            "query",
            json!({"type": "string", "enum": ["hidden"]}),
            "Mask secrets as `[hidden]`. Without the role `edit`, they are always masked.".to_owned(),
        ),
        (
            "choices",
            "query",
            flag(false),
            "Also recommend values for settings that have none in Kafka Connect, such as `errors.tolerance`.".into(),
        ),
        (
            "If-Match",
            "header",
            json!({"type": "string", "examples": ["\"57\"", "*"]}),
            "Proceed only if the configuration has one of these ETags. `*` matches any existing connector.".to_owned(),
        ),
        ("If-None-Match", "header", any, "Proceed only if the connector does not exist.".to_owned()),
        (
            "Change-Note",
            "header",
            text(),
            format!("The reason to record in the history: up to {NOTE_BYTES_MAX} bytes of UTF-8, percent-encoded."),
        ),
        (
            "Apply-Set",
            "header",
            text(),
            format!(
                "The set that `connect-node apply` manages the connector in: up to {APPLY_SET_BYTES_MAX} bytes of \
                 UTF-8, percent-encoded."
            ),
        ),
    ];
    Value::from_iter(parameters.map(|(name, place, schema, description)| {
        (name, json!({"name": name, "in": place, "description": description, "schema": schema}))
    }))
}

fn shared_headers() -> Value {
    let headers = [
        ("Dry-Run", "`true` if the request had `dryRun=true`."),
        ("ETag", "The version of the configuration, for `If-Match`. Dry runs have none."),
        ("Location", "The URL of the connector."),
        ("Retry-After", "The number of seconds to wait before the next attempt."),
        ("Server", "`connect-node/` and the version."),
        (
            "View-Age-Ms",
            "Present only if the worker could not read the latest state from Kafka. The response may lack the changes \
             of this many milliseconds.",
        ),
        ("WWW-Authenticate", "The scheme to sign in with."),
    ];
    Value::from_iter(headers.map(|(name, description)| (name, json!({"description": description, "schema": text()}))))
}
