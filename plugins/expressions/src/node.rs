//! Defines the compiled form of an expression.

use connect_api::ByteString;

use crate::functions::Function;
use crate::functions::pattern::Pattern;
use crate::operators::{Arithmetic, Comparison};
use crate::val::Val;

pub enum Node {
    Constant(Val),
    Variable(Variable),
    /// The variable of an enclosing loop, counted from the outermost one.
    Local(usize),
    /// `value == null`, which does not need the contents of the value.
    IsTombstone,
    Path(Box<Path>),
    /// An index that is not a string literal.
    Index {
        operands: Box<[Node; 2]>,
        is_optional: bool,
    },
    Not(Box<Node>),
    Negate(Box<Node>),
    /// `||` if `decisive` is true, and `&&` otherwise.
    Logic {
        decisive: bool,
        terms: Vec<Node>,
    },
    Compare(Comparison, Box<[Node; 2]>),
    Arithmetic(Arithmetic, Box<[Node; 2]>),
    In(Box<[Node; 2]>),
    /// A chain of `condition ? result : ...`.
    Cases {
        cases: Vec<(Node, Node)>,
        otherwise: Box<Node>,
    },
    /// The first operand unless it is null, and otherwise the second.
    Coalesce(Box<[Node; 2]>),
    /// The first operand unless it fails, and otherwise the second.
    Catch(Box<[Node; 2]>),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
    Loop(Box<Loop>),
    Call(&'static Function, Vec<Node>),
    /// A function with a regular expression, and its other arguments.
    Pattern(Box<Pattern>, Vec<Node>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variable {
    Key,
    Value,
    Headers,
    Topic,
    Partition,
    Offset,
    Timestamp,
    KeySchema,
    ValueSchema,
}

pub const VARIABLES: [(&str, Variable); 9] = [
    ("key", Variable::Key),
    ("value", Variable::Value),
    ("headers", Variable::Headers),
    ("topic", Variable::Topic),
    ("partition", Variable::Partition),
    ("offset", Variable::Offset),
    ("timestamp", Variable::Timestamp),
    ("keySchema", Variable::KeySchema),
    ("valueSchema", Variable::ValueSchema),
];

/// One or more field selections, such as `value.after.?id`.
pub struct Path {
    pub operand: Node,
    /// How error messages refer to the operand.
    pub operand_name: String,
    pub fields: Vec<ByteString>,
    /// The index of the first field that may be missing. All later fields may be missing too.
    pub optional_from: Option<usize>,
}

impl Path {
    /// Returns how messages refer to the path up to this many fields.
    pub fn name(&self, length: usize) -> String {
        self.fields[..length].iter().fold(self.operand_name.clone(), |text, field| text + "." + field)
    }
}

/// One of CEL's macros over the elements of a list or the keys of a map.
pub struct Loop {
    pub range: Node,
    pub body: LoopBody,
    /// The size of the body, which is the cost of one iteration.
    pub steps: usize,
}

pub enum LoopBody {
    /// `exists` if `decisive` is true, and `all` otherwise.
    Logic {
        decisive: bool,
        condition: Node,
    },
    ExistsOne(Node),
    /// `map` or `filter`.
    Collect {
        condition: Option<Node>,
        element: Node,
    },
}

impl Node {
    /// Returns whether this node is covered by a `.?`. A selection, call or loop then passes on its null, and a
    /// selection yields null if there is no such field.
    pub fn is_optional(&self) -> bool {
        match self {
            Node::Path(path) => path.optional_from.is_some(),
            Node::Index { is_optional, .. } => *is_optional,
            Node::Call(function, _) if function.takes_null() => false,
            Node::Call(_, arguments) | Node::Pattern(_, arguments) => arguments.first().is_some_and(Node::is_optional),
            Node::Catch(operands) => operands[0].is_optional(),
            Node::Loop(repetition) => repetition.range.is_optional(),
            _ => false,
        }
    }

    pub fn constant(&self) -> Option<&Val> {
        match self {
            Node::Constant(val) => Some(val),
            _ => None,
        }
    }
}
