//! Derives the schema of an expression's result from the schemas of a record. It never reads values, so all records
//! with the same schemas get the same result, even if it is null.

pub mod mismatch;

use connect_api::schema::{self, logical};
use connect_api::{Logical, Record, Schema, SchemaBuilder, SchemaRef, SchemaType};

use crate::budget::Budget;
use crate::decimal::{self, VARIABLE_SCALE};
use crate::fields::{check_size, with_field};
use crate::functions::Returns;
use crate::functions::pattern::PatternFunction;
use crate::node::{Loop, LoopBody, Node, Path, Variable};
use crate::operators::Arithmetic;
use crate::temporal::{DAY, MICRO_DURATION, Temporal};
use crate::val::Val;

#[derive(Clone)]
pub enum Type {
    /// Always null.
    Null,
    /// `is_nullable` makes a field optional even if the schema is required.
    Known {
        schema: SchemaRef,
        is_nullable: bool,
    },
    /// Taken from data that has no schema.
    Schemaless,
    Unknown,
}

/// The classes of schemas that operators tell apart.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Int,
    Double,
    /// With its scale, unless that varies.
    Decimal(Option<i32>),
    /// With its unit.
    Timestamp(i128),
    Duration,
    String,
    Other,
}

pub fn infer(node: &Node, record: &Record) -> Type {
    Inference { record, locals: Vec::new() }.type_of(node)
}

impl Type {
    /// The type of a calculated value. Such a field is optional, so that it can be added to an existing table.
    fn calculated(schema: &SchemaRef) -> Type {
        Type::Known { schema: schema.clone(), is_nullable: true }
    }

    fn copied(schema: Option<&SchemaRef>) -> Type {
        schema.map_or(Type::Schemaless, |schema| Type::Known { schema: schema.clone(), is_nullable: false })
    }

    fn decimal(scale: Option<i32>) -> Type {
        scale.map_or(Type::Unknown, |scale| Type::calculated(&logical::decimal(scale).build()))
    }

    fn duration() -> Type {
        Temporal::named(MICRO_DURATION).map_or(Type::Unknown, |temporal| Type::calculated(&temporal.schema().build()))
    }

    fn nullable_if(self, condition: bool) -> Type {
        match self {
            Type::Known { schema, is_nullable } => Type::Known { schema, is_nullable: is_nullable || condition },
            other => other,
        }
    }

    fn schema(&self) -> Option<&SchemaRef> {
        match self {
            Type::Known { schema, .. } => Some(schema),
            _ => None,
        }
    }

    /// Returns the schema of a field that holds this type.
    pub fn field_schema(&self) -> Option<SchemaRef> {
        match self {
            // Converters would replace a null with the default, so a nullable field has none.
            Type::Known { schema, is_nullable: true } => Some(SchemaBuilder::like(schema).optional().build()),
            _ => self.schema().cloned(),
        }
    }

    /// Returns the type of a result that depends on this one, if no schema can be derived for it.
    fn without_schema(&self) -> Type {
        if matches!(self, Type::Schemaless) { Type::Schemaless } else { Type::Unknown }
    }

    fn kind(&self) -> Kind {
        let Some(schema) = self.schema() else { return Kind::Other };
        if let Some(temporal) = Temporal::of(schema) {
            return if temporal.is_timestamp { Kind::Timestamp(temporal.unit) } else { Kind::Duration };
        }

        match schema.schema_type() {
            _ if schema.logical() == Some(Logical::Decimal) => Kind::Decimal(logical::scale_of(schema).ok()),
            _ if schema.name() == Some(VARIABLE_SCALE) => Kind::Decimal(None),
            SchemaType::Int8 | SchemaType::Int16 | SchemaType::Int32 | SchemaType::Int64 => Kind::Int,
            SchemaType::Float32 | SchemaType::Float64 => Kind::Double,
            SchemaType::String => Kind::String,
            _ => Kind::Other,
        }
    }

    /// Returns the scale that a number of this type has as a decimal, unless it varies.
    fn scale(&self) -> Option<i32> {
        match self.kind() {
            Kind::Int => Some(0),
            Kind::Decimal(scale) => scale,
            _ => None,
        }
    }

