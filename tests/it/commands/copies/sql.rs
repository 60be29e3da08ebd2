//! The databases that the suite accesses through SQL.

use super::{Database, SourceDatabase, TABLE, TargetDatabase};
use crate::mysql_cdc::fixture::Shop;
use crate::support::lake::{FREQUENT_COMMITS, Lake};
use crate::support::{self, unique};

/// Runs a statement, and returns a line for each row.
type Execute = Box<dyn Fn(&str) -> Result<String, String>>;

pub(super) struct SqlDatabase {
    url: String,
    execute: Execute,
}

pub(super) fn postgres() -> SqlDatabase {
    let server = support::postgres::postgres();
    let name = unique("pair").replace('-', "_");
    server.run(&format!("CREATE DATABASE {name}"));

    let url = format!("postgres://postgres@127.0.0.1:{}/{name}", server.port);
    SqlDatabase { url, execute: Box::new(move |sql| server.psql(&name, sql)) }
}

pub(super) fn mariadb() -> SqlDatabase {
    let server = support::mariadb::mariadb();
    let name = unique("pair").replace('-', "_");
    server.run(&format!("CREATE DATABASE {name}; GRANT ALL ON {name}.* TO {name}@'127.0.0.1' IDENTIFIED BY 'secret'"));

    let url = format!("mariadb://{name}:secret@127.0.0.1:{}/{name}", server.port);
    SqlDatabase { url, execute: Box::new(move |sql| server.try_run(&format!("USE {name}; {sql}"))) }
}

/// A database on its own server, which is MariaDB unless the environment selects MySQL.
pub(super) fn mysql() -> SqlDatabase {
    let shop = Shop::start(&[]);

    SqlDatabase { url: shop.url("admin"), execute: Box::new(move |sql| shop.try_run(sql)) }
}

pub(super) fn sqlite() -> SqlDatabase {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}/copy.db", directory.path().display());

    let query = move |sql: &str| -> rusqlite::Result<Vec<String>> {
        let connection = rusqlite::Connection::open(directory.path().join("copy.db"))?;

        connection.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
    };

    let execute = move |sql: &str| query(sql).map(|rows| rows.join("\n")).map_err(|error| error.to_string());
    SqlDatabase { url, execute: Box::new(execute) }
}

pub(super) fn iceberg() -> SqlDatabase {
    let lake = Lake::create();

    SqlDatabase { url: lake.url(), execute: Box::new(move |sql| lake.execute(sql)) }
}

impl SqlDatabase {
    pub(super) fn run(&self, sql: &str) {
        (self.execute)(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    }

    /// Returns the schema of a source's tables.
    pub(super) fn schema(&self) -> &'static str {
        if self.url.starts_with("postgres:") { "public" } else { "shop" }
    }
}

impl Database for SqlDatabase {
    fn url(&self) -> String {
        self.url.clone()
    }

    fn insert(&self, id: i64, note: &str) {
        self.run(&format!("INSERT INTO {TABLE} (id, note) VALUES ({id}, '{note}')"));
    }

    fn update(&self, id: i64, note: &str) {
        self.run(&format!("UPDATE {TABLE} SET note = '{note}' WHERE id = {id}"));
    }

    fn delete(&self, id: i64) {
        self.run(&format!("DELETE FROM {TABLE} WHERE id = {id}"));
    }
}

impl SourceDatabase for SqlDatabase {
    fn create_table(&self) -> String {
        self.run(&format!("CREATE TABLE {TABLE} (id bigint PRIMARY KEY, note text)"));

        format!("{}.{TABLE}", self.schema())
    }
}

impl TargetDatabase for SqlDatabase {
    fn rows(&self) -> Vec<String> {
        let rows = (self.execute)(&format!("SELECT concat(id, '=', note) FROM {TABLE} ORDER BY id"));

        rows.unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn drop_table(&self) {
        self.run(&format!("DROP TABLE {TABLE}"));
    }

    fn options(&self) -> &[&str] {
        if self.url.starts_with("iceberg:") { &[FREQUENT_COMMITS] } else { &[] }
    }
}
