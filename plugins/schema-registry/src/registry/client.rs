//! Implements the schema registry REST calls: fetching a schema by id, registering or looking up a schema, and fetching
//! a version of a subject.

use bytes::Bytes;
use connect_api::{ConnectError, Result};
use connect_json::{Json, Object};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::http::{HttpClient, HttpSettings, RegistryResponse, truncate_message};
use super::rejection::{RequestTarget, classify, wrong_setting};
use super::subject::context_of;
use super::{NewSchema, Reference, SchemaId, SchemaKind, StoredSchema};

/// The characters that are escaped in a path segment.
const ESCAPED_IN_SEGMENT: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b':');

/// A schema registry client without a cache.
pub struct Client {
    pub http: HttpClient,
    /// Whether any response since [`Client::begin`] could be different if its request were repeated. This applies to
    /// errors and to requests for the latest version.
    saw_changeable_response: bool,
}

impl Client {
    /// Creates a client without connecting.
    pub fn new(settings: HttpSettings) -> Result<Client> {
        Ok(Client { http: HttpClient::new(settings)?, saw_changeable_response: false })
    }

    /// Starts a series of requests. With `keep_alive`, the connection stays open for the next series.
    pub fn begin(&mut self, keep_alive: bool) {
        self.saw_changeable_response = false;
        self.http.set_keep_alive(keep_alive);
    }

    /// Whether repeating the requests since [`Client::begin`] could give another result.
    pub fn saw_changeable_response(&self) -> bool {
        self.saw_changeable_response
    }

    /// Fetches the schema with this id. Ids are unique only within a context, which the registry determines from the
    /// subject.
    pub fn schema(&mut self, id: SchemaId, subject: Option<&str>, target: RequestTarget) -> Result<StoredSchema> {
        let description = format!("for the schema with {id}");
        let path = match (id, subject) {
            (SchemaId::Id(_), Some(subject)) => format!("{}?subject={}", id.path(), escape_segment(subject)),
            _ => id.path(),
        };
        let response = self.request(&path, None, &description, target)?;
        parse_schema(&response, Some(id)).ok_or_else(|| unexpected_response(&description))
    }

    /// Registers a schema unless the subject already contains it, and returns it with its id.
    pub fn register(&mut self, subject: &str, schema: &NewSchema, normalize: bool) -> Result<StoredSchema> {
        let description = format!("to register a schema for subject {subject}");
        let path = format!("/subjects/{}/versions{}", escape_segment(subject), query(&[("normalize", normalize)]));
        let response = self.request(&path, Some(schema), &description, RequestTarget::RecordSchema)?;
        // Older registries respond with only the id.
        let id = id(&response).ok_or_else(|| unexpected_response(&description))?;
        Ok(parse_schema(&response, Some(id)).unwrap_or_else(|| StoredSchema {
            rules: rules(&response),
            ..StoredSchema::new(id, schema.kind, schema.text.clone())
        }))
    }

    /// Finds a schema in a subject.
    pub fn look_up(&mut self, subject: &str, schema: &NewSchema, normalize: bool) -> Result<StoredSchema> {
        let description = format!("to look up the record's schema in subject {subject}");
        let path = format!("/subjects/{}{}", escape_segment(subject), query(&[("normalize", normalize)]));
        let response = self.request(&path, Some(schema), &description, RequestTarget::RecordSchema)?;
        parse_schema(&response, None).ok_or_else(|| unexpected_response(&description))
    }

    /// Returns the version of a schema in a subject, including deleted versions. Any rejection yields `None`, because
    /// records can be read without the version, and read-only credentials and proxies often forbid this POST request.
    pub fn version_of(&mut self, subject: &str, schema: &NewSchema) -> Result<Option<i32>> {
        let path = format!("/subjects/{}?deleted=true", escape_segment(subject));
        let response = self.http.call(&path, Some(&body(schema)?))?;
        match (response.status, Json::read(&response.body)) {
            (200..=299, Ok(Some(Json::Object(object)))) => {
                Ok(parse_schema(&object, None).and_then(|found| found.version))
            }
            (status, _) => {
                tracing::debug!(subject, status, "the registry returned no version for a schema");
                Ok(None)
            }
        }
    }

    /// Fetches the latest version of a subject.
    pub fn latest(&mut self, subject: &str) -> Result<StoredSchema> {
        self.saw_changeable_response = true;
        let includes_deleted = false;
        self.fetch_version(subject, "latest", includes_deleted)
    }

    /// Fetches a version of a subject, even a deleted one, because older records may need it.
    pub fn version(&mut self, subject: &str, version: i32) -> Result<StoredSchema> {
        let includes_deleted = true;
        self.fetch_version(subject, &version.to_string(), includes_deleted)
    }

    fn fetch_version(&mut self, subject: &str, version: &str, includes_deleted: bool) -> Result<StoredSchema> {
        let description = format!("for version {version} of subject {subject}");
        let path = format!(
            "/subjects/{}/versions/{version}{}",
            escape_segment(subject),
            query(&[("deleted", includes_deleted)])
        );
        let response = self.request(&path, None, &description, RequestTarget::ConfiguredOrReferenced)?;
        let mut found = parse_schema(&response, None).ok_or_else(|| unexpected_response(&description))?;
        if found.context.is_empty() {
            context_of(subject).clone_into(&mut found.context);
        }
        Ok(found)
    }

