//! Decides whether an error response from the registry is caused by the record being converted.
//!
//! `errors.tolerance=all` skips a record after a `Data` error, so that kind is used only if the registry's error code
//! is about the record's schema. Every other error is `Retriable`, because an operator can fix its cause while the task
//! waits.

use connect_api::ErrorKind;

const SUBJECT_NOT_FOUND: i64 = 40401;
const VERSION_NOT_FOUND: i64 = 40402;
const SCHEMA_NOT_FOUND: i64 = 40403;
const INCOMPATIBLE_SCHEMA: i64 = 40901;
const INVALID_SCHEMA: i64 = 42201;
const OPERATION_NOT_PERMITTED: i64 = 42205;
const SCHEMA_TOO_LARGE: i64 = 42209;

/// The schema that a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestTarget {
    /// The schema id in a record that is being read.
    SchemaIdInRecord,
    /// The schema of a record that is being written.
    RecordSchema,
    /// A schema that the configuration selects, or that another schema references.
    ConfiguredOrReferenced,
}

/// Returns the error kind and the remedy for a response. `code` is the `error_code` in its body.
pub fn classify(target: RequestTarget, status: u16, code: Option<i64>) -> (ErrorKind, &'static str) {
    let is_about_record = match (status, code) {
        (404, Some(SCHEMA_NOT_FOUND)) => target != RequestTarget::ConfiguredOrReferenced,
        // Some registries repeat the HTTP status as the error code.
        (409, Some(409 | INCOMPATIBLE_SCHEMA)) | (422, Some(422 | INVALID_SCHEMA | SCHEMA_TOO_LARGE)) => {
            target == RequestTarget::RecordSchema
        }
        _ => false,
    };
    (if is_about_record { ErrorKind::Data } else { ErrorKind::Retriable }, remedy(status, code))
}

pub fn remedy(status: u16, code: Option<i64>) -> &'static str {
    match (status, code) {
        (401, _) => "check basic.auth.user.info and basic.auth.credentials.source, or bearer.auth.token",
        (403, _) => "grant the converter's credentials permission for this request",
        (407, _) => "the proxy requires authentication; check proxy.host and proxy.port",
        (300..=399, _) => "redirects are not followed; set schema.registry.url to the registry's own address",
        (_, Some(SUBJECT_NOT_FOUND)) => "register a schema for the subject, or check the subject name strategy",
        (_, Some(VERSION_NOT_FOUND)) => "register or restore that version",
        (_, Some(SCHEMA_NOT_FOUND)) => "register the schema, or check that this is the topic's registry",
        (_, Some(OPERATION_NOT_PERMITTED)) => "check the mode of the subject, or set auto.register.schemas=false",
        (409, Some(_)) => "make the schema compatible with earlier versions, or change the subject's compatibility",
        (422, Some(_)) => "the registry does not accept the schema",
        _ => "check the path in schema.registry.url, and any proxy between the worker and the registry",
    }
}

/// Returns the converter's setting to check after a response.
pub fn wrong_setting(status: u16, code: Option<i64>) -> Option<&'static str> {
    match (status, code) {
        (401, _) => Some("basic.auth.user.info"),
        (407, _) => Some("proxy.host"),
        (300..=399, _) | (404, None | Some(404)) => Some("schema.registry.url"),
        (_, Some(OPERATION_NOT_PERMITTED)) => Some("auto.register.schemas"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::RequestTarget::*;
    use super::*;

    #[test]
    fn only_error_codes_about_the_record_are_data_errors() {
        let codes = [401, 404, 409, 422, 40101, 40301, 40401, 40402, 40403, 40901, 40908, 42201, 42205, 42209];
        let mut found = Vec::new();
        for target in [SchemaIdInRecord, RecordSchema, ConfiguredOrReferenced] {
            for status in 200..500 {
                for code in codes.map(Some).into_iter().chain([None]) {
                    match classify(target, status, code).0 {
                        ErrorKind::Data => found.push((target, status, code.unwrap())),
                        kind => assert_eq!(kind, ErrorKind::Retriable),
                    }
                }
            }
        }
        let expected = [
            (SchemaIdInRecord, 404, 40403),
            (RecordSchema, 404, 40403),
            (RecordSchema, 409, 409),
            (RecordSchema, 409, 40901),
            (RecordSchema, 422, 422),
            (RecordSchema, 422, 42201),
            (RecordSchema, 422, 42209),
        ];
        assert_eq!(found, expected);
    }
}
