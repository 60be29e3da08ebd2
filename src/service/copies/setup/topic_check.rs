//! Asks the brokers whether they would create the topics of a new copy.

use connect_backend::{BackendError, NewTopic};
use connect_config::connector::TopicCreationGroups;
use connect_copy::check;
use connect_rest_model::{CheckOutcome, ReplicationPlan};

use super::stored::StoredCopy;
use crate::service::copies::CopyContext;

const REMEDY: &str = "Change the source's topic.creation.default.* settings to what the brokers allow. For a limit on \
                      the size of messages, pass --source-setting topic.creation.default.max.message.bytes=BYTES.";

impl CopyContext {
    /// A task would find out only after it has created its slot.
    pub(super) async fn check_topic_creation(&self, plan: &mut ReplicationPlan) {
        let groups = TopicCreationGroups::from_props(&plan.source.config).ok().flatten();
        let Some(groups) = groups.filter(|_| self.deps.config.topic_creation_enable) else { return };
        let Ok(admin) = self.admin_of(&StoredCopy::named(&plan.name)) else { return };

        let name = format!("{}.connection-test", plan.name);
        let group = groups.group_for(&name);
        let topic = NewTopic {
            name,
            partitions: group.partitions,
            replication_factor: group.replication_factor,
            config: group.settings.clone(),
        };

        if let Err(error @ (BackendError::Rejected(_) | BackendError::TooFewBrokers(_))) =
            admin.dry_run_create_topic(&topic).await
        {
            let message = format!("the brokers would not create the copy's topics: {error}");
            plan.source.checks.push(check(CheckOutcome::Failure, "topics", &message, REMEDY));
        }
    }
}