    /// Sends a request and returns the JSON object in the response. `description` describes the request in error
    /// messages.
    fn request(
        &mut self,
        path: &str,
        schema: Option<&NewSchema>,
        description: &str,
        target: RequestTarget,
    ) -> Result<Object> {
        let body = schema.map(body).transpose()?;
        let response = self.http.call(path, body.as_deref())?;
        let json = Json::read(&response.body).ok().flatten();
        match (response.status, json) {
            (200..=299, Some(Json::Object(object))) => Ok(object),
            (_, json) => {
                self.saw_changeable_response = true;
                let error = rejection_error(&response, json.as_ref(), description, target);
                if error.is_retriable() {
                    self.http.fail_over();
                }
                Err(error)
            }
        }
    }
}

fn escape_segment(name: &str) -> String {
    utf8_percent_encode(name, ESCAPED_IN_SEGMENT).to_string()
}

/// Builds a query string from the flags that are set. The others are omitted because some third-party registries do not
/// support them.
fn query(flags: &[(&str, bool)]) -> String {
    let enabled: Vec<String> =
        flags.iter().filter(|(_, enabled)| *enabled).map(|(name, _)| format!("{name}=true")).collect();
    if enabled.is_empty() { String::new() } else { format!("?{}", enabled.join("&")) }
}

fn body(schema: &NewSchema) -> Result<Bytes> {
    let mut json = Object::new();
    // Omit `schemaType` for Avro, because Avro-only registries do not support the field.
    if schema.kind != SchemaKind::Avro {
        json.insert("schemaType", schema.kind.name());
    }
    if !schema.references.is_empty() {
        let references = schema.references.iter().map(|Reference { name, subject, version }| {
            let reference = Object::new().with("name", name.as_str()).with("subject", subject.as_str());
            Json::Object(reference.with("version", *version))
        });
        json.insert("references", references.collect::<Vec<Json>>());
    }
    json.insert("schema", schema.text.as_str());
    Json::Object(json)
        .to_bytes()
        .map_err(|error| ConnectError::data("cannot serialize the schema as JSON").caused_by(error))
}

fn id(response: &Object) -> Option<SchemaId> {
    number(response, "id").and_then(|id| u32::try_from(id).ok()).map(SchemaId::Id)
}

fn number(response: &Object, name: &str) -> Option<i64> {
    match response.get(name)? {
        Json::Integer(number) => Some(*number),
        _ => None,
    }
}

/// Parses the schema in a response. The response may omit the id if `known_id` is given.
fn parse_schema(response: &Object, known_id: Option<SchemaId>) -> Option<StoredSchema> {
    let kind = match response.get("schemaType").and_then(Json::as_str) {
        None => SchemaKind::Avro,
        Some(name) => SchemaKind::from_name(name)?,
    };
    let references = response.get("references").and_then(Json::as_array).unwrap_or_default();
    let reference = |json: &Json| {
        let json = json.as_object()?;
        let text = |name: &str| json.get(name).and_then(Json::as_str).map(str::to_owned);
        let version = number(json, "version").and_then(|version| i32::try_from(version).ok())?;
        Some(Reference { name: text("name")?, subject: text("subject")?, version })
    };
    Some(StoredSchema {
        version: number(response, "version").and_then(|version| i32::try_from(version).ok()),
        references: references.iter().map(reference).collect::<Option<Vec<Reference>>>()?,
        rules: rules(response),
        context: context_of(response.get("subject").and_then(Json::as_str).unwrap_or_default()).to_owned(),
        ..StoredSchema::new(known_id.or_else(|| id(response))?, kind, response.get("schema")?.as_str()?.to_owned())
    })
}

/// Returns the name and mode of each enabled rule that a client must execute when it reads or writes records.
fn rules(response: &Object) -> Vec<(String, String)> {
    let sets = response.get("ruleSet").and_then(Json::as_object);
    let rules = ["domainRules", "encodingRules"].into_iter().filter_map(|set| sets?.get(set)?.as_array()).flatten();
    let parse_rule = |rule: &Json| {
        let rule = rule.as_object()?;
        let text = |name: &str| rule.get(name).and_then(Json::as_str).unwrap_or_default().to_owned();
        (rule.get("disabled") != Some(&Json::Boolean(true))).then(|| (text("name"), text("mode")))
    };
    rules.filter_map(parse_rule).collect()
}

fn unexpected_response(description: &str) -> ConnectError {
    ConnectError::retriable(format!(
        "unexpected response to the schema registry request {description}; check the path in schema.registry.url"
    ))
    .with_setting("schema.registry.url")
}

/// Builds the error for a rejected request, with the registry's message and a remedy.
fn rejection_error(
    response: &RegistryResponse,
    json: Option<&Json>,
    description: &str,
    target: RequestTarget,
) -> ConnectError {
    let object = json.and_then(Json::as_object);
    let code = object.and_then(|object| number(object, "error_code"));
    let message = object.and_then(|object| object.get("message")).and_then(Json::as_str).unwrap_or_default();
    let (kind, remedy) = classify(target, response.status, code);
    let setting = wrong_setting(response.status, code);
    let code = code.map_or_else(|| response.status.to_string(), |code| code.to_string());
    let error = ConnectError::new(
        kind,
        format!(
            "the schema registry at {} rejected the request {description} ({code}): {}; {remedy}",
            response.url,
            truncate_message(message)
        ),
    );

    match setting {
        Some(setting) => error.with_setting(setting),
        None => error,
    }
}
