//! Defines and implements the operations that read or write the records in topics.

use async_trait::async_trait;

use super::dead_letters::DeadLetterQuery;
use super::sink_positions::LogPosition;
use super::topic_access::{TopicQuery, allows_topic_changes};
use super::{ConnectService, HerderResult, Needs};
use connect_rest_model::{
    AlterTopicRequest, ConnectorOffsets, CreateTopicRequest, DeadLetterPage, DeadLetterSummary, ProduceRequest,
    ReplayRequest, ReplayResponse, ReplayStatus, TopicInfo, TopicList, TopicRecords,
};

/// Gives access to dead letters, to positions in a sink's topics, and to topics in general.
#[async_trait]
pub trait RecordsApi: Send + Sync {
    /// Counts a connector's dead letters by cause. Error messages may quote records, so they are optional.
    async fn dead_letter_summary(&self, connector: String, with_messages: bool) -> HerderResult<DeadLetterSummary>;

    async fn dead_letters(&self, connector: String, query: DeadLetterQuery) -> HerderResult<DeadLetterPage>;

    /// Requests a replay. Fails if one is in progress.
    async fn replay(&self, connector: String, request: ReplayRequest, is_dry_run: bool)
    -> HerderResult<ReplayResponse>;

    /// Returns the status of the current or most recent replay.
    async fn replay_progress(&self, connector: String) -> HerderResult<ReplayStatus>;

    /// Cancels the current replay. Does nothing if it has already ended.
    async fn cancel_replay(&self, connector: String) -> HerderResult<ReplayStatus>;

    /// Returns the offsets of a position in a sink's topics.
    async fn look_up_offsets(&self, connector: String, position: LogPosition) -> HerderResult<ConnectorOffsets>;

    /// Restarts a sink's failed tasks so that they fail exactly at their bad records.
    async fn isolate_failure(&self, connector: String) -> HerderResult<()>;

    async fn list_topics(&self) -> HerderResult<TopicList>;

    async fn topic_info(&self, topic: String) -> HerderResult<TopicInfo>;

    async fn create_topic(&self, request: CreateTopicRequest) -> HerderResult<()>;

    /// Returns whether clients may change and delete topics. No connector can do that, so it must not become possible
    /// for everyone who reaches the port just because the worker was upgraded.
    fn allows_topic_changes(&self) -> bool;

    async fn alter_topic(&self, topic: String, change: AlterTopicRequest) -> HerderResult<()>;

    async fn delete_topic(&self, topic: String) -> HerderResult<()>;

    async fn topic_records(&self, topic: String, query: TopicQuery) -> HerderResult<TopicRecords>;

    async fn produce(&self, topic: String, request: ProduceRequest) -> HerderResult<()>;
}

const READ: Needs = Needs::KAFKA_AND_LATEST_STATE;

#[async_trait]
impl RecordsApi for ConnectService {
    async fn dead_letter_summary(&self, connector: String, with_messages: bool) -> HerderResult<DeadLetterSummary> {
        self.run(READ, move |context| async move { context.dead_letter_summary(&connector, with_messages).await }).await
    }

    async fn dead_letters(&self, connector: String, query: DeadLetterQuery) -> HerderResult<DeadLetterPage> {
        self.run(READ, move |context| async move { context.dead_letters(&connector, &query).await }).await
    }

    async fn replay(
        &self,
        connector: String,
        request: ReplayRequest,
        is_dry_run: bool,
    ) -> HerderResult<ReplayResponse> {
        self.run(READ, move |context| async move { context.replay(&connector, request, is_dry_run).await }).await
    }

    async fn replay_progress(&self, connector: String) -> HerderResult<ReplayStatus> {
        self.run(READ, move |context| async move { context.replay_progress(&connector).await }).await
    }

    async fn cancel_replay(&self, connector: String) -> HerderResult<ReplayStatus> {
        self.run(READ, move |context| async move { context.cancel_replay(&connector).await }).await
    }

    async fn look_up_offsets(&self, connector: String, position: LogPosition) -> HerderResult<ConnectorOffsets> {
        self.run(READ, move |context| async move { context.look_up_offsets(&connector, position).await }).await
    }

    async fn isolate_failure(&self, connector: String) -> HerderResult<()> {
        self.run(Needs::KAFKA, move |context| async move { context.isolate_failure(&connector).await }).await
    }

    async fn list_topics(&self) -> HerderResult<TopicList> {
        self.run(Needs::KAFKA, move |context| async move { context.list_topics().await }).await
    }

    async fn topic_info(&self, topic: String) -> HerderResult<TopicInfo> {
        self.run(Needs::KAFKA, move |context| async move { context.topic_info(&topic).await }).await
    }

    async fn create_topic(&self, request: CreateTopicRequest) -> HerderResult<()> {
        self.run(Needs::KAFKA, move |context| async move { context.create_topic(request).await }).await
    }

    fn allows_topic_changes(&self) -> bool {
        allows_topic_changes(&self.deps.config)
    }

    async fn alter_topic(&self, topic: String, change: AlterTopicRequest) -> HerderResult<()> {
        self.run(Needs::KAFKA, move |context| async move { context.alter_topic(&topic, change).await }).await
    }

    async fn delete_topic(&self, topic: String) -> HerderResult<()> {
        self.run(Needs::KAFKA, move |context| async move { context.delete_topic(&topic).await }).await
    }

    async fn topic_records(&self, topic: String, query: TopicQuery) -> HerderResult<TopicRecords> {
        self.run(Needs::KAFKA, move |context| async move { context.topic_records(&topic, &query).await }).await
    }

    async fn produce(&self, topic: String, request: ProduceRequest) -> HerderResult<()> {
        self.run(Needs::KAFKA, move |context| async move { context.produce(&topic, request).await }).await
    }
}
