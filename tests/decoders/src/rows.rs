//! Converts single-column PostgreSQL rows of any type into Debezium records, so that the CDC connector's value decoding
//! can be fuzzed.

use connect_api::testing::props;
use connect_api::{Bytes, ConfigDef, Record};
use connect_postgres_cdc::records::{
    RecordContext, RecordFactory, RecordSettings, RowChange, SourcePosition, TypeCatalog, config_keys,
};
use connect_postgres_cdc::{Column, ColumnDetails, Datum, Relation, ReplicaIdentity, TypeKind};

/// By default, an interval with months is an error.
const USUAL_SETTINGS: [(&str, &str); 2] = [("topic.prefix", "shop"), ("interval.handling.mode", "numeric")];

/// Settings that select non-default value representations.
const NON_DEFAULT_SETTINGS: [(&str, &str); 6] = [
    ("topic.prefix", "shop"),
    ("time.precision.mode", "connect"),
    ("decimal.handling.mode", "string"),
    ("interval.handling.mode", "string"),
    ("hstore.handling.mode", "map"),
    ("binary.handling.mode", "base64"),
];

thread_local! {
    static FACTORIES: [RecordFactory; 2] = [factory(USUAL_SETTINGS), factory(NON_DEFAULT_SETTINGS)];
}

fn factory<const N: usize>(settings: [(&str, &str); N]) -> RecordFactory {
    let props = props(settings);
    let definition = config_keys().into_iter().fold(ConfigDef::new(), ConfigDef::define);
    let config = definition.parse(&props).expect("valid connector settings");
    let settings = RecordSettings::new(&config, &props).expect("valid connector settings");
    RecordFactory::new(settings, "postgres", "run")
}

/// Returns two records for an inserted row: one with `USUAL_SETTINGS` and one with `NON_DEFAULT_SETTINGS`. `column`
/// is `OID MODIFIER TYPE`, followed by the element OID for an array.
pub fn records(column: &str, text: &Bytes) -> Vec<Record> {
    let Some(table) = table(column) else { return Vec::new() };
    let (row, position) = ([Datum::Text(text.clone())], SourcePosition::default());
    let context = RecordContext { position: &position, transaction: None, now: 0 };
    let mut records = Vec::new();
    FACTORIES.with(|factories| {
        for factory in factories {
            if let Ok(table) = factory.table(&table, &TypeCatalog::default()) {
                _ = table.append(&mut records, RowChange::Insert(&row), &context);
            }
        }
    });
    records
}

fn table(column: &str) -> Option<Relation> {
    let mut words = column.split(' ');
    let (type_oid, modifier) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let type_name = words.next()?.to_owned();
    let kind = match words.next() {
        Some(oid) => TypeKind::Array { element_oid: oid.parse().ok()? },
        None => TypeKind::Base,
    };
    let (is_nullable, default, is_generated, primary_key_position) = (true, None, false, None);
    let details = ColumnDetails { type_name, kind, is_nullable, default, is_generated, primary_key_position };
    let column = Column { name: "a".to_owned(), type_oid, modifier, is_key: false, details: Some(details) };
    let (schema, name) = ("public".to_owned(), "t".to_owned());
    Some(Relation { id: 1, schema, name, identity: ReplicaIdentity::Default, columns: vec![column] })
}
