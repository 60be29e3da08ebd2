//! Defines the `restart.*` settings, which control automatic restarts of a failed connector or task. Kafka Connect has
//! no such settings, so they appear in a validation response only if set, and are not part of the shared definition.

use connect_api::{ConfigDef, ConfigKey, ConnectError, Importance, Props, Type, Validator, Width};

use super::ValidationResults;

const GROUP: &str = "Restart";
const POLICY_SETTING: &str = "restart.policy";
const BACKOFF_INITIAL_SETTING: &str = "restart.backoff.initial.ms";
const BACKOFF_MAX_SETTING: &str = "restart.backoff.max.ms";
const ATTEMPTS_MAX_SETTING: &str = "restart.max.attempts";
const WINDOW_SETTING: &str = "restart.window.ms";

const NEVER: &str = "never";
const ON_OUTAGE: &str = "on-outage";
const ON_FAILURE: &str = "on-failure";

/// The lower bound for a backoff and for the window. Each failure logs a stack trace, so faster restarts would flood
/// the log.
const DURATION_LOWER_BOUND_MS: f64 = 100.0;

/// The upper bound for a backoff, in ms: one day.
const BACKOFF_UPPER_BOUND_MS: f64 = 86_400_000.0;

/// The upper bound for the window, in ms: one week.
const WINDOW_UPPER_BOUND_MS: f64 = 604_800_000.0;

/// The upper bound for `restart.max.attempts`. The worker remembers up to this many failures for each connector or
/// task.
const ATTEMPTS_UPPER_BOUND: f64 = 1000.0;

/// The rules that a connector's `restart.*` settings give. Without a rule, a unit stays failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RestartPolicy {
    /// The rule for a failure that ends when another system recovers.
    pub after_outage: Option<RestartOnFailure>,
    pub after_other_failure: Option<RestartOnFailure>,
}

/// When, and how often, a failed unit is restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestartOnFailure {
    /// The initial backoff in ms. It doubles after each failure.
    pub backoff_initial_ms: u64,
    /// The maximum backoff in ms. Never less than the initial backoff.
    pub backoff_max_ms: u64,
    /// The maximum number of restarts within the window, at least 1. The next failure opens the circuit breaker, which
    /// stops automatic restarts. It may be [`RestartOnFailure::UNLIMITED`].
    pub attempts_max: u32,
    /// The window in which failures are counted, in ms.
    pub window_ms: u64,
}

impl RestartOnFailure {
    /// The `attempts_max` of a rule whose circuit breaker never opens.
    pub const UNLIMITED: u32 = u32::MAX;
}

impl RestartPolicy {
    /// Fails if the settings are invalid, which can happen if another program stored them.
    pub fn from_props(props: &Props) -> Result<RestartPolicy, ConnectError> {
        let parsed = definition().parse(props)?;
        if parsed.string(POLICY_SETTING) == NEVER {
            return Ok(RestartPolicy::default());
        }
        // The validators guarantee that all values are positive.
        let ms = |name: &str| parsed.long(name).unsigned_abs();
        let rule = RestartOnFailure {
            backoff_initial_ms: ms(BACKOFF_INITIAL_SETTING),
            backoff_max_ms: ms(BACKOFF_MAX_SETTING),
            attempts_max: parsed.int(ATTEMPTS_MAX_SETTING).unsigned_abs(),
            window_ms: ms(WINDOW_SETTING),
        };
        if let Some(reason) = backoff_order_error(rule.backoff_initial_ms, rule.backoff_max_ms) {
            return Err(ConnectError::config(format!("{BACKOFF_MAX_SETTING}: {reason}")));
        }

        // An outage may last for any time, so only a limit that the user has chosen applies to it.
        let has_limit = props.contains_key(ATTEMPTS_MAX_SETTING);
        let attempts_max = if has_limit { rule.attempts_max } else { RestartOnFailure::UNLIMITED };

        Ok(RestartPolicy {
            after_outage: Some(RestartOnFailure { attempts_max, ..rule }),
            after_other_failure: (parsed.string(POLICY_SETTING) == ON_FAILURE).then_some(rule),
        })
    }
}

fn backoff_order_error(initial_ms: u64, max_ms: u64) -> Option<String> {
    (initial_ms > max_ms)
        .then(|| format!("the maximum backoff ({max_ms} ms) is less than the initial backoff ({initial_ms} ms)"))
}

