//! Previews an offset change for `?dryRun=true`. The plugin is not called, because `alter_offsets` may have side
//! effects.

use std::collections::BTreeMap;
use std::time::Duration;

use connect_api::sink::Offsets;
use connect_api::{FieldMap, SourcePartition, TopicPartition};

use super::TargetConnector;
use super::requested::{RequestedOffsets, SourceOffsetChanges};
use crate::runtime::clients::{SinkConsumer, sink_consumer};
use crate::service::errors::{broker_error, offset_read_error};
use crate::service::offsets::{raw_partition, raw_sink_offset, to_raw_json};
use crate::service::writes::require_connector;
use crate::service::{HerderError, HerderResult, OffsetTarget, RequestContext};
use connect_backend::{BackendError, Isolation};
use connect_pipeline::OffsetReset;
use connect_rest_model::{OffsetsPreview, PartitionPreview};
use connect_storage::config_records::TargetState;
use connect_storage::sink_positions::NewOffsets;

/// The timeout for fetching the start or end offsets from the partition leaders.
const BOUNDS_TIMEOUT: Duration = Duration::from_secs(10);

/// The log start offset and end offset of a partition.
type Bounds = (i64, i64);

/// What to do about a sink offset beyond the end of its partition. The sink would apply `auto.offset.reset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::service) enum BeyondEnd {
    /// As Kafka's `PATCH` does.
    Accept,
    Reject,
}

impl RequestContext {
    pub(in crate::service) async fn preview(
        &self,
        connector: &str,
        to: &OffsetTarget,
        beyond_end: BeyondEnd,
    ) -> HerderResult<OffsetsPreview> {
        self.find_or_catch_up(|state, _| require_connector(state, connector)).await?;
        let target = self.target_connector(connector).await?;
        let offsets = match self.resolve_changes(&target, to).await? {
            RequestedOffsets::Source(offsets) => preview_source(&target, offsets).await?,
            RequestedOffsets::Sink(offsets) => {
                let removes_others = !matches!(to, OffsetTarget::Offsets(_));
                self.preview_sink(&target, offsets, removes_others, beyond_end).await?
            }
        };
        Ok(OffsetsPreview { offsets })
    }

    /// Previews the change for a sink. It starts from the positions of the tasks, which they commit when they stop.
    async fn preview_sink(
        &self,
        target: &TargetConnector,
        mut changes: NewOffsets,
        removes_others: bool,
        beyond_end: BeyondEnd,
    ) -> HerderResult<Vec<PartitionPreview>> {
        let positions = match self.stores.config.snapshot().target_state(&target.name) {
            TargetState::Stopped => Some(Offsets::new()),
            _ => self.task_positions(&target.name).await,
        };
        for partition in positions.iter().flat_map(Offsets::keys).filter(|_| removes_others) {
            changes.entry(partition.clone()).or_insert(None);
        }

        let existing = self.check_partitions(target, &changes).await?;
        let current = self.group_resume_offsets(target).await?;
        let consumer = sink_consumer(&self.deps.config, &target.name, &target.config);
        let consumer = consumer.map_err(|error| HerderError::BadRequest(error.to_string()))?;
        let by_time = Self::resets_by_time(target, &existing, &consumer).await;
        let by_time = by_time.map_err(|error| broker_error(&error, "cannot search the topics by time"))?;
        let bounds = Self::bounds(target, existing, &consumer).await;
        let bounds =
            bounds.map_err(|error| broker_error(&error, "cannot fetch the start and end offsets of the topics"))?;
        if beyond_end == BeyondEnd::Reject {
            check_ends(&changes, &bounds)?;
        }

        let to_json = |offset: Option<i64>| offset.map(|offset| raw_sink_offset(&target.name, offset)).transpose();
        let previewed = changes.iter().map(|(partition, to)| {
            let position = positions.as_ref().and_then(|positions| positions.get(partition));
            let from = position.or(current.get(partition)).copied();
            let distances = bounds.get(partition).filter(|_| positions.is_some()).and_then(|&(log_start, log_end)| {
                let or_by_time = |offset: Option<i64>| {
                    offset.filter(|offset| (log_start..=log_end).contains(offset)).or(by_time.get(partition).copied())
                };
                reread_and_skipped(or_by_time(from), or_by_time(*to), (log_start, log_end), consumer.reset)
            });
            Ok(PartitionPreview {
                partition: raw_partition(&target.name, partition)?,
                from: to_json(from)?,
                to: to_json(*to)?,
                read_again: distances.map(|(reread, _)| reread),
                left_out: distances.map(|(_, skipped)| skipped),
            })
        });
        previewed.collect()
    }

