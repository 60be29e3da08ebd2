//! Removes or renames fields (Java: `ReplaceField`).
//!
//! A renamed field always keeps its own value. Java differs in one case: the rename is `a:b`, `a` is missing or
//! excluded, and the record has its own field `b`. Java still fills `b` from `a`, so it uses the wrong value or fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytestring::ByteString;
use connect_api::{
    ConfigDef, ConfigKey, ConnectError, Importance, ParsedValue, Plugin, Props, Record, Result, Schema, SchemaAndValue,
    SchemaBuilder, SchemaRef, Transformation, Type, Validator, Value,
};
use connect_json::name_bit;

use crate::support::{
    ConstantString, MapShapeCache, NullPolicy, RecordPart, SchemaCache, build_struct, copy_metadata, dedup_keys,
    dedup_list_settings, into_struct, into_values, map_mut, replace_null_key, split_at_colons,
};

/// The plugin descriptors.
pub const PLUGINS: &[Plugin] = &[
    Plugin::transformation("org.apache.kafka.connect.transforms.ReplaceField$Key", || {
        Box::new(ReplaceField::new(RecordPart::Key))
    }),
    Plugin::transformation("org.apache.kafka.connect.transforms.ReplaceField$Value", || {
        Box::new(ReplaceField::new(RecordPart::Value))
    }),
];

const EXCLUDE: &str = "exclude";
const INCLUDE: &str = "include";
const RENAMES: &str = "renames";
/// The names that Kafka 3 also accepts, each with the setting that takes precedence over it.
const ALIASES: [(&str, &str); 2] = [("blacklist", EXCLUDE), ("whitelist", INCLUDE)];
const PURPOSE: &str = "field replacement";

fn definition() -> ConfigDef {
    let list = |name: &str, documentation: &str, validator: Validator| {
        ConfigKey::new(name, Type::List, Importance::Medium, documentation).default_value("").validator(validator)
    };
    let pairs = Validator::new("a list of old:new pairs", |_, value| match value {
        Some(ParsedValue::List(pairs)) => parse_renames(pairs).map(drop),
        _ => Ok(()),
    });
    ConfigDef::new()
        .define(list(EXCLUDE, "The fields to remove. This takes precedence over include.", Validator::list()))
        .define(list(INCLUDE, "The fields to keep. If the list is empty, all fields are kept.", Validator::list()))
        .define(list(RENAMES, "The fields to rename, as a list of pairs such as old:new,from:to.", pairs))
        .define(replace_null_key())
}

fn parse_renames(pairs: &[String]) -> std::result::Result<BTreeMap<String, ConstantString>, String> {
    let pair = |text: &String| match split_at_colons(text)[..] {
        [old, new] => Ok((old.to_owned(), ConstantString::new(new))),
        _ => Err(format!("{text:?} is not a pair of names in the form old:new")),
    };
    pairs.iter().map(pair).collect()
}

/// The rules for keeping, removing and renaming fields. It uses B-trees because comparing a few short names is faster
/// than hashing one.
#[derive(Default)]
struct FieldRules {
    exclude: BTreeSet<String>,
    include: BTreeSet<String>,
    renames: BTreeMap<String, ConstantString>,
    /// A quick filter for the excluded and renamed field names: the union of their [`name_bit`] values. A name whose
    /// bit is not set is neither excluded nor renamed.
    name_bits: u64,
}

/// What to do with a field.
enum FieldAction<'a> {
    Keep,
    Remove,
    Rename(&'a ConstantString),
}

impl FieldRules {
    fn new(exclude: &[String], include: &[String], renames: BTreeMap<String, ConstantString>) -> FieldRules {
        let name_bits = exclude.iter().chain(renames.keys()).fold(0, |name_bits, name| name_bits | name_bit(name));
        FieldRules {
            exclude: exclude.iter().cloned().collect(),
            include: include.iter().cloned().collect(),
            renames,
            name_bits,
        }
    }