    fn field(&self, name: &str) -> Type {
        match self.schema().map(|schema| (schema.schema_type(), schema.field(name))) {
            Some((SchemaType::Map(_, values), _)) => Type::copied(values.as_ref()),
            Some((_, Some((_, field)))) => Type::copied(Some(&field.schema)),
            _ => self.without_schema(),
        }
    }

    /// Returns the type at an index that is not known in advance.
    fn element(&self) -> Type {
        match self.schema().map(|schema| schema.schema_type()) {
            Some(SchemaType::Array(values) | SchemaType::Map(_, values)) => Type::copied(values.as_ref()),
            Some(SchemaType::Struct(fields)) => common(fields.iter().map(|field| Type::copied(Some(&field.schema)))),
            _ => self.without_schema(),
        }
    }

    /// Returns the type of the variable of a loop over this type.
    fn item(&self) -> Type {
        match self.schema().map(|schema| schema.schema_type()) {
            Some(SchemaType::Map(keys, _)) => Type::copied(keys.as_ref()),
            Some(SchemaType::Struct(_)) => Type::calculated(&schema::STRING),
            _ => self.element(),
        }
    }
}

/// Returns a type that holds the values of all of these without loss.
fn common(types: impl IntoIterator<Item = Type>) -> Type {
    types.into_iter().reduce(unify).unwrap_or(Type::Null)
}

fn unify(left: Type, right: Type) -> Type {
    match (&left, &right) {
        (Type::Schemaless, _) | (_, Type::Schemaless) => Type::Schemaless,
        (Type::Unknown, _) | (_, Type::Unknown) => Type::Unknown,
        (Type::Null, other) | (other, Type::Null) => other.clone().nullable_if(true),
        (Type::Known { schema: one, .. }, Type::Known { schema: other, is_nullable }) if one == other => {
            left.clone().nullable_if(*is_nullable)
        }
        (Type::Known { schema: one, .. }, Type::Known { schema: other, .. }) if required(one) == required(other) => {
            Type::calculated(&required(one))
        }
        _ => match (left.kind(), right.kind()) {
            (Kind::Int, Kind::Int) => Type::calculated(&schema::INT64),
            (Kind::Int | Kind::Double, Kind::Int | Kind::Double) => Type::calculated(&schema::FLOAT64),
            (Kind::String, Kind::String) => Type::calculated(&schema::STRING),
            (Kind::Timestamp(one), Kind::Timestamp(other)) => {
                (if one <= other { left } else { right }).nullable_if(true)
            }
            _ => Type::decimal(left.scale().zip(right.scale()).map(|(one, other)| one.max(other))),
        },
    }
}

fn required(schema: &Schema) -> SchemaRef {
    SchemaBuilder::like(schema).build()
}

fn list_of(element: &Type) -> Type {
    let list = element.field_schema().map(|schema| SchemaBuilder::array(schema).build());
    list.map_or_else(|| element.without_schema(), |list| Type::calculated(&list))
}

/// A map whose keys are string literals becomes a struct.
fn struct_of<'a>(entries: impl IntoIterator<Item = (Option<&'a Val>, Type)>) -> Type {
    let entries: Vec<_> = entries.into_iter().collect();
    if entries.iter().any(|(_, value)| matches!(value, Type::Schemaless)) {
        return Type::Schemaless;
    }

    let builder = entries.iter().try_fold(SchemaBuilder::new_struct(), |builder, (key, value)| {
        Some(builder.field(key.and_then(Val::as_str)?, value.field_schema()?))
    });
    let schema = builder.and_then(|builder| builder.try_build().ok()).filter(|schema| check_size(schema).is_ok());
    schema.map_or(Type::Unknown, |schema| Type::calculated(&schema))
}

fn type_of_constant(val: &Val) -> Type {
    match val {
        Val::Null => Type::Null,
        Val::Bool(_) => Type::calculated(&schema::BOOLEAN),
        Val::Int(_) => Type::calculated(&schema::INT64),
        Val::Double(_) => Type::calculated(&schema::FLOAT64),
        Val::Decimal(number) => Type::decimal(Some(number.scale)),
        Val::String(_) => Type::calculated(&schema::STRING),
        Val::Bytes(_) => Type::calculated(&schema::BYTES),
        Val::Timestamp(_) => Type::calculated(&logical::TIMESTAMP_SCHEMA),
        Val::Duration(_) => Type::duration(),
        Val::List(elements) => list_of(&common(elements.iter().map(type_of_constant))),
        Val::Map(entries) => struct_of(entries.iter().map(|(key, value)| (Some(key), type_of_constant(value)))),
        Val::Data(data) => Type::copied(data.schema.as_ref()),
    }
}

