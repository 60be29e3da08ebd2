//! A blocking client for the REST API of connect-node and Kafka Connect.