    #[inline]
    fn action(&self, name: &str) -> FieldAction<'_> {
        // Fast path, taken by most fields of most records.
        if self.include.is_empty() && self.name_bits & name_bit(name) == 0 {
            return FieldAction::Keep;
        }
        self.action_slow(name)
    }

    fn action_slow(&self, name: &str) -> FieldAction<'_> {
        if !self.include.is_empty() && !self.include.contains(name) {
            return FieldAction::Remove;
        }
        if self.exclude.contains(name) {
            return FieldAction::Remove;
        }
        self.renames.get(name).map_or(FieldAction::Keep, FieldAction::Rename)
    }
}

/// The output schema and field mapping, computed once per struct schema.
struct StructPlan {
    schema: SchemaRef,
    /// For each output field, its index in the input schema. The indexes are ascending.
    source_indexes: Vec<usize>,
}

impl StructPlan {
    fn new(schema: &Schema, rules: &FieldRules) -> Result<StructPlan> {
        let mut builder = copy_metadata(schema, SchemaBuilder::new_struct());
        let mut source_indexes = Vec::new();
        for (index, field) in schema.fields().iter().enumerate() {
            let name = match rules.action(&field.name) {
                FieldAction::Keep => field.name.clone(),
                FieldAction::Remove => continue,
                FieldAction::Rename(name) => name.text(),
            };
            builder = builder.field(name, field.schema.clone());
            source_indexes.push(index);
        }
        Ok(StructPlan { schema: builder.try_build()?, source_indexes })
    }
}

/// The changes to apply to maps that have the same keys.
#[derive(Default)]
struct MapPlan {
    /// Whether each entry is kept.
    keep: Vec<bool>,
    /// The indexes and new names of the renamed entries.
    renames: Vec<(usize, ConstantString)>,
    /// Whether the renames produce duplicate keys.
    has_duplicates: bool,
}

impl MapPlan {
    fn new(names: &[ByteString], rules: &FieldRules) -> MapPlan {
        let mut plan = MapPlan::default();
        let mut output_names: Vec<&str> = Vec::with_capacity(names.len());
        for (index, name) in names.iter().enumerate() {
            let action = rules.action(name);
            plan.keep.push(!matches!(action, FieldAction::Remove));
            match action {
                FieldAction::Keep => output_names.push(name),
                FieldAction::Remove => {}
                FieldAction::Rename(name) => {
                    plan.renames.push((index, name.clone()));
                    output_names.push(name);
                }
            }
        }
        // Only renames can introduce duplicates.
        if !plan.renames.is_empty() {
            output_names.sort_unstable();
            plan.has_duplicates = output_names.windows(2).any(|pair| pair[0] == pair[1]);
        }
        plan
    }
}

struct ReplaceField {
    part: RecordPart,
    rules: FieldRules,
    nulls: NullPolicy,
    plans: SchemaCache<Arc<StructPlan>>,
    map_plan: MapShapeCache<MapPlan>,
}

impl ReplaceField {
    fn new(part: RecordPart) -> Self {
        let (plans, map_plan) = (SchemaCache::new(), MapShapeCache::default());
        ReplaceField { part, rules: FieldRules::default(), nulls: NullPolicy::default(), plans, map_plan }
    }

    fn replace(&mut self, data: &mut SchemaAndValue) -> Result<()> {
        if data.value.is_null() {
            return Ok(());
        }
        if data.schema.is_none() {
            return self.replace_in_map(&mut data.value);
        }
        *data = self.replace_in_struct(std::mem::take(&mut data.value))?;
        Ok(())
    }

    fn replace_in_struct(&mut self, value: Value) -> Result<SchemaAndValue> {
        let data = into_struct(value, PURPOSE)?;
        let plan = self
            .plans
            .get_or_try_insert(data.schema(), || StructPlan::new(data.schema(), &self.rules).map(Arc::new))?;
        let mut values = into_values(data, self.nulls);
        // Compacting in place is safe, because the source indexes are ascending, so no swap displaces a value that is
        // still needed.
        for (new, &old) in plan.source_indexes.iter().enumerate() {
            if new != old {
                values.swap(new, old);
            }
        }
        values.truncate(plan.source_indexes.len());
        let value = build_struct(&plan.schema, values)?.into();
        Ok(SchemaAndValue { schema: Some(plan.schema.clone()), value })
    }

