//! Keeps the prepared statements of a session, so that the server need not parse and plan them for each transaction.
//!
//! A statement is found by its text, which has the names and types of its columns. The server itself analyzes it again
//! after its table has been altered, renamed or replaced.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Bounds the server's memory for plans, which grow with the text. This is about 500 statements for ten columns.
const SQL_BYTES_MAX: usize = 384 * 1024;
/// All statements are closed this often, which frees space for the tables that are written now, and renews the plans.
const LIFETIME: Duration = Duration::from_secs(60);

/// How to send a statement.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup<S> {
    Prepared(S),
    /// Send it unnamed, and also prepare it for [`StatementCache::insert`].
    Wanted,
    Unnamed,
}

/// Clones share their statements.
#[derive(Clone)]
pub(super) struct StatementCache<S = tokio_postgres::Statement>(Arc<Mutex<Entries<S>>>);

struct Entries<S> {
    /// `None` while a statement is being prepared, or if that has failed.
    statements: HashMap<String, Option<S>>,
    sql_bytes: usize,
    since: Instant,
}

impl<S> Entries<S> {
    fn new(now: Instant) -> Self {
        Entries { statements: HashMap::new(), sql_bytes: 0, since: now }
    }
}

impl<S: Clone> StatementCache<S> {
    pub fn new(now: Instant) -> Self {
        StatementCache(Arc::new(Mutex::new(Entries::new(now))))
    }

    pub fn look_up(&self, sql: &str) -> Lookup<S> {
        let mut entries = self.0.lock();

        match entries.statements.get(sql) {
            Some(Some(statement)) => Lookup::Prepared(statement.clone()),
            None if entries.sql_bytes + sql.len() <= SQL_BYTES_MAX => {
                entries.sql_bytes += sql.len();
                entries.statements.insert(sql.to_owned(), None);
                Lookup::Wanted
            }
            _ => Lookup::Unnamed,
        }
    }

    pub fn insert(&self, sql: &str, statement: S) {
        if let Some(entry) = self.0.lock().statements.get_mut(sql) {
            *entry = Some(statement);
        }
    }

    pub fn clear(&self, now: Instant) {
        *self.0.lock() = Entries::new(now);
    }

    pub fn clear_if_old(&self, now: Instant) {
        let since = self.0.lock().since;

        if now.duration_since(since) >= LIFETIME {
            self.clear(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_is_prepared_once() {
        let cache = StatementCache::new(Instant::now());
        assert_eq!([cache.look_up("a"), cache.look_up("a")], [Lookup::Wanted, Lookup::Unnamed]);

        cache.insert("a", 1);
        assert_eq!([cache.look_up("a"), cache.look_up("b")], [Lookup::Prepared(1), Lookup::Wanted]);
    }

    #[test]
    fn full_cache_takes_no_statement_until_it_is_old() {
        let start = Instant::now();
        let cache = StatementCache::<()>::new(start);
        assert_eq!(cache.look_up(&"a".repeat(SQL_BYTES_MAX)), Lookup::Wanted);

        cache.clear_if_old(start + LIFETIME / 2);
        assert_eq!(cache.look_up("b"), Lookup::Unnamed);

        cache.clear_if_old(start + LIFETIME);
        assert_eq!(cache.look_up("b"), Lookup::Wanted);
    }
}
