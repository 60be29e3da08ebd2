mod blocks;

use connect_api::Record;
use connect_change_events::{ChangeEvent, InvalidDate, Operation, SourceColumn};

use super::*;
use crate::log::Origin;
use crate::settings::tests::parsed;
use crate::table::{Change, Column, ColumnType, Row};
use crate::values::Charset;
use crate::values::temporal::DateTime;

fn name(table: &str) -> TableName {
    TableName::new("s", table)
}

fn definition(table: &str, columns: &[&str]) -> TableDefinition {
    let column_type = ColumnType::Text { size: 2, charset: Charset::from_name("utf8mb4").unwrap() };
    let column =
        |name: &&str| Column { name: (*name).to_owned(), column_type: column_type.clone(), is_nullable: false };

    TableDefinition { name: name(table), columns: columns.iter().map(column).collect(), key: vec![0] }
}

fn factory(settings: &[(&str, &str)]) -> RecordFactory {
    RecordFactory::new(&parsed(settings), Flavor::MySql, &BTreeMap::new(), TableReporter::default())
}

fn row(values: [&str; 3]) -> Row {
    Row { values: values.map(Value::from).to_vec(), ..Row::default() }
}

fn records(settings: &[(&str, &str)], changes: Vec<Change>) -> Vec<Record> {
    let table = factory(settings).table(&definition("t", &["id", "a", "b"])).unwrap();
    let mut records = vec![];

    for change in changes {
        table.append(change, &Origin::default(), &mut records).unwrap();
    }
    records
}

#[tokio::test]
async fn rule_follows_its_column_across_restarts() {
    let settings = parsed(&[("column.exclude.list", "s.t.ssn")]);

    // A step is a table with its columns, or a rename of a table or of pairs of columns.
    for (steps, expected, is_guess) in [
        ("t id ssn a, t id tax a b", "id a", true),
        ("t id ssn a, t id a, t id a b", "id a b", false),
        ("t id ssn, change t SSN Tax, t id Tax b ssn", "id b", false),
        ("t id ssn a b, change t ssn a a ssn, t id a ssn b", "id b", false),
        ("t id ssn a, change t ssn tax, t id tax, t id ssn a", "id a", false),
        ("rename t u, change u ssn tax, rename u v, v id tax a", "id a", false),
        ("t id ssn a, rename t u, u id tax a", "id a", true),
        ("t id ssn a, _t_new id tax a, rename t _t_old, rename _t_new t, t id tax a", "id a", true),
        ("t id ssn, change _t_new ssn tax, rename t _t_old, rename _t_new t, t id tax b", "id b", false),
        ("t id ssn, u id ssn, u id tax", "id tax", false),
    ] {
        let reporter = TableReporter::default();
        let mut result = (String::new(), false);

        for step in steps.split(", ") {
            let memos = reporter.memos().await.unwrap();
            let mut factory = RecordFactory::new(&settings, Flavor::MySql, &memos, reporter.clone());
            let words: Vec<&str> = step.split(' ').collect();

            match words[0] {
                "rename" => factory.on_rename(&name(words[1]), &name(words[2])),
                "change" => {
                    let pairs: Vec<_> = words[2..].chunks(2).map(|it| (it[0].to_owned(), it[1].to_owned())).collect();
                    factory.on_column_renames(&name(words[1]), &pairs);
                }
                table => {
                    let table = definition(table, &words[1..]);
                    factory.observe(&table);

                    let sent: Vec<_> =
                        factory.table(&table).unwrap().columns().iter().map(|it| it.field.clone()).collect();
                    result = (sent.join(" "), factory.rule_problems(&[&table]).iter().any(|it| it.is_exposing));
                }
            }
        }

        assert_eq!(result, (expected.to_owned(), is_guess), "{steps}");
    }
}

#[test]
fn successor_that_cannot_be_masked_is_omitted() {
    let mut factory = factory(&[("column.mask.with.3.chars", "s.t.ssn")]);
    let mut table = definition("t", &["id", "tax"]);
    table.columns[1].column_type = ColumnType::Double;

    factory.observe(&definition("t", &["id", "ssn"]));
    factory.observe(&table);

    assert_eq!(factory.table(&table).unwrap().shape("1").columns.len(), 1);
}

#[test]
fn repeated_swaps_do_not_grow_the_history() {
    let mut factory = factory(&[("column.exclude.list", ".*ssn")]);
    let table = definition("t", &["id", "ssn"]);
    factory.observe(&table);
    let before = factory.history.get(&table.name).clone();

    factory.on_rename(&name("t_monday"), &table.name);
    factory.observe(&table);

    assert_eq!(*factory.history.get(&table.name), before);
}

#[test]
fn table_that_is_excluded_by_name_is_withheld_after_renames() {
    let mut factory = factory(&[("table.exclude.list", "s.secret,s._t_new,.*_staging")]);

    for (from, to) in [("secret", "a"), ("a", "b"), ("_b_new", "b"), ("_t_new", "t"), ("u_staging", "u")] {
        factory.on_rename(&name(from), &name(to));
    }

    assert_eq!(["b", "t", "u"].map(|table| factory.is_withheld(&name(table))), [true, false, false]);
}

