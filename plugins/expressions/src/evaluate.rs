//! Evaluates a compiled expression for a record. Fields are read in place, so a typical filter allocates nothing.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use connect_api::{ByteString, Record, Schema, SchemaAndValue};

use crate::budget::Budget;
use crate::error::{Error, Result, fail};
use crate::node::{Loop, LoopBody, Node, Path, Variable};
use crate::operators;
use crate::temporal::MILLISECOND;
use crate::val::{Val, data_ref, lookup};

/// The properties of `keySchema` and `valueSchema`.
const SCHEMA_PROPERTIES: [&str; 5] = ["name", "version", "type", "fields", "parameters"];
/// The cost of creating an error that is then ignored, apart from the length of its message.
const ERROR_STEPS: usize = 20;

pub struct Evaluator<'a> {
    record: &'a Record,
    budget: &'a Budget,
    /// Whether reading the value fails with [`Error::Tombstone`].
    is_value_unavailable: bool,
    locals: Vec<Val>,
    /// Whether a null from `.?` has skipped a call or a loop, or has counted as false.
    pub has_absorbed_null: bool,
}

impl<'a> Evaluator<'a> {
    pub fn new(record: &'a Record, budget: &'a Budget, skips_tombstones: bool) -> Self {
        let is_value_unavailable = skips_tombstones && record.value.value.is_null();
        Evaluator { record, budget, is_value_unavailable, locals: Vec::new(), has_absorbed_null: false }
    }

    /// Evaluates a condition.
    pub fn test(&mut self, node: &Node) -> Result<bool> {
        match node {
            Node::IsTombstone => Ok(self.record.value.value.is_null()),
            Node::Not(operand) => Ok(!self.test(operand)?),
            Node::Logic { decisive, terms } => self.decide(*decisive, terms, |this, term| this.test(term)),
            Node::Compare(comparison, operands) => {
                comparison.apply(&*self.operand(&operands[0])?, &*self.operand(&operands[1])?, self.budget)
            }
            Node::In(operands) => {
                let element = self.operand(&operands[0])?;
                operators::contains(&*self.operand(&operands[1])?, &element, self.budget)
            }
            _ => match self.evaluate(node)? {
                Val::Bool(result) => Ok(result),
                Val::Null if node.is_optional() => {
                    self.has_absorbed_null = true;
                    Ok(false)
                }
                other => fail!("a condition must be true or false, but this one is of type {}", other.type_name()),
            },
        }
    }

    pub fn evaluate(&mut self, node: &Node) -> Result<Val> {
        let budget = self.budget;
        match node {
            Node::Constant(val) => Ok(val.clone()),
            Node::Variable(variable) => self.variable(*variable),
            Node::Local(index) => Ok(self.locals[*index].clone()),
            Node::Path(path) => self.path(path),
            Node::Index { operands, is_optional } => self.index(operands, *is_optional),
            Node::IsTombstone | Node::Not(_) | Node::Logic { .. } | Node::Compare(..) | Node::In(_) => {
                self.test(node).map(Val::Bool)
            }
            Node::Negate(operand) => operators::negate(&self.evaluate(operand)?, budget),
            Node::Arithmetic(arithmetic, operands) => {
                arithmetic.apply(&*self.operand(&operands[0])?, &*self.operand(&operands[1])?, budget)
            }
            Node::Cases { cases, otherwise } => self.choose(cases, otherwise),
            Node::Coalesce(operands) => match self.evaluate(&operands[0])? {
                Val::Null => self.evaluate(&operands[1]),
                present => Ok(present),
            },
            Node::Catch(operands) => self.catch(operands),
            Node::List(elements) => self.list(elements),
            Node::Map(entries) => self.map(entries),
            Node::Loop(repetition) => self.repeat(repetition),
            Node::Call(function, arguments) => self.call(node, arguments, |vals| function.call(vals, budget)),
            Node::Pattern(pattern, arguments) => self.call(node, arguments, |vals| pattern.call(vals, budget)),
        }
    }

