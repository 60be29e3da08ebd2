//! Limits the cluster view and the metrics to the connectors that the caller may see.

use std::collections::BTreeMap;

use bytes::Bytes;
use connect_access::{Caller, Role};
use connect_api::Props;
use connect_rest_model::{ClusterView, UnitView};
use connect_storage::status_records::StatusTopicRecord;

use super::call::ApiCall;
use crate::service::{HerderResult, UnitsPage};

/// The prefixes of the metrics that describe the worker itself when they have no `connector` label. The metrics of Java
/// plugins have other names, and do not say which connector they belong to.
const WORKER_METRIC_PREFIXES: [&str; 3] = ["kafka_connect_", "connect_node_", "process_"];

/// Returns the cluster view with only the caller's units, and without their secrets.
pub(super) async fn cluster_view(call: &ApiCall, page: Option<UnitsPage>) -> HerderResult<ClusterView> {
    let mut view = call.service().cluster(page).await?;
    if !call.caller.can_everywhere(Role::View) {
        let is_visible = |unit: &UnitView| connector_of(unit).is_some_and(|name| call.caller.can(Role::View, &name));
        // The cursor is the name of a unit, so it must be a visible one. Skip the pages that have none.
        let mut skipped_until = None;
        while let Some(units) = &mut view.units {
            units.retain(is_visible);
            match (view.next.take(), units.last()) {
                // Requiring the cursor to advance bounds the loop by the number of units.
                (after, None) if after > skipped_until => {
                    skipped_until.clone_from(&after);
                    view = call.service().cluster(Some(UnitsPage { after })).await?;
                }
                (next, last) => {
                    view.next = next.and(last.map(|unit| unit.name.clone()));
                    break;
                }
            }
        }
        view.worker.zombies.retain(|zombie| call.caller.can(Role::View, &zombie.connector));
    }
    if call.hides_some_secrets() {
        mask_reasons(call, view.units.as_deref_mut().unwrap_or_default()).await?;
    }
    Ok(view)
}

async fn mask_reasons(call: &ApiCall, units: &mut [UnitView]) -> HerderResult<()> {
    let has_reason = |unit: &UnitView| unit.restart.is_some() || unit.stall.is_some();
    let connectors = if units.iter().any(has_reason) {
        call.service().expanded_connectors(true, false).await?
    } else {
        BTreeMap::new()
    };
    let deleted = Props::new();
    for unit in units.iter_mut().filter(|unit| has_reason(unit)) {
        let name = connector_of(unit).unwrap_or_default();
        let info = connectors.get(&name).and_then(|connector| connector.info.as_ref());
        let mask = call.text_mask(&name, info.map_or(&deleted, |info| &info.config));
        mask.mask_all(unit.restart.as_mut().map(|restart| &mut restart.reason));
        mask.mask_all(unit.stall.as_mut().map(|stall| &mut stall.reason));
    }
    Ok(())
}

fn connector_of(unit: &UnitView) -> Option<String> {
    let unit = StatusTopicRecord::unit_from_key(Some(&Bytes::from(unit.name.clone())))?;
    Some(unit.connector().to_owned())
}

/// Removes the series of other connectors from metrics in the Prometheus text format.
pub(super) fn metrics(caller: &Caller, text: String) -> String {
    if caller.can_everywhere(Role::Monitor) {
        return text;
    }
    let is_visible = |line: &&str| {
        let series = line.strip_prefix("# HELP ").or_else(|| line.strip_prefix("# TYPE ")).unwrap_or(line);
        match connector_label(line) {
            Some(connector) => caller.can(Role::Monitor, &connector),
            None => WORKER_METRIC_PREFIXES.iter().any(|prefix| series.starts_with(prefix)),
        }
    };
    text.split_inclusive('\n').filter(is_visible).collect()
}

/// Returns the value of a sample's `connector` label. A quote inside a value is escaped, so the label cannot be
/// imitated by one.
fn connector_label(line: &str) -> Option<String> {
    let (_, rest) = line.split_once("{connector=\"").or_else(|| line.split_once(",connector=\""))?;
    let (mut name, mut chars) = (String::new(), rest.chars());
    loop {
        match chars.next()? {
            '"' => return Some(name),
            '\\' => name.push(chars.next().map(|c| if c == 'n' { '\n' } else { c })?),
            c => name.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_of_other_connectors_are_removed() {
        let visible = "# TYPE kafka_connect_a gauge\nkafka_connect_a 1\nkafka_connect_b{connector=\"shop-\\\"a\"} 1\n\
                       debezium_c{context=\"x\",connector=\"shop-b\"} 1\n";
        let hidden =
            "kafka_connect_b{connector=\"web,connector=\\\"shop-\",task=\"0\"} 1\ndebezium_c{server=\"web\"} 1\n";
        let caller = Caller { grants: vec!["monitor shop-*".parse().unwrap()], ..Caller::default() };
        assert_eq!(metrics(&caller, format!("{hidden}{visible}")), visible);
        assert_eq!(metrics(&Caller::unrestricted(), hidden.to_owned()), hidden);
    }
}
