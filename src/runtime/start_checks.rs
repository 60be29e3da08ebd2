//! Fails a task at its start where a Java worker would.

use connect_api::{ConnectError, Props, Result};
use connect_config::ConnectorKind;
use connect_config::connector::used_clients;
use connect_config::worker::{brokers, with_prefix};
use connect_pipeline::TopicFilter;

use super::connector_offsets;
use super::deps::Deps;
use super::task_limit::TaskLimit;

/// Rejects a broker address without a port in a connector's overrides. Java's clients have no default port.
pub fn check_broker_ports(kind: ConnectorKind, connector: &Props) -> Result<()> {
    for client in used_clients(kind, connector) {
        let prefix = format!("{}override.", client.prefix());

        if brokers(&with_prefix(connector, &prefix)).into_iter().any(lacks_port) {
            let setting = format!("{prefix}bootstrap.servers");
            let message = format!("{setting} has an address without a port; write it as host:port, such as kafka:9092");
            return Err(ConnectError::config(message).with_setting(setting));
        }
    }

    Ok(())
}

fn lacks_port(entry: &str) -> bool {
    let address = entry.split_once("://").map_or(entry, |(_, address)| address);

    !address.contains(':') || address.ends_with(']')
}

/// Rejects a task of a stored task set that exceeds `tasks.max`.
pub fn check_task_count(connector: &Props, task_count: u32) -> Result<()> {
    let TaskLimit { max, is_enforced } = TaskLimit::from_props(connector)?;
    if !is_enforced || task_count as usize <= max {
        return Ok(());
    }

    let message = format!(
        "the connector has {task_count} tasks, more than tasks.max = {max}; raise tasks.max, or set \
         tasks.max.enforce=false to run them anyway"
    );
    Err(ConnectError::config(message).with_setting("tasks.max"))
}

/// Keeps an exactly-once source from writing records to the topic that holds its offsets. Its open transaction would
/// hold up every reader of these offsets, including the task itself.
pub fn protect_offset_topic(deps: &Deps, connector: &Props, writable: TopicFilter) -> TopicFilter {
    if !deps.config.is_exactly_once(connector) {
        return writable;
    }

    let offset_topic = connector_offsets::dedicated_topic(deps, connector);
    let offset_topic = offset_topic.unwrap_or_else(|| deps.config.offset_storage.name.clone());

    writable.and(move |topic| match topic == offset_topic {
        true => Err(format!(
            "an exactly-once source cannot write records to {topic}, which holds its offsets; choose another topic"
        )),
        false => Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_needs_a_port() {
        assert!(["kafka", "SSL://kafka", "[::1]"].into_iter().all(lacks_port));
        assert!(!["kafka:1", "SSL://kafka:1", "[::1]:1", "memory:a"].into_iter().any(lacks_port));
    }
}
