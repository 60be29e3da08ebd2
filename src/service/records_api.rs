//! Defines and implements the operations that read or write the records in topics.

use super::dead_letters::DeadLetterQuery;
use super::sink_positions::LogPosition;
use super::topic_access::{TopicQuery, allows_topic_changes};
use super::{ConnectService, Needs, Pending};
use connect_rest_model::{
    AlterTopicRequest, ConnectorOffsets, CreateTopicRequest, DeadLetterPage, DeadLetterSummary, ProduceRequest,
    ReplayRequest, ReplayResponse, ReplayStatus, TopicInfo, TopicList, TopicRecords,
};

/// Gives access to dead letters, to positions in a sink's topics, and to topics in general.
pub trait RecordsApi: Send + Sync {
    /// Counts a connector's dead letters by cause. Error messages may quote records, so they are optional.
    fn dead_letter_summary(&self, connector: String, with_messages: bool) -> Pending<'_, DeadLetterSummary>;

    fn dead_letters(&self, connector: String, query: DeadLetterQuery) -> Pending<'_, DeadLetterPage>;

    /// Requests a replay. Fails if one is in progress.
    fn replay(&self, connector: String, request: ReplayRequest, is_dry_run: bool) -> Pending<'_, ReplayResponse>;

    /// Returns the status of the current or most recent replay.
    fn replay_progress(&self, connector: String) -> Pending<'_, ReplayStatus>;

    /// Cancels the current replay. Does nothing if it has already ended.
    fn cancel_replay(&self, connector: String) -> Pending<'_, ReplayStatus>;

    /// Returns the offsets of a position in a sink's topics.
    fn look_up_offsets(&self, connector: String, position: LogPosition) -> Pending<'_, ConnectorOffsets>;

    /// Restarts a sink's failed tasks so that they fail exactly at their bad records.
    fn isolate_failure(&self, connector: String) -> Pending<'_, ()>;

    fn list_topics(&self) -> Pending<'_, TopicList>;

    fn topic_info(&self, topic: String) -> Pending<'_, TopicInfo>;

    fn create_topic(&self, request: CreateTopicRequest) -> Pending<'_, ()>;

    /// Returns whether a client may change and delete topics. No connector can do that, so it is not for everyone who
    /// reaches the port.
    fn allows_topic_changes(&self, is_signed_in: bool) -> bool;

    fn alter_topic(&self, topic: String, change: AlterTopicRequest) -> Pending<'_, ()>;

    fn delete_topic(&self, topic: String) -> Pending<'_, ()>;

    fn topic_records(&self, topic: String, query: TopicQuery) -> Pending<'_, TopicRecords>;

    fn produce(&self, topic: String, request: ProduceRequest) -> Pending<'_, ()>;
}

const READ: Needs = Needs::KAFKA_AND_LATEST_STATE;

impl RecordsApi for ConnectService {
    fn dead_letter_summary(&self, connector: String, with_messages: bool) -> Pending<'_, DeadLetterSummary> {
        self.run(READ, move |context| async move { context.dead_letter_summary(&connector, with_messages).await })
    }

    fn dead_letters(&self, connector: String, query: DeadLetterQuery) -> Pending<'_, DeadLetterPage> {
        self.run(READ, move |context| async move { context.dead_letters(&connector, &query).await })
    }

    fn replay(&self, connector: String, request: ReplayRequest, is_dry_run: bool) -> Pending<'_, ReplayResponse> {
        self.run(READ, move |context| async move { context.replay(&connector, request, is_dry_run).await })
    }

    fn replay_progress(&self, connector: String) -> Pending<'_, ReplayStatus> {
        self.run(READ, move |context| async move { context.replay_progress(&connector).await })
    }

    fn cancel_replay(&self, connector: String) -> Pending<'_, ReplayStatus> {
        self.run(READ, move |context| async move { context.cancel_replay(&connector).await })
    }

    fn look_up_offsets(&self, connector: String, position: LogPosition) -> Pending<'_, ConnectorOffsets> {
        self.run(READ, move |context| async move { context.look_up_offsets(&connector, position).await })
    }

    fn isolate_failure(&self, connector: String) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.isolate_failure(&connector).await })
    }

    fn list_topics(&self) -> Pending<'_, TopicList> {
        self.run(Needs::KAFKA, move |context| async move { context.list_topics().await })
    }

    fn topic_info(&self, topic: String) -> Pending<'_, TopicInfo> {
        self.run(Needs::KAFKA, move |context| async move { context.topic_info(&topic).await })
    }

    fn create_topic(&self, request: CreateTopicRequest) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.create_topic(request).await })
    }

    fn allows_topic_changes(&self, is_signed_in: bool) -> bool {
        allows_topic_changes(&self.deps.config, is_signed_in)
    }

    fn alter_topic(&self, topic: String, change: AlterTopicRequest) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.alter_topic(&topic, change).await })
    }

    fn delete_topic(&self, topic: String) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.delete_topic(&topic).await })
    }

    fn topic_records(&self, topic: String, query: TopicQuery) -> Pending<'_, TopicRecords> {
        self.run(Needs::KAFKA, move |context| async move { context.topic_records(&topic, &query).await })
    }

    fn produce(&self, topic: String, request: ProduceRequest) -> Pending<'_, ()> {
        self.run(Needs::KAFKA, move |context| async move { context.produce(&topic, request).await })
    }
}
