//! Reads a connector's offsets (source offsets, or a sink's committed offsets), and copies offsets that were stored
//! under a connector's former name to its current name.

use std::sync::Arc;
use std::time::Duration;

use connect_access::Role;
use connect_api::sink::Offsets;
use connect_api::{FieldMap, Props, SourceOffset, SourcePartition, TopicPartition};
use serde_json::value::RawValue;

use super::RequestContext;
use super::errors::{connector_not_found, group_read_error, offset_read_error, offset_write_error};
use super::outage::read_from_kafka;
use super::permissions::check_shared_group;
use super::reads::connector_type;
use crate::runtime::connector_logins::selects_group_clients;
use crate::runtime::connector_offsets;
use crate::runtime::deps::Deps;
use crate::runtime::limits;
use crate::runtime::sink_groups::{GROUP_OVERRIDE, consumer_group, may_be_sink};
use crate::service::{HerderError, HerderResult};
use connect_rest_model::{ConnectorOffset, ConnectorOffsets, ConnectorType};
use connect_storage::offset_records::encode_offset;
use connect_storage::offset_store::{OffsetEntry, OffsetStore};
use connect_storage::records::{RawConfig, non_null_settings};
use connect_storage::sink_positions::{GroupClients, PositionError, SinkOffsets};

/// The timeout for storing offsets inherited from a former name.
const INHERIT_TIMEOUT: Duration = Duration::from_secs(30);

impl RequestContext {
    pub(super) async fn offsets(&self, name: &str) -> HerderResult<ConnectorOffsets> {
        let state = self.stores.config.snapshot();
        let config = non_null_settings(&state.connector(name).ok_or_else(|| connector_not_found(name))?.config);
        let offsets = match connector_type(&self.deps.registry(), &config) {
            ConnectorType::Source => {
                source_offsets(&self.deps, &*self.resolve_store(name, &config).await?, name).await?
            }
            ConnectorType::Sink => self.read_sink_offsets(name, &config).await?,
            ConnectorType::Unknown => self.offsets_of_unknown_type(name, &config).await?,
        };
        Ok(ConnectorOffsets { offsets })
    }

    /// Returns the offsets of a connector whose class is not installed on this worker. It is treated as a sink if it
    /// has input topics and its consumer group has offsets. Topics alone are not enough: a source may set `topics` too.
    async fn offsets_of_unknown_type(&self, name: &str, config: &Props) -> HerderResult<Vec<ConnectorOffset>> {
        let may_be_sink = may_be_sink(&self.deps.registry(), config);
        let committed = if may_be_sink { self.read_sink_offsets(name, config).await? } else { Vec::new() };
        if committed.is_empty() {
            source_offsets(&self.deps, &*self.resolve_store(name, config).await?, name).await
        } else {
            Ok(committed)
        }
    }

    /// Copies the offsets stored under the name `former` to the connector named in `config`, unless that connector
    /// already has offsets.
    pub(super) async fn inherit_offsets(&self, config: &RawConfig, former: &str) -> HerderResult<()> {
        let config = non_null_settings(config);
        let name = config.get("name").map_or("", |name| name.trim());
        let store = self.resolve_store(name, &config).await?;
        // Do nothing if the connector already has offsets. This check also covers sinks, which keep backups of
        // their committed offsets in the store.
        if !store.all(name).await.map_err(|error| offset_read_error(&error))?.is_empty() {
            return Ok(());
        }
        if connector_type(&self.deps.registry(), &config) == ConnectorType::Sink {
            return self.inherit_group_offsets(name, &config, former).await;
        }
        let former_offsets = store.all(former.trim()).await.map_err(|error| offset_read_error(&error))?;
        if former_offsets.is_empty() {
            return Ok(());
        }
        tracing::info!(connector = name, former, "resuming from the offsets stored under the connector's former name");
        let entries: Vec<OffsetEntry> =
            former_offsets.into_iter().map(|(partition, offset)| (partition, Some(offset))).collect();
        let written = store.write(name, &entries, INHERIT_TIMEOUT).await;
        written.map_err(|error| offset_write_error(&error))
    }

    /// Copies the committed offsets of a sink's former consumer group, unless its current group already has offsets.
    async fn inherit_group_offsets(&self, name: &str, config: &Props, former: &str) -> HerderResult<()> {
        let mut former_config = config.clone();
        former_config.insert("name".to_owned(), former.to_owned());
        let [group, former_group] = [(name, config), (former, &former_config)]
            .map(|(name, config)| consumer_group(&self.deps.config, name, config));
        let settings = self.resolve_group_settings(name, config.clone()).await?;
        let committed = self.group_clients(&settings)?.offsets;
        former_config.extend(settings.into_iter().filter(|(setting, _)| setting != "name"));
        let former_clients = self.group_clients(&former_config)?;
        let inherit = async {
            if group != former_group && committed.all(&group).await?.is_empty() {
                let former_offsets =
                    self.sink_offsets(&former_clients, former.trim(), &former_group).positions().await?;
                if !former_offsets.is_empty() {
                    tracing::info!(
                        group,
                        former = former_group,
                        "resuming from the offsets of the connector's former consumer group"
                    );
                    committed.commit(&group, &former_offsets.into_iter().collect::<Vec<_>>()).await?;
                }
            }
            Ok::<_, PositionError>(())
        };
        match inherit.await {
            // Continue without the former offsets. If this worker may not read the former group, it cannot have
            // committed to that group either.
            Err(error) if !error.is_retriable() => {
                let former = former_group;
                tracing::warn!(group, former, %error, "cannot inherit the offsets of the former consumer group");
                Ok(())
            }
            result => result.map_err(|error| group_read_error(&error, &former_group)),
        }
    }

