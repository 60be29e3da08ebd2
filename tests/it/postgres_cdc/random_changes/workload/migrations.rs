//! Generates the schema changes that a copy follows only with its permissions.

use super::Workload;

/// The number of IDs in one partition.
const PARTITION_IDS: u32 = 3;

/// The parts of a table that ordinary steps ignore.
#[derive(Default)]
pub(super) struct Extras {
    /// The numbers of its partitions, if it has any.
    partitions: Vec<u32>,
    has_enum: bool,
    has_generated_column: bool,
    lacks_key: bool,
}

impl Workload {
    /// Returns a transaction with a schema change between two ordinary steps.
    pub(super) fn migration(&mut self) -> String {
        let mut statements = Vec::new();

        for is_change in [false, true, false] {
            let statement = match is_change {
                true => self.schema_change(),
                false if self.rng.bool() => self.statement(),
                false => continue,
            };
            statements.push(self.record(&statement));
        }

        let statements = statements.concat();
        if statements.contains("VACUUM") || statements.contains("ADD VALUE") {
            return statements;
        }

        self.history.push("COMMIT".to_owned());
        format!("BEGIN; {statements} COMMIT;")
    }

    /// Returns the end of a `CREATE TABLE`, and its partitions.
    pub(super) fn partitioning(&mut self) -> String {
        if !self.has_permissions || self.seed % 5 != 1 {
            return String::new();
        }

        let default = format!("CREATE TABLE p{}_rest PARTITION OF @ DEFAULT", self.seed);
        format!(" PARTITION BY RANGE (id); {default}; {}; {}", self.add_partition(0), self.add_partition(1))
    }

    fn schema_change(&mut self) -> String {
        let seed = self.seed;
        let index = self.rng.usize(..self.columns.len());
        let column = self.columns[index].0.clone();
        let is_partitioned = !self.extras.partitions.is_empty();

        match self.rng.u8(..10) {
            0..2 => {
                let old = self.quoted();
                self.table.push('r');
                format!("ALTER TABLE {old} RENAME TO @")
            }
            2 if index > 0 => {
                let first = std::mem::replace(&mut self.columns[0].0, column.clone());
                self.columns[index].0 = first.clone();

                let renames = [(&*first, "spare"), (&*column, &*first), ("spare", &*column)];
                renames.map(|(from, to)| format!("ALTER TABLE @ RENAME {from} TO {to}")).join("; ")
            }
            2..4 => {
                self.columns[index].1 = "jsonb";
                format!("ALTER TABLE @ ALTER {column} DROP DEFAULT, ALTER {column} TYPE jsonb USING to_jsonb({column})")
            }
            4 if std::mem::replace(&mut self.extras.has_enum, true) => {
                let label = self.new_id();
                format!("ALTER TYPE e{seed} ADD VALUE '{label}' BEFORE 'a'; UPDATE @ SET mood = '{label}' WHERE id > 2")
            }
            4 => format!("CREATE TYPE e{seed} AS ENUM ('a'); ALTER TABLE @ ADD mood e{seed} DEFAULT 'a'"),
            5 if toggle(&mut self.extras.has_generated_column) => {
                "ALTER TABLE @ ADD twice int GENERATED ALWAYS AS (id * 2) STORED".to_owned()
            }
            5 => "ALTER TABLE @ DROP twice".to_owned(),
            6 if toggle(&mut self.extras.lacks_key) => self.drop_key(),
            6 => format!("ALTER TABLE @ ADD CONSTRAINT k{seed} PRIMARY KEY (id)"),
            7.. if is_partitioned && !self.extras.lacks_key => {
                let next = (self.last_id / PARTITION_IDS).max(self.extras.partitions[1]) + 1;
                let oldest = self.extras.partitions.remove(0);

                format!("{}; DROP TABLE p{seed}_{oldest}", self.add_partition(next))
            }
            7 if !is_partitioned => {
                self.extras.has_generated_column = false;
                self.extras.lacks_key = true;

                "CREATE TABLE rebuilt AS SELECT * FROM @ WHERE id % 4 > 0; ALTER TABLE rebuilt DROP IF EXISTS twice; \
                 DROP TABLE @; ALTER TABLE rebuilt RENAME TO @"
                    .to_owned()
            }
            _ => self.change_without_events(index),
        }
    }

    /// A key may be the replica identity, so the manual asks for `FULL` in the migration that drops it.
    fn drop_key(&self) -> String {
        let seed = self.seed;
        let drop = format!("ALTER TABLE @ DROP CONSTRAINT k{seed}");
        if !self.prefers_keys {
            return drop;
        }

        let mut tables: Vec<String> = self.extras.partitions.iter().map(|number| format!("p{seed}_{number}")).collect();
        if !tables.is_empty() {
            tables.push(format!("p{seed}_rest"));
        }
        tables.push("@".to_owned());

        let set_full: Vec<String> = tables.iter().map(|it| format!("ALTER TABLE {it} REPLICA IDENTITY FULL")).collect();
        format!("{drop}; {}", set_full.join("; "))
    }

    fn add_partition(&mut self, number: u32) -> String {
        self.extras.partitions.push(number);

        let [from, to] = [number, number + 1].map(|number| number * PARTITION_IDS);
        format!("CREATE TABLE p{}_{number} PARTITION OF @ FOR VALUES FROM ({from}) TO ({to})", self.seed)
    }
}

/// Returns the new value.
fn toggle(flag: &mut bool) -> bool {
    *flag = !*flag;
    *flag
}
