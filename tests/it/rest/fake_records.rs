//! Implements the operations on dead letters and topics for the fake service, for tests that try every route.

use connect_node::service::{DeadLetterQuery, HerderResult, LogPosition, Pending, RecordsApi, TopicQuery};
use connect_rest_model::{
    AlterTopicRequest, ConnectorOffsets, CreateTopicRequest, DeadLetterPage, DeadLetterSummary, ProduceRequest,
    ReplayRequest, ReplayResponse, ReplayState, ReplayStatus, TopicInfo, TopicList, TopicRecords,
};

use super::support::FakeService;

impl FakeService {
    pub(super) fn answer<T>(&self, call: &str, subject: &str, answer: T) -> HerderResult<T> {
        self.record_call(format!("{call} {subject}"));
        Ok(answer)
    }
}

fn status() -> ReplayStatus {
    ReplayStatus {
        id: "1".into(),
        state: ReplayState::Waiting,
        reason: None,
        worker_id: None,
        requested_ms: 1,
        updated_ms: None,
        records: 1,
        written: 0,
        rejected: 0,
        duplicates: 0,
    }
}

impl RecordsApi for FakeService {
    fn dead_letter_summary(&self, connector: String, _: bool) -> Pending<'_, DeadLetterSummary> {
        Box::pin(async move { self.answer("summarize", &connector, DeadLetterSummary::default()) })
    }

    fn dead_letters(&self, connector: String, _: DeadLetterQuery) -> Pending<'_, DeadLetterPage> {
        Box::pin(async move { self.answer("dead letters", &connector, DeadLetterPage::default()) })
    }

    fn replay(&self, connector: String, _: ReplayRequest, is_dry_run: bool) -> Pending<'_, ReplayResponse> {
        Box::pin(async move {
            let replay = (!is_dry_run).then(status);
            let response = ReplayResponse { topic: "q".into(), records: 1, left_out: 0, estimated: false, replay };
            self.answer(if is_dry_run { "dry run replay" } else { "replay" }, &connector, response)
        })
    }

    fn replay_progress(&self, connector: String) -> Pending<'_, ReplayStatus> {
        Box::pin(async move { self.answer("replay progress", &connector, status()) })
    }

    fn cancel_replay(&self, connector: String) -> Pending<'_, ReplayStatus> {
        Box::pin(async move { self.answer("cancel replay", &connector, status()) })
    }

    fn look_up_offsets(&self, connector: String, _: LogPosition) -> Pending<'_, ConnectorOffsets> {
        Box::pin(async move { self.answer("look up", &connector, ConnectorOffsets { offsets: Vec::new() }) })
    }

    fn isolate_failure(&self, connector: String) -> Pending<'_, ()> {
        Box::pin(async move { self.answer("isolate", &connector, ()) })
    }

    fn list_topics(&self) -> Pending<'_, TopicList> {
        Box::pin(async move { self.answer("list", "topics", TopicList { topics: Default::default() }) })
    }

    fn topic_info(&self, topic: String) -> Pending<'_, TopicInfo> {
        Box::pin(async move {
            self.answer("describe", &topic, TopicInfo { name: topic.clone(), partitions: 1, config: None })
        })
    }

    fn create_topic(&self, request: CreateTopicRequest) -> Pending<'_, ()> {
        Box::pin(async move { self.answer("create topic", &request.name, ()) })
    }

    fn allows_topic_changes(&self, _: bool) -> bool {
        true
    }

    fn alter_topic(&self, topic: String, _: AlterTopicRequest) -> Pending<'_, ()> {
        Box::pin(async move { self.answer("alter topic", &topic, ()) })
    }

    fn delete_topic(&self, topic: String) -> Pending<'_, ()> {
        Box::pin(async move { self.answer("delete topic", &topic, ()) })
    }

    fn topic_records(&self, topic: String, _: TopicQuery) -> Pending<'_, TopicRecords> {
        Box::pin(async move {
            self.answer("read", &topic, TopicRecords { records: Vec::new(), next: vec![0], ends: vec![0] })
        })
    }

    fn produce(&self, topic: String, _: ProduceRequest) -> Pending<'_, ()> {
        Box::pin(async move { self.answer("produce", &topic, ()) })
    }
}
