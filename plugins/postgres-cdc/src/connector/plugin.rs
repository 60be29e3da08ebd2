//! Implements the connector, which validates its settings and creates a single task.

use std::collections::BTreeMap;

use connect_api::{
    ConfigDef, ConfigValue, ConnectionTest, Connector, ConnectorContext, ExactlyOnceSupport, Monitor, Props, Result,
    SourceConnector, async_trait,
};

use super::connection_test;
use super::definition::definition;
use super::monitor::SlotMonitor;
use super::resources;
use super::settings::{ConnectorSettings, validate};

/// The PostgreSQL CDC connector. It has one task, because a single reader is needed to preserve commit order.
#[derive(Default)]
pub struct PostgresConnector {
    props: Props,
}

#[async_trait]
impl Connector for PostgresConnector {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        validate(props)
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        connection_test::run(props, test).await;
    }

    fn external_resources(&self, props: &Props) -> Vec<String> {
        resources::describe(props)
    }

    async fn drop_external_resources(&mut self, props: &Props) -> Result<()> {
        resources::drop_all(props).await
    }

    async fn undo_external_changes(&mut self, props: &Props, memos: &BTreeMap<String, String>) -> Result<()> {
        resources::restore_identities(props, memos).await
    }

    fn monitor(&self) -> Option<Box<dyn Monitor>> {
        Some(Box::<SlotMonitor>::default())
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        ConnectorSettings::parse(&props)?;
        self.props = props;
        Ok(())
    }

    async fn task_configs(&mut self, _tasks_max: usize) -> Result<Vec<Props>> {
        Ok(vec![self.props.clone()])
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

impl SourceConnector for PostgresConnector {
    fn accepts_copy_requests(&self) -> bool {
        true
    }

    /// Every offset identifies the exact next event, even inside a transaction.
    fn exactly_once_support(&self, _props: &Props) -> ExactlyOnceSupport {
        ExactlyOnceSupport::Supported
    }
}
