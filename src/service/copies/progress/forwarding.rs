//! Finds the sinks of a source task, and turns their sink requests into copy requests.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Result;
use connect_api::TableState;
use connect_health::checks::list;
use connect_storage::copy_requests::StoredRequest;
use connect_storage::table_notes;
use tokio::sync::watch;

use super::sink_requests::{Availability, Outcome, SinkRequest, decide};
use super::store::{self, Replies};
use super::{LocalTask, Targets};
use crate::runtime::wall_clock::wall_clock_ms;
use crate::service::connection_test::routing::routed_names;
use crate::service::copies::CopyContext;
use crate::service::copies::verification::SinkTopics;

/// The tables and the sinks are listed again after this many steps, and for a new sink request.
const STEPS_PER_LISTING: u32 = 4;

/// The maximum number of replies that one step writes for a sink.
const RECEIPTS_MAX: usize = 1000;

/// The tables of a source task.
#[derive(Default)]
struct SourceTables {
    /// By topic. That is `None` if the transformations choose it for each record.
    by_topic: BTreeMap<Option<String>, BTreeMap<String, TableState>>,
    /// The topics that the source has written to.
    used_topics: BTreeSet<String>,
    /// Whether the task has listed all its tables.
    is_complete: bool,
    /// Whether a transformation renames topics.
    is_rerouted: bool,
    count: usize,
}

impl SourceTables {
    fn topics(&self) -> impl Iterator<Item = &String> {
        self.by_topic.keys().flatten().chain(&self.used_topics)
    }

    /// Returns the tables to copy for a sink request. `requested` has the tables of unfinished requests, and `None` for
    /// all.
    fn find(&self, sink_request: &SinkRequest, requested: &BTreeSet<Option<String>>) -> (Availability, Vec<String>) {
        let is_used = self.used_topics.contains(sink_request.topic());
        let routed = self.by_topic.get(&Some(sink_request.topic().to_owned()));
        let unrouted = self.by_topic.get(&None).filter(|_| is_used);

        // A route that depends on the time may have changed since it was computed.
        let is_elsewhere = is_used && routed.is_none() && sink_request.table().is_some();
        let others = is_elsewhere.then(|| self.by_topic.values()).into_iter().flatten();

        let candidates = routed.into_iter().chain(unrouted).chain(others).flatten();
        let listed: Vec<_> =
            candidates.filter(|(name, _)| sink_request.table().is_none_or(|table| table == *name)).collect();
        let captured =
            listed.iter().filter(|(_, state)| !matches!(state, TableState::NotCaptured | TableState::Unsupported));
        let captured: Vec<String> = captured.map(|(name, _)| (*name).clone()).collect();

        let is_requested = |name: &String| requested.contains(&None) || requested.contains(&Some(name.clone()));
        let availability = match &listed[..] {
            [] if !self.is_complete => Availability::Busy,
            [] if is_used && self.is_rerouted && sink_request.table().is_none() => Availability::Unavailable,
            [] if is_used => Availability::Gone,
            [] => Availability::Unrelated,
            _ if captured.is_empty() => Availability::Unavailable,
            _ if listed.iter().any(|(name, state)| state.awaits_rows() || is_requested(name)) => Availability::Busy,
            _ => Availability::Ready,
        };

        (availability, captured)
    }
}

/// A sink that reads the source's tables.
struct LinkedSink {
    requests: Vec<SinkRequest>,
    /// Newer than what this worker has read back from the store.
    replies: Replies,
    unstored: Replies,
}

pub(super) struct Forwarder {
    task: LocalTask,
    copies_automatically: bool,
    targets: watch::Receiver<Targets>,
    /// By the offset of a sink's configuration.
    subscriptions: HashMap<i64, SinkTopics>,
    /// The topics after the source's transformations, by the plugin's names for them.
    routes: HashMap<String, String>,
    tables: SourceTables,
    sinks: BTreeMap<String, LinkedSink>,
    steps_until_listing: u32,
}

impl Forwarder {
    pub(super) fn new(task: LocalTask, copies_automatically: bool, targets: watch::Receiver<Targets>) -> Self {
        Forwarder {
            task,
            copies_automatically,
            targets,
            subscriptions: HashMap::new(),
            routes: HashMap::new(),
            tables: SourceTables::default(),
            sinks: BTreeMap::new(),
            steps_until_listing: 0,
        }
    }

    pub(super) fn sink_names(&self) -> Vec<String> {
        self.sinks.keys().cloned().collect()
    }

    pub(super) fn table_count(&self) -> usize {
        self.tables.count
    }

