//! Finds the consumer groups that have offsets for the copied topics.

use std::sync::Arc;

use connect_api::{Result, async_trait};
use connect_backend::Backend;
use futures_util::future::join_all;

use crate::background::{CONCURRENT_REQUESTS, Discovery, Work};
use crate::clients::{Cluster, in_cluster};
use crate::creation::InternalTopic;
use crate::filter::Filter;
use crate::settings::Settings;

pub struct GroupDiscovery {
    source: Arc<dyn Backend>,
    source_alias: String,
    group_filter: Filter,
    topic_filter: Filter,
    checkpoints: InternalTopic,
    /// The groups of the last discovery, sorted.
    known: Vec<String>,
}

impl GroupDiscovery {
    pub fn new(settings: &Settings) -> Result<Self> {
        Ok(GroupDiscovery {
            source: settings.clients().admin(Cluster::Source)?,
            source_alias: settings.policy.source_alias.clone(),
            group_filter: settings.group_filter()?,
            topic_filter: settings.topic_filter()?,
            checkpoints: checkpoints_topic(settings)?,
            known: Vec::new(),
        })
    }
}

pub fn checkpoints_topic(settings: &Settings) -> Result<InternalTopic> {
    let name = settings.policy.checkpoints_topic();

    InternalTopic::new(settings, Cluster::Target, name, "checkpoints.topic.replication.factor")
}

/// Returns the groups that a filter selects, sorted.
pub async fn list_groups(source: &dyn Backend, filter: &Filter) -> connect_backend::Result<Vec<String>> {
    let mut groups = source.admin().list_consumer_groups().await?;

    groups.retain(|group| filter.selects(group));
    groups.sort_unstable();
    groups.dedup();

    Ok(groups)
}

#[async_trait]
impl Discovery for GroupDiscovery {
    async fn discover(&mut self) -> Result<Work> {
        let (admin, offsets, in_source) =
            (self.source.admin(), self.source.committed_offsets(), in_cluster(&self.source_alias));
        // This request fails sooner than the others, and says why the brokers are unreachable.
        admin.cluster_id().await.map_err(&in_source)?;
        let mut work = Work { problems: self.checkpoints.ensure().await.into_iter().collect(), ..Work::default() };
        let groups = list_groups(&*self.source, &self.group_filter).await.map_err(&in_source)?;
        for groups in groups.chunks(CONCURRENT_REQUESTS) {
            let results = join_all(groups.iter().map(|group| offsets.last_committed(group))).await;

            // In an outage, each of the remaining requests would take its whole timeout.
            let timeouts: Vec<_> =
                results.iter().filter_map(|it| it.as_ref().err()).filter(|it| it.is_retriable()).collect();
            if timeouts.len() == CONCURRENT_REQUESTS {
                return Err(in_source(timeouts[0].clone()));
            }

            for (group, committed) in groups.iter().zip(results) {
                match committed {
                    Ok(committed) if !committed.iter().any(|(id, _)| self.topic_filter.selects(&id.topic)) => {}
                    // The task's configuration has the groups in a comma-separated list.
                    Ok(_) if group.is_empty() || group.contains(',') || group.trim() != group => {
                        work.problems.push(format!(
                            "group {group:?} gets no checkpoints, because its name is empty or has a comma or \
                             surrounding spaces; rename it or add it to groups.exclude"
                        ));
                    }
                    Ok(_) => work.items.push(group.clone()),
                    Err(error) => {
                        // A group keeps its task while its coordinator is unavailable.
                        if error.is_retriable() && self.known.binary_search(group).is_ok() {
                            work.items.push(group.clone());
                        }
                        work.problems.push(in_source(error).to_string());
                    }
                }
            }
        }

        self.known = work.items.clone();
        work.is_idle = work.items.is_empty() && work.problems.is_empty();
        Ok(work)
    }
}
