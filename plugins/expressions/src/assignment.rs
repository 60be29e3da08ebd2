//! Applies one assignment of the setting `set` to records.

use std::sync::Arc;

use connect_api::schema::{self, logical};
use connect_api::{ByteString, ConnectError, Header, Record, SchemaAndValue, SchemaBuilder, SchemaRef, Value};
use connect_transforms::support::{RecordPart, SchemaCache};

use crate::budget::Budget;
use crate::convert::store;
use crate::error::{Result, fail};
use crate::evaluate::Evaluator;
use crate::fields;
use crate::functions::time;
use crate::infer::{Type, infer};
use crate::node::Node;
use crate::temporal::{MILLISECOND, Temporal};
use crate::val::{Val, data_ref, lookup};

pub struct Outcome {
    /// Whether a call or a condition got a null from `.?`.
    pub has_absorbed_null: bool,
    /// Whether the record has become a tombstone.
    pub has_lost_value: bool,
}

pub enum Target {
    Whole(RecordPart),
    Field(RecordPart, Vec<ByteString>),
    Header(ByteString),
    Partition,
    Timestamp,
}

pub struct Assignment {
    statement: Statement,
    plans: SchemaCache<Arc<Plan>>,
}

struct Statement {
    /// The target as the user wrote it.
    place: String,
    target: Target,
    declared: Option<SchemaRef>,
    node: Node,
}

/// The schemas of the results for all records with the same key and value schemas.
struct Plan {
    key_schema: Option<SchemaRef>,
    has_value_schema: bool,
    /// The schema of the target.
    target: Option<SchemaRef>,
    /// For a field, the new schema of the key or value.
    root: Option<SchemaRef>,
}

impl Assignment {
    pub fn new(place: &str, target: Target, declared: Option<SchemaRef>, node: Node) -> Self {
        Assignment {
            statement: Statement { place: place.to_owned(), target, declared, node },
            plans: SchemaCache::new(),
        }
    }

    pub fn target(&self) -> &Target {
        &self.statement.target
    }

    pub fn node(&self) -> &Node {
        &self.statement.node
    }

    pub fn apply(&mut self, record: &mut Record, budget: &Budget, skips_tombstones: bool) -> Result<Outcome> {
        let had_value = !record.value.value.is_null();
        let mut has_absorbed_null = false;

        let statement = &self.statement;
        let plan = |record: &Record| cached_plan(&mut self.plans, statement, record);
        let evaluate = |record: &Record| {
            let mut evaluator = Evaluator::new(record, budget, skips_tombstones);
            let result = evaluator.evaluate(&statement.node);
            has_absorbed_null = evaluator.has_absorbed_null;
            result
        };

        statement.apply(record, budget, evaluate, plan).map_err(|error| error.at(&statement.place))?;

        let has_lost_value = had_value && record.value.value.is_null();
        Ok(Outcome { has_absorbed_null, has_lost_value })
    }
}

/// Plans are cached by the value's schema, or else by the key's, because the two usually change together.
fn cached_plan(plans: &mut SchemaCache<Arc<Plan>>, statement: &Statement, record: &Record) -> Result<Arc<Plan>> {
    let make = || statement.plan(record).map(Arc::new);
    let cache_key = record.value.schema.as_ref().or(record.key.schema.as_ref()).unwrap_or(&schema::BOOLEAN);
    let plan = plans.get_or_try_insert(cache_key, || make().map_err(ConnectError::from))?;

    let has_value_schema = record.value.schema.is_some();
    if plan.key_schema == record.key.schema && plan.has_value_schema == has_value_schema { Ok(plan) } else { make() }
}

impl Statement {
    fn apply(
        &self,
        record: &mut Record,
        budget: &Budget,
        evaluate: impl FnOnce(&Record) -> Result<Val>,
        plan: impl FnOnce(&Record) -> Result<Arc<Plan>>,
    ) -> Result<()> {
        match &self.target {
            Target::Whole(part) => {
                *part.select_mut(record) = whole(&evaluate(record)?, || plan(record), budget)?;
            }
            Target::Header(name) => {
                let value = whole(&evaluate(record)?, || plan(record), budget)?;
                record.headers.retain(|header| header.key != *name);
                record.headers.extend((!value.value.is_null()).then(|| Header { key: name.clone(), value }));
            }
            Target::Field(RecordPart::Value, _) if record.value.value.is_null() => {}
            Target::Field(RecordPart::Key, _) if record.key.value.is_null() => {
                return fail!("the key is null; to create one, assign all of it, as in key = {{'id': value.id}}");
            }
            Target::Field(part, path) => {
                let is_reachable = !has_null_parent(part.select(record), path, budget)?;
                let val = is_reachable.then(|| evaluate(record)).transpose()?;
                let plan = plan(record)?;

                let value = val.map_or(Ok(Value::Null), |val| field_value(&val, &plan, budget))?;
                fields::edit(part.select_mut(record), plan.root.clone(), path, Some(value))?;
            }
            Target::Partition => {
                let partition = store(&evaluate(record)?, Some(&schema::OPTIONAL_INT32), budget)?;
                record.kafka_partition = non_negative(partition.as_i64())?.map(|partition| partition as i32);
            }
            Target::Timestamp => {
                let timestamp = cut_to_milliseconds(evaluate(record)?)?;
                let timestamp = store(&timestamp, Some(&logical::OPTIONAL_TIMESTAMP_SCHEMA), budget)?;
                record.timestamp = non_negative(if let Value::Timestamp(ms) = timestamp { Some(ms) } else { None })?;
            }
        }

        Ok(())
    }