/// Like [`Type::scale`], but also knows the scale of a literal such as `1.19`.
fn scale_of(node: &Node, node_type: &Type) -> Option<i32> {
    match node.constant() {
        Some(val) => decimal::of(val, &Budget::default()).ok().map(|number| number.scale),
        None => node_type.scale(),
    }
}

struct Inference<'a> {
    record: &'a Record,
    locals: Vec<Type>,
}

impl Inference<'_> {
    fn type_of(&mut self, node: &Node) -> Type {
        match node {
            Node::Constant(val) => type_of_constant(val),
            Node::Variable(variable) => self.variable(*variable),
            Node::Local(index) => self.locals[*index].clone(),
            Node::Path(path) => self.path(path),
            Node::Index { operands, is_optional } => self.type_of(&operands[0]).element().nullable_if(*is_optional),
            Node::IsTombstone | Node::Not(_) | Node::Logic { .. } | Node::Compare(..) | Node::In(_) => {
                Type::calculated(&schema::BOOLEAN)
            }
            Node::Negate(operand) => {
                let operand = self.type_of(operand);
                (if operand.kind() == Kind::Int { Type::calculated(&schema::INT64) } else { operand }).nullable_if(true)
            }
            Node::Arithmetic(arithmetic, operands) => self.arithmetic(*arithmetic, operands),
            Node::Cases { cases, otherwise } => {
                self.common(cases.iter().map(|(_, result)| result).chain([&**otherwise]))
            }
            Node::Coalesce(operands) | Node::Catch(operands) => self.common(operands.iter()),
            Node::List(elements) => list_of(&self.common(elements)),
            Node::Map(entries) => struct_of(entries.iter().map(|(key, value)| (key.constant(), self.type_of(value)))),
            Node::Loop(repetition) => self.repetition(repetition),
            Node::Call(function, arguments) => self.call(function.returns, arguments),
            Node::Pattern(pattern, _) if pattern.function == PatternFunction::Matches => {
                Type::calculated(&schema::BOOLEAN)
            }
            Node::Pattern(..) => Type::calculated(&schema::STRING),
        }
    }

    fn common<'n>(&mut self, nodes: impl IntoIterator<Item = &'n Node>) -> Type {
        common(nodes.into_iter().map(|node| self.type_of(node)))
    }

    fn variable(&self, variable: Variable) -> Type {
        match variable {
            Variable::Key => Type::copied(self.record.key.schema.as_ref()),
            Variable::Value => Type::copied(self.record.value.schema.as_ref()),
            Variable::Topic => Type::calculated(&schema::STRING),
            Variable::Partition => Type::calculated(&schema::INT32),
            Variable::Offset => Type::calculated(&schema::INT64),
            Variable::Timestamp => Type::calculated(&logical::TIMESTAMP_SCHEMA),
            // The schema of a header can depend on its value.
            Variable::Headers | Variable::KeySchema | Variable::ValueSchema => Type::Unknown,
        }
    }

    fn path(&mut self, path: &Path) -> Type {
        if let Node::Variable(Variable::KeySchema | Variable::ValueSchema) = path.operand {
            match &*path.fields[0] {
                "name" | "type" => return Type::calculated(&schema::STRING),
                "version" => return Type::calculated(&schema::INT32),
                _ => {}
            }
        }

        let found = path.fields.iter().fold(self.type_of(&path.operand), |parent, name| parent.field(name));
        found.nullable_if(path.optional_from.is_some())
    }

    fn repetition(&mut self, repetition: &Loop) -> Type {
        let LoopBody::Collect { element, .. } = &repetition.body else { return Type::calculated(&schema::BOOLEAN) };

        let item = self.type_of(&repetition.range).item();
        self.locals.push(item);
        let element = self.type_of(element);
        self.locals.pop();

        list_of(&element)
    }

    fn arithmetic(&mut self, arithmetic: Arithmetic, [left_node, right_node]: &[Node; 2]) -> Type {
        let left = self.type_of(left_node);
        let right = self.type_of(right_node);

        match (left.kind(), right.kind()) {
            (Kind::String, _) | (_, Kind::String) => Type::calculated(&schema::STRING),
            _ if matches!(left, Type::Schemaless) || matches!(right, Type::Schemaless) => Type::Schemaless,
            (Kind::Int, Kind::Int) => Type::calculated(&schema::INT64),
            (Kind::Int | Kind::Double, Kind::Int | Kind::Double) => Type::calculated(&schema::FLOAT64),
            (Kind::Timestamp(_), Kind::Timestamp(_)) | (Kind::Duration, Kind::Duration) => Type::duration(),
            (Kind::Timestamp(DAY), _) | (_, Kind::Timestamp(DAY)) => Type::calculated(&logical::TIMESTAMP_SCHEMA),
            (Kind::Timestamp(_), _) => left.nullable_if(true),
            (_, Kind::Timestamp(_)) => right.nullable_if(true),
            (Kind::Decimal(_), _) | (_, Kind::Decimal(_)) => {
                let scales = scale_of(left_node, &left).zip(scale_of(right_node, &right));
                Type::decimal(scales.and_then(|(left, right)| match arithmetic {
                    Arithmetic::Multiply => left.checked_add(right),
                    Arithmetic::Divide => None,
                    _ => Some(left.max(right)),
                }))
            }
            _ => unify(left, right).nullable_if(true),
        }
    }

    fn merged(&mut self, base: &Node, changes: &Node) -> Type {
        let is_literal = matches!(changes, Node::Map(_) | Node::Constant(_));
        let base = self.type_of(base);
        let changes = self.type_of(changes);

        let (Some(base_schema), Some(changes_schema)) = (base.schema(), changes.field_schema()) else {
            return unify(base, changes);
        };
        let may_be_null = !is_literal && changes_schema.is_optional();

        let fields = match (base_schema.schema_type(), changes_schema.schema_type()) {
            (SchemaType::Struct(_), SchemaType::Struct(_)) => changes_schema.fields(),
            (SchemaType::Map(..), _) => return base.nullable_if(true),
            _ => return changes.nullable_if(true),
        };

        let merged = fields.iter().try_fold(base_schema.clone(), |merged, field| {
            let old = base_schema.field(&field.name).map_or(Type::Null, |(_, old)| Type::copied(Some(&old.schema)));
            let new = Type::copied(Some(&field.schema));
            let schema = (if may_be_null { unify(old, new) } else { new }).field_schema()?;

            with_field(&merged, std::slice::from_ref(&field.name), Some(&schema)).ok()
        });
        merged.filter(|schema| check_size(schema).is_ok()).map_or(Type::Unknown, |schema| Type::calculated(&schema))
    }

    fn call(&mut self, returns: Returns, arguments: &[Node]) -> Type {
        match returns {
            Returns::Bool => Type::calculated(&schema::BOOLEAN),
            Returns::Int => Type::calculated(&schema::INT64),
            Returns::Double => Type::calculated(&schema::FLOAT64),
            Returns::String => Type::calculated(&schema::STRING),
            Returns::Bytes => Type::calculated(&schema::BYTES),
            Returns::Timestamp => Type::calculated(&logical::TIMESTAMP_SCHEMA),
            Returns::Duration => Type::duration(),
            Returns::Strings => list_of(&Type::copied(Some(&schema::STRING))),
            Returns::Common => self.common(arguments).nullable_if(true),
            Returns::First => self.type_of(&arguments[0]).nullable_if(true),
            Returns::Schemaless => Type::Schemaless,
            Returns::Merged => self.merged(&arguments[0], &arguments[1]),
            Returns::Whole => match self.type_of(&arguments[0]).kind() {
                Kind::Decimal(_) => Type::decimal(Some(0)),
                _ => Type::calculated(&schema::FLOAT64),
            },
            Returns::Decimal => match self.type_of(&arguments[0]) {
                Type::Schemaless => Type::Schemaless,
                argument => Type::decimal(argument.scale()),
            },
            Returns::Rounded if self.type_of(&arguments[0]).kind() == Kind::Double => {
                Type::calculated(&schema::FLOAT64)
            }
            Returns::Rounded | Returns::Scaled => match arguments.last().and_then(Node::constant) {
                Some(Val::Int(scale)) => Type::decimal(i32::try_from((*scale).max(0)).ok()),
                _ => Type::Unknown,
            },
        }
    }
}
