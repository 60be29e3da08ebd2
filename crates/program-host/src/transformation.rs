//! Implements a transformation for a program. The process starts with the first batch, and is killed on drop.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::{
    BatchTransformation, ConfigDef, ConnectError, HealthReporter, Props, Record, Result, Transformation, async_trait,
};
use connect_program::protocol::{ErrorReport, FromProgram, ToProgram, conform_record, encode_records, malformed};

use crate::ProgramPlugin;
use crate::connection::{Connection, broken_protocol, started, unexpected_response};
use crate::events::{Context, Events};

/// The setting that tells the Python SDK that another transformation follows.
pub const IS_FOLLOWED: &str = "task.is.followed";

type Outcome = Result<Option<Record>>;

pub struct ProgramTransformation {
    plugin: Arc<ProgramPlugin>,
    settings: Props,
    health: HealthReporter,
    connection: Option<Connection>,
}

impl ProgramTransformation {
    pub fn new(plugin: Arc<ProgramPlugin>) -> Self {
        ProgramTransformation { plugin, settings: Props::new(), health: HealthReporter::default(), connection: None }
    }
}

impl Transformation for ProgramTransformation {
    fn config(&self) -> ConfigDef {
        self.plugin.settings.clone()
    }

    fn configure(&mut self, props: &Props) -> Result<()> {
        self.plugin.settings.parse(props)?;
        self.settings = props.clone();

        // Any other program would take it for one of its own settings.
        if !self.plugin.program.is_python {
            self.settings.remove(IS_FOLLOWED);
        }

        Ok(())
    }

    fn set_health(&mut self, health: HealthReporter) {
        self.health = health;
    }

    fn apply(&mut self, _record: Record) -> Result<Option<Record>> {
        Err(ConnectError::config(format!("{} is a program, which transforms only whole batches", self.plugin.class)))
    }

    fn as_batch(&mut self) -> Option<&mut dyn BatchTransformation> {
        Some(self)
    }
}

#[async_trait]
impl BatchTransformation for ProgramTransformation {
    async fn apply_batch(&mut self, records: Vec<Record>) -> Result<Vec<Outcome>> {
        if self.connection.is_none() {
            let events = Events::new(Context::Transformation, self.health.clone());
            let mut connection = Connection::open(&self.plugin.program, events).await?;
            connection
                .call_ok(&ToProgram::StartTransformation(self.plugin.instance(self.settings.clone())), &[])
                .await?;
            self.connection = Some(connection);
        }
        let connection = started(&mut self.connection)?;

        let (response, body) = connection.call(&ToProgram::Transform, &encode_records(&records)?).await?;
        let FromProgram::Transformed { dropped, failed } = response else { return Err(unexpected_response()) };

        let kept = connection.decoder.records(body);
        kept.and_then(|kept| to_outcomes(&records, kept, dropped, failed)).map_err(|error| broken_protocol(&error))
    }
}

/// Returns the outcome of each input record.
fn to_outcomes(
    input: &[Record],
    kept: Vec<Record>,
    dropped: Vec<usize>,
    failed: Vec<(usize, ErrorReport)>,
) -> Result<Vec<Outcome>> {
    let failed = failed.into_iter().map(|(index, error)| (index, Err(error.into())));
    let mut others: BTreeMap<usize, Outcome> =
        dropped.into_iter().map(|index| (index, Ok(None))).chain(failed).collect();

    let mut kept = kept.into_iter().map(|mut record| match conform_record(&mut record) {
        Ok(()) => Ok(Some(record)),
        Err(error) => Err(ConnectError::data(format!("the transformed record does not match its schema: {error}"))),
    });
    let outcomes: Option<Vec<_>> =
        (0..input.len()).map(|index| others.remove(&index).or_else(|| kept.next())).collect();

    let is_complete = others.is_empty() && kept.next().is_none();
    outcomes.filter(|_| is_complete).ok_or_else(|| malformed("there must be exactly one result for each record"))
}
