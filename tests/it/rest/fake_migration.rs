//! Gives the fake service canned responses for the endpoints of a migration.

use connect_node::service::{MigrationApi, Pending};
use connect_rest_model::{ComparisonProgress, ComparisonRequest, CutOverRequest, CutOverResponse, MigrationStatus};

use super::support::FakeService;

impl MigrationApi for FakeService {
    fn migration_status(&self, connector: String, _: Vec<String>) -> Pending<'_, MigrationStatus> {
        Box::pin(async move { self.answer("migration", &connector, MigrationStatus::default()) })
    }

    fn cut_over(&self, connector: String, _: CutOverRequest, is_dry_run: bool) -> Pending<'_, CutOverResponse> {
        Box::pin(async move {
            self.answer(
                if is_dry_run { "dry run cut-over" } else { "cut-over" },
                &connector,
                CutOverResponse::default(),
            )
        })
    }

    fn compare(&self, connector: String, _: ComparisonRequest) -> Pending<'_, ComparisonProgress> {
        Box::pin(async move { self.answer("compare", &connector, ComparisonProgress::default()) })
    }
}
