//! What the source and the target in memory share. Their URLs are `memory:NAME`.

use connect_api::testing::props;
use connect_api::{ConfigDef, Connector, ConnectorContext, Props, Result, SinkConnector, SourceConnector, async_trait};
use connect_copy::{Endpoint, ReplicationDatabase, RowBatch, RowStream, UrlForm};

/// The setting with the database's URL.
pub(super) const URL: &str = "memory.url";

pub(super) const URL_FORM: UrlForm = UrlForm { product: "Memory", url: "memory:NAME" };

pub(super) fn new_url() -> String {
    format!("memory:{}", crate::support::unique("pair"))
}

pub(super) fn endpoint(ReplicationDatabase { url, .. }: &ReplicationDatabase) -> Endpoint {
    Endpoint {
        location: url.clone(),
        database: url.trim_start_matches("memory:").to_owned(),
        identities: vec![url.clone()],
        settings: props([(URL, url.as_str())]),
        ..Endpoint::default()
    }
}

/// Returns rows of `width` cells for a verification.
pub(super) fn row_stream(width: usize, cells: impl Iterator<Item = Option<String>>) -> Box<dyn RowStream> {
    let mut batch = RowBatch::new(width);
    cells.for_each(|cell| batch.push(cell.as_deref().map(str::as_bytes)));

    Box::new(OneBatch(Some(batch)))
}

struct OneBatch(Option<RowBatch>);

#[async_trait]
impl RowStream for OneBatch {
    async fn next(&mut self) -> Result<Option<RowBatch>> {
        Ok(self.0.take())
    }
}

/// Passes its settings to one task.
#[derive(Default)]
pub(super) struct MemoryConnector(Props);

#[async_trait]
impl Connector for MemoryConnector {
    fn config(&self) -> ConfigDef {
        ConfigDef::new()
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        self.0 = props;
        Ok(())
    }

    async fn task_configs(&mut self, _tasks_max: usize) -> Result<Vec<Props>> {
        Ok(vec![self.0.clone()])
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

impl SourceConnector for MemoryConnector {
    fn accepts_copy_requests(&self) -> bool {
        true
    }
}

impl SinkConnector for MemoryConnector {}
