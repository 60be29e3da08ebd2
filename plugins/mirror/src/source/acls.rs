//! Copies the ACLs of the source topics to their remote topics.

use std::collections::BTreeSet;
use std::sync::Arc;

use connect_api::Result;
use connect_backend::{TopicAcl, TopicOperation};

use super::topics::Replication;
use crate::clients::in_cluster;
use crate::policy::ReplicationPolicy;

/// The topic name of a literal ACL that applies to all topics.
const ALL_TOPICS: &str = "*";
/// The principal of an ACL that applies to everyone.
const ALL_USERS: &str = "User:*";

pub async fn sync_acls(replication: Arc<Replication>) -> Result<()> {
    let Replication { source, target, policy, .. } = &*replication;
    let mut acls = source.topic_acls().await.map_err(in_cluster(&policy.source_alias))?;
    if acls.is_empty() {
        return Ok(());
    }
    let source_id = source.cluster_id().await.map_err(in_cluster(&policy.source_alias))?;
    if source_id == target.cluster_id().await.map_err(in_cluster(&policy.target_alias))? {
        remove_own_copies(policy, &mut acls);
    }
    let topics = source.list_topics().await.map_err(in_cluster(&policy.source_alias))?;
    let mut missing = remote_acls(policy, acls, |topic| replication.copies(topic), |topic| topics.contains_key(topic));
    if missing.is_empty() {
        return Ok(());
    }
    for acl in target.topic_acls().await.map_err(in_cluster(&policy.target_alias))? {
        missing.remove(&acl);
    }

    // A permission must not exist without the denials that override it, even for a moment.
    let (permissions, denials): (Vec<_>, Vec<_>) = missing.into_iter().partition(|acl| acl.allows);
    for acls in [denials, permissions] {
        target.create_topic_acls(&acls).await.map_err(in_cluster(&policy.target_alias))?;
    }
    Ok(())
}

/// Removes the ACLs that an earlier round created, if both clusters are the same. Each round would copy them again.
fn remove_own_copies(policy: &ReplicationPolicy, acls: &mut Vec<TopicAcl>) {
    let copy = |acl: &TopicAcl| Some(policy.remote_topic(&acl.topic)).filter(|remote| *remote != acl.topic);
    let remote_topics: BTreeSet<String> = acls.iter().filter(|acl| !acl.is_prefix).filter_map(copy).collect();
    acls.retain(|acl| acl.is_prefix || !remote_topics.contains(&acl.topic));
}

/// Returns the ACLs for the target cluster. They allow access only to remote topics: under the identity policy, an ACL
/// for all topics, or for a topic that the source does not have, would expose the target's own topics.
fn remote_acls(
    policy: &ReplicationPolicy,
    acls: Vec<TopicAcl>,
    is_selected: impl Fn(&str) -> bool,
    exists: impl Fn(&str) -> bool,
) -> BTreeSet<TopicAcl> {
    let (patterns, mut named): (Vec<_>, Vec<_>) = acls.into_iter().partition(is_pattern);
    named.retain(|acl| is_selected(&acl.topic) && (!acl.allows || exists(&acl.topic)));
    let named: Vec<TopicAcl> = named.into_iter().filter_map(without_writes).collect();

    // A denial for several topics must also override the copied permissions. Other such denials are not copied, because
    // a source cluster may well deny changes to MirrorMaker itself.
    let mut denials = Vec::new();
    for denial in patterns.iter().filter(|acl| !acl.allows) {
        let overridden = named.iter().filter(|acl| acl.allows && covers(denial, &acl.topic) && overrides(denial, acl));
        denials.extend(overridden.map(|acl| TopicAcl { topic: acl.topic.clone(), is_prefix: false, ..denial.clone() }));
    }

    named.into_iter().chain(denials).map(|acl| TopicAcl { topic: policy.remote_topic(&acl.topic), ..acl }).collect()
}

fn is_pattern(acl: &TopicAcl) -> bool {
    acl.is_prefix || acl.topic == ALL_TOPICS
}

fn covers(pattern: &TopicAcl, topic: &str) -> bool {
    !pattern.is_prefix || topic.starts_with(&pattern.topic)
}

/// Returns whether a denial takes away anything that a copied permission grants or implies.
fn overrides(denial: &TopicAcl, permission: &TopicAcl) -> bool {
    use TopicOperation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read};
    let principals = [&*denial.principal, &*permission.principal];
    let covers_operation = match (denial.operation, permission.operation) {
        (All, _) | (Describe, Read | Delete | Alter) | (DescribeConfigs, AlterConfigs) => true,
        (denied, permitted) => denied == permitted,
    };
    // Only the authorizer knows who belongs to a principal of another type, such as a group.
    let is_shared = |principal: &&str| *principal == ALL_USERS || !principal.starts_with("User:");

    covers_operation && (principals[0] == principals[1] || principals.iter().any(is_shared))
}

