//! Checks what the sink would do to change events.

use std::sync::Arc;

use connect_api::SinkRecord;
use connect_change_events::{ShapeEvent, is_change_record};
use connect_sql::dialect::Alteration;
use connect_sql::login::JDBC_LOGIN;
use connect_sql::target_settings::INSERT_MODE;
use connect_sql::{Database, ErrorReason, Result, Table, grants};

use super::records::RecordProblems;
use super::{Destination, SinkTest};
use crate::sink::cells::Binding;
use crate::sink::evolution::Evolution;
use crate::sink::layout::ColumnField;
use crate::sink::reports::{NULL_REMEDY, null_risk, raw_time};
use crate::sink::settings::AUTO_EVOLVE;
use crate::sink::statement::StatementRows;
use crate::sink::targets::{SinkTarget, TargetCache, is_announcement, read_event};
use crate::sink::writer::foreign_key_remedy;

impl SinkTest<'_> {
    /// Checks a topic in replicate mode, in which only its records name its table.
    pub(super) async fn check_events(&self, topic: &str, is_new_file: bool) -> Result<()> {
        let subject = format!("records of {topic}");
        let mut targets = TargetCache::new(&self.settings);
        let mut problems = RecordProblems::default();
        let mut sample = None;

        for record in self.test.samples().iter().filter(|record| &*record.topic == topic) {
            // The table has left this topic, so its earlier events say nothing about the target.
            if let Ok(Some(ShapeEvent::Renamed { .. } | ShapeEvent::Dropped { .. })) = ShapeEvent::of(record) {
                sample = None;
                continue;
            }

            let Some(event) = read_event(record).transpose() else { continue };
            if event.as_ref().is_ok_and(|event| is_announcement(record, event)) {
                continue;
            }

            match event.and_then(|event| targets.targets_for_event(record, &event)) {
                Ok([deleted, written]) => {
                    let with_record = |target| (record, target);
                    sample = written.map(with_record).or(sample).or(deleted.map(with_record));
                }
                Err(error) => problems.add(vec![error]),
            }
        }

        if let Some((record, target)) = sample {
            let destination = self.check_table(target.table.clone(), is_new_file).await?;
            let is_new_layout = true;

            match self.check_target(record, &target, destination.table(), is_new_layout).await {
                Err(error) if error.reason() == ErrorReason::Unreachable => return Err(error),
                result => problems.add(Vec::from_iter(result.err().filter(|error| !error.is_retriable()))),
            }
        } else if problems.is_empty() {
            self.test.skipped(&subject, "no change event is available to check");
        }

        problems.report(self.test, &subject, self.skips_bad_records);
        Ok(())
    }

    /// Reports foreign keys and triggers that would get in the way of change events.
    pub(super) async fn check_constraints(&self, table: &Table) -> Result<()> {
        let samples: &[SinkRecord] = self.test.samples();
        let expects_changes =
            self.settings.mapping.delete_enabled || samples.iter().any(|record| is_change_record(record));
        let Some(database) = self.database.as_ref().filter(|_| expects_changes) else { return Ok(()) };

        let details = database.table_details(table).await?;
        if self.settings.replicates() && details.fires_triggers {
            self.report_grants(&table.name, &[grants::replica_role(&self.settings.database.url)]);
        } else if details.checks_foreign_keys {
            let message = "the table has a foreign key, which fails the task if a row arrives before its parent";
            let remedy = format!("To avoid this, {}.", foreign_key_remedy(database.dialect().product));
            self.test.warning(&format!("table {}", table.name), JDBC_LOGIN.address, message, remedy);
        }
        Ok(())
    }

    /// Warns about the columns whose values the settings would change.
    pub(super) fn check_fidelity(&self, target: &SinkTarget, table: Option<&Table>) {
        let subject = format!("table {}", target.table);
        let fields = &target.layout.fields;

        if let Some((setting, risk)) = self.settings.null_replacing_setting.zip(null_risk(target)) {
            self.test.warning(&subject, setting, risk, NULL_REMEDY);
        }

        if self.settings.replicates() {
            for loss in fields.iter().filter_map(ColumnField::encoding_loss) {
                self.test.warning(&subject, INSERT_MODE, loss, "Change the source before it takes its snapshot.");
            }
            return;
        }

        let product = self.settings.database.dialect().product;
        let is_raw = |field: &&ColumnField| {
            let column = table.and_then(|table| table.column(&field.name));
            column.map_or(field.is_debezium_temporal(), |column| Binding::new(product, field, column).stores_raw_time())
        };
        for field in fields.iter().filter(is_raw) {
            let remedy = "To get dates and times, write to a new table with insert.mode=replicate.";
            self.test.warning(&subject, INSERT_MODE, raw_time(field), remedy);
        }
    }

    /// Reports the alterations that a row needs. Returns whether the table has to change before it can be checked.
    pub(super) async fn check_alterations(
        &self,
        database: &Database,
        target: &SinkTarget,
        rows: &StatementRows<'_>,
        is_new_layout: bool,
    ) -> Result<bool> {
        let dialect = database.dialect();
        let details = database.table_details(&rows.table).await?;
        let key_collation = database.unicode_key_collation(&target.table).await?;

        let has_shapes = self.settings.follows_shapes;
        let evolution = Evolution { dialect, target, key_collation: &key_collation, has_shapes };
        let has_failed = true;
        let alterations = evolution.alterations(rows, &details, has_failed);

        let subject = format!("table {}", rows.table.name);
        let is_automatic = |alteration: &Alteration| {
            self.settings.ddl_policy.auto_evolve
                && evolution.is_automatic(&rows.table, alteration, self.settings.columns_fixed_by.is_some())
        };
        for alteration in alterations.iter().filter(|_| is_new_layout) {
            let statement = dialect.alter(&rows.table, &details, alteration);

            if is_automatic(alteration) {
                self.test.passed(&subject, format!("{}, so the sink will run: {statement}", alteration.reason()));
            } else if !(self.settings.accepts_rounding && matches!(alteration, Alteration::Widen { .. })) {
                self.test.warning(&subject, AUTO_EVOLVE, alteration.reason(), format!("Run: {statement};"));
            }
        }
        Ok(alterations.iter().any(is_automatic))
    }
}

impl Destination {
    fn table(&self) -> Option<&Arc<Table>> {
        if let Destination::Existing(table) = self { Some(table) } else { None }
    }
}
