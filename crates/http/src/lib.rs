//! The HTTP client that connect-node uses for token endpoints and other services.