/// Removes the permission to write from an ACL, because only MirrorMaker should write to a remote topic.
fn without_writes(acl: TopicAcl) -> Option<TopicAcl> {
    let operation = match acl.operation {
        TopicOperation::Write if acl.allows => return None,
        TopicOperation::All if acl.allows => TopicOperation::Read,
        operation => operation,
    };
    Some(TopicAcl { operation, ..acl })
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;
    use crate::definition::SOURCE;
    use crate::settings::Settings;

    fn policy(is_identity: bool) -> ReplicationPolicy {
        let settings = Settings::parse(&SOURCE, props([("source.cluster.alias", "a")])).unwrap();

        ReplicationPolicy { is_identity, ..settings.policy }
    }

    fn acl(topic: &str, principal: &str, operation: TopicOperation, allows: bool) -> TopicAcl {
        let (topic, principal) = (topic.to_owned(), principal.to_owned());

        TopicAcl { topic, is_prefix: false, principal, host: "*".into(), operation, allows }
    }

    #[test]
    fn prefixed_denials_become_literal_where_they_override_a_permission() {
        use TopicOperation::{All, Read, Write};
        let prefixed = |acl| TopicAcl { is_prefix: true, ..acl };
        let source = vec![
            acl("pay-eu", "User:intern", Read, true),
            acl("pay-us", "User:*", Read, true),
            acl("orders", "User:intern", Read, true),
            prefixed(acl("pay-", "User:intern", All, false)),
            prefixed(acl("pay-us", "User:guest", Read, false)),
            prefixed(acl("pay-", "User:mirror", Write, false)),
            prefixed(acl("ord", "Group:trainees", Read, false)),
            prefixed(acl("orders", "User:auditor", Read, true)),
        ];
        let expected = [
            acl("a.pay-eu", "User:intern", Read, true),
            acl("a.pay-eu", "User:intern", All, false),
            acl("a.pay-us", "User:*", Read, true),
            acl("a.pay-us", "User:intern", All, false),
            acl("a.pay-us", "User:guest", Read, false),
            acl("a.orders", "User:intern", Read, true),
            acl("a.orders", "Group:trainees", Read, false),
        ];

        assert_eq!(remote_acls(&policy(false), source, |_| true, |_| true), BTreeSet::from(expected));
    }

    #[test]
    fn remote_acls_allow_no_more_than_the_source_does() {
        use TopicOperation::{All, Alter, Delete, Describe, Read, Write};
        let source = vec![
            acl("*", "User:admin", All, true),
            acl("*", "User:admin", Delete, true),
            acl("*", "User:banned", All, false),
            acl("*", "User:mirror", Write, false),
            acl("*", "User:mirror", Alter, false),
            acl("*", "User:u", Describe, false),
            acl("t", "User:*", Read, true),
            acl("t", "User:owner", Alter, true),
            acl("excluded", "User:u", Read, true),
            acl("missing", "User:u", Read, true),
            acl("missing", "User:v", Read, false),
        ];
        for is_identity in [false, true] {
            let policy = policy(is_identity);
            let expected = [
                acl(&policy.remote_topic("t"), "User:*", Read, true),
                acl(&policy.remote_topic("t"), "User:owner", Alter, true),
                acl(&policy.remote_topic("t"), "User:banned", All, false),
                acl(&policy.remote_topic("t"), "User:u", Describe, false),
                acl(&policy.remote_topic("missing"), "User:v", Read, false),
            ];
            let remote = remote_acls(&policy, source.clone(), |topic| topic != "excluded", |topic| topic != "missing");
            assert_eq!(remote, BTreeSet::from(expected));
        }
    }

    #[test]
    fn acls_are_not_copied_again_within_one_cluster() {
        let denial = |topic: &str| acl(topic, "User:u", TopicOperation::Read, false);
        for (is_identity, expected) in [(false, &["t", "a.u"][..]), (true, &["t", "a.t", "a.u"])] {
            let mut acls = Vec::from(["t", "a.t", "a.u"].map(denial));
            remove_own_copies(&policy(is_identity), &mut acls);
            assert_eq!(Vec::from_iter(acls.iter().map(|acl| &*acl.topic)), expected);
        }
    }

    #[test]
    fn remote_acls_never_allow_writes() {
        use TopicOperation::{All, Describe, Read, Write};
        let policy = policy(false);
        let acl = |topic: &str, operation, allows| acl(topic, "User:u", operation, allows);
        for (operation, allows, expected) in [
            (Write, true, None),
            (All, true, Some(Read)),
            (Describe, true, Some(Describe)),
            (Write, false, Some(Write)),
            (All, false, Some(All)),
        ] {
            let expected = expected.map(|operation| acl("a.t", operation, allows));
            assert_eq!(
                remote_acls(&policy, vec![acl("t", operation, allows)], |_| true, |_| true).pop_first(),
                expected
            );
        }
    }
}
