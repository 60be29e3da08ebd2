//! Identities, roles and secret masking for the REST API.
