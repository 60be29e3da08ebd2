//! Finds a `==`, `!=` or `in` whose sides can never be equal. CEL leaves this to a type checker, which cannot run
//! before the records have shown their schemas.

use std::fmt::{self, Display};

use connect_api::{Record, SchemaType};

use super::{Inference, Kind, Type, type_of_constant};
use crate::node::{Loop, LoopBody, Node};
use crate::operators::Comparison;
use crate::val::Val;

pub struct Mismatch([Side; 2]);

struct Side {
    /// Set if the side is a field. Literals are not quoted, because they may come from a config provider.
    path: Option<String>,
    class: Class,
}

/// The types whose values can equal each other.
#[derive(Clone, Copy, PartialEq)]
enum Class {
    Bool,
    Number,
    /// Strings and bytes.
    Text,
    Timestamp,
    Duration,
    List,
    Map,
}

/// Returns the first such comparison, whether or not the values of this record would lead to it.
pub fn find(node: &Node, record: &Record) -> Option<Mismatch> {
    Inference { record, locals: Vec::new() }.search(node)
}

impl Inference<'_> {
    fn search(&mut self, node: &Node) -> Option<Mismatch> {
        match node {
            Node::Compare(Comparison::Equal | Comparison::NotEqual, operands) => {
                self.check_equality(operands).or_else(|| self.search_all(operands.iter()))
            }
            Node::In(operands) => self.check_membership(operands).or_else(|| self.search_all(operands.iter())),
            Node::Constant(_) | Node::Variable(_) | Node::Local(_) | Node::IsTombstone => None,
            Node::Path(path) => self.search(&path.operand),
            Node::Not(operand) | Node::Negate(operand) => self.search(operand),
            Node::Index { operands, .. }
            | Node::Compare(_, operands)
            | Node::Arithmetic(_, operands)
            | Node::Coalesce(operands)
            | Node::Catch(operands) => self.search_all(operands.iter()),
            Node::Logic { terms: nodes, .. } | Node::List(nodes) | Node::Call(_, nodes) | Node::Pattern(_, nodes) => {
                self.search_all(nodes)
            }
            Node::Cases { cases, otherwise } => self.search_pairs(cases).or_else(|| self.search(otherwise)),
            Node::Map(entries) => self.search_pairs(entries),
            Node::Loop(repetition) => self.search(&repetition.range).or_else(|| self.search_body(repetition)),
        }
    }

    fn search_all<'n>(&mut self, nodes: impl IntoIterator<Item = &'n Node>) -> Option<Mismatch> {
        nodes.into_iter().find_map(|node| self.search(node))
    }

    fn search_pairs(&mut self, pairs: &[(Node, Node)]) -> Option<Mismatch> {
        self.search_all(pairs.iter().flat_map(|(first, second)| [first, second]))
    }

    fn search_body(&mut self, repetition: &Loop) -> Option<Mismatch> {
        let item = self.type_of(&repetition.range).item();

        self.locals.push(item);
        let found = match &repetition.body {
            LoopBody::Logic { condition, .. } | LoopBody::ExistsOne(condition) => self.search(condition),
            LoopBody::Collect { condition, element } => self.search_all(condition.iter().chain([element])),
        };
        self.locals.pop();

        found
    }

    fn check_equality(&mut self, [left, right]: &[Node; 2]) -> Option<Mismatch> {
        let left = self.side(left)?;
        let right = self.side(right)?;

        (left.class != right.class).then_some(Mismatch([left, right]))
    }

    fn check_membership(&mut self, [element, container]: &[Node; 2]) -> Option<Mismatch> {
        let element = self.side(element)?;

        // The items of a literal can have several types, and one that fits is enough.
        let items: Vec<Type> = match container {
            Node::Constant(Val::List(elements)) => elements.iter().map(type_of_constant).collect(),
            Node::Constant(Val::Map(entries)) => entries.iter().map(|(key, _)| type_of_constant(key)).collect(),
            Node::List(elements) => elements.iter().map(|element| self.checked_type(element)).collect(),
            Node::Map(entries) => entries.iter().map(|(key, _)| self.checked_type(key)).collect(),
            _ => vec![self.checked_type(container).item()],
        };
        let items = items.iter().filter(|item| !matches!(item, Type::Null));
        let classes: Vec<Class> = items.map(Class::of).collect::<Option<_>>()?;

        let item = Side { path: None, class: *classes.first()? };
        (!classes.contains(&element.class)).then_some(Mismatch([element, item]))
    }

    fn side(&mut self, node: &Node) -> Option<Side> {
        let class = Class::of(&self.checked_type(node))?;
        let path = if let Node::Path(path) = node { Some(path.name(path.fields.len())) } else { None };

        Some(Side { path, class })
    }

    /// As in CEL, `dyn` turns the check off.
    fn checked_type(&mut self, node: &Node) -> Type {
        match node {
            Node::Call(function, _) if function.name == "dyn" => Type::Unknown,
            _ => self.type_of(node),
        }
    }
}

impl Class {
    fn of(known: &Type) -> Option<Class> {
        Some(match (known.kind(), known.schema()?.schema_type()) {
            (Kind::Int | Kind::Double | Kind::Decimal(_), _) => Class::Number,
            (Kind::Timestamp(_), _) => Class::Timestamp,
            (Kind::Duration, _) => Class::Duration,
            (Kind::String, _) | (_, SchemaType::Bytes) => Class::Text,
            (_, SchemaType::Boolean) => Class::Bool,
            (_, SchemaType::Array(_)) => Class::List,
            _ => Class::Map,
        })
    }
}

impl Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let class = match self.class {
            Class::Bool => "a bool",
            Class::Number => "a number",
            Class::Text => "a string",
            Class::Timestamp => "a timestamp",
            Class::Duration => "a duration",
            Class::List => "a list",
            Class::Map => "a map",
        };

        match &self.path {
            Some(path) => write!(f, "{path} ({class})"),
            None => f.write_str(class),
        }
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Mismatch([left, right]) = self;
        let are = |one, other| [(one, other), (other, one)].contains(&(left.class, right.class));

        let remedy = if are(Class::Timestamp, Class::Text) {
            "convert the string with timestamp() or parseTime()"
        } else if are(Class::Bool, Class::Number) {
            "compare a number with 1 or 0, and a bool with true or false"
        } else {
            "convert one side, for example with string() or int()"
        };

        write!(f, "compares {left} with {right}, which can never be equal; {remedy}, or use dyn() if that is intended")
    }
}