    fn replace_in_map(&mut self, value: &mut Value) -> Result<()> {
        let map = map_mut(value, PURPOSE)?;
        let plan = self.map_plan.get_or_compute(map, |names| MapPlan::new(names, &self.rules))?;
        for (index, name) in &plan.renames {
            map[*index].0 = name.text().into();
        }
        let mut keep = plan.keep.iter();
        map.retain(|_| keep.next().is_none_or(|keep| *keep));
        if plan.has_duplicates {
            *map = dedup_keys(std::mem::take(map));
        }
        Ok(())
    }
}

impl Transformation for ReplaceField {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        let mut props = props.clone();
        for (alias, setting) in ALIASES {
            if let Some(fields) = props.remove(alias) {
                props.entry(setting.to_owned()).or_insert(fields);
            }
        }

        let config = definition().parse(&dedup_list_settings(&props, &[EXCLUDE, INCLUDE]))?;
        let renames = parse_renames(config.list(RENAMES)).map_err(ConnectError::config)?;
        self.rules = FieldRules::new(config.list(EXCLUDE), config.list(INCLUDE), renames);
        self.nulls = self.part.null_policy(&config);
        Ok(())
    }

    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let is_kept = self.apply_to(&mut record)?;
        Ok(is_kept.then_some(record))
    }

    fn apply_to(&mut self, record: &mut Record) -> Result<bool> {
        self.replace(self.part.select_mut(record))?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::{Struct, schema};

    use super::*;
    use crate::support::testing::transform_value;

    #[test]
    fn lists_have_their_kafka_3_names_too() {
        let row = Value::from(["a", "b", "c"].map(|name| (Value::text(name), Value::Int8(1))).to_vec());

        for (settings, expected) in [
            (&[("blacklist", "a, b")][..], "{c=1}"),
            (&[("whitelist", "a,a")], "{a=1}"),
            (&[("whitelist", "a,b"), ("exclude", "b")], "{a=1}"),
            (&[("blacklist", "a"), ("exclude", "b")], "{a=1, c=1}"),
        ] {
            let data = SchemaAndValue::new(None, row.clone());
            let replaced = transform_value(ReplaceField::new(RecordPart::Value), settings, data).unwrap();

            assert_eq!(replaced.value.to_string(), expected, "{settings:?}");
        }
    }

    #[test]
    fn renamed_field_keeps_its_value() {
        let schema = ["a", "b", "c"]
            .into_iter()
            .fold(SchemaBuilder::new_struct(), |builder, name| builder.field(name, schema::INT8.clone()));
        let schema = schema.build();
        let data = Struct::from_values(schema.clone(), vec![1i8.into(), 2i8.into(), 3i8.into()]).unwrap();
        let data = SchemaAndValue::new(schema, data);
        let cases: &[(&[(&str, &str)], &str)] = &[
            (&[("renames", "a:b,b:a")], "Struct{b=1,a=2,c=3}"),
            (&[("renames", "a:x"), ("exclude", "b,b")], "Struct{x=1,c=3}"),
            (&[("renames", "gone:b")], "Struct{a=1,b=2,c=3}"),
            (&[("renames", "a:b"), ("exclude", "a")], "Struct{b=2,c=3}"),
            (&[("renames", "a:x"), ("include", "x,a")], "Struct{x=1}"),
        ];
        for (settings, text) in cases {
            let replaced = transform_value(ReplaceField::new(RecordPart::Value), settings, data.clone()).unwrap();
            assert_eq!(replaced.value.to_string(), *text, "{settings:?}");
        }
        for renames in ["a:b", "a:x,b:x", "a", "a:b:c"] {
            assert!(
                transform_value(ReplaceField::new(RecordPart::Value), &[("renames", renames)], data.clone()).is_err(),
                "{renames}"
            );
        }
    }
}
