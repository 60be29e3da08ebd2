//! Provides a transformation and a predicate that evaluate expressions in the Common Expression Language (CEL).
//!
//! The `cel` crate parses the expressions, expands their macros and provides most functions. Its interpreter is not
//! used, because it allocates for every field selection and comparison, does not limit the growth of strings and lists,
//! compiles a regular expression on every call, and cannot compare an integer with a decimal. Instead, `compile` turns
//! its syntax tree into a `Node`, which `evaluate` runs directly on the record.

mod assignment;
mod budget;
mod compile;
mod convert;
mod decimal;
mod error;
mod evaluate;
mod fields;
mod functions;
mod infer;
mod node;
mod notices;
mod operators;
mod predicate;
mod settings;
mod source;
mod statements;
mod temporal;
#[cfg(test)]
mod tests;
mod transformation;
mod type_check;
mod type_names;
mod val;

use connect_api::Plugin;

pub use predicate::ExpressionPredicate;
pub use transformation::ExpressionTransformation;

/// The class name of the transformation.
pub const TRANSFORMATION_CLASS: &str = "connect.node.ExpressionTransformation";
/// The class name of the predicate.
pub const PREDICATE_CLASS: &str = "connect.node.ExpressionPredicate";

/// The transformation and the predicate.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation(TRANSFORMATION_CLASS, || Box::<ExpressionTransformation>::default()),
    Plugin::predicate(PREDICATE_CLASS, || Box::<ExpressionPredicate>::default()),
];
