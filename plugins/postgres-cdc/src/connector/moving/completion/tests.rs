use connect_sql::SqlError;

use super::plan::Step;
use super::record::Lifetime;
use super::runner::History;
use super::*;

/// Returns an object whose statements name it, or a part of the table `t`.
fn object(kind: &str, name: &str) -> SchemaObject {
    let is_part = kinds::rank(kind) > 0;

    SchemaObject {
        kind: kind.to_owned(),
        name: name.to_owned(),
        parent: is_part.then(|| "t".to_owned()),
        statement: Some(format!("create {name}")),
        relation: Some(if is_part { "t" } else { name }.to_owned()),
        addresses: vec![format!("1/{name}")],
        removal: Some(format!("drop {name}")),
        ..SchemaObject::default()
    }
}

/// Both sides also get the table `t`.
fn schemas(wanted: &[(&str, &str)], present: &[(&str, &str)]) -> (SourceSchema, TargetSchema) {
    let objects = |list: &[(&str, &str)]| -> Vec<SchemaObject> {
        [("table", "t")].iter().chain(list).map(|(kind, name)| object(kind, name)).collect()
    };

    let mut source = SourceSchema { objects: objects(wanted), ..SourceSchema::default() };
    for (position, (_, name)) in wanted.iter().enumerate() {
        let definition = dump::Definition { position, sql: format!("create {name}") };
        source.dump.definitions.insert(format!("1/{name}"), vec![definition]);
    }

    (source, TargetSchema { objects: objects(present), ..TargetSchema::default() })
}

fn key(kind: &str, name: &str) -> Key {
    (kind.to_owned(), name.to_owned())
}

fn steps(source: &SourceSchema, target: &TargetSchema, changed: &[Key], stage: SchemaStage) -> Vec<Step> {
    let changed = changed.iter().map(|key| (key.clone(), String::new())).collect();
    let original_keys = target.objects.iter().map(key_of).collect();

    let differences = differences::list(source, target, &changed, &BTreeSet::new());
    Planner::new(source, target, &original_keys).steps(&differences, stage)
}

fn sql(steps: &[Step]) -> Vec<&str> {
    steps.iter().map(|step| step.sql.as_str()).collect()
}

#[test]
fn what_may_reject_rows_or_prevent_changes_waits_for_the_move() {
    let wanted = [("constraint", "c"), ("index", "i"), ("view", "v"), ("function", "bound"), ("function", "f")];
    let (mut source, target) = schemas(&wanted, &[]);
    source.bound_to_tables.insert(key("function", "bound"));

    assert_eq!(sql(&steps(&source, &target, &[], SchemaStage::Copy)), ["create f"]);
    assert_eq!(sql(&steps(&source, &target, &[], SchemaStage::Rehearsal)), ["create f", "create i"]);

    let all = steps(&source, &target, &[], SchemaStage::Move);
    assert_eq!(sql(&all), ["create v", "create bound", "create f", "create i", "create c"]);

    let for_move = all.iter().filter(|step| step.lifetime == Some(Lifetime::Move));
    assert_eq!(for_move.map(|step| &*step.key().1).collect::<Vec<_>>(), ["v", "bound", "c"]);
}

#[test]
fn only_recorded_objects_are_dropped_without_a_note() {
    let (source, mut target) = schemas(&[], &[("index", "ours"), ("index", "theirs"), ("type", "old")]);
    target.record.insert(key("index", "renamed"), Some("1/ours".to_owned()), Lifetime::Copy);

    assert_eq!(sql(&steps(&source, &target, &[], SchemaStage::Rehearsal)), ["drop ours"]);

    let all = steps(&source, &target, &[], SchemaStage::Move);
    assert_eq!(sql(&all), ["drop ours", "drop old"]);
    assert_eq!([all[0].note.is_some(), all[1].note.is_some()], [false, true]);
}

#[test]
fn recreation_drops_only_the_dependents_that_return() {
    let shared = [("materialized view", "a"), ("view", "b"), ("view", "c")];
    let (source, mut target) = schemas(&shared, &[&shared[..], &[("view", "own")]].concat());
    target.dependents.0.insert(1, [2, 3, 4].into());
    target.dependents.0.insert(3, [2].into());

    let changed = [key("materialized view", "a")];
    assert!(steps(&source, &target, &changed, SchemaStage::Rehearsal).is_empty());
    assert_eq!(sql(&steps(&source, &target, &changed, SchemaStage::Move)), ["drop b;\ndrop c;\ndrop a;\ncreate a"]);
}

#[test]
fn not_null_columns_of_a_table_share_one_scan() {
    let (mut source, target) = schemas(&[("not null", "a"), ("not null", "b")], &[]);
    for column in &mut source.objects[1..] {
        column.statement = Some(format!("ALTER TABLE t ALTER {} SET NOT NULL", column.name));
    }

    let all = steps(&source, &target, &[], SchemaStage::Move);
    assert_eq!(sql(&all), ["ALTER TABLE t ALTER a SET NOT NULL, ALTER b SET NOT NULL"]);
    assert_eq!(all[0].keys.len(), 2);
}

#[test]
fn failed_step_is_repeated_only_after_progress_and_row_security_comes_last() {
    let (source, target) = schemas(&[("row security", "s"), ("view", "a"), ("view", "b")], &[]);
    let all = steps(&source, &target, &[], SchemaStage::Move);
    let failure = || Some(SqlError::settings("no"));
    let mut history = History::default();

    let first = history.select(all.clone());
    assert_eq!(sql(&first), ["create a", "create b"]);
    history.add(&first, vec![failure(), None]);

    let remaining = vec![all[0].clone(), all[2].clone()];
    let second = history.select(remaining.clone());
    assert_eq!(sql(&second), ["create a"]);

    history.add(&second, vec![failure()]);
    assert_eq!(sql(&history.select(remaining)), ["create s"]);
}

#[test]
fn recorded_index_with_another_definition_is_replaced_at_the_first_stage() {
    let (source, mut target) = schemas(&[("index", "i")], &[("index", "i")]);
    let changed = [key("index", "i")];
    assert!(steps(&source, &target, &changed, SchemaStage::Rehearsal).is_empty());

    target.record.insert(key("index", "i"), None, Lifetime::Copy);
    assert_eq!(sql(&steps(&source, &target, &changed, SchemaStage::Copy)), ["drop i;\ncreate i"]);
}

#[test]
fn rehearsal_notes_its_own_failed_steps_but_not_those_of_a_trial() {
    let (source, target) = schemas(&[("index", "i"), ("view", "v")], &[]);
    let mut history = History::default();
    let errors = vec![Some(SqlError::settings("no")), Some(SqlError::settings("no"))];
    history.add(&steps(&source, &target, &[], SchemaStage::Move), errors);

    let changed = BTreeMap::new();
    let original_keys = BTreeSet::new();
    let differences = differences::list(&source, &target, &changed, &BTreeSet::new());
    let planner = Planner::new(&source, &target, &original_keys);

    let comparison = report::describe(&planner, &differences, SchemaStage::Rehearsal, &history);
    assert!(comparison.findings.is_empty());
    assert!(matches!(&comparison.notes[..], [note] if note.ends_with("again: index i (no).")), "{comparison:?}");
}
