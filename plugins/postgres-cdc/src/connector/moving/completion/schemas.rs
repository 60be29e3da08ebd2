//! Reads the objects of both databases, and which of them depend on which.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_api::{ConnectError, Result};

use super::super::PostgresMover;
use super::super::objects::{self, SchemaObject};
use super::super::programs::Programs;
use super::dump::Dump;
use super::{Key, Record, key_of};
use crate::connector::identity::{Identity, replaced_identities};
use crate::connector::session::{SqlSession, get};

/// Selects the address of an object, and the address of one that prevents dropping it.
const DEPENDENCIES: &str = "\
    SELECT DISTINCT concat(refclassid, '/', refobjid), concat(classid, '/', objid) FROM pg_depend \
    WHERE deptype = 'n' AND refobjid >= 16384 AND refclassid <> 'pg_namespace'::regclass";

/// Selects the address of each table, whether the log omits its rows, and the name of its topmost table.
const TABLES: &str = "\
    WITH RECURSIVE tree (id, root) AS ( \
        SELECT oid, oid FROM pg_class WHERE relkind IN ('r', 'p', 'f') AND NOT relispartition \
        UNION ALL SELECT inhrelid, root FROM tree JOIN pg_inherits ON inhparent = id \
        JOIN pg_class p ON p.oid = inhrelid WHERE relispartition) \
    SELECT concat(r.tableoid, '/', id), relkind = 'f' OR relpersistence = 'u', nspname::text, relname::text \
    FROM tree JOIN pg_class r ON r.oid = root JOIN pg_namespace n ON n.oid = relnamespace";

#[derive(Default)]
pub(super) struct SourceSchema {
    pub objects: Vec<SchemaObject>,
    pub dump: Dump,
    /// The objects that depend on a table or a view, and would prevent the sink from changing it.
    pub bound_to_tables: BTreeSet<Key>,
    /// The addresses of the tables that the sink will never create.
    pub uncopied_tables: BTreeSet<String>,
    /// The parameter of `details.sql`.
    pub identities: String,
}

#[derive(Default)]
pub(super) struct TargetSchema {
    pub objects: Vec<SchemaObject>,
    pub dependents: Dependents,
    pub record: Record,
}

/// For the index of an object, the indexes of the objects that depend on it directly.
#[derive(Default)]
pub(super) struct Dependents(pub BTreeMap<usize, BTreeSet<usize>>);

impl SourceSchema {
    pub async fn read(
        mover: &PostgresMover,
        programs: &Programs,
        memos: &BTreeMap<String, String>,
    ) -> Result<SourceSchema> {
        let identities = original_identities(mover, memos).await?;

        let session = mover.open_source().await?;
        let objects = objects::list_in_detail(&session, &identities).await?;
        let dependents = Dependents::read(&session, &objects).await?;

        let mut uncopied_tables = BTreeSet::new();
        for row in &session.query(TABLES, &[]).await? {
            if get(row, 1)? || !mover.settings.tables.should_snapshot(get(row, 2)?, get(row, 3)?) {
                uncopied_tables.insert(get(row, 0)?);
            }
        }
        session.end_check().await;

        let script = programs.script(&mover.settings.server).await;
        let dump = Dump::parse(&script.map_err(|error| ConnectError::fatal(error.to_string()))?);

        let is_relation = |index: &usize| matches!(&*objects[*index].kind, "table" | "view" | "materialized view");
        let bound = dependents.closure((0..objects.len()).filter(is_relation), |_| true);
        let bound_to_tables = bound.into_iter().map(|index| key_of(&objects[index])).collect();

        Ok(SourceSchema { objects, dump, bound_to_tables, uncopied_tables, identities })
    }

    pub async fn has_changed(&self, mover: &PostgresMover) -> Result<bool> {
        let session = mover.open_source().await?;
        let latest = objects::list_in_detail(&session, &self.identities).await?;
        session.end_check().await;

        Ok(by_key(&latest) != by_key(&self.objects))
    }

    pub fn is_uncopied(&self, table: &SchemaObject) -> bool {
        table.addresses.first().is_some_and(|address| self.uncopied_tables.contains(address))
    }
}

impl TargetSchema {
    pub async fn read(session: &SqlSession) -> Result<TargetSchema> {
        let objects = objects::list_in_detail(session, "{}").await?;
        let dependents = Dependents::read(session, &objects).await?;

        Ok(TargetSchema { objects, dependents, record: Record::read(session).await? })
    }
}

impl Dependents {
    async fn read(session: &SqlSession, objects: &[SchemaObject]) -> Result<Dependents> {
        let mut indexes: HashMap<&str, usize> = HashMap::new();
        for (index, object) in objects.iter().enumerate() {
            indexes.extend(object.addresses.iter().map(|address| (address.as_str(), index)));
        }

        let mut dependents = Dependents::default();
        for row in &session.query(DEPENDENCIES, &[]).await? {
            let needed = indexes.get(get::<&str>(row, 0)?);
            let dependent = indexes.get(get::<&str>(row, 1)?);

            if let Some((needed, dependent)) = needed.zip(dependent).filter(|(needed, it)| needed != it) {
                dependents.0.entry(*needed).or_default().insert(*dependent);
            }
        }
        Ok(dependents)
    }

    /// Returns the selected objects that depend on `roots`, directly or through each other. An object precedes those
    /// on which it depends.
    pub fn closure(&self, roots: impl IntoIterator<Item = usize>, selects: impl Fn(usize) -> bool) -> Vec<usize> {
        enum Visit {
            Enter(usize),
            Leave(usize),
        }
        let direct = |index: usize| self.0.get(&index).into_iter().flatten().copied().map(Visit::Enter);

        let mut pending: Vec<Visit> = roots.into_iter().flat_map(direct).collect();
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();

        while let Some(visit) = pending.pop() {
            match visit {
                Visit::Enter(index) if selects(index) && seen.insert(index) => {
                    pending.push(Visit::Leave(index));
                    pending.extend(direct(index));
                }
                Visit::Enter(_) => {}
                Visit::Leave(index) => found.push(index),
            }
        }
        found
    }
}

pub(super) fn by_key(objects: &[SchemaObject]) -> BTreeMap<(&str, &str), &SchemaObject> {
    objects.iter().map(|object| (object.key(), object)).collect()
}

/// The target gets the replica identities that the application has chosen, and not those that served the copy.
async fn original_identities(mover: &PostgresMover, memos: &BTreeMap<String, String>) -> Result<String> {
    let code = |identity: &Identity| match identity {
        Identity::Default => "d".to_owned(),
        Identity::Nothing => "n".to_owned(),
        Identity::Full => "f".to_owned(),
        Identity::Index(name) => format!("i{name}"),
    };

    // One of the queries may be denied, which would end the transaction of a check.
    let session = SqlSession::open(&mover.settings.server, mover.settings.statements.as_deref()).await?;

    let mut codes = serde_json::Map::new();
    for (oid, assigned, original) in replaced_identities(&session, memos).await? {
        codes.insert(format!("{oid}/{}", code(&assigned)), code(&original).into());
    }
    Ok(serde_json::Value::Object(codes).to_string())
}
