//! Generates the random statements for one table.

mod migrations;

use fastrand::Rng;

use self::migrations::Extras;

/// Each column type, with values that are easy to damage.
const TYPES: [(&str, &[&str]); 13] = [
    ("int", &["0", "-2147483648", "7"]),
    ("bigint", &["9007199254740993", "-1"]),
    ("numeric(30,2)", &["19.99", "-0.01"]),
    ("numeric", &["1.000000000000000000001", "100"]),
    ("boolean", &["true", "false"]),
    ("varchar(10)", &["'it''s'", "''", "'é '"]),
    ("text", &["'plain'", LARGE_TEXT]),
    ("date", &["'2026-02-28'", "'1500-01-01'"]),
    ("timestamp", &["'2026-03-29 02:30:00.123456'", "'1969-12-31 23:59:59.999999'"]),
    ("timestamptz", &["'2026-10-25 02:30:00.000001+02'"]),
    ("jsonb", &["'{\"a\": [1, null]}'", "'[]'"]),
    ("bytea", &["'\\x00ff'", "''"]),
    ("int[]", &["'{1,NULL}'", "'{}'"]),
];

/// The server stores this outside the row, and omits it from updates of other columns.
const LARGE_TEXT: &str = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n)";

const WIDER_TYPES: [(&str, &str); 4] =
    [("int", "bigint"), ("bigint", "numeric(30,2)"), ("numeric(30,2)", "numeric"), ("varchar(10)", "text")];

pub(super) struct Workload {
    pub(super) table: String,
    /// The names and types of the columns other than `id`.
    pub(super) columns: Vec<(String, &'static str)>,
    pub(super) history: Vec<String>,
    /// Whether the source leaves a key as the replica identity of a table with large values.
    pub(super) prefers_keys: bool,
    seed: u64,
    has_permissions: bool,
    extras: Extras,
    rng: Rng,
    last_id: u32,
    last_column: u32,
}

impl Workload {
    pub(super) fn new(seed: u64, has_permissions: bool) -> Self {
        let table = if seed.is_multiple_of(3) { format!("t{seed} \"Ü.x\"") } else { format!("t{seed}_") };
        let rng = Rng::with_seed(seed);

        Workload {
            table,
            columns: Vec::new(),
            history: Vec::new(),
            prefers_keys: false,
            seed,
            has_permissions,
            extras: Extras::default(),
            rng,
            last_id: 0,
            last_column: 0,
        }
    }

    pub(super) fn quoted(&self) -> String {
        format!("\"{}\"", self.table.replace('"', "\"\""))
    }

    /// Returns the statements that create and fill the table.
    pub(super) fn create(&mut self) -> String {
        let columns = [self.new_column(), self.new_column(), self.new_column()].join(", ");
        self.columns.push(("note".to_owned(), "text"));

        let key = format!("id int CONSTRAINT k{} PRIMARY KEY", self.seed);
        let create = format!("CREATE TABLE @ ({key}, {columns}, note text){}", self.partitioning());
        let statements = [create, self.insert(), self.insert(), self.insert()];

        self.record(&statements.join("; "))
    }

    /// Returns a random write or schema change.
    pub(super) fn step(&mut self) -> String {
        if self.has_permissions && self.rng.u8(..4) == 0 {
            return self.migration();
        }

        let statement = self.statement();
        self.record(&statement)
    }

    fn statement(&mut self) -> String {
        let (id, index) = (self.rng.u32(1..=self.last_id), self.rng.usize(..self.columns.len()));
        let (column, kind) = self.columns[index].clone();

        match self.rng.u8(..40) {
            0..10 => self.insert(),
            10..19 => format!("UPDATE @ SET {column} = {} WHERE id >= {id}", self.value(kind)),
            19..22 => format!("DELETE FROM @ WHERE id = {id}"),
            22..26 => format!("UPDATE @ SET id = {} WHERE id = {id}", self.new_id()),
            26 => "TRUNCATE @".to_owned(),
            27 => "VACUUM FULL @".to_owned(),
            28..31 => format!("ALTER TABLE @ ADD {}", self.new_column()),
            31..33 if self.columns.len() > 1 => format!("ALTER TABLE @ DROP {}", self.columns.remove(index).0),
            31..38 => {
                let wider = WIDER_TYPES.iter().find(|(narrow, _)| *narrow == kind).map_or(kind, |(_, wide)| wide);
                self.columns[index].1 = wider;
                format!("ALTER TABLE @ ALTER {column} TYPE {wider}")
            }
            _ => self.change_without_events(index),
        }
    }

    fn change_without_events(&mut self, index: usize) -> String {
        let (column, kind) = self.columns[index].clone();

        match self.rng.u8(..4) {
            0 => {
                self.columns[index].0.push('x');
                format!("ALTER TABLE @ RENAME {column} TO {column}x")
            }
            1 => format!("ALTER TABLE @ ALTER {column} TYPE {kind} USING NULL"),
            2 => format!("ALTER TABLE @ DROP {column}, ADD {column} {kind}"),
            _ => format!("ALTER TABLE @ ADD {} text DEFAULT md5(random()::text)", self.add_column("text")),
        }
    }

    fn insert(&mut self) -> String {
        let (names, kinds): (Vec<_>, Vec<_>) = self.columns.iter().cloned().unzip();
        let values: Vec<_> = kinds.into_iter().map(|kind| self.value(kind)).collect();

        format!("INSERT INTO @ (id, {}) VALUES ({}, {})", names.join(", "), self.new_id(), values.join(", "))
    }

    /// Adds a random column, and returns its definition.
    fn new_column(&mut self) -> String {
        let (kind, values) = self.rng.choice(TYPES).unwrap();
        let default = if self.rng.u8(..3) == 0 { format!(" DEFAULT {}", values[0]) } else { String::new() };

        format!("{} {kind}{default}", self.add_column(kind))
    }

    fn add_column(&mut self, kind: &'static str) -> String {
        self.last_column += 1;

        let name = format!("c{}", self.last_column);
        self.columns.push((name.clone(), kind));
        name
    }

    fn new_id(&mut self) -> u32 {
        self.last_id += 1;
        self.last_id
    }

    fn value(&mut self, kind: &str) -> &'static str {
        let (_, values) = TYPES.into_iter().find(|(name, _)| *name == kind).unwrap();

        values.get(self.rng.usize(..=values.len())).copied().unwrap_or("NULL")
    }

    /// Adds a statement to the history, and returns it with the table's name in place of `@`.
    fn record(&mut self, statement: &str) -> String {
        self.history.push(statement.replace(LARGE_TEXT, "LARGE"));

        format!("{};", statement.replace('@', &self.quoted()))
    }
}
