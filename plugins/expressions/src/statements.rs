//! Parses the settings `set` and `remove`.

use std::ops::Range;

use connect_api::ByteString;
use connect_transforms::support::RecordPart;

use crate::assignment::{Assignment, Target};
use crate::compile::Compiler;
use crate::error::{Error, Result};
use crate::node::{Node, Variable};
use crate::source::Source;
use crate::type_names;

/// What `remove` lists.
pub enum Removal {
    Field {
        part: RecordPart,
        path: Vec<ByteString>,
        /// How many of the path's fields come before a `.?`.
        required: usize,
    },
    Header(ByteString),
}

/// Parses `TARGET = EXPRESSION` or `TARGET: TYPE = EXPRESSION`, separated by semicolons.
pub fn assignments(source: &Source) -> Result<Vec<Assignment>> {
    let mut compiler = Compiler::new(source);
    source.split(&[';']).iter().map(|statement| assignment(source, &mut compiler, statement)).collect()
}

fn assignment(source: &Source, compiler: &mut Compiler, statement: &Range<usize>) -> Result<Assignment> {
    let sides = source.split_once(statement, '=').filter(|(_, right)| !source.code(right).starts_with('='));
    let Some((left, right)) = sides else {
        return Err(source.error_at(statement.start, "expected an assignment, such as value.total = value.net + 1"));
    };

    let (place, type_name) = match source.split_once(&left, ':') {
        Some((place, type_name)) => (place, Some(type_name)),
        None => (left, None),
    };
    let Some(target) = target(compiler.compile(place.clone())?) else {
        let message = "only key, value, their fields, headers.NAME, partition and timestamp can be set; to change the \
                       topic, use the setting topic";
        return Err(source.error_at(place.start, message));
    };

    let declared = type_name.map(|name| match target {
        Target::Partition | Target::Timestamp => Err(source.error_at(name.start, "the type of this target is fixed")),
        _ => type_names::parse(source.code(&name)).map_err(|error| source.error_at(name.start, error)),
    });
    let declared = declared.transpose()?;

    let has_second_assignment = has_single_equals_sign(source.code(&right));
    let node = compiler.compile(right).map_err(|error| match has_second_assignment {
        true => Error::Failed(format!("{error}; separate assignments with a semicolon, and compare with ==")),
        false => error,
    })?;

    Ok(Assignment::new(source.text(&place), target, declared, node))
}

fn has_single_equals_sign(code: &str) -> bool {
    code.as_bytes().windows(3).any(|bytes| bytes[1] == b'=' && !b"=!<>".contains(&bytes[0]) && bytes[2] != b'=')
}

/// Parses paths that are separated by commas or semicolons.
pub fn removals(source: &Source) -> Result<Vec<Removal>> {
    let mut compiler = Compiler::new(source);
    let removal = |range: Range<usize>| {
        let mut node = compiler.compile(range.clone())?;
        let optional_from = if let Node::Path(path) = &mut node { path.optional_from.take() } else { None };

        match target(node) {
            Some(Target::Field(part, path)) => {
                Ok(Removal::Field { part, required: optional_from.unwrap_or(path.len()), path })
            }
            Some(Target::Header(name)) => Ok(Removal::Header(name)),
            _ => Err(source.error_at(range.start, "expected a field or a header, such as value.card or headers.trace")),
        }
    };

    source.split(&[',', ';']).into_iter().map(removal).collect()
}

fn target(node: Node) -> Option<Target> {
    let (root, mut fields) = match node {
        Node::Path(path) if path.optional_from.is_none() => (path.operand, path.fields),
        other => (other, Vec::new()),
    };
    let Node::Variable(variable) = root else { return None };

    match (variable, fields.len()) {
        (Variable::Key, 0) => Some(Target::Whole(RecordPart::Key)),
        (Variable::Value, 0) => Some(Target::Whole(RecordPart::Value)),
        (Variable::Key, _) => Some(Target::Field(RecordPart::Key, fields)),
        (Variable::Value, _) => Some(Target::Field(RecordPart::Value, fields)),
        (Variable::Headers, 1) => fields.pop().map(Target::Header),
        (Variable::Partition, 0) => Some(Target::Partition),
        (Variable::Timestamp, 0) => Some(Target::Timestamp),
        _ => None,
    }
}
