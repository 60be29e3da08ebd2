//! Limits a connector's task count to `tasks.max`. `tasks.max.enforce` decides whether a plugin that generates more
//! tasks fails (KIP-1004).
//!
//! Validation rejects a `tasks.max` above the worker's own limit, but a stored configuration may still have one. Such a
//! connector fails only if its plugin really generates more tasks than that limit.

use connect_api::{ConnectError, Props, Result};
use connect_config::connector::{
    TASK_CONFIGS_BYTES_MAX, TASKS_MAX, allowed_tasks, config_bytes, explain_allowed_tasks,
};

/// A connector's `tasks.max` and `tasks.max.enforce` settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskLimit {
    /// `tasks.max`.
    pub max: usize,
    /// Whether the connector fails if the plugin generates more tasks.
    pub is_enforced: bool,
}

/// The result of checking a plugin's task configurations against the limits.
#[derive(Debug, PartialEq, Eq)]
pub enum TaskLimitCheck {
    /// The configurations are within the limits.
    Fits,
    /// There are too many, but they may run. Holds a warning to log.
    Permitted(String),
    /// A limit is exceeded, and the connector fails with this message.
    Rejected(String),
}

impl TaskLimit {
    /// Reads the limit from a connector's settings. The default is one task.
    pub fn from_props(connector: &Props) -> Result<Self> {
        // Validation has already rejected values other than true and false.
        let enforce = connector.get("tasks.max.enforce").map_or("true", |text| text.trim());
        Ok(TaskLimit { max: tasks_max(connector)?, is_enforced: !enforce.eq_ignore_ascii_case("false") })
    }

    /// Returns the number of task configurations to request from the plugin. It is capped at one above the worker's
    /// limit, which reveals a plugin that needs too many tasks without letting it allocate all their configurations.
    pub fn task_count_to_request(self, connector: &Props) -> usize {
        self.max.min(allowed_tasks(connector) + 1)
    }

    /// Decides whether the task configurations that the plugin returned may run.
    pub fn check(self, connector: &Props, configs: &[Props]) -> TaskLimitCheck {
        let (count, allowed) = (configs.len(), allowed_tasks(connector));
        if count > TASKS_MAX || (count > allowed && self.max > allowed) {
            return TaskLimitCheck::Rejected(format!(
                "the connector needs at least {count} tasks with tasks.max = {}, but {}",
                self.max,
                explain_allowed_tasks(connector)
            ));
        }
        // Allow twice the validation limit, because a connector adds its own settings to each task.
        let (bytes, bytes_max) = (configs.iter().map(config_bytes).sum::<usize>(), 2 * TASK_CONFIGS_BYTES_MAX);
        if bytes > bytes_max {
            return TaskLimitCheck::Rejected(format!(
                "the {count} task configurations of the connector take {bytes} bytes, but at most {} MiB are allowed; \
                 lower tasks.max, or split the work between connectors",
                bytes_max >> 20
            ));
        }
        self.check_count(count)
    }

    fn check_count(self, count: usize) -> TaskLimitCheck {
        if count <= self.max {
            return TaskLimitCheck::Fits;
        }
        let message = format!(
            "the connector generated {count} task configurations, more than tasks.max = {}, which is a bug in the \
             plugin",
            self.max
        );
        if self.is_enforced {
            TaskLimitCheck::Rejected(format!("{message}; set tasks.max.enforce=false to run it anyway"))
        } else {
            TaskLimitCheck::Permitted(format!("{message}; running it anyway because tasks.max.enforce is false"))
        }
    }
}

fn tasks_max(connector: &Props) -> Result<usize> {
    let Some(text) = connector.get("tasks.max") else { return Ok(1) };
    match text.trim().parse::<i32>() {
        Ok(max @ 1..) => Ok(max.unsigned_abs() as usize),
        _ => Err(ConnectError::config(format!("tasks.max is {text:?}; it must be an integer of at least 1"))
            .with_setting("tasks.max")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(settings: &[(&str, &str)]) -> Result<TaskLimit> {
        TaskLimit::from_props(&settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn task_limit_defaults_to_one_and_rejects_invalid_values() {
        assert_eq!(limit(&[]).unwrap(), TaskLimit { max: 1, is_enforced: true });
        let permitted = limit(&[("tasks.max", " 3 "), ("tasks.max.enforce", "False ")]).unwrap();
        assert_eq!(permitted, TaskLimit { max: 3, is_enforced: false });
        for wrong in ["0", "-1", "many", "2147483648"] {
            let error = limit(&[("tasks.max", wrong)]).unwrap_err();
            assert!(error.message().contains(wrong), "{error}");
        }
    }

    #[test]
    fn excess_tasks_are_rejected_only_if_enforced() {
        let (strict, lax) = (TaskLimit { max: 2, is_enforced: true }, TaskLimit { max: 2, is_enforced: false });
        for count in 0..=2 {
            assert_eq!(
                (strict.check_count(count), lax.check_count(count)),
                (TaskLimitCheck::Fits, TaskLimitCheck::Fits),
                "{count}"
            );
        }
        let TaskLimitCheck::Rejected(reason) = strict.check_count(3) else { panic!("3 tasks exceed the limit of 2") };
        assert!(
            reason.contains("generated 3 ") && reason.contains("tasks.max = 2") && reason.contains("enforce=false"),
            "{reason}"
        );
        let TaskLimitCheck::Permitted(reason) = lax.check_count(3) else { panic!("the limit is not enforced") };
        assert!(reason.contains("generated 3 ") && reason.contains("tasks.max = 2"), "{reason}");
    }

    fn rejection(verdict: TaskLimitCheck) -> String {
        let TaskLimitCheck::Rejected(reason) = verdict else { panic!("{verdict:?}") };
        reason
    }

    #[test]
    fn huge_tasks_max_fails_only_a_connector_that_uses_it() {
        let (limit, connector) = (limit(&[("tasks.max", "2147483647")]).unwrap(), Props::new());
        let requested = limit.task_count_to_request(&connector);
        assert_eq!(requested, TASKS_MAX + 1);
        assert_eq!(limit.check(&connector, &vec![Props::new(); TASKS_MAX]), TaskLimitCheck::Fits);
        assert!(rejection(limit.check(&connector, &vec![Props::new(); requested])).contains("lower tasks.max"));
    }

    #[test]
    fn size_limits_apply_even_if_tasks_max_is_not_enforced() {
        let lax = TaskLimit { max: 1, is_enforced: false };
        assert!(rejection(lax.check(&Props::new(), &vec![Props::new(); TASKS_MAX + 1])).contains("at most 10000"));
        let large = Props::from([("large".to_owned(), "x".repeat(1 << 20))]);
        assert!(rejection(lax.check(&Props::new(), &vec![large.clone(); 64])).contains("at most 64 MiB"));
        assert_eq!(TaskLimit { max: 1000, ..lax }.task_count_to_request(&large), 32);
    }
}
