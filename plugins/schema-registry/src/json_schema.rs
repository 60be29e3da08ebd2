//! Converts between JSON Schema records and Connect data, using the same mapping as Confluent's converter.
//!
//! For serialization, `from_connect` generates the schema to register, `compile` builds an encoder for that schema or
//! for an externally registered one, and `write` encodes the values.
//!
//! For deserialization, `documents` parses the schema and `references` resolves `$ref`. `to_connect` then builds a
//! `MappedType`, which holds the Connect schema. `branches` and `merge` add the properties that apply only under a
//! condition. These steps run once per schema. `read` converts each record, and `dropped` reports properties that have
//! no field.
//!
//! `validate` checks records against the schema that `normalize` prepares.

mod branches;
mod compile;
mod converter;
mod documents;
mod dropped;
mod from_connect;
mod mapped_type;
mod merge;
mod names;
mod normalize;
mod offline;
mod options;
mod read;
mod references;
#[cfg(test)]
mod tests;
mod to_connect;
mod validate;
mod write;

pub use converter::{CLASS, JsonSchemaConverter, PLUGIN};
#[doc(hidden)]
pub use offline::{decode, encode};