/// Returns the definitions of the `restart.*` settings.
pub fn definition() -> ConfigDef {
    let key = |name, setting_type, documentation| ConfigKey::new(name, setting_type, Importance::Medium, documentation);
    ConfigDef::new()
        .define(
            key(POLICY_SETTING, Type::String, "After which failures a connector or task is restarted automatically.")
                .default_value(ON_OUTAGE)
                .validator(Validator::one_of(&[NEVER, ON_OUTAGE, ON_FAILURE]))
                .group(GROUP, 1, Width::Short, "Restart policy"),
        )
        .define(
            key(
                BACKOFF_INITIAL_SETTING,
                Type::Long,
                "The delay before the first restart, in milliseconds. It doubles after each failure.",
            )
            .default_value(1000)
            .validator(Validator::between(DURATION_LOWER_BOUND_MS, BACKOFF_UPPER_BOUND_MS))
            .group(GROUP, 2, Width::Medium, "Initial backoff"),
        )
        .define(
            key(BACKOFF_MAX_SETTING, Type::Long, "The maximum delay before a restart, in milliseconds.")
                .default_value(300_000)
                .validator(Validator::between(DURATION_LOWER_BOUND_MS, BACKOFF_UPPER_BOUND_MS))
                .group(GROUP, 3, Width::Medium, "Maximum backoff"),
        )
        .define(
            key(
                ATTEMPTS_MAX_SETTING,
                Type::Int,
                "The maximum number of restarts within restart.window.ms. Any further failure stops automatic \
                 restarts. The default does not apply to outages.",
            )
            .default_value(25)
            .validator(Validator::between(1, ATTEMPTS_UPPER_BOUND))
            .group(GROUP, 4, Width::Short, "Maximum restarts"),
        )
        .define(
            key(WINDOW_SETTING, Type::Long, "The time window in which failures are counted, in milliseconds.")
                .default_value(7_200_000)
                .validator(Validator::between(DURATION_LOWER_BOUND_MS, WINDOW_UPPER_BOUND_MS))
                .group(GROUP, 5, Width::Medium, "Failure window"),
        )
}

/// Validates the `restart.*` settings that are present in `props` and adds them to the results.
pub(super) fn check(results: &mut ValidationResults, props: &Props) {
    let definition = definition();
    let values: Vec<_> =
        definition.validate(props).into_iter().filter(|value| props.contains_key(&value.name)).collect();
    if values.is_empty() {
        return;
    }
    // Omitted settings use their defaults, which are valid.
    let is_valid = values.iter().all(|value| value.errors.is_empty());
    results.add(&definition, values);
    if is_valid {
        let ms = |name: &str| {
            let text = props.get(name).cloned().or_else(|| definition.key(name)?.default_text());
            text.and_then(|text| text.trim().parse().ok())
        };
        if let (Some(initial), Some(max)) = (ms(BACKOFF_INITIAL_SETTING), ms(BACKOFF_MAX_SETTING))
            && let Some(reason) = backoff_order_error(initial, max)
        {
            results.error(
                if props.contains_key(BACKOFF_MAX_SETTING) { BACKOFF_MAX_SETTING } else { BACKOFF_INITIAL_SETTING },
                reason,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validate_settings(settings: &[(&str, &str)]) -> super::super::ConfigInfos {
        let mut results = ValidationResults::default();
        check(&mut results, &props(settings));
        results.into_infos(String::new())
    }

    fn props(pairs: &[(&str, &str)]) -> Props {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn outages_are_retried_by_default_and_without_a_limit() {
        let limits = |settings| {
            let policy = RestartPolicy::from_props(&props(settings)).unwrap();
            [policy.after_outage, policy.after_other_failure].map(|rule| rule.map(|rule| rule.attempts_max))
        };
        let unlimited = Some(RestartOnFailure::UNLIMITED);

        assert_eq!(limits(&[]), [unlimited, None]);
        assert_eq!(limits(&[("restart.max.attempts", "5")]), [Some(5), None]);
        assert_eq!(limits(&[("restart.policy", "never")]), [None, None]);
        assert_eq!(limits(&[("restart.policy", " on-failure ")]), [unlimited, Some(25)]);
    }

    #[test]
    fn invalid_value_is_reported_on_its_setting() {
        let on = ("restart.policy", "on-failure");
        for (settings, invalid_setting) in [
            (&[("restart.policy", "always")][..], "restart.policy"),
            (&[("restart.policy", "")], "restart.policy"),
            (&[on, ("restart.backoff.initial.ms", "99")], "restart.backoff.initial.ms"),
            (&[on, ("restart.backoff.initial.ms", "x")], "restart.backoff.initial.ms"),
            (&[on, ("restart.backoff.initial.ms", "300001")], "restart.backoff.initial.ms"),
            (&[on, ("restart.backoff.initial.ms", "500"), ("restart.backoff.max.ms", "400")], "restart.backoff.max.ms"),
            (&[on, ("restart.backoff.max.ms", "86400001")], "restart.backoff.max.ms"),
            (&[on, ("restart.max.attempts", "0")], "restart.max.attempts"),
            (&[on, ("restart.max.attempts", "1001")], "restart.max.attempts"),
            (&[on, ("restart.window.ms", "604800001")], "restart.window.ms"),
            (&[on, ("restart.window.ms", "-1")], "restart.window.ms"),
        ] {
            assert!(RestartPolicy::from_props(&props(settings)).is_err(), "{settings:?}");
            let infos = validate_settings(settings);
            let found = infos.configs.iter().filter(|info| !info.value.errors.is_empty());
            let found: Vec<&str> = found.map(|info| &*info.value.name).collect();
            assert_eq!(found, [invalid_setting], "{settings:?}");
        }
    }

    /// If a connector does not use these settings, its validation response must be the same as on a Java worker.
    #[test]
    fn unset_settings_are_not_listed() {
        let shown = |settings| {
            let infos = validate_settings(settings);
            let names: Vec<String> = infos.configs.into_iter().map(|info| info.value.name).collect();
            (names.join(" "), infos.groups)
        };
        assert_eq!(shown(&[("name", "a")]), (String::new(), vec![]));
        let both = shown(&[("restart.policy", "never"), ("restart.window.ms", "1000")]);
        assert_eq!(both, ("restart.policy restart.window.ms".into(), vec![GROUP.to_owned()]));
    }
}
