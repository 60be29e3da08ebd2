//! Turns notices into warnings. A notice is an `info` condition that names a setting: the configuration deserves a
//! look, but the health does not change.

use std::collections::{BTreeMap, BTreeSet};

use connect_config::connector::rate_limit;
use connect_health::checks::list;
use connect_rest_model::{Check, ConditionSeverity, ConditionView};

use crate::service::RequestContext;
use crate::service::health::OverviewRequest;

const NOTICES: &str = "notices";

/// The maximum number of different notices that are listed.
const NOTICES_MAX: usize = 100;

/// The conditions of these settings only describe how a connector runs.
const DESCRIPTIVE_SETTINGS: [&str; 3] = [rate_limit::RECORDS, rate_limit::BYTES, "copy.batches.enabled"];

const SEE_CONNECTOR: &str = "Run `connect-node describe` for the conditions of a connector";

/// Returns one warning for each notice of the connectors that the caller may see.
pub(super) async fn check(context: &RequestContext) -> Vec<Check> {
    let request = OverviewRequest { since: None, has_rows: true };
    let connectors = match context.overview(&context.author.caller, request).await {
        Ok(overview) => overview.connectors,
        Err(error) => return vec![Check::skipped(NOTICES, format!("cannot read the notices: {error}"), SEE_CONNECTOR)],
    };

    warnings(connectors.iter().map(|connector| (connector.name.as_str(), connector.conditions.as_slice())))
}

fn warnings<'a>(connectors: impl Iterator<Item = (&'a str, &'a [ConditionView])>) -> Vec<Check> {
    let mut notices: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();

    for (name, conditions) in connectors {
        for notice in conditions.iter().filter_map(as_notice) {
            notices.entry(notice).or_default().insert(name);
        }
    }

    let mut checks = Vec::new();
    for ((setting, message), names) in notices.iter().take(NOTICES_MAX) {
        let names = list(&Vec::from_iter(names));
        checks.push(Check::warning(NOTICES, format!("{names}: {message}"), format!("See the setting {setting}")));
    }

    if notices.len() > NOTICES_MAX {
        let message = format!("only {NOTICES_MAX} of {} notices are listed", notices.len());
        checks.push(Check::warning(NOTICES, message, SEE_CONNECTOR));
    }

    checks
}

/// Returns the setting and the message of a condition that is a notice.
fn as_notice(condition: &ConditionView) -> Option<(&str, &str)> {
    let setting = condition.setting.as_deref()?;
    let is_notice = condition.severity == ConditionSeverity::Info && !DESCRIPTIVE_SETTINGS.contains(&setting);

    is_notice.then_some((setting, condition.message.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(message: &str, setting: Option<&str>) -> ConditionView {
        ConditionView {
            severity: ConditionSeverity::Info,
            message: message.to_owned(),
            setting: setting.map(str::to_owned),
            ..ConditionView::default()
        }
    }

    #[test]
    fn each_notice_is_listed_once_with_its_connectors() {
        let conditions = [
            info("no TLS", Some("url")),
            ConditionView { task: Some(1), ..info("no TLS", Some("url")) },
            ConditionView { severity: ConditionSeverity::Blocked, ..info("refused", Some("url")) },
            info("copying", None),
            info("rate limited", Some(rate_limit::RECORDS)),
        ];

        let checks = warnings([("a", &conditions[..]), ("b", &conditions[..])].into_iter());

        let messages: Vec<&str> = checks.iter().map(|check| check.message.as_str()).collect();
        assert_eq!(messages, ["a, b: no TLS"]);
    }

    #[test]
    fn notices_are_bounded() {
        let conditions: Vec<_> = (0..1000).map(|number| info(&number.to_string(), Some("url"))).collect();

        assert_eq!(warnings([("a", &conditions[..])].into_iter()).len(), NOTICES_MAX + 1);
    }
}
