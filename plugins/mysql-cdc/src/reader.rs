//! Reads the existing rows of a table: in chunks of its key, by single keys, or in one pass if it has no key.

mod key;
mod lookup;
mod scan;
mod select;
mod visibility;

use connect_sql::Result;

use self::key::KeyOrder;
use self::select::{Batch, Select};
use crate::catalog;
use crate::log::LogOffset;
use crate::session::{Flavor, Session};
use crate::table::{Row, TableDefinition};

pub(crate) use key::KeyCursor;
pub(crate) use lookup::{look_up, read_children};
pub(crate) use scan::Scan;
pub(crate) use visibility::wait_until_visible;

/// The intended size of a chunk in memory.
const CHUNK_BYTES: usize = 3 << 20;
/// A chunk ends early with the row that reaches this size.
const CHUNK_BYTES_MAX: usize = 2 * CHUNK_BYTES;
const FIRST_CHUNK_ROWS: usize = 256;
const GROWTH_MAX: usize = 8;

/// If no index provides the order, the server by default sorts by only the first 1,024 bytes of each value.
const MYSQL_SELECT: &str = "SELECT /*+ SET_VAR(max_sort_length = 32768) SET_VAR(sort_buffer_size = 16777216) */";
const MARIADB_SELECT: &str = "SET STATEMENT max_sort_length = 32768, sort_buffer_size = 16777216 FOR SELECT";

pub(crate) struct Chunk {
    pub rows: Vec<Row>,
    /// `None` at the end of the table.
    pub next: Option<KeyCursor>,
}

/// Reads a table with one query for each chunk. It holds no lock or transaction in between.
pub(crate) struct ChunkReader {
    select: Select,
    order: Option<KeyOrder>,
    after: Option<KeyCursor>,
    limit: usize,
}

impl ChunkReader {
    /// The definition may omit columns that are not in the key.
    pub fn new(definition: TableDefinition, after: Option<KeyCursor>) -> ChunkReader {
        ChunkReader { select: Select::new(definition), order: None, after, limit: FIRST_CHUNK_ROWS }
    }

    /// Returns rows that are at least as new as `streamed`. After an error, the next call reads the same chunk. The
    /// session may be replaced with a new one.
    pub async fn next(&mut self, session: &mut Session, streamed: Option<&LogOffset>) -> Result<Chunk> {
        if let Some(streamed) = streamed {
            wait_until_visible(session, streamed).await?;
        }

        // An error discards the order, because its index may have been renamed.
        let definition = self.select.definition();
        let order = match self.order.take() {
            Some(order) => order,
            None => KeyOrder::new(definition, &catalog::describe(session, &definition.name).await?)?,
        };

        let verb = if session.server().flavor == Flavor::MySql { MYSQL_SELECT } else { MARIADB_SELECT };
        let key_positions: Vec<usize> = order.expressions().map(|it| self.select.include(it)).collect();
        let clauses = format!("{} LIMIT {}", order.clauses(self.after.as_ref()), self.limit);

        let Batch { rows, bytes, last } = self.select.run(session, verb, &clauses, self.limit, CHUNK_BYTES_MAX).await?;
        let next = last.map(|values| order.cursor(key_positions.iter().map(|index| &values[*index]))).transpose()?;

        if next.is_some() {
            self.after.clone_from(&next);
            self.limit = (CHUNK_BYTES / bytes.div_ceil(rows.len())).clamp(1, self.limit * GROWTH_MAX);
        }

        self.order = Some(order);
        Ok(Chunk { rows, next })
    }
}
