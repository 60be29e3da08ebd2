//! Serves the requests for a connector, both those that need no running instance and those for one.

use std::sync::Arc;

use connect_api::connector::ConnectorRuntime;
use connect_api::{
    ConnectError, ConnectionTest, Connector, ConnectorContext, ExactlyOnceSupport, HealthReporter, OffsetStorageReader,
    Plugin, PluginKind, Props, Result, TestFinding, Value,
};

use crate::link::{Link, Response};
use crate::protocol::{
    Finding, FromProgram, Kind, Partition, PluginDescription, ToProgram, Validation, from_offsets, value_to_fields,
};
use crate::server::{ok, unexpected_request, without_body};

pub(crate) fn describe(plugins: &[Plugin]) -> Vec<PluginDescription> {
    let describe = |plugin: &Plugin| {
        let (kind, definition) = match plugin.kind {
            PluginKind::Source(make, _) => (Kind::Source, make().config()),
            PluginKind::Sink(make, _) => (Kind::Sink, make().config()),
            PluginKind::Transformation(make) => (Kind::Transformation, make().config()),
            other => {
                tracing::warn!("{} is ignored, because a {} cannot run in a program", plugin.class, other.as_str());
                return None;
            }
        };

        Some(PluginDescription {
            kind,
            class: plugin.class.to_owned(),
            task_class: plugin.task_class.map(str::to_owned),
            version: Some(plugin.version.to_owned()),
            settings: definition.keys().iter().map(Into::into).collect(),
        })
    };
    plugins.iter().filter_map(describe).collect()
}

fn make_connector(kind: PluginKind) -> Result<Box<dyn Connector>> {
    match kind {
        PluginKind::Source(make, _) => Ok(make()),
        PluginKind::Sink(make, _) => Ok(make()),
        _ => Err(unexpected_request()),
    }
}

pub(crate) fn validate(kind: PluginKind, props: &Props) -> Result<FromProgram> {
    let settings = make_connector(kind)?.validate(props).into_iter().map(Into::into).collect();
    let mut validation = Validation { settings, ..Validation::default() };

    if let PluginKind::Source(make, _) = kind {
        let source = make();
        let support = source.exactly_once_support(props);

        validation.exactly_once =
            (support != ExactlyOnceSupport::Unknown).then_some(support == ExactlyOnceSupport::Supported);
        validation.defines_transactions = source.can_define_transaction_boundaries(props);
    }
    Ok(FromProgram::Validation(validation))
}

pub(crate) async fn test_connection(kind: PluginKind, props: &Props, test: ConnectionTest) -> Result<FromProgram> {
    let test = test.for_sink(matches!(kind, PluginKind::Sink(..)));
    make_connector(kind)?.test_connection(props, &test).await;

    let finding = |TestFinding { subject, outcome, message, setting, remedy, .. }| Finding {
        subject,
        outcome,
        message,
        setting,
        remedy,
    };
    Ok(FromProgram::Findings { findings: test.findings().into_iter().map(finding).collect() })
}

pub(crate) async fn alter_source_offsets(kind: PluginKind, props: &Props, changes: &[Value]) -> Result<FromProgram> {
    let PluginKind::Source(make, _) = kind else { return Err(unexpected_request()) };

    let change = |[partition, offset]: &[Value; 2]| Ok((value_to_fields(partition)?, value_to_fields(offset)?));
    let changes: Vec<_> = changes.as_chunks().0.iter().map(change).collect::<Result<_>>()?;

    Ok(FromProgram::Altered { handled: make().alter_offsets(props, &changes).await? })
}

pub(crate) async fn alter_sink_offsets(
    kind: PluginKind,
    props: &Props,
    offsets: Vec<(Partition, Option<i64>)>,
) -> Result<FromProgram> {
    let PluginKind::Sink(make, _) = kind else { return Err(unexpected_request()) };

    Ok(FromProgram::Altered { handled: make().alter_offsets(props, &from_offsets(offsets)).await? })
}

pub(crate) struct RunningConnector(Box<dyn Connector>);

impl RunningConnector {
    pub fn new(kind: PluginKind) -> Result<Self> {
        make_connector(kind).map(RunningConnector)
    }

    pub async fn start(&mut self, props: Props, link: Arc<Link>, health: HealthReporter) -> Result<Response> {
        let context = ConnectorContext::new(Arc::new(RemoteRuntime { link, health }));
        self.0.start(context, props).await.map(ok)
    }

    pub async fn handle(&mut self, request: ToProgram) -> Result<Response> {
        match request {
            ToProgram::TaskConfigs { tasks_max } => {
                Ok(without_body(FromProgram::TaskConfigs { configs: self.0.task_configs(tasks_max).await? }))
            }
            ToProgram::Stop => self.0.stop().await.map(ok),
            _ => Err(unexpected_request()),
        }
    }
}

struct RemoteRuntime {
    link: Arc<Link>,
    health: HealthReporter,
}

impl ConnectorRuntime for RemoteRuntime {
    fn request_task_reconfiguration(&self) {
        self.link.notify(&FromProgram::Reconfigure);
    }

    fn raise_error(&self, error: ConnectError) {
        self.link.notify(&FromProgram::Failed((&error).into()));
    }

    fn offset_storage_reader(&self) -> Arc<dyn OffsetStorageReader> {
        self.link.clone()
    }

    fn set_missing_input(&self, missing: Option<&str>) {
        self.link.notify(&FromProgram::MissingInput { description: missing.map(str::to_owned) });
    }

    fn health(&self) -> HealthReporter {
        self.health.clone()
    }
}