    /// Returns whether it has requested a copy.
    pub(super) async fn step(&mut self, context: &CopyContext) -> Result<bool> {
        for (name, sink) in &mut self.sinks {
            if std::mem::replace(&mut sink.requests, store::requests(context, name)) != sink.requests {
                self.steps_until_listing = 0;
            }
        }

        self.steps_until_listing = self.steps_until_listing.saturating_sub(1);
        if self.steps_until_listing > 0 {
            return Ok(false);
        }

        // A request ends only after its table has become pending, so the requests are read first.
        let requests = context.cached_copy_requests(&self.task.key.0);
        let mut requested: BTreeSet<_> = requests.into_iter().map(|stored| stored.request.table).collect();
        let earlier_count = requested.len();

        self.list_tables(context).await?;
        self.link_sinks(context).await?;

        for sink in self.sink_names() {
            self.forward(context, &sink, &mut requested).await?;
        }

        self.steps_until_listing = STEPS_PER_LISTING;
        Ok(requested.len() > earlier_count)
    }

    async fn list_tables(&mut self, context: &CopyContext) -> Result<()> {
        let is_complete = self.task.metrics.copy.sent_through().is_some();
        let reports = self.task.metrics.health().tables().report();

        let topics: Vec<&String> = reports.values().filter_map(|table| table.status.topic.as_ref()).collect();
        if topics.iter().any(|topic| !self.routes.contains_key(*topic)) {
            self.routes = routes(context, &self.task.key.0, topics.into_iter().cloned().collect()).await?;
        }

        let used_topics = context.active_topics(&self.task.key.0).unwrap_or_default().into_iter().collect();
        let is_rerouted = self.routes.iter().any(|(topic, route)| topic != route);
        self.tables =
            SourceTables { by_topic: BTreeMap::new(), used_topics, is_complete, is_rerouted, count: reports.len() };

        for (name, table) in reports {
            let topic = table.status.topic.and_then(|topic| self.routes.get(&topic).cloned());
            self.tables.by_topic.entry(topic).or_default().insert(name, table.status.state);
        }
        Ok(())
    }

    async fn link_sinks(&mut self, context: &CopyContext) -> Result<()> {
        let targets = self.targets.borrow().clone();
        let mut known = std::mem::take(&mut self.subscriptions);
        self.sinks.retain(|name, _| targets.contains_key(name));

        for (name, offset) in targets {
            let topics = match known.remove(&offset) {
                Some(topics) => Ok(topics),
                None => context.sink_topics(&name).await,
            };

            // The sink's own tasks report an invalid subscription.
            let Ok(topics) = topics else { continue };
            let is_linked = self.tables.topics().any(|topic| topics.includes(topic));
            self.subscriptions.insert(offset, topics);

            if !is_linked {
                self.sinks.remove(&name);
            } else if !self.sinks.contains_key(&name) {
                store::catch_up(context).await?;

                let requests = store::requests(context, &name);
                let replies = store::replies(context, &name);
                self.sinks.insert(name.clone(), LinkedSink { requests, replies, unstored: Replies::new() });
            }
        }
        Ok(())
    }

    async fn forward(
        &mut self,
        context: &CopyContext,
        name: &str,
        requested: &mut BTreeSet<Option<String>>,
    ) -> Result<()> {
        let source = &self.task.key.0;
        let Some(sink) = self.sinks.get_mut(name) else { return Ok(()) };

        let is_allowed = self.copies_automatically && context.may_load(name, source);

        let has_marks = !table_notes::cached_marks(&*context.stores.offsets, name).is_empty();
        let now_ms = wall_clock_ms();
        let mut replies = Replies::new();
        let mut tables = BTreeSet::new();

        for sink_request in &sink.requests {
            let key = (self.task.key.clone(), sink_request.key.clone());
            let last = sink.replies.get(&key).cloned().unwrap_or_default();

            // A user has had the table copied meanwhile, or accepts the difference.
            if !has_marks && last.id == sink_request.id && last.outcome == Outcome::Deferred {
                continue;
            }

            let (availability, wanted) = match self.tables.find(sink_request, requested) {
                (Availability::Ready, _) if !is_allowed => (Availability::Unavailable, Vec::new()),
                found => found,
            };
            let Some(reply) = decide(sink_request, &last, availability, now_ms) else { continue };

            if reply.outcome == Outcome::Requested {
                tables.extend(wanted);
            }

            replies.insert(key, reply);
            if replies.len() == RECEIPTS_MAX {
                break;
            }
        }

        // The requests precede the replies, so a crash can repeat a copy but cannot lose a sink request.
        if !tables.is_empty() {
            let tables = Vec::from_iter(tables);
            let requests: Vec<_> = tables.iter().map(|it| StoredRequest::new(Some(it.clone()), None, now_ms)).collect();

            context.store_copy_requests(source, &requests, &format!("{} for a sink", list(&tables))).await?;
            requested.extend(tables.into_iter().map(Some));
        }

        sink.replies.extend(replies.clone());
        sink.unstored.extend(replies);

        if !sink.unstored.is_empty() {
            store::put_replies(context, name, &sink.unstored).await?;
            store::catch_up(context).await?;
            sink.unstored.clear();
        }
        Ok(())
    }
}

