//! Turns the parser's syntax tree into a [`Node`]. It resolves variables and functions, compiles regular expressions
//! and evaluates constants, so that validation finds their errors.

use std::fmt::Display;
use std::ops::Range;

use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, MapExpr, operators};
use connect_api::{ByteString, Record};

use crate::budget::Budget;
use crate::error::{Error, Result, fail};
use crate::evaluate::Evaluator;
use crate::functions::pattern::{Pattern, PatternFunction};
use crate::functions::{self, hash, library, time};
use crate::node::{Loop, LoopBody, Node, Path, VARIABLES, Variable};
use crate::operators::{Arithmetic, Comparison};
use crate::source::Source;
use crate::val::{TYPE_NAMES, Val};

/// The deepest nesting of operators and calls, which bounds the stack of an evaluation.
const DEPTH_MAX: usize = 100;
/// The number of regular expressions in one setting.
const PATTERNS_MAX: usize = 100;

/// Compiles a setting that consists of one expression.
pub fn expression(source: &Source) -> Result<Node> {
    Compiler::new(source).compile(source.all())
}

/// Like [`expression`], but rejects a constant that is neither true nor false, which would fail for every record.
pub fn condition(source: &Source) -> Result<Node> {
    let node = expression(source)?;

    let (name, remedy) = match node.constant() {
        None | Some(Val::Bool(_)) => return Ok(node),
        Some(Val::String(_)) => ("string", "remove the quotes around it"),
        Some(other) => (other.type_name(), "write a comparison"),
    };
    Err(source.error_at(0, format!("a condition must be true or false, but this one is of type {name}; {remedy}")))
}

/// Compiles the expressions of one setting, which share its limits.
pub struct Compiler<'a> {
    source: &'a Source<'a>,
    /// The expression that is being compiled.
    range: Range<usize>,
    locals: Vec<String>,
    depth: usize,
    node_count: usize,
    pattern_count: usize,
    constants_budget: Budget,
}

impl<'a> Compiler<'a> {
    pub fn new(source: &'a Source<'a>) -> Self {
        Compiler {
            source,
            range: 0..0,
            locals: Vec::new(),
            depth: 0,
            node_count: 0,
            pattern_count: 0,
            constants_budget: Budget::default(),
        }
    }

    pub fn compile(&mut self, range: Range<usize>) -> Result<Node> {
        let tree = self.source.parse(&range)?;
        self.range = range;
        self.node(&tree)
    }