#[test]
fn hash_takes_precedence_over_the_source_type() {
    let settings = [
        ("column.exclude.list", "s.t.a"),
        ("column.mask.hash.v2.MD5.with.salt.a", "s.t.b"),
        ("column.propagate.source.type", ".*"),
    ];

    let records = records(&settings, vec![Change::Insert(row(["1", "a", "b"]))]);

    let after = ChangeEvent::read(&records[0]).unwrap().unwrap().after.unwrap();
    assert_eq!(after.values(), ["1", "187ef4436122d1cc2f40dc2b92f0eba0"].map(Value::from));
    assert_eq!(SourceColumn::of(&after.schema().fields()[0].schema).type_name, "TEXT");
}

#[test]
fn settings_skip_events() {
    let settings = [
        ("skipped.operations", "d,t,r"),
        ("skip.messages.without.change", "true"),
        ("column.exclude.list", "s.t.(id|a)"),
    ];
    let update = |after| Change::Update { before: row(["1", "a", "b"]), after: row(after) };
    let changes =
        vec![Change::Read(row(["1", "a", "b"])), update(["1", "x", "b"]), update(["2", "a", "b"]), Change::Truncate];

    let records = records(&settings, changes);

    let operations: Vec<_> = records.iter().map(|it| ChangeEvent::read(it).unwrap().unwrap().operation).collect();
    assert_eq!(operations, [Operation::Read, Operation::Create]);
}

#[test]
fn compact_events_of_a_transaction_share_their_source_block() {
    let records = records(&[("compact.envelope", "true")], vec![Change::Insert(row(["1", "a", "b"])); 2]);

    let [first, second] = [0, 1].map(|index| {
        let Value::Struct(event) = &records[index].value.value else { panic!("not an event") };
        let Some(Value::Struct(source)) = event.get("source") else { panic!("no source block") };
        source
    });
    assert!(Arc::ptr_eq(first, second));
}

#[test]
fn absent_row_is_deleted_with_substitutes_for_required_columns() {
    let mut table = definition("t", &["id", "a", "b"]);
    table.columns[2].column_type = ColumnType::Decimal { precision: 5, scale: 2 };

    let absent = Change::Absent(Row { values: vec!["1".into(), Value::Null, Value::Null], ..Row::default() });
    let mut records = vec![];
    factory(&[]).table(&table).unwrap().append(absent, &Origin::default(), &mut records).unwrap();

    let before = ChangeEvent::read(&records[0]).unwrap().unwrap().before.unwrap();
    assert_eq!(before.values().iter().map(Value::to_string).collect::<Vec<_>>(), ["1", "", "0.00"]);
}

#[test]
fn only_the_events_of_a_copy_list_their_visible_invalid_dates() {
    let mut definition = definition("t", &["day", "born", "hidden"]);
    definition.columns.iter_mut().for_each(|column| column.column_type = ColumnType::Date);

    let row = |texts: [&str; 3]| {
        let mut row = Row::default();
        for (column, text) in definition.columns.iter().zip(texts) {
            row.push(column, DateTime::parse(text).unwrap().to_date()).unwrap();
        }
        row
    };
    let before = row(["0000-00-00", "2024-01-01", "1980-00-00"]);
    let after = row(["2024-02-30", "2024-00-00", "1980-00-00"]);

    let listed = |has_positions: &str, marks: &[(&str, &str)]| {
        let settings = [
            ("column.exclude.list", "s.t.hidden"),
            ("tombstones.on.delete", "false"),
            ("provide.table.definitions", "true"),
            ("provide.positions", has_positions),
        ];
        let factory = factory(&[&settings, marks].concat());
        let table = factory.table(&definition).unwrap();

        let mut records = vec![];
        let update = Change::Update { before: before.clone(), after: after.clone() };
        table.append(update, &Origin::default(), &mut records).unwrap();

        let describe = |date: &InvalidDate| format!("{} {} {}", date.part.name(), date.field, date.text);
        let dates = |record: &Record| InvalidDate::all_of(record).iter().map(describe).collect::<Vec<_>>().join(", ");
        let sink_marks = InvalidDate::loss(records.last().unwrap()).is_some();
        assert_ne!(sink_marks, table.lossy_column(&after).is_some(), "only one connector marks the table");

        (records.iter().map(dates).collect::<Vec<_>>(), table.lossy_column(&after))
    };

    let deletion = "key day 0000-00-00, before day 0000-00-00".to_owned();
    let creation = "key day 2024-02-30, after day 2024-02-30, after born 2024-00-00".to_owned();

    assert_eq!(listed("true", &[]), (vec![deletion, creation], None));
    assert_eq!(listed("false", &[]), (vec![String::new()], Some(0)));
    assert_eq!(listed("true", &[("column.exclude.list", "s.t.day,s.t.born,s.t.hidden")]).1, None);
}