/// Omits the topics whose route depends on their records. A topic that is filtered out keeps its name.
async fn routes(context: &CopyContext, source: &str, topics: Vec<String>) -> Result<HashMap<String, String>> {
    let registry = context.deps.registry();
    let config = context.stored_settings(source).unwrap_or_default();

    let routing = tokio::task::spawn_blocking(move || {
        let route = |topics: &[String]| routed_names(&registry, &config, topics).ok().flatten();
        let route_one = |topic: &String| route(std::slice::from_ref(topic)).and_then(|mut names| names.pop());

        let routed = match route(&topics) {
            Some(routed) if routed.len() == topics.len() => routed,
            Some(_) => topics.iter().map(|topic| route_one(topic).unwrap_or_else(|| topic.clone())).collect(),
            None => Vec::new(),
        };
        topics.into_iter().zip(routed).collect()
    });

    Ok(routing.await?)
}

#[cfg(test)]
mod tests {
    use Availability::{Busy, Gone, Ready, Unavailable, Unrelated};
    use TableState::{Copying, NotCaptured, Pending, Streaming, Unsupported};

    use super::*;

    /// Returns a source that has written the topics `a` and `b`. Each table has its topic, its name and its state.
    fn source(tables: &[(Option<&str>, &str, TableState)]) -> SourceTables {
        let used_topics = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        let mut source = SourceTables { used_topics, is_complete: true, ..SourceTables::default() };

        for &(topic, name, state) in tables {
            source.by_topic.entry(topic.map(str::to_owned)).or_default().insert(name.to_owned(), state);
        }
        source
    }

    fn sink_request(key: &str) -> SinkRequest {
        SinkRequest { key: key.to_owned(), id: "1".to_owned() }
    }

    #[track_caller]
    fn check(source: &SourceTables, key: &str, availability: Availability, tables: &[&str]) {
        let found = source.find(&sink_request(key), &BTreeSet::new());

        assert_eq!(found.0, availability, "{key}");
        assert_eq!(found.1, tables, "{key}");
    }

    #[test]
    fn request_selects_one_table_or_all_captured_tables_of_its_topic() {
        let source = source(&[
            (Some("a"), "items", Streaming),
            (Some("a"), "orders", Streaming),
            (Some("a"), "skipped", NotCaptured),
            (Some("b"), "users", Streaming),
        ]);

        check(&source, "a:orders", Ready, &["orders"]);
        check(&source, "a:", Ready, &["items", "orders"]);
    }

    #[test]
    fn state_of_the_table_decides_its_availability() {
        for state in [Pending, Copying] {
            check(&source(&[(Some("a"), "orders", state)]), "a:orders", Busy, &["orders"]);
        }
        for state in [NotCaptured, Unsupported] {
            check(&source(&[(Some("a"), "orders", state)]), "a:orders", Unavailable, &[]);
        }
    }

    #[test]
    fn unfinished_request_makes_its_tables_busy() {
        let source = source(&[(Some("a"), "orders", Streaming)]);

        for (table, expected) in [(Some("orders"), Busy), (None, Busy), (Some("items"), Ready)] {
            let requested = BTreeSet::from([table.map(str::to_owned)]);

            assert_eq!(source.find(&sink_request("a:orders"), &requested).0, expected, "{table:?}");
        }
    }

    #[test]
    fn table_is_gone_only_if_the_list_is_complete_and_the_source_wrote_its_topic() {
        check(&source(&[]), "a:orders", Gone, &[]);
        check(&source(&[]), "c:orders", Unrelated, &[]);
        check(&SourceTables { is_complete: false, ..source(&[]) }, "a:orders", Busy, &[]);
    }

    #[test]
    fn table_with_a_changed_route_is_found_only_by_its_name() {
        let source = SourceTables { is_rerouted: true, ..source(&[(Some("b"), "orders", Streaming)]) };

        check(&source, "a:orders", Ready, &["orders"]);
        check(&source, "a:", Unavailable, &[]);
    }

    #[test]
    fn table_that_is_routed_by_its_records_may_be_in_any_written_topic() {
        let source = source(&[(None, "orders", Streaming)]);

        check(&source, "a:", Ready, &["orders"]);
        check(&source, "c:orders", Unrelated, &[]);
    }
}
