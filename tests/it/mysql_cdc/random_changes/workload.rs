//! Generates the transactions and migrations for the tables of one seed.

use fastrand::Rng;

use super::table::Table;

const FOREIGN_KEY_RULES: [&str; 3] = [
    "ON DELETE CASCADE ON UPDATE CASCADE",
    "ON DELETE SET NULL ON UPDATE CASCADE",
    "ON DELETE CASCADE ON UPDATE SET NULL",
];

pub(super) struct Workload {
    /// Begins the names of its tables.
    pub(super) prefix: String,
    pub(super) history: Vec<String>,
    tables: Vec<Table>,
    /// Whether each table references the previous one.
    has_cascades: bool,
    rng: Rng,
}

impl Workload {
    pub(super) fn new(seed: u64) -> Workload {
        let (prefix, mut rng) = (format!("t{seed}_"), Rng::with_seed(seed));
        let has_cascades = seed.is_multiple_of(5);

        let names = if has_cascades { &["a", "b", "c"][..] } else { &["a", "b Ü.x"] };
        let tables = names.iter().map(|name| Table::new(format!("{prefix}{name}"), has_cascades, rng.fork())).collect();

        Workload { prefix, history: Vec::new(), tables, has_cascades, rng }
    }

    pub(super) fn table_names(&self) -> impl Iterator<Item = &str> {
        self.tables.iter().map(|table| table.name.as_str())
    }

    pub(super) fn create(&mut self) -> String {
        let statements: Vec<_> = (0..self.tables.len()).map(|index| self.create_table(index)).collect();

        self.record(statements.join("; "))
    }

    /// Returns a random transaction or migration.
    pub(super) fn step(&mut self) -> String {
        if self.rng.u8(..3) > 0 {
            return self.transaction();
        }

        let migration = self.migration();
        self.record(migration)
    }

    pub(super) fn transaction(&mut self) -> String {
        let [first, second, third] = [self.write(), self.write(), self.write()];
        let xid = &self.prefix;

        let statements = match self.rng.u8(..20) {
            0 => return self.prepare() + &self.resolve(),
            1 => format!("XA START '{xid}'; {first}; XA END '{xid}'; XA COMMIT '{xid}' ONE PHASE"),
            2 | 3 => format!("BEGIN; {first}; SAVEPOINT s; {second}; ROLLBACK TO s; {third}; COMMIT"),
            // The temporary table makes the server log the rows that it has rolled back.
            4 => format!(
                "BEGIN; {first}; SAVEPOINT s; {second}; CREATE TEMPORARY TABLE scratch (n int); ROLLBACK TO s; \
                 COMMIT; DROP TEMPORARY TABLE scratch"
            ),
            5..10 => format!("BEGIN; {first}; {second}; {third}; COMMIT"),
            _ => first,
        };
        self.record(statements)
    }

    /// Prepares an XA transaction, which outlives its session.
    pub(super) fn prepare(&mut self) -> String {
        // The server rolls back a transaction without changes when its session ends.
        let insert =
            self.on_table(0, |table, _| table.insert("REPLACE", None) + "; UPDATE IGNORE @ SET n = n + 4 LIMIT 1");
        let (write, xid) = (self.write(), &self.prefix);

        self.record(format!("XA START '{xid}'; {insert}; {write}; XA END '{xid}'; XA PREPARE '{xid}'"))
    }

    pub(super) fn resolve(&mut self) -> String {
        let verb = if self.rng.bool() { "COMMIT" } else { "ROLLBACK" };

        self.record(format!("XA {verb} '{}'", self.prefix))
    }

    pub(super) fn write_as_statement(&mut self) -> String {
        let write = self.write();

        self.record(format!("SET binlog_format = STATEMENT; {write}; SET binlog_format = ROW"))
    }

    fn write(&mut self) -> String {
        let index = self.rng.usize(..self.tables.len());

        self.on_table(index, Table::write)
    }

    fn migration(&mut self) -> String {
        let index = self.rng.usize(..self.tables.len());
        let (name, spare) = (self.tables[index].name.clone(), format!("{}spare", self.prefix));

        // The later kinds would violate a foreign key.
        match self.rng.u8(..if self.has_cascades { 13 } else { 20 }) {
            0..8 => self.on_table(index, |table, _| table.change_column()),
            8 => format!("ALTER TABLE `{name}` RENAME TO `{}`", self.assign_new_name(index)),
            9 => {
                let next = (index + 1) % self.tables.len();
                let other = std::mem::replace(&mut self.tables[next].name, name.clone());

                self.tables[index].name.clone_from(&other);
                format!("RENAME TABLE `{name}` TO {spare}, `{other}` TO `{name}`, {spare} TO `{other}`")
            }
            10 => format!("CREATE INDEX i ON `{name}` (n, id); DROP INDEX i ON `{name}`"),
            11 => format!(
                "SET binlog_format = STATEMENT; CREATE TEMPORARY TABLE `{name}` (n int); TRUNCATE `{name}`; \
                 DROP TEMPORARY TABLE `{name}`; SET binlog_format = ROW"
            ),
            12 => format!("SET binlog_row_image = MINIMAL; {}; SET binlog_row_image = FULL", self.write()),
            13 | 14 => format!("TRUNCATE `{name}`; {}", self.fill(index)),
            15 | 16 => self.on_table(index, |table, _| table.change_key()),
            17 => format!(
                "CREATE TABLE {spare} LIKE `{name}`; INSERT {spare} SELECT * FROM `{name}` WHERE n > 0; \
                 DROP TABLE `{name}`; RENAME TABLE {spare} TO `{name}`"
            ),
            18 => {
                self.assign_new_name(index);
                format!("DROP TABLE `{name}`; {}", self.create_table(index))
            }
            _ => format!("DROP TABLE `{name}`; {}", self.create_table(index)),
        }
    }

    fn assign_new_name(&mut self, index: usize) -> &str {
        self.tables[index].name = format!("{}{}", self.prefix, self.history.len());

        &self.tables[index].name
    }

    fn create_table(&mut self, index: usize) -> String {
        let constraint = format!("CONSTRAINT {}f{index} FOREIGN KEY (parent)", self.prefix);
        let rule = self.rng.choice(FOREIGN_KEY_RULES).unwrap();

        let create = self.on_table(index, |table, parent| match parent {
            Some(parent) => {
                format!("{}; ALTER TABLE @ ADD {constraint} REFERENCES `{parent}` (id) {rule}", table.create())
            }
            None => table.create(),
        });

        format!("{create}; {}", self.fill(index))
    }

    fn fill(&mut self, index: usize) -> String {
        self.on_table(index, |table, parent| [(); 4].map(|()| table.insert("INSERT IGNORE", parent)).join("; "))
    }

    /// Calls `generate` with a table and the name of its parent, and puts the table's name in place of `@`.
    fn on_table(&mut self, index: usize, generate: impl FnOnce(&mut Table, Option<&str>) -> String) -> String {
        let parent = (self.has_cascades && index > 0).then(|| self.tables[index - 1].name.clone());
        let table = &mut self.tables[index];

        generate(table, parent.as_deref()).replace('@', &format!("`{}`", table.name))
    }

    fn record(&mut self, statements: String) -> String {
        self.history.push(statements.clone());

        statements + ";"
    }
}
