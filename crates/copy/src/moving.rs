//! Defines what a plugin provides so that an application can move from the source of a copy to its target.

mod jobs;

use std::collections::BTreeMap;

use connect_api::{ConnectError, Props, Result, async_trait};
use connect_rest_model::ConnectionCheck;
pub use connect_rest_model::PromotionFinding as Finding;
pub use jobs::{JobStatus, PromotionJob, PromotionJobs};

/// The sink setting that records a promotion. A sink that has it must not write to its target.
pub const PROMOTED_SETTING: &str = "target.promoted";

/// The state of the row that records a promotion among the target's positions, where it outlasts the sink.
pub const PROMOTED_STATE: &str = "promoted";

/// The name of the checks for preparing a target.
pub const SCHEMA_CHECK: &str = "schema";

/// Takes the resolved settings of a source and a sink. Returns `None` if the target is another database product.
pub type OpenMover = fn(source: &Props, sink: &Props) -> Result<Option<Box<dyn Mover>>>;

/// Takes a description of the present activity.
pub type ShowProgress<'a> = dyn Fn(String) + Send + Sync + 'a;

/// How much of the source's schema a target has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaStage {
    /// What the sink's tables may need, such as types and functions.
    Copy,
    /// Also what takes long to build and does not obstruct the copy, such as indexes.
    Rehearsal,
    /// All of it. The target may now reject rows that the source holds.
    Move,
}

/// Two databases of the same product. The caller limits the time of each method by cancelling it.
#[async_trait]
pub trait Mover: Send + Sync {
    /// Checks whether the target can get the source's schema. Unless that fails or this is a dry run, creates the
    /// part that the copy needs. It can be repeated.
    async fn prepare_schema(&self, is_dry_run: bool) -> Result<Vec<ConnectionCheck>>;

    /// Returns whether it has a [`Mover::schema_builder`].
    fn can_build_schema(&self) -> bool {
        false
    }

    /// Takes the source's memos, and waits until the target has no other builder.
    async fn schema_builder<'a>(&'a self, _memos: BTreeMap<String, String>) -> Result<Box<dyn SchemaBuilder + 'a>> {
        Err(ConnectError::fatal("the schema of this target cannot be completed"))
    }

    /// Compares all that the connectors do not copy. It changes nothing.
    async fn compare(&self) -> Result<Comparison>;

    /// Like [`Mover::compare`], without what a [`SchemaBuilder`] compares.
    async fn compare_data(&self) -> Result<Comparison> {
        self.compare().await
    }

    async fn activity(&self) -> Result<Activity>;

    /// Returns whether the source connector itself writes to a table.
    fn is_heartbeat_table(&self, table: &str) -> bool;

    /// Advances the target's sequences or other counters to the source's values, and returns how many have changed.
    async fn copy_counters(&self) -> Result<usize>;

    /// Gives the target the settings with which the source's sessions start. If it returns findings, it has changed
    /// nothing.
    async fn copy_settings(&self) -> Result<Vec<Finding>> {
        Ok(Vec::new())
    }

    /// Replaces a stopped sink's positions with a row in [`PROMOTED_STATE`], so that no copy overwrites the target.
    async fn release_target(&self, sink: &str) -> Result<()>;
}

/// Changes the schema of a target. Its methods may take any time, and can be repeated after a failure.
#[async_trait]
pub trait SchemaBuilder: Send + Sync {
    /// Gives the target its part of the source's current schema. The findings are what would prevent the move.
    async fn build(&self, stage: SchemaStage, progress: &ShowProgress<'_>) -> Result<Comparison>;

    /// Copies the owners, grants and comments after a build for [`SchemaStage::Move`], and returns notes. Nothing undoes
    /// this.
    async fn annotate(&self, progress: &ShowProgress<'_>) -> Result<Vec<String>>;

    /// Returns whether the target has objects that [`SchemaBuilder::withdraw`] would drop.
    async fn has_objects_for_move(&self) -> Result<bool>;

    /// Drops what was only built for [`SchemaStage::Move`]. Returns notes on what it could not drop.
    async fn withdraw(&self, progress: &ShowProgress<'_>) -> Result<Vec<String>>;
}

#[derive(Debug, Default)]
pub struct Comparison {
    pub findings: Vec<Finding>,
    pub notes: Vec<String>,
    /// The source tables whose rows are left to a verification.
    pub copied_tables: Vec<String>,
}

/// The writes to the source that its change events do not show.
#[derive(Debug, Default)]
pub struct Activity {
    /// Describes each transaction that has written and may yet commit.
    pub transactions: Vec<String>,
    /// A description of each counter, and its state.
    pub counters: Vec<(String, String)>,
}
