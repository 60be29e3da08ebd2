//! Defines the `errors.put.*` settings, which let a sink skip records that make `put` fail permanently. Kafka Connect
//! has no such settings, so they appear in a validation response only if set, and are not part of the shared
//! definition.

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, Props, Type, Validator, Width};

use super::ValidationResults;
use super::rules::DEAD_LETTER_QUEUE;

/// The group that Java uses for its error settings.
const GROUP: &str = "Error Handling";
const TOLERANCE: &str = "errors.put.tolerance";
const CONSECUTIVE_MAX_SETTING: &str = "errors.put.consecutive.max";

/// The upper bound for `errors.put.consecutive.max`.
const CONSECUTIVE_UPPER_BOUND: f64 = 1_000_000.0;

/// Returns the definitions of the `errors.put.*` settings.
pub fn definition() -> ConfigDef {
    let key = |name, setting_type, documentation| ConfigKey::new(name, setting_type, Importance::Medium, documentation);
    ConfigDef::new()
        .define(
            key(TOLERANCE, Type::String, "Whether a sink skips records that make put fail with a non-retriable error.")
                .default_value("none")
                .validator(Validator::one_of(&["none", "all"]))
                .group(GROUP, 9, Width::Short, "Put error tolerance"),
        )
        .define(
            key(
                CONSECUTIVE_MAX_SETTING,
                Type::Int,
                "The maximum number of consecutive records that a sink skips because put fails. One more fails the \
                 task.",
            )
            .default_value(100)
            .validator(Validator::between(1, CONSECUTIVE_UPPER_BOUND))
            .group(GROUP, 10, Width::Short, "Maximum consecutive put errors"),
        )
}

/// Returns how many consecutive records a sink may skip because `put` fails. `None` means that the first error fails
/// the task, as in Java.
pub fn max_consecutive_put_skips(props: &Props) -> Result<Option<u32>, ConnectError> {
    let parsed = definition().parse(props)?;
    if parsed.string(TOLERANCE) != "all" {
        return Ok(None);
    }
    match missing_prerequisite(props) {
        Some(reason) => Err(ConnectError::config(format!("{TOLERANCE}: {reason}"))),
        None => Ok(Some(parsed.int(CONSECUTIVE_MAX_SETTING).unsigned_abs())),
    }
}

/// Returns an error message if the prerequisites of `errors.put.tolerance=all` are not met. A dead letter queue is
/// required because an outage of the target system can look like a bad record, so good records may be skipped and must
/// be recoverable.
fn missing_prerequisite(props: &Props) -> Option<String> {
    let text = |name: &str| props.get(name).map_or("", |text| text.trim());
    (text("errors.tolerance") != "all" || text(DEAD_LETTER_QUEUE).is_empty()).then(|| {
        format!(
            "the value all requires errors.tolerance=all and {DEAD_LETTER_QUEUE}, so that skipped records are not \
             lost"
        )
    })
}

/// Validates the `errors.put.*` settings that are present in `props` and adds them to the results.
pub(super) fn check(results: &mut ValidationResults, props: &Props) {
    results.add_if_set(&definition(), props);
    if props.get(TOLERANCE).is_some_and(|text| text.trim() == "all")
        && let Some(reason) = missing_prerequisite(props)
    {
        results.error(TOLERANCE, reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUT_TOLERANCE_ALL: (&str, &str) = (TOLERANCE, "all");
    const ERRORS_TOLERANCE_ALL: (&str, &str) = ("errors.tolerance", "all");
    const QUEUE: (&str, &str) = (DEAD_LETTER_QUEUE, "letters");

    fn props(pairs: &[(&str, &str)]) -> Props {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn put_error_fails_task_by_default() {
        for settings in [
            &[][..],
            &[ERRORS_TOLERANCE_ALL, QUEUE],
            &[ERRORS_TOLERANCE_ALL, QUEUE, (TOLERANCE, "none"), (CONSECUTIVE_MAX_SETTING, "7")],
        ] {
            assert_eq!(max_consecutive_put_skips(&props(settings)).unwrap(), None, "{settings:?}");
        }
        assert_eq!(
            max_consecutive_put_skips(&props(&[ERRORS_TOLERANCE_ALL, QUEUE, PUT_TOLERANCE_ALL])).unwrap(),
            Some(100)
        );
        let seven = [ERRORS_TOLERANCE_ALL, QUEUE, (TOLERANCE, " all "), (CONSECUTIVE_MAX_SETTING, "7")];
        assert_eq!(max_consecutive_put_skips(&props(&seven)).unwrap(), Some(7));
    }

    #[test]
    fn invalid_value_is_reported_on_its_setting() {
        for (settings, invalid_setting) in [
            (&[ERRORS_TOLERANCE_ALL, QUEUE, (TOLERANCE, "some")][..], TOLERANCE),
            (&[ERRORS_TOLERANCE_ALL, PUT_TOLERANCE_ALL], TOLERANCE),
            (&[QUEUE, PUT_TOLERANCE_ALL], TOLERANCE),
            (
                &[ERRORS_TOLERANCE_ALL, QUEUE, PUT_TOLERANCE_ALL, (CONSECUTIVE_MAX_SETTING, "0")],
                CONSECUTIVE_MAX_SETTING,
            ),
            (
                &[ERRORS_TOLERANCE_ALL, QUEUE, PUT_TOLERANCE_ALL, (CONSECUTIVE_MAX_SETTING, "many")],
                CONSECUTIVE_MAX_SETTING,
            ),
        ] {
            let props = props(settings);
            assert!(max_consecutive_put_skips(&props).is_err(), "{settings:?}");
            let mut results = ValidationResults::default();
            check(&mut results, &props);
            let infos = results.into_infos(String::new());
            let found = infos.configs.iter().filter(|info| !info.value.errors.is_empty());
            let found: Vec<&str> = found.map(|info| &*info.value.name).collect();
            assert_eq!(found, [invalid_setting], "{settings:?}");
        }
    }

    /// If a connector does not use these settings, its validation response must be the same as on a Java worker.
    #[test]
    fn unset_settings_are_not_listed() {
        let mut results = ValidationResults::default();
        check(&mut results, &props(&[ERRORS_TOLERANCE_ALL, QUEUE]));
        assert!(results.into_infos(String::new()).configs.is_empty());
    }
}
