//! Defines the operations for moving to another Kafka cluster.

use connect_rest_model::{ComparisonProgress, ComparisonRequest, CutOverRequest, CutOverResponse, MigrationStatus};

use super::Pending;

/// Works on the flow of a MirrorMaker source connector, with the logins of that connector and of its checkpoint
/// connector.
pub trait MigrationApi: Send + Sync {
    /// Returns the status of these groups and their topics, or of the whole flow if there are none.
    fn migration_status(&self, connector: String, groups: Vec<String>) -> Pending<'_, MigrationStatus>;

    /// Makes one attempt at a cut-over. A move that is not safe is no error.
    fn cut_over(&self, connector: String, request: CutOverRequest, is_dry_run: bool) -> Pending<'_, CutOverResponse>;

    /// Starts or continues a comparison, and works on it for a moment.
    fn compare(&self, connector: String, request: ComparisonRequest) -> Pending<'_, ComparisonProgress>;
}
