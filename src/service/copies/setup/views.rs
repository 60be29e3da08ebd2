//! Presents the two connectors of a copy as one thing.

use std::collections::{BTreeMap, BTreeSet};

use connect_access::Role;
use connect_copy::CopyConnector;
use connect_copy::spec::{CopySpec, Format};
use connect_rest_model::{CopyDetails, CopySummary, DismissMarksRequest, DismissMarksResponse, TableList};
use futures_util::FutureExt;

use super::merged_tables::{merge, source_names};
use super::options::has_rules;
use super::stored::StoredCopy;
use crate::service::copies::CopyContext;
use crate::service::{HerderError, HerderResult};

impl CopyContext {
    pub(in crate::service) fn list_copies(&self) -> Vec<CopySummary> {
        self.visible_copies().into_iter().map(|copy| self.copy_summary(copy)).collect()
    }

    pub(in crate::service) fn copy_details(&self, name: &str) -> HerderResult<CopyDetails> {
        let copy = self.whole_or_partial_copy(name, Role::View)?;

        let location = |plugin: &dyn CopyConnector, connector: &str| {
            plugin.location(&self.stored_settings(connector).unwrap_or_default())
        };

        Ok(CopyDetails {
            source_database: self.copy_source(&copy.source).map(|it| location(it, &copy.source)).unwrap_or_default(),
            target_database: self.copy_target(&copy.sink).map(|it| location(it, &copy.sink)).unwrap_or_default(),
            options: self.copy_options(&copy),
            is_hiding_pending: self.is_hiding_pending(&copy),
            is_promoted: self.is_promoted(&copy),
            summary: self.copy_summary(copy),
        })
    }

    /// Returns whether the source hides something, and the target is not known to have followed its last change.
    pub(super) fn is_hiding_pending(&self, copy: &StoredCopy) -> bool {
        let Some(change) = self.state.connector(&copy.source).map(|entry| &entry.change) else { return false };
        let complete_ms = self.age_of_sink(&self.copy_progress(), &copy.sink).complete_through_ms;

        change.version > 1 && complete_ms < Some(change.time) && has_rules(&self.copy_options(copy))
    }

    fn copy_summary(&self, copy: StoredCopy) -> CopySummary {
        let has_private_topics =
            self.stored_configs(&copy).is_some_and(|(_, it)| CopySpec::of(&it).format == Format::Blocks);
        let missing_connector = self.missing_connector(&copy);

        CopySummary { name: copy.name, source: copy.source, sink: copy.sink, has_private_topics, missing_connector }
    }

    pub(in crate::service) async fn tables_of_copy(&self, name: &str) -> HerderResult<TableList> {
        let copy = self.whole_or_partial_copy(name, Role::View)?;
        let (source, sink) = self.both_table_lists(&copy).await?;

        Ok(merge(source, sink))
    }

    /// Dismisses the marks in both connectors. The tables are named as in the merged list.
    pub(in crate::service) async fn dismiss_marks_of_copy(
        &self,
        name: &str,
        request: DismissMarksRequest,
    ) -> HerderResult<DismissMarksResponse> {
        let copy = self.stored_copy(name, Role::Edit)?;
        let (source, sink) = self.both_table_lists(&copy).await?;

        let mut names: BTreeMap<String, String> = source_names(&source.tables, &sink.tables);
        names.retain(|_, listed| request.all || request.tables.contains(listed));

        let mut dismissed = BTreeSet::from_iter(self.dismiss_marks(&copy.source, request).boxed().await?.dismissed);

        if !names.is_empty() {
            let request = DismissMarksRequest { tables: names.keys().cloned().collect(), all: false };
            let response = self.dismiss_marks(&copy.sink, request).boxed().await?;
            dismissed.extend(response.dismissed.iter().filter_map(|table| names.remove(table)));
        }
        Ok(DismissMarksResponse { dismissed: dismissed.into_iter().collect() })
    }

    async fn both_table_lists(&self, copy: &StoredCopy) -> HerderResult<(TableList, TableList)> {
        let (source, sink) = tokio::join!(self.tables(&copy.source).boxed(), self.tables(&copy.sink).boxed());

        let or_empty = |list| match list {
            Err(HerderError::NotFound(_)) => Ok(TableList::default()),
            list => list,
        };
        Ok((or_empty(source)?, or_empty(sink)?))
    }
}