    fn plan(&self, record: &Record) -> Result<Plan> {
        let (target, root) = match &self.target {
            Target::Field(part, path) => match &part.select(record).schema {
                Some(root) => {
                    let field = self.field_schema(fields::schema_at(root, path), record)?;
                    let root = fields::with_field(root, path, Some(&field))?;
                    fields::check_size(&root)?;
                    (Some(field), Some(root))
                }
                None => (self.declared.clone(), None),
            },
            _ => (self.whole_schema(record)?, None),
        };

        let has_value_schema = record.value.schema.is_some();
        Ok(Plan { key_schema: record.key.schema.clone(), has_value_schema, target, root })
    }

    fn field_schema(&self, existing: Option<&SchemaRef>, record: &Record) -> Result<SchemaRef> {
        match (&self.declared, existing) {
            (Some(declared), Some(existing)) => Ok(retyped(existing, declared)),
            (Some(schema), None) | (None, Some(schema)) => Ok(schema.clone()),
            (None, None) => infer(&self.node, record).field_schema().map_or_else(|| self.needs_type(), Ok),
        }
    }

    /// Returns the schema of a new key, value or header. Null is stored without a schema, so this need not allow it.
    fn whole_schema(&self, record: &Record) -> Result<Option<SchemaRef>> {
        if let Some(declared) = &self.declared {
            return Ok(Some(SchemaBuilder::like(declared).build()));
        }

        let has_value_schema = record.value.schema.is_some();
        match (infer(&self.node, record), &self.target) {
            (_, Target::Whole(RecordPart::Value)) if !has_value_schema => Ok(None),
            (Type::Known { schema, .. }, _) => Ok(Some(schema)),
            (Type::Unknown, Target::Whole(_)) if has_value_schema => self.needs_type(),
            _ => Ok(None),
        }
    }

    fn needs_type<T>(&self) -> Result<T> {
        fail!("the schema of the result cannot be derived; declare its type, as in {}: string = ...", self.place)
    }
}

/// Returns the schema of a field that gets another type. It keeps its documentation, and stays required if it was.
fn retyped(existing: &SchemaRef, declared: &SchemaRef) -> SchemaRef {
    let mut builder = SchemaBuilder::like(declared);
    if existing.is_optional() && declared.is_optional() {
        builder = builder.optional();
    }
    if let Some(doc) = existing.doc() {
        builder = builder.doc(doc);
    }

    let default = existing.default_value().map(|default| Val::read((default, Some(existing))));
    // Debezium gives a column with `DEFAULT now()` the start of 1970 as text, which must not replace nulls.
    let default = default.filter(|default| default.as_str().is_none() || Temporal::of(declared).is_none());
    let default = default.and_then(|default| store(&default, Some(declared), &Budget::default()).ok());
    let with_default = default.and_then(|default| builder.clone().default_value(default).try_build().ok());
    with_default.unwrap_or_else(|| builder.build())
}

fn whole(val: &Val, plan: impl FnOnce() -> Result<Arc<Plan>>, budget: &Budget) -> Result<SchemaAndValue> {
    // With a schema, the JSON converter would write an envelope instead of a tombstone.
    if val.is_null() {
        return Ok(SchemaAndValue::NULL);
    }

    let schema = plan()?.target.clone();
    let value = store(val, schema.as_ref(), budget)?;
    Ok(SchemaAndValue { schema, value })
}

fn field_value(val: &Val, plan: &Plan, budget: &Budget) -> Result<Value> {
    let value = store(val, plan.target.as_ref(), budget)?;

    match (&plan.root, &plan.target) {
        // In schemaless data, a declared type only checks and converts the result.
        (None, Some(declared)) => store(&Val::read((&value, Some(declared))), None, budget),
        _ => Ok(value),
    }
}

/// Returns whether the path leads through a null, such as the `after` of a delete event, which then stays null.
fn has_null_parent(data: &SchemaAndValue, path: &[ByteString], budget: &Budget) -> Result<bool> {
    for length in 1..path.len() {
        if lookup(data_ref(data), &path[..length], budget)?.is_some_and(|(parent, _)| parent.is_null()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Unlike a field, a record's timestamp cannot be declared with a more precise type.
fn cut_to_milliseconds(val: Val) -> Result<Val> {
    let nanos = match val {
        Val::Timestamp(nanos) => nanos,
        Val::String(text) => time::read_timestamp(&text)?,
        other => return Ok(other),
    };

    Ok(Val::Timestamp(nanos.saturating_sub(nanos.rem_euclid(MILLISECOND))))
}

fn non_negative(number: Option<i64>) -> Result<Option<i64>> {
    if number.is_some_and(i64::is_negative) { fail!("the result must not be negative") } else { Ok(number) }
}