    fn node(&mut self, tree: &IdedExpr) -> Result<Node> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(format!("the expression is nested deeper than {DEPTH_MAX} levels")));
        }

        self.node_count += 1;
        self.depth += 1;
        let node = match &tree.expr {
            Expr::Literal(literal) => self.literal(literal),
            Expr::Ident(name) => self.identifier(name),
            Expr::Select(select) if select.test => self.presence_test(&select.operand, &select.field),
            Expr::Select(select) => self.select(&select.operand, &select.field, false),
            Expr::Call(call) => self.call(call),
            Expr::List(list) if list.optional_indices.is_empty() => self.list(&list.elements),
            Expr::Map(map) => self.map(map),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::List(_) => Err(self.error("optional elements are not supported; use filter(x, x != null)")),
            Expr::Struct(_) | Expr::Unspecified => Err(self.error("messages are not supported; use a map")),
        };
        self.depth -= 1;

        node
    }

    fn nodes<'t>(&mut self, trees: impl IntoIterator<Item = &'t IdedExpr>) -> Result<Vec<Node>> {
        trees.into_iter().map(|tree| self.node(tree)).collect()
    }

    fn pair(&mut self, left: &IdedExpr, right: &IdedExpr) -> Result<Box<[Node; 2]>> {
        Ok(Box::new([self.node(left)?, self.node(right)?]))
    }

    fn literal(&self, literal: &LiteralValue) -> Result<Node> {
        library::from_cel(literal.to_val().as_ref()).map(Node::Constant).map_err(|error| self.error(error))
    }

    fn identifier(&self, name: &str) -> Result<Node> {
        if let Some(index) = self.locals.iter().rposition(|local| local == name) {
            return Ok(Node::Local(index));
        }
        if let Some((_, variable)) = VARIABLES.iter().find(|(known, _)| *known == name) {
            return Ok(Node::Variable(*variable));
        }
        if TYPE_NAMES.contains(&name) {
            return Ok(Node::Constant(Val::string(name)));
        }

        let known = VARIABLES.map(|(known, _)| known).join(", ");
        let message = format!("unknown variable {name}; use one of {known}, or put a string in quotes");
        Err(self.source.error_at(self.source.locate(&self.range, name, false), message))
    }

    fn select(&mut self, operand: &IdedExpr, field: &str, is_optional: bool) -> Result<Node> {
        let operand_name = if let Expr::Ident(name) = &operand.expr { name.as_str() } else { "(...)" };
        let mut path = match self.node(operand)? {
            Node::Path(path) => path,
            operand => {
                let optional_from = operand.is_optional().then_some(0);
                Box::new(Path { operand, operand_name: operand_name.to_owned(), fields: Vec::new(), optional_from })
            }
        };

        if is_optional {
            path.optional_from.get_or_insert(path.fields.len());
        }
        path.fields.push(ByteString::from(field));

        Ok(Node::Path(path))
    }

    /// Compiles `has(operand.field)`, which is false if anything along the path is missing or null.
    fn presence_test(&mut self, operand: &IdedExpr, field: &str) -> Result<Node> {
        let mut selection = self.select(operand, field, true)?;
        if let Node::Path(path) = &mut selection {
            path.optional_from = Some(0);
        }

        Ok(is_not_null(selection))
    }

    fn index(&mut self, operand: &IdedExpr, index: &IdedExpr, is_optional: bool) -> Result<Node> {
        if let Expr::Literal(LiteralValue::String(field)) = &index.expr {
            return self.select(operand, field.inner(), is_optional);
        }

        let operands = self.pair(operand, index)?;
        Ok(Node::Index { is_optional: is_optional || operands[0].is_optional(), operands })
    }

    fn list(&mut self, elements: &[IdedExpr]) -> Result<Node> {
        let elements = self.nodes(elements)?;
        let is_constant = elements.iter().all(|element| element.constant().is_some());
        self.fold(Node::List(elements), is_constant).map_err(|error| self.error(error))
    }

    fn map(&mut self, map: &MapExpr) -> Result<Node> {
        let mut entries = Vec::new();
        for entry in &map.entries {
            match &entry.expr {
                EntryExpr::MapEntry(entry) if !entry.optional => {
                    entries.push((self.node(&entry.key)?, self.node(&entry.value)?));
                }
                _ => return Err(self.error("optional entries are not supported; remove the ? before the key")),
            }
        }

        let is_constant = entries.iter().all(|(key, value)| key.constant().and(value.constant()).is_some());
        self.fold(Node::Map(entries), is_constant).map_err(|error| self.error(error))
    }

    /// Replaces a node with its result if it does not depend on the record.
    fn fold(&self, node: Node, is_constant: bool) -> Result<Node> {
        if !is_constant {
            return Ok(node);
        }

        Evaluator::new(&Record::default(), &self.constants_budget, false).evaluate(&node).map(Node::Constant)
    }

    fn call(&mut self, call: &CallExpr) -> Result<Node> {
        let name = call.func_name.as_str();
        match (name, call.args.as_slice()) {
            (operators::LOGICAL_NOT, [operand]) => Ok(Node::Not(Box::new(self.node(operand)?))),
            (operators::NEGATE, [operand]) => Ok(Node::Negate(Box::new(self.node(operand)?))),
            (operators::LOGICAL_OR, terms) => Ok(Node::Logic { decisive: true, terms: self.nodes(terms)? }),
            (operators::LOGICAL_AND, terms) => Ok(Node::Logic { decisive: false, terms: self.nodes(terms)? }),
            (operators::CONDITIONAL, [condition, result, otherwise]) => self.cases(condition, result, otherwise),
            (operators::INDEX, [operand, index]) => self.index(operand, index, false),
            (operators::OPT_INDEX | operators::OPT_SELECT, [operand, index]) => self.index(operand, index, true),
            (operators::IN, [element, container]) => Ok(Node::In(self.pair(element, container)?)),
            (_, [left, right]) => match (Comparison::named(name), Arithmetic::named(name)) {
                (Some(comparison), _) => Ok(compare(comparison, self.pair(left, right)?)),
                (_, Some(arithmetic)) => Ok(Node::Arithmetic(arithmetic, self.pair(left, right)?)),
                (None, None) => self.function(call),
            },
            _ => self.function(call),
        }
    }

    /// Flattens a chain of conditionals, so that a long one does not count as deep.
    fn cases(&mut self, condition: &IdedExpr, result: &IdedExpr, mut otherwise: &IdedExpr) -> Result<Node> {
        let mut cases = vec![(self.node(condition)?, self.node(result)?)];
        while let Some([condition, result, rest]) = operands_of(otherwise, operators::CONDITIONAL) {
            cases.push((self.node(condition)?, self.node(result)?));
            otherwise = rest;
        }

        Ok(Node::Cases { cases, otherwise: Box::new(self.node(otherwise)?) })
    }

    /// Compiles a call. The receiver in `x.f(y)` is the first argument, unless it is a namespace such as `math`.
    fn function(&mut self, call: &CallExpr) -> Result<Node> {
        let (name, receiver) = match call.target.as_deref() {
            Some(IdedExpr { expr: Expr::Ident(namespace), .. }) if self.is_namespace(namespace) => {
                (format!("{namespace}.{}", call.func_name), None)
            }
            receiver => (call.func_name.clone(), receiver),
        };
        let arguments = self.nodes(receiver.into_iter().chain(&call.args))?;

        self.apply(&name, arguments).map_err(|error| {
            let offset = self.source.locate(&self.range, &call.func_name, true);
            self.source.error_at(offset, error)
        })
    }

    fn is_namespace(&self, name: &str) -> bool {
        ["base64", "math", "optional"].contains(&name) && !self.locals.iter().any(|local| local == name)
    }

    fn apply(&mut self, name: &str, mut arguments: Vec<Node>) -> Result<Node> {
        if let Some(function) = PatternFunction::named(name) {
            self.pattern_count += 1;
            if self.pattern_count > PATTERNS_MAX {
                return fail!("the text has more than {PATTERNS_MAX} regular expressions");
            }

            let pattern = Pattern::take_from(function, &mut arguments)?;
            return Ok(Node::Pattern(Box::new(pattern), arguments));
        }

        hash::add_secret(name, &mut arguments, self.source.hmac_secret)?;
        time::check_literals(name, &arguments)?;

        // An empty optional is represented as null.
        match (name, arguments.len()) {
            ("optional.none", 0) => Ok(Node::Constant(Val::Null)),
            ("optional.of", 1) => Ok(arguments.remove(0)),
            ("hasValue", 1) => Ok(is_not_null(arguments.remove(0))),
            ("or" | "orValue", 2) => Ok(Node::Coalesce(Box::new([arguments.remove(0), arguments.remove(0)]))),
            ("catch", 2) => Ok(Node::Catch(Box::new([arguments.remove(0), arguments.remove(0)]))),
            (_, count) => {
                // The only function without arguments is `now`, which is not constant.
                let is_constant = count > 0 && arguments.iter().all(|argument| argument.constant().is_some());
                self.fold(Node::Call(functions::find(name, count)?, arguments), is_constant)
            }
        }
    }

    fn comprehension(&mut self, comprehension: &ComprehensionExpr) -> Result<Node> {
        let range = self.node(&comprehension.iter_range)?;
        let count_before = self.node_count;

        self.locals.push(comprehension.iter_var.clone());
        let body = self.loop_body(comprehension)?;
        self.locals.pop();

        Ok(Node::Loop(Box::new(Loop { range, body, steps: self.node_count - count_before })))
    }

    /// Recognizes a macro by the step that the parser has expanded it to.
    fn loop_body(&mut self, comprehension: &ComprehensionExpr) -> Result<LoopBody> {
        let step = &comprehension.loop_step;
        for (operator, decisive) in [(operators::LOGICAL_OR, true), (operators::LOGICAL_AND, false)] {
            if let Some([_, condition]) = operands_of(step, operator) {
                return Ok(LoopBody::Logic { decisive, condition: self.node(condition)? });
            }
        }

        let (condition, addition) = match operands_of(step, operators::CONDITIONAL) {
            Some([condition, addition, _]) => (Some(self.node(condition)?), addition),
            _ => (None, step),
        };
        let added = operands_of(addition, operators::ADD).and_then(<[IdedExpr]>::last);

        match (condition, added.map(|added| &added.expr)) {
            (condition, Some(Expr::List(list))) if list.elements.len() == 1 => {
                Ok(LoopBody::Collect { condition, element: self.node(&list.elements[0])? })
            }
            (Some(condition), Some(Expr::Literal(_))) => Ok(LoopBody::ExistsOne(condition)),
            _ => Err(self.error("this macro is not supported")),
        }
    }

    fn error(&self, message: impl Display) -> Error {
        self.source.error_at(self.range.start, message)
    }
}

fn operands_of<'t>(tree: &'t IdedExpr, operator: &str) -> Option<&'t [IdedExpr]> {
    match &tree.expr {
        Expr::Call(call) if call.func_name == operator => Some(&call.args),
        _ => None,
    }
}

fn is_not_null(operand: Node) -> Node {
    compare(Comparison::NotEqual, Box::new([operand, Node::Constant(Val::Null)]))
}

fn compare(comparison: Comparison, operands: Box<[Node; 2]>) -> Node {
    let has_value = operands.iter().any(|operand| matches!(operand, Node::Variable(Variable::Value)));
    let has_null = operands.iter().any(|operand| matches!(operand, Node::Constant(Val::Null)));

    match comparison {
        Comparison::Equal if has_value && has_null => Node::IsTombstone,
        Comparison::NotEqual if has_value && has_null => Node::Not(Box::new(Node::IsTombstone)),
        _ => Node::Compare(comparison, operands),
    }
}
