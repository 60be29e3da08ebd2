//! Generates the random statements that concern one table. `@` stands for its name.

use fastrand::Rng;

/// A column type, with values that are easy to damage. The first is also used as a default.
type ColumnType = (&'static str, &'static [&'static str]);

const TYPES: [ColumnType; 12] = [
    ("mediumint", &["-1", "-8388608", "0"]),
    ("bigint unsigned", &["18446744073709551615", "1"]),
    ("decimal(30,2)", &["19.99", "-1.51"]),
    ("varchar(10)", &["'it''s'", "''", "'é '", "'😀'"]),
    ("varchar(10) CHARACTER SET latin1", &["'x'", "'é€'"]),
    ("enum('b','a')", &["'a'", "'b'"]),
    ("date", &["'2026-02-28'", "'1500-01-01'"]),
    ("datetime(6)", &["'2026-03-29 02:30:00.123456'", "'1969-12-31 23:59:59.999999'"]),
    ("timestamp(6) NULL", &["'2026-10-25 02:30:00.000001'"]),
    ("text", &["NULL", "'plain'", "repeat('long', 2000)"]),
    ("blob", &["NULL", "x'00ff00'", "''"]),
    ("json", &["NULL", "'{\"a\": [1, null]}'", "'[]'"]),
];

/// Pairs of types where the second accepts the values of the first, although it may round them.
const CONVERSIONS: [(&str, &str); 7] = [
    ("mediumint", "bigint"),
    ("bigint unsigned", "decimal(30,2)"),
    ("decimal(30,2)", "decimal(30,0)"),
    ("varchar(10)", "text"),
    ("varchar(10) CHARACTER SET latin1", "varchar(10)"),
    ("enum('b','a')", "enum('c','a','b')"),
    ("date", "datetime(6)"),
];

/// Each key, and the clause that drops it. The last leaves the table without one.
const KEYS: [(&str, &str); 4] = [
    ("PRIMARY KEY (id)", "DROP PRIMARY KEY"),
    ("PRIMARY KEY (n, id)", "DROP PRIMARY KEY"),
    ("UNIQUE k (id)", "DROP INDEX k"),
    ("INDEX k (n)", "DROP INDEX k"),
];

pub(super) struct Table {
    pub(super) name: String,
    /// The columns other than `id`, `n` and `parent`.
    columns: Vec<(String, ColumnType)>,
    /// An index into `KEYS`.
    key: usize,
    last_column: u32,
    rng: Rng,
}

impl Table {
    pub(super) fn new(name: String, may_be_referenced: bool, mut rng: Rng) -> Table {
        let key = if may_be_referenced { 0 } else { rng.usize(..KEYS.len()) };

        Table { name, columns: Vec::new(), key, last_column: 0, rng }
    }

    pub(super) fn create(&mut self) -> String {
        // A table that is created again has the old column names with other types.
        self.columns.clear();
        self.last_column = 0;

        let columns = [self.new_column(), self.new_column()].join(", ");
        let key = KEYS[self.key].0;

        format!("CREATE TABLE @ (id varchar(10) NOT NULL, n int NOT NULL, parent varchar(10), {columns}, {key})")
    }

    pub(super) fn insert(&mut self, verb: &str, parent: Option<&str>) -> String {
        let (names, types): (Vec<_>, Vec<_>) = self.columns.iter().cloned().unzip();
        let values: Vec<_> = types.into_iter().map(|column_type| self.value(column_type)).collect();

        let (id, n) = (self.id(), self.rng.u8(..4));
        let parent = match parent {
            Some(table) => format!("(SELECT id FROM `{table}` ORDER BY md5(concat(id, {id})) LIMIT 1)"),
            None => "NULL".to_owned(),
        };

        format!("{verb} @ (id, n, parent, {}) VALUES ({id}, {n}, {parent}, {})", names.join(", "), values.join(", "))
    }

    pub(super) fn write(&mut self, parent: Option<&str>) -> String {
        let (column, column_type) = self.rng.choice(&self.columns).unwrap().clone();
        let one_row = format!("WHERE id >= {} ORDER BY id LIMIT 1", self.id());

        match self.rng.u8(..12) {
            0..3 => self.insert("INSERT IGNORE", parent),
            3 => self.insert("REPLACE", parent),
            4 => format!("INSERT IGNORE @ SELECT * FROM @ {one_row}"),
            5..8 => format!("UPDATE @ SET {column} = {} WHERE n <> {}", self.value(column_type), self.rng.u8(..4)),
            8 => format!("UPDATE IGNORE @ SET id = {} {one_row}", self.id()),
            9 => format!("UPDATE @ SET id = {}(id)", if self.rng.bool() { "upper" } else { "lower" }),
            _ => format!("DELETE FROM @ {one_row}"),
        }
    }

    pub(super) fn change_column(&mut self) -> String {
        let index = self.rng.usize(..self.columns.len());
        let (column, (sql_type, values)) = self.columns[index].clone();

        let clauses = match self.rng.u8(..10) {
            0 | 1 if self.columns.len() > 1 => format!("DROP {}", self.columns.remove(index).0),
            2 if sql_type != "json" => format!("DROP {column}, ADD {column} {sql_type}"),
            3 => format!("DROP {column}; ALTER TABLE @ ADD {column} {sql_type}"),
            4 => {
                self.columns[index].0.push('x');
                format!("RENAME COLUMN {column} TO {column}x")
            }
            5 if index > 0 => {
                let first = std::mem::replace(&mut self.columns[0].0, column.clone());
                self.columns[index].0.clone_from(&first);
                format!("RENAME COLUMN {column} TO {first}, RENAME COLUMN {first} TO {column}")
            }
            6 | 7 => {
                let new_type = CONVERSIONS.iter().find(|(old, _)| *old == sql_type).map_or(sql_type, |(_, new)| new);
                self.columns[index].1 = (new_type, values);
                format!("MODIFY {column} {new_type}")
            }
            _ => format!("ADD {} {}", self.new_column(), if self.rng.bool() { "FIRST" } else { "" }),
        };

        format!("ALTER TABLE @ {clauses}")
    }

    pub(super) fn change_key(&mut self) -> String {
        let drop = KEYS[self.key].1;
        self.key = self.rng.usize(..KEYS.len());

        let duplicates = "SELECT id FROM (SELECT id FROM @ GROUP BY id HAVING count(*) > 1) d";
        format!("DELETE FROM @ WHERE id IN ({duplicates}); ALTER TABLE @ {drop}, ADD {}", KEYS[self.key].0)
    }

    fn new_column(&mut self) -> String {
        let (sql_type, values) = self.rng.choice(TYPES).unwrap();
        let default = if self.rng.u8(..3) == 0 { values[0] } else { "NULL" };

        self.last_column += 1;
        self.columns.push((format!("c{}", self.last_column), (sql_type, values)));

        format!("c{} {sql_type} DEFAULT {default}", self.last_column)
    }

    /// Many of these keys are equal in the source, but not in the target.
    fn id(&mut self) -> String {
        format!("'{}{}'", self.rng.choice(['a', 'A', 'ä', 'b', 'B', 'z']).unwrap(), self.rng.u8(..5))
    }

    fn value(&mut self, (_, values): ColumnType) -> &'static str {
        if self.rng.u8(..4) == 0 { "NULL" } else { values[self.rng.usize(..values.len())] }
    }
}
