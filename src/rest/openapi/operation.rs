//! Defines the description of an endpoint, as far as the route table does not have it.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Value, json};

/// The schema of a body.
#[derive(Clone)]
pub enum Body {
    /// JSON with the schema of a Rust type.
    Typed(fn(&mut SchemaGenerator) -> Schema),
    /// JSON with a schema that is written out, because the worker does not use a type of the model for it.
    Literal(Value),
    /// Another media type than JSON.
    Other(&'static str),
}

pub fn typed<T: JsonSchema>() -> Body {
    Body::Typed(SchemaGenerator::subschema_for::<T>)
}

pub struct Request {
    pub body: Body,
    pub example: Value,
    pub is_required: bool,
}

#[derive(Default)]
pub struct Response {
    pub description: String,
    /// The alternative bodies. There are none if the response is empty.
    pub bodies: Vec<Body>,
    /// Names in `components.headers`.
    pub headers: Vec<&'static str>,
}

#[derive(Default)]
pub struct Operation {
    /// The method and the path, as in the route table.
    pub route: &'static str,
    /// Generated clients name their methods after it, so it must not change. The endpoints of Kafka Connect have the
    /// ids of Kafka's own document.
    pub id: &'static str,
    pub summary: &'static str,
    pub tag: &'static str,
    pub details: &'static str,
    /// The query and header parameters.
    pub parameters: Vec<Value>,
    pub request: Option<Request>,
    /// The responses by status, without the errors that any endpoint can return.
    pub responses: BTreeMap<u16, Response>,
    pub has_dry_run: bool,
    last_status: u16,
}

impl Operation {
    pub fn new(route: &'static str, id: &'static str, summary: &'static str) -> Self {
        Operation { route, id, summary, ..Operation::default() }
    }

    pub fn details(self, details: &'static str) -> Self {
        Operation { details, ..self }
    }

    pub fn query(mut self, name: &str, schema: Value, description: &str) -> Self {
        self.parameters.push(json!({"name": name, "in": "query", "description": description, "schema": schema}));
        self
    }

    pub fn required_query(self, name: &str, schema: Value, description: &str) -> Self {
        let mut operation = self.query(name, schema, description);
        operation.parameters.last_mut().unwrap()["required"] = true.into();
        operation
    }

    /// Adds parameters by their names in `components.parameters`.
    pub fn shared(mut self, names: &[&str]) -> Self {
        self.parameters.extend(names.iter().map(|name| reference("parameters", name)));
        self
    }

    pub fn body(self, body: Body, example: Value) -> Self {
        Operation { request: Some(Request { body, example, is_required: true }), ..self }
    }

    pub fn optional_body(self, body: Body, example: Value) -> Self {
        Operation { request: Some(Request { body, example, is_required: false }), ..self }
    }

    /// Adds a response without a body.
    pub fn empty(mut self, status: u16, description: &str) -> Self {
        let response = self.responses.entry(status).or_default();
        response.description = format!("{} {description}", response.description).trim().to_owned();
        Operation { last_status: status, ..self }
    }

    /// Adds a response, or an alternative to the one that has this status.
    pub fn returns(self, status: u16, body: Body, description: &str) -> Self {
        let mut operation = self.empty(status, description);
        operation.responses.entry(status).or_default().bodies.push(body);
        operation
    }

    /// Adds headers to the response that was added last.
    pub fn headers(mut self, names: &[&'static str]) -> Self {
        self.responses.entry(self.last_status).or_default().headers.extend(names);
        self
    }

    pub fn fails(self, status: u16, description: &str) -> Self {
        self.returns(status, typed::<connect_rest_model::ErrorResponse>(), description)
    }

    pub fn needs_connector(self) -> Self {
        self.fails(404, "The connector does not exist.")
    }

    /// Adds `?dryRun=true` and its response.
    pub fn dry_run(self, body: Body, description: &str) -> Self {
        self.returns(200, body, &format!("With `dryRun=true`: {description}")).accepts_dry_run()
    }

    /// Adds `?dryRun=true` to an operation whose 200 response already covers it.
    pub fn accepts_dry_run(self) -> Self {
        Operation { has_dry_run: true, last_status: 200, ..self }.shared(&["dryRun"]).headers(&["Dry-Run"])
    }
}

/// Returns a reference to an entry of `components`.
pub fn reference(section: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{section}/{name}")})
}

pub fn text() -> Value {
    json!({"type": "string"})
}

pub fn flag(default: bool) -> Value {
    json!({"type": "boolean", "default": default})
}

/// Returns the schema of an enumeration. The first value is the default.
pub fn choice(values: &[&str]) -> Value {
    json!({"type": "string", "enum": values, "default": values[0]})
}

/// Returns the schema of an offset, a time or a duration.
pub fn unsigned() -> Value {
    json!({"type": "integer", "format": "int64", "minimum": 0})
}

pub fn task_number() -> Value {
    json!({"type": "integer", "format": "int32", "minimum": 0})
}

pub fn page_size(default: usize, maximum: usize) -> Value {
    json!({"type": "integer", "format": "int32", "minimum": 1, "maximum": maximum, "default": default})
}