    /// Like [`Self::evaluate`], but borrows a constant.
    #[inline]
    fn operand<'n>(&mut self, node: &'n Node) -> Result<Cow<'n, Val>> {
        match node {
            Node::Constant(val) => Ok(Cow::Borrowed(val)),
            Node::Path(path) => self.path(path).map(Cow::Owned),
            _ => self.evaluate(node).map(Cow::Owned),
        }
    }

    fn all(&mut self, nodes: &[Node]) -> Result<Vec<Val>> {
        let mut vals = Vec::with_capacity(nodes.len());
        for node in nodes {
            vals.push(self.evaluate(node)?);
        }
        Ok(vals)
    }

    /// Calls a function, unless `.?` has made its first argument null. The others are not evaluated then.
    fn call(&mut self, call: &Node, arguments: &[Node], function: impl FnOnce(&[Val]) -> Result<Val>) -> Result<Val> {
        let mut vals = Vec::with_capacity(arguments.len());
        for argument in arguments {
            let val = self.evaluate(argument)?;
            if val.is_null() && vals.is_empty() && call.is_optional() {
                self.has_absorbed_null = true;
                return Ok(Val::Null);
            }

            vals.push(val);
        }

        function(&vals)
    }

    fn catch(&mut self, [attempt, fallback]: &[Node; 2]) -> Result<Val> {
        match self.evaluate(attempt) {
            Err(Error::Failed(message)) => {
                // This fails again if the attempt has exhausted the budget.
                self.budget.spend(ERROR_STEPS + message.len())?;
                self.evaluate(fallback)
            }
            result => result,
        }
    }

    /// Implements `||`, `&&`, `exists` and `all`. As CEL specifies, a decisive term wins over the errors of the others.
    fn decide<T>(&mut self, decisive: bool, terms: &[T], test: impl Fn(&mut Self, &T) -> Result<bool>) -> Result<bool> {
        let mut first_error = None;
        for term in terms {
            match test(self, term) {
                Ok(result) if result == decisive => return Ok(decisive),
                Ok(_) => {}
                Err(error) => {
                    let length = if let Error::Failed(message) = &error { message.len() } else { 0 };
                    self.budget.spend(ERROR_STEPS + length)?;
                    first_error.get_or_insert(error);
                }
            }
        }

        first_error.map_or(Ok(!decisive), Err)
    }

    fn choose(&mut self, cases: &[(Node, Node)], otherwise: &Node) -> Result<Val> {
        for (condition, result) in cases {
            if self.test(condition)? {
                return self.evaluate(result);
            }
        }
        self.evaluate(otherwise)
    }

    fn list(&mut self, elements: &[Node]) -> Result<Val> {
        self.budget.spend_items(elements.len() + 1)?;
        Ok(Val::List(Arc::new(self.all(elements)?)))
    }

    fn map(&mut self, nodes: &[(Node, Node)]) -> Result<Val> {
        self.budget.spend_items(2 * nodes.len() + 1)?;

        let mut entries = Vec::with_capacity(nodes.len());
        for (key, value) in nodes {
            let key = self.evaluate(key)?;
            if !matches!(key, Val::String(_) | Val::Int(_) | Val::Bool(_)) {
                return fail!("the key of a map cannot be of type {}", key.type_name());
            }
            if operators::find_entry(&entries, &key, self.budget, 0)?.is_some() {
                return fail!("a map has the same key twice");
            }

            entries.push((key, self.evaluate(value)?));
        }
        Ok(Val::Map(Arc::new(entries)))
    }

    fn repeat(&mut self, Loop { range, body, steps }: &Loop) -> Result<Val> {
        let range = match self.evaluate(range)? {
            Val::Null if range.is_optional() => {
                self.has_absorbed_null = true;
                return Ok(Val::Null);
            }
            range => range,
        };

        let items = match (range.elements(self.budget)?, range.entries(self.budget)?) {
            (Some(elements), _) => elements,
            (_, Some(entries)) => {
                self.budget.spend_items(entries.len())?;
                Arc::new(entries.iter().map(|(key, _)| key.clone()).collect())
            }
            _ => return fail!("a loop needs a list or a map, but found {}", range.type_name()),
        };
        self.budget.spend(items.len().saturating_mul(*steps))?;

        match body {
            LoopBody::Logic { decisive, condition } => {
                let test = |this: &mut Self, item: &Val| this.with_local(item, |this| this.test(condition));
                self.decide(*decisive, &items, test).map(Val::Bool)
            }
            LoopBody::ExistsOne(condition) => {
                let mut count = 0;
                for item in items.iter() {
                    count += usize::from(self.with_local(item, |this| this.test(condition))?);
                }
                Ok(Val::Bool(count == 1))
            }
            LoopBody::Collect { condition, element } => self.collect(&items, condition.as_ref(), element),
        }
    }

    fn collect(&mut self, items: &[Val], condition: Option<&Node>, element: &Node) -> Result<Val> {
        self.budget.spend_items(items.len() + 1)?;

        let mut elements = Vec::with_capacity(items.len());
        for item in items {
            if condition.map_or(Ok(true), |condition| self.with_local(item, |this| this.test(condition)))? {
                elements.push(self.with_local(item, |this| this.evaluate(element))?);
            }
        }
        Ok(Val::List(Arc::new(elements)))
    }

    fn with_local<T>(&mut self, local: &Val, evaluate: impl FnOnce(&mut Self) -> T) -> T {
        self.locals.push(local.clone());
        let result = evaluate(self);
        self.locals.pop();
        result
    }

    fn index(&mut self, [container, key]: &[Node; 2], is_optional: bool) -> Result<Val> {
        let container = self.operand(container).map_err(|error| error.expected_if(is_optional))?;
        if is_optional && container.is_null() {
            return Ok(Val::Null);
        }

        match operators::index(&container, &*self.operand(key)?, self.budget)? {
            Some(found) => Ok(found),
            None if is_optional => Ok(Val::Null),
            None => fail!("the {} has nothing at this index; use [?index] if that is expected", container.type_name()),
        }
    }

    fn path(&mut self, path: &Path) -> Result<Val> {
        let record = self.record;
        let fields = &path.fields[..];
        let (data, rest) = match &path.operand {
            Node::Variable(Variable::Value) => (Some(&record.value), fields),
            Node::Variable(Variable::Key) => (Some(&record.key), fields),
            Node::Variable(Variable::Headers) => (self.header(&fields[0])?, &fields[1..]),
            _ => (None, fields),
        };

        if let Some(data) = data
            && let Some(found) = lookup(data_ref(data), rest, self.budget)?
        {
            return Ok(Val::read(found));
        }
        self.select_each(path).map_err(|error| error.expected_if(path.optional_from == Some(0)))
    }

    /// Follows a path one field at a time. This works for any operand, and finds out which field is missing.
    fn select_each(&mut self, path: &Path) -> Result<Val> {
        let first = &path.fields[0];
        let mut current = match &path.operand {
            // Do not convert what the path does not select.
            Node::Variable(Variable::Headers) => self.headers(|name| name == first)?,
            Node::Variable(variable @ (Variable::KeySchema | Variable::ValueSchema)) => {
                self.schema(*variable, |name| name == &**first)?
            }
            operand => self.evaluate(operand)?,
        };

        for (position, field) in path.fields.iter().enumerate() {
            let is_optional = path.optional_from.is_some_and(|from| from <= position);
            let found = match current.type_name() {
                "map" => operators::index(&current, &Val::String(field.clone()), self.budget)?,
                "null_type" => None,
                _ => return Err(selection_error(path, position, &current)),
            };

            current = match found {
                Some(found) => found,
                None if is_optional => return Ok(Val::Null),
                None => return Err(selection_error(path, position, &current)),
            };
        }
        Ok(current)
    }

    fn variable(&self, variable: Variable) -> Result<Val> {
        let record = self.record;
        Ok(match variable {
            Variable::Key => Val::read(data_ref(&record.key)),
            Variable::Value if self.is_value_unavailable => return Err(Error::Tombstone { is_expected: false }),
            Variable::Value => Val::read(data_ref(&record.value)),
            Variable::Headers => self.headers(|_| true)?,
            Variable::Topic => Val::String(record.topic.clone()),
            Variable::Partition => record.kafka_partition.map_or(Val::Null, |partition| Val::Int(partition.into())),
            Variable::Offset => record.kafka_offset.map_or(Val::Null, Val::Int),
            Variable::Timestamp => {
                record.timestamp.map_or(Val::Null, |ms| Val::Timestamp(i128::from(ms) * MILLISECOND))
            }
            Variable::KeySchema | Variable::ValueSchema => self.schema(variable, |_| true)?,
        })
    }

    /// Returns the last header with this name.
    fn header(&self, name: &ByteString) -> Result<Option<&'a SchemaAndValue>> {
        self.budget.spend(self.record.headers.len())?;
        Ok(self.record.headers.iter().rfind(|header| header.key == *name).map(|header| &header.value))
    }

    /// Returns the selected headers as a map. Of several with the same name, the last one counts.
    fn headers(&self, is_selected: impl Fn(&ByteString) -> bool) -> Result<Val> {
        self.budget.spend_items(2 * self.record.headers.len())?;

        let mut seen = HashSet::new();
        let latest = self.record.headers.iter().rev().filter(|it| is_selected(&it.key) && seen.insert(&*it.key));
        let mut entries: Vec<_> =
            latest.map(|it| (Val::String(it.key.clone()), Val::read(data_ref(&it.value)))).collect();
        entries.reverse();

        Ok(Val::Map(Arc::new(entries)))
    }

    /// Returns the selected properties of a schema as a map, or null if there is no schema.
    fn schema(&self, variable: Variable, is_selected: impl Fn(&str) -> bool) -> Result<Val> {
        let data = match variable {
            Variable::KeySchema => &self.record.key,
            _ if self.is_value_unavailable => return Err(Error::Tombstone { is_expected: false }),
            _ => &self.record.value,
        };
        let Some(schema) = &data.schema else { return Ok(Val::Null) };
        self.budget.spend_items(schema.fields().len() + 2 * (schema.parameters().len() + SCHEMA_PROPERTIES.len()))?;

        let names = SCHEMA_PROPERTIES.into_iter().filter(|name| is_selected(name));
        let entries = names.map(|name| (Val::String(ByteString::from_static(name)), schema_property(schema, name)));
        Ok(Val::Map(Arc::new(entries.collect())))
    }
}

fn schema_property(schema: &Schema, name: &str) -> Val {
    match name {
        "name" => schema.name().map_or(Val::Null, Val::string),
        "version" => schema.version().map_or(Val::Null, |version| Val::Int(version.into())),
        "type" => Val::string(schema.schema_type().name()),
        "fields" => Val::List(Arc::new(schema.fields().iter().map(|field| Val::String(field.name.clone())).collect())),
        _ => {
            let parameters = schema.parameters_in_order();
            Val::Map(Arc::new(parameters.map(|(name, value)| (Val::string(&**name), Val::string(&**value))).collect()))
        }
    }
}

#[cold]
fn selection_error(path: &Path, position: usize, container: &Val) -> Error {
    let parent = path.name(position);
    let field = &path.fields[position];
    let remedy = format!("test for it with has(), or write .?{field} to get null");

    Error::Failed(match container.type_name() {
        "map" => format!("{parent} has no field {field}; {remedy}"),
        "null_type" => format!("{parent} is null, so it has no field {field}; {remedy}"),
        name @ ("string" | "bytes") => {
            format!("{parent} is of type {name}, so it has no field {field}; if it holds JSON, use parseJson({parent})")
        }
        name => format!("{parent} is of type {name}, so it has no field {field}"),
    })
}