    /// With `auto.offset.reset=by_duration`, returns the first recent record of each partition that has one.
    async fn resets_by_time(
        target: &TargetConnector,
        partitions: &[TopicPartition],
        consumer: &SinkConsumer,
    ) -> Result<BTreeMap<TopicPartition, i64>, BackendError> {
        let Some(timestamp) = consumer.reset.timestamp().filter(|_| !partitions.is_empty()) else {
            return Ok(BTreeMap::new());
        };

        let mut reader = target.clients.backend.reader(&consumer.settings, consumer.isolation)?;
        let found = reader.offsets_for_time(partitions, timestamp, BOUNDS_TIMEOUT).await?;

        Ok(partitions.iter().zip(found).filter_map(|(partition, offset)| Some((partition.clone(), offset?))).collect())
    }

    /// Fetches the start and end offsets of these partitions.
    async fn bounds(
        target: &TargetConnector,
        partitions: Vec<TopicPartition>,
        consumer: &SinkConsumer,
    ) -> Result<BTreeMap<TopicPartition, Bounds>, BackendError> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        // An offset within an open transaction is valid too.
        let reader = target.clients.backend.reader(&consumer.settings, Isolation::ReadUncommitted)?;
        let log_start = reader.beginning_offsets(&partitions, BOUNDS_TIMEOUT).await?;
        let log_end = reader.end_offsets(&partitions, BOUNDS_TIMEOUT).await?;
        Ok(partitions.into_iter().zip(log_start.into_iter().zip(log_end)).collect())
    }
}

fn check_ends(changes: &NewOffsets, bounds: &BTreeMap<TopicPartition, Bounds>) -> HerderResult<()> {
    for (partition, (_, end)) in bounds {
        if let Some(offset) = changes.get(partition).copied().flatten().filter(|offset| offset > end) {
            return Err(HerderError::BadRequest(format!(
                "offset {offset} is beyond the end of {partition}, so the sink would apply auto.offset.reset instead; \
                 choose an offset up to {end}, or move to the latest"
            )));
        }
    }

    Ok(())
}

/// Previews the change for a source. The numbers of reread and skipped records are not reported, because only the
/// plugin can interpret source offsets.
async fn preview_source(target: &TargetConnector, changes: SourceOffsetChanges) -> HerderResult<Vec<PartitionPreview>> {
    let connector = &target.name;
    let partitions: Vec<SourcePartition> = changes.values().map(|(partition, _)| partition.clone()).collect();
    let current = target.offsets.read(connector, &partitions).await;
    let current = current.map_err(|error| offset_read_error(&error))?;
    let to_json =
        |fields: Option<&FieldMap>| fields.map(|fields| to_raw_json(connector, &fields.without_private())).transpose();
    let previewed = changes.into_values().zip(current).map(|((partition, to), from)| {
        Ok(PartitionPreview {
            partition: to_raw_json(connector, &partition)?,
            from: to_json(from.as_deref())?,
            to: to_json(to.as_deref())?,
            read_again: None,
            left_out: None,
        })
    });
    previewed.collect()
}

/// Returns how many offsets a sink would reread and how many it would skip, or `None` if it has no valid start
/// position.
fn reread_and_skipped(from: Option<i64>, to: Option<i64>, bounds: Bounds, reset: OffsetReset) -> Option<(u64, u64)> {
    let (from, to) = (start_position(from, bounds, reset)?, start_position(to, bounds, reset)?);
    let distance = |from: i64, to: i64| u64::try_from(from - to).unwrap_or_default();
    Some((distance(from, to), distance(to, from)))
}

/// Returns where a sink starts reading: at `offset` if it is in range, and otherwise according to `auto.offset.reset`.
fn start_position(offset: Option<i64>, (log_start, log_end): Bounds, reset: OffsetReset) -> Option<i64> {
    match (offset.filter(|offset| (log_start..=log_end).contains(offset)), reset) {
        (Some(offset), _) => Some(offset),
        (None, OffsetReset::Earliest) => Some(log_start),
        (None, OffsetReset::Latest | OffsetReset::ByDuration(_)) => Some(log_end),
        (None, OffsetReset::None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_is_measured_between_effective_start_positions() {
        let bounds = (10, 30);
        for (from, to, reset, expected) in [
            (Some(25), Some(20), OffsetReset::Earliest, Some((5, 0))),
            (Some(20), Some(25), OffsetReset::Earliest, Some((0, 5))),
            (Some(25), Some(25), OffsetReset::None, Some((0, 0))),
            (Some(25), None, OffsetReset::Earliest, Some((15, 0))),
            (Some(25), None, OffsetReset::Latest, Some((0, 5))),
            (Some(25), None, OffsetReset::None, None),
            // The offset is out of range: deleted by retention, or past the end of the log.
            (Some(25), Some(3), OffsetReset::Earliest, Some((15, 0))),
            (Some(25), Some(1000), OffsetReset::Latest, Some((0, 5))),
            (None, Some(30), OffsetReset::Earliest, Some((0, 20))),
        ] {
            assert_eq!(reread_and_skipped(from, to, bounds, reset), expected, "{from:?} to {to:?}, {reset:?}");
        }
    }
}