    /// Returns a sink's offsets (Java: `SinkUtils.consumerGroupOffsetsToConnectorOffsets`). This includes offsets that
    /// have expired from the group if the sink would resume from their backups.
    async fn read_sink_offsets(&self, name: &str, config: &Props) -> HerderResult<Vec<ConnectorOffset>> {
        if config.contains_key(GROUP_OVERRIDE) {
            check_shared_group(&self.deps, &self.author.caller, Role::View, &self.state, (name, config))?;
        }
        let group = consumer_group(&self.deps.config, name, config);
        let settings = self.resolve_group_settings(name, config.clone()).await?;
        let clients = self.reachable_group_clients(&settings).await?;
        let positions = self.resume_offsets(&clients, name, &group).await?;
        let to_response = |(partition, offset): (TopicPartition, i64)| {
            Ok(ConnectorOffset { partition: raw_partition(name, &partition)?, offset: raw_sink_offset(name, offset)? })
        };
        positions.into_iter().map(to_response).collect()
    }

    /// Returns the offsets at which a sink would resume.
    pub(super) async fn resume_offsets(
        &self,
        clients: &GroupClients,
        connector: &str,
        group: &str,
    ) -> HerderResult<Offsets> {
        let read = async {
            let positions = self.sink_offsets(clients, connector, group).positions().await;
            positions.map_err(|error| group_read_error(&error, group))
        };
        read_from_kafka(&self.deps, Box::pin(read)).await
    }

    /// Returns the offset store for an unresolved configuration. The credentials for a connector's own topic may be
    /// config provider references, so they are resolved if needed.
    pub(super) async fn resolve_store(
        &self,
        name: &str,
        unresolved_config: &Props,
    ) -> HerderResult<Arc<dyn OffsetStore>> {
        if !connector_offsets::has_own_topic(&self.deps, unresolved_config) {
            return Ok(self.stores.offsets.clone());
        }

        let settings = self.resolve_part(name, unresolved_config.clone(), connector_offsets::selects_store).await?;
        self.open_store(&settings)
    }

    /// Returns the offset store for a resolved configuration.
    pub(super) fn open_store(&self, config: &Props) -> HerderResult<Arc<dyn OffsetStore>> {
        let store = connector_offsets::offset_store(&self.deps, config, &self.stores.offsets);
        store.map_err(|error| HerderError::BadRequest(error.to_string()))
    }

    /// Resolves config provider references and checks the connector's limits, as at connector startup. The secrets are
    /// redacted from this request.
    pub(super) async fn resolve_references(&self, name: &str, unresolved_config: Props) -> HerderResult<Props> {
        self.deps.registry().redact_secrets_of(&unresolved_config);

        Ok(limits::resolve(&self.deps, name, unresolved_config).await?.into_settings())
    }

    /// Like [`RequestContext::resolve_references`], for the settings that `is_needed` selects.
    pub(super) async fn resolve_part(
        &self,
        name: &str,
        unresolved_config: Props,
        is_needed: fn(&str) -> bool,
    ) -> HerderResult<Props> {
        let settings = limits::resolve_allowed_part(&self.deps, name, unresolved_config, is_needed).await?;
        self.deps.registry().redact_secrets_of(&settings);

        Ok(settings)
    }

    /// Resolves only the settings that select a sink's group and the logins for it.
    pub(super) async fn resolve_group_settings(&self, name: &str, unresolved_config: Props) -> HerderResult<Props> {
        self.resolve_part(name, unresolved_config, selects_group_clients).await
    }

    /// Returns a handle to a sink's committed offsets and their backups in the offset topic.
    pub(super) fn sink_offsets<'a>(
        &'a self,
        clients: &GroupClients,
        connector: &'a str,
        group: &'a str,
    ) -> SinkOffsets<'a> {
        SinkOffsets { clients: clients.clone(), store: &*self.stores.offsets, connector, group }
    }
}

async fn source_offsets(deps: &Deps, store: &dyn OffsetStore, connector: &str) -> HerderResult<Vec<ConnectorOffset>> {
    let read = async { store.all(connector).await.map_err(|error| offset_read_error(&error)) };
    let all = read_from_kafka(deps, Box::pin(read)).await?;
    let to_response = |(partition, offset): &(SourcePartition, SourceOffset)| {
        Ok(ConnectorOffset {
            partition: to_raw_json(connector, partition)?,
            offset: to_raw_json(connector, &offset.without_private())?,
        })
    };

    let listed = all.iter().filter(|(_, offset)| offset.get(connect_basic::UNLISTED_OFFSET).is_none());
    listed.map(to_response).collect()
}

/// Returns the REST representation of a sink partition.
pub(super) fn raw_partition(connector: &str, partition: &TopicPartition) -> HerderResult<Box<RawValue>> {
    let fields = FieldMap::new().with("kafka_topic", &*partition.topic);
    to_raw_json(connector, &fields.with("kafka_partition", i64::from(partition.partition)))
}

/// Returns the REST representation of a sink offset.
pub(super) fn raw_sink_offset(connector: &str, offset: i64) -> HerderResult<Box<RawValue>> {
    to_raw_json(connector, &FieldMap::new().with("kafka_offset", offset))
}

/// Encodes a partition or an offset as JSON in the format of the offset topic.
pub(super) fn to_raw_json(connector: &str, fields: &FieldMap) -> HerderResult<Box<RawValue>> {
    let encode_error =
        |reason: String| HerderError::Internal(format!("cannot serialize an offset of {connector}: {reason}"));
    let bytes = encode_offset(fields).map_err(encode_error)?;
    let text = String::from_utf8(bytes.into()).map_err(|error| encode_error(error.to_string()))?;
    RawValue::from_string(text).map_err(|error| encode_error(error.to_string()))
}
