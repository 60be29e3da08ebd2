//! Implements the connector, which validates its settings and creates a single task.

use connect_api::{
    ConfigDef, ConfigValue, ConnectError, ConnectionTest, Connector, ConnectorContext, ExactlyOnceSupport, FieldMap,
    Monitor, Plugin, Props, Result, SourceConnector, SourceOffsetChange, async_trait,
};

use crate::connection_test;
use crate::monitor::RetentionMonitor;
use crate::offset::Offset;
use crate::settings::{Settings, TOPIC_PREFIX, definition, validate};
use crate::task::MySqlSourceTask;

/// The source for both MySQL and MariaDB.
pub const PLUGIN: Plugin = Plugin::source(
    "connect.node.MySqlCdcSourceConnector",
    || Box::<MySqlSourceConnector>::default(),
    "connect.node.MySqlCdcSourceTask",
    || Box::<MySqlSourceTask>::default(),
);

#[derive(Default)]
struct MySqlSourceConnector {
    props: Props,
}

#[async_trait]
impl Connector for MySqlSourceConnector {
    fn config(&self) -> ConfigDef {
        definition()
    }

    fn validate(&self, props: &Props) -> Vec<ConfigValue> {
        validate(props)
    }

    async fn test_connection(&mut self, props: &Props, test: &ConnectionTest) {
        connection_test::run(props, test).await;
    }

    fn monitor(&self) -> Option<Box<dyn Monitor>> {
        Some(Box::<RetentionMonitor>::default())
    }

    async fn start(&mut self, _context: ConnectorContext, props: Props) -> Result<()> {
        Settings::parse(&props)?;
        self.props = props;
        Ok(())
    }

    /// Only a single reader preserves the order of commits.
    async fn task_configs(&mut self, _tasks_max: usize) -> Result<Vec<Props>> {
        Ok(vec![self.props.clone()])
    }

    async fn stop(&mut self) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl SourceConnector for MySqlSourceConnector {
    fn accepts_copy_requests(&self) -> bool {
        true
    }

    /// A snapshot's progress is not part of the offset, so a restart can repeat rows.
    fn exactly_once_support(&self, _props: &Props) -> ExactlyOnceSupport {
        ExactlyOnceSupport::Unsupported
    }

    async fn alter_offsets(&mut self, props: &Props, offsets: &[SourceOffsetChange]) -> Result<bool> {
        let prefix = props.get(TOPIC_PREFIX).map_or("", |prefix| prefix.trim());
        let own_partition = FieldMap::default().with("server", prefix);

        for (partition, offset) in offsets {
            // Any offset may be deleted, including one from an earlier prefix.
            let Some(offset) = offset else { continue };

            if partition.as_deref() != Some(&own_partition) {
                return Err(ConnectError::config(format!(
                    "the partition must be {{\"server\": \"{prefix}\"}}, as in {TOPIC_PREFIX}"
                )));
            }
            Offset::read(offset)?;
        }
        Ok(true)
    }
}
