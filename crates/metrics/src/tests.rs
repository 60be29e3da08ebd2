//! Tests for the names, labels and values of the rendered metrics.

use super::*;

fn render(metrics: &Metrics) -> Vec<String> {
    metrics.render().unwrap().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

fn has_line(metrics: &Metrics, line: &str) -> bool {
    render(metrics).iter().any(|found| found == line)
}

#[test]
fn metric_names_depend_on_task_kind() {
    let metrics = Metrics::new();
    let source = metrics.register_task("orders", 0, TaskKind::Source);
    let sink = metrics.register_task("a\"b\\", 3, TaskKind::Sink);
    source.count_read(5, 0);
    source.count_written(3, 300);
    sink.count_read(7, 70);
    sink.count_written(6, 0);
    sink.record_batch_duration(Duration::from_micros(2500));
    let (success, failure) = (true, false);
    source.record_offset_commit(success, Duration::from_millis(12));
    source.record_offset_commit(failure, Duration::from_millis(34));
    for line in [
        r#"kafka_connect_source_task_source_record_poll_total{connector="orders",task="0"} 5"#,
        r#"kafka_connect_source_task_source_record_write_total{connector="orders",task="0"} 3"#,
        r#"kafka_connect_source_task_source_record_write_bytes_total{connector="orders",task="0"} 300"#,
        r#"kafka_connect_source_task_source_record_active_count{connector="orders",task="0"} 5"#,
        r#"kafka_connect_connector_task_offset_commit_success_total{connector="orders",task="0"} 1"#,
        r#"kafka_connect_connector_task_offset_commit_failure_total{connector="orders",task="0"} 1"#,
        r#"kafka_connect_connector_task_offset_commit_last_time_ms{connector="orders",task="0"} 34"#,
        r#"kafka_connect_connector_task_offset_commit_avg_time_ms{connector="orders",task="0"} 12"#,
        r#"kafka_connect_sink_task_put_batch_max_time_ms{connector="a\"b\\",task="3"} 2.5"#,
        r#"kafka_connect_sink_task_sink_record_read_total{connector="a\"b\\",task="3"} 7"#,
        r#"kafka_connect_sink_task_sink_record_read_bytes_total{connector="a\"b\\",task="3"} 70"#,
        r#"kafka_connect_sink_task_sink_record_send_total{connector="a\"b\\",task="3"} 6"#,
    ] {
        assert!(has_line(&metrics, line), "{line} is not in {:#?}", render(&metrics));
    }
    assert!(!render(&metrics).iter().any(|line| line.starts_with("kafka_connect_sink") && line.contains("orders")));
    assert!(!render(&metrics).iter().any(|line| line.starts_with("kafka_connect_source") && line.contains("a\\")));
}

#[test]
fn records_are_active_until_they_are_written_or_committed() {
    let metrics = Metrics::new();
    let source = metrics.register_task("source", 0, TaskKind::Source);
    let sink = metrics.register_task("sink", 0, TaskKind::Sink);
    let has_active_count = |kind: &str, n: u64| {
        let name = format!("kafka_connect_{kind}_task_{kind}_record_active_count");
        has_line(&metrics, &format!(r#"{name}{{connector="{kind}",task="0"}} {n}"#))
    };
    assert!(has_active_count("source", 0) && has_active_count("sink", 0));
    let in_flight = Arc::new(AtomicU64::new(0));
    let counted = in_flight.clone();
    source.set_in_flight_counter(move || counted.load(Relaxed));
    source.count_read(5, 0);
    assert!(has_active_count("source", 5), "records being converted are active");
    source.set_active_records(0);
    in_flight.store(5, Relaxed);
    assert!(has_active_count("source", 5), "unacknowledged records are active");
    source.count_read(2, 0);
    in_flight.store(1, Relaxed);
    assert!(has_active_count("source", 3));
    sink.count_read(500, 0);
    assert!(has_active_count("sink", 500), "uncommitted records are active");
    sink.set_active_records(20);
    sink.count_read(3, 0);
    assert!(has_active_count("sink", 23));
    sink.set_active_records(1000);
    assert!(has_active_count("sink", 1000), "the active count may exceed the records read when offsets have gaps");
    sink.set_state(TaskState::Failed);
    assert!(has_active_count("sink", 0), "a failed task has no active records");
}

#[test]
fn states_are_counted_by_connector() {
    let metrics = Metrics::new();
    let tasks: Vec<_> = (0..3).map(|task| metrics.register_task("c", task, TaskKind::Sink)).collect();
    tasks[0].set_state(TaskState::Running);
    tasks[1].set_state(TaskState::Running);
    tasks[2].set_state(TaskState::Failed);
    let has_count = |state, n| {
        has_line(
            &metrics,
            &format!(r#"kafka_connect_worker_connector_task_count{{connector="c",state="{state}"}} {n}"#),
        )
    };
    assert!(has_count("running", 2) && has_count("failed", 1) && has_count("paused", 0) && has_count("suspended", 0));
    let has_per_state_count = |state, n| {
        has_line(&metrics, &format!(r#"kafka_connect_worker_connector_{state}_task_count{{connector="c"}} {n}"#))
    };
    assert!(
        has_per_state_count("running", 2)
            && has_per_state_count("failed", 1)
            && has_per_state_count("paused", 0)
            && has_per_state_count("total", 3)
    );
    tasks[0].set_state(TaskState::Suspended);
    assert!(
        has_per_state_count("running", 2) && has_count("running", 1),
        "a suspended task counts as running, as in the REST API"
    );
    assert!(has_line(&metrics, r#"kafka_connect_connector_task_status{connector="c",task="2",status="failed"} 1"#));
    assert!(has_line(&metrics, "kafka_connect_worker_task_count 3"));
    for state in TaskState::ALL {
        tasks[0].set_state(state);
        assert_eq!(tasks[0].state(), state);
    }
}

#[test]
fn task_failure_counts_once_and_persists_across_runs() {
    let metrics = Metrics::new();
    let has_total = |name: &str, n: u64| {
        has_line(&metrics, &format!(r#"kafka_connect_task_error_{name}_total{{connector="c",task="0"}} {n}"#))
    };
    for run in 1..=3 {
        let task = metrics.register_task("c", 0, TaskKind::Sink);
        assert!(has_total("record_failures", run - 1), "the new run has not failed yet");
        // The state is set again whenever the worker loses or regains its lease.
        for state in [TaskState::Running, TaskState::Failed, TaskState::Failed] {
            task.set_state(state);
        }
        assert!(
            has_total("record_errors", run) && has_total("record_failures", run) && has_total("records_skipped", 0)
        );
        let last = "kafka_connect_task_error_last_error_timestamp_ms";
        assert!(render(&metrics).iter().any(|line| line.starts_with(last) && !line.ends_with(" 0")));
    }
    metrics.set_failed_unit_counts("c", None);
    let _task = metrics.register_task("c", 0, TaskKind::Sink);
    assert!(has_total("record_failures", 0), "the counters are reset when the connector leaves the worker");
}

/// A Java worker also counts both as failures.
#[test]
fn retries_and_skipped_records_both_count_as_failures() {
    let metrics = Metrics::new();
    let task = metrics.register_task("c", 0, TaskKind::Sink);
    let count = |name: &str| {
        let line = format!(r#"kafka_connect_task_error_{name}_total{{connector="c",task="0"}} "#);
        render(&metrics).iter().find_map(|found| found.strip_prefix(&line)?.parse::<u64>().ok()).unwrap()
    };
    task.count_retry();
    task.count_retry();
    task.count_skipped_record();
    task.count_logged_error();
    task.count_dead_letter();
    task.count_dead_letter();
    task.count_dead_letter_failure();
    let names = [
        "record_failures",
        "record_errors",
        "records_skipped",
        "retries",
        "errors_logged",
        "deadletterqueue_produce_requests",
        "deadletterqueue_produce_failures",
    ];
    assert_eq!(names.map(count), [3, 1, 1, 2, 1, 2, 1]);
    for line in ["total_record_failures{connector=\"c\",task=\"0\"} 3", "total_retries{connector=\"c\",task=\"0\"} 2"] {
        assert!(has_line(&metrics, &format!("kafka_connect_task_error_{line}")), "missing JMX exporter alias {line}");
    }
}

#[test]
fn connector_info_is_exposed_until_connector_is_removed() {
    let metrics = Metrics::new();
    let connector_lines =
        || render(&metrics).into_iter().filter(|line| line.contains("connector=\"c\"")).collect::<Vec<_>>();
    let labels = |status: &str| ConnectorLabels {
        status: status.into(),
        class: "a.Sink".into(),
        kind: "sink".into(),
        version: "1.2".into(),
    };
    metrics.set_connector("c", labels("running"));
    metrics.set_connector("c", labels("failed"));
    let expected = [
        r#"kafka_connect_connector_connector_class{connector="c",connector_class="a.Sink"} 1"#,
        r#"kafka_connect_connector_connector_type{connector="c",connector_type="sink"} 1"#,
        r#"kafka_connect_connector_connector_version{connector="c",connector_version="1.2"} 1"#,
        r#"kafka_connect_connector_status{connector="c",status="failed"} 1"#,
    ];
    assert_eq!(connector_lines(), expected);
    metrics.forget_connector("c");
    assert!(connector_lines().is_empty());
}

#[test]
fn lag_is_the_newest_known_end_minus_the_position() {
    let metrics = Metrics::new();
    let task = metrics.register_task("c", 0, TaskKind::Sink);
    let orders = TopicPartition::new("orders", 0);
    let lag = || {
        let series = r#"kafka_connect_sink_task_records_lag{connector="c",task="0",topic="orders",partition="0"} "#;
        render(&metrics).iter().find_map(|line| line.strip_prefix(series)?.parse::<u64>().ok())
    };
    task.set_position(&orders, 3, None);
    assert_eq!(lag(), None, "an unknown lag is not 0");
    task.set_position(&orders, 3, Some((10, Instant::now())));
    assert_eq!(lag(), Some(7));
    task.refresh_lag(&[(orders.clone(), Some(100))], &[]);
    task.set_position(&orders, 5, Some((10, Instant::now())));
    assert_eq!(lag(), Some(95), "the end offset of a prefetched batch is older");
    task.set_state(TaskState::Failed);
    task.refresh_lag(&[(orders.clone(), Some(100))], &[(orders.clone(), 2)]);
    assert_eq!(lag(), Some(98), "a failed task resumes at its committed offset");
    task.refresh_lag(&[(orders.clone(), None)], &[]);
    assert_eq!(lag(), None, "the brokers did not respond");
    task.set_position(&orders, 6, Some((100, Instant::now())));
    task.forget_position(&orders);
    assert_eq!(lag(), None);
}

#[test]
fn paused_task_reports_no_stall() {
    let metrics = Metrics::new();
    let task = metrics.register_task("c", 0, TaskKind::Sink);
    task.set_stall(Some(("lease", Instant::now())));
    for (state, count) in [(TaskState::Suspended, 1), (TaskState::Paused, 0), (TaskState::Running, 1)] {
        task.set_state(state);
        let stalls = render(&metrics).into_iter().filter(|line| line.contains("task_stall_ms")).count();
        assert_eq!(stalls, count, "{state:?}");
    }
}

#[test]
fn transaction_sizes_appear_after_first_commit() {
    let metrics = Metrics::new();
    let task = metrics.register_task("c", 0, TaskKind::Source);
    let _task_without_transactions = metrics.register_task("c", 1, TaskKind::Source);
    let sizes = || render(&metrics).into_iter().filter(|line| line.contains("transaction")).collect::<Vec<_>>();
    assert!(sizes().is_empty());
    for records in [4, 1, 2, 3] {
        task.record_transaction_size(records);
    }
    let expected = [
        r#"kafka_connect_source_task_transaction_size_avg{connector="c",task="0"} 2.5"#,
        r#"kafka_connect_source_task_transaction_size_max{connector="c",task="0"} 4"#,
        r#"kafka_connect_source_task_transaction_size_min{connector="c",task="0"} 1"#,
    ];
    assert_eq!(sizes(), expected);
}

#[test]
fn dropping_previous_run_keeps_series_of_current_run() {
    let metrics = Metrics::new();
    let first = metrics.register_task("c", 0, TaskKind::Source);
    let second = metrics.register_task("c", 0, TaskKind::Source);
    second.count_read(1, 0);
    let old_run_metrics = first.metrics();
    drop(first);
    old_run_metrics.count_read(100, 0);
    let line = r#"kafka_connect_source_task_source_record_poll_total{connector="c",task="0"} 1"#;
    assert!(has_line(&metrics, line));
    drop(second);
    assert!(!render(&metrics).iter().any(|line| line.contains("connector=\"c\"")));
    assert!(has_line(&metrics, "kafka_connect_worker_task_count 0"));
}

#[test]
fn lease_age_is_absent_until_first_renewal_then_grows() {
    let worker = WorkerMetrics::new();
    let at = |ms| worker.lease_age_ms(worker.created_at + Duration::from_millis(ms));
    assert_eq!(at(5), None);
    // A renewal at 1000 ms. The field holds the time plus one, because 0 means "never".
    worker.lease_renewed_ms.store(1 + 1000, Relaxed);
    assert_eq!((at(1000), at(1750), at(0)), (Some(0), Some(750), Some(0)));
    worker.record_lease_renewal();
    assert!(worker.lease_age_ms(Instant::now()).is_some_and(|ms| ms < 60_000));
    assert!(!render(&Metrics::new()).iter().any(|line| line.contains("lease_age")));
}

#[test]
fn names_are_unique_and_counters_end_in_total() {
    let metrics = Metrics::new();
    let source = metrics.register_task("c", 0, TaskKind::Source);
    let sink = metrics.register_task("d", 0, TaskKind::Sink);
    source.record_transaction_size(1);
    source.set_transformations(vec!["a".into()]);
    sink.set_position(&TopicPartition::new("t", 0), 1, Some((1, Instant::now())));
    source.record_offset_commit(true, Duration::ZERO);
    for task in [&source, &sink] {
        task.record_batch_duration(Duration::ZERO);
    }
    metrics.set_connector("c", ConnectorLabels::default());
    metrics.worker().record_lease_renewal();
    let families = metrics.registry().gather();
    let task_series_count = TASK_SERIES.len() + COMPUTED_SERIES.len() + TASK_COUNTS.len();
    // The others are two for task states, one for the lag in records, two for steps and three histograms.
    assert_eq!(families.len(), WORKER_SERIES.len() + task_series_count + CONNECTOR_SERIES.len() + 8);
    for family in families {
        assert_eq!(
            family.name().ends_with("_total"),
            family.get_field_type() == MetricType::COUNTER,
            "{}",
            family.name()
        );
        assert!(family.help().ends_with('.'), "{}", family.name());
    }
}

#[test]
fn automatic_restarts_are_counted_until_connector_is_removed() {
    let metrics = Metrics::new();
    let restart_lines = || {
        render(&metrics)
            .into_iter()
            .filter(|line| line.contains("_restart_w") || line.contains("automatic") || line.contains("breaker"))
            .collect::<Vec<_>>()
    };
    metrics.set_failed_unit_counts("c", Some(FailedUnitCounts::default()));
    assert!(restart_lines().is_empty(), "nothing has failed");
    metrics.set_failed_unit_counts("c", Some(FailedUnitCounts { waiting: 2, open: 1 }));
    metrics.count_automatic_restart("c", "poll");
    metrics.count_automatic_restart("c", "poll");
    metrics.count_automatic_restart("c", "start");
    let expected = [
        r#"kafka_connect_worker_connector_automatic_restart_total{connector="c",phase="poll"} 2"#,
        r#"kafka_connect_worker_connector_automatic_restart_total{connector="c",phase="start"} 1"#,
        r#"kafka_connect_worker_connector_restart_breaker_open_count{connector="c"} 1"#,
        r#"kafka_connect_worker_connector_restart_waiting_count{connector="c"} 2"#,
    ];
    assert_eq!(restart_lines(), expected);
    metrics.set_failed_unit_counts("c", Some(FailedUnitCounts::default()));
    assert!(has_line(&metrics, r#"kafka_connect_worker_connector_restart_waiting_count{connector="c"} 0"#));
    metrics.set_failed_unit_counts("c", None);
    assert!(restart_lines().is_empty());
}
