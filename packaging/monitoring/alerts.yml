# Prometheus alert rules for connect-node. List this file under `rule_files`.
# docs/guides/troubleshoot.md has a remedy for each alert.
groups:
  - name: connect-node
    rules:
      - alert: ConnectWorkerDown
        # Change the job if your scrape configuration names it differently.
        expr: up{job="connect-node"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Worker {{ $labels.instance }} does not respond."
      - alert: ConnectKafkaUnreachable
        # The lease has expired, or the worker never had one. This also covers workers without tasks.
        # The second line matches a worker that has a `suspended` series, with any value, but no lease age.
        expr: >-
          kafka_connect_worker_lease_age_ms > 10000
          or (kafka_connect_worker_suspended unless kafka_connect_worker_lease_age_ms)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Worker {{ $labels.instance }} cannot reach Kafka in time, and may have suspended its tasks."
      - alert: ConnectTaskFailed
        expr: kafka_connect_connector_task_status{status="failed"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Task {{ $labels.task }} of {{ $labels.connector }} has failed."
      - alert: ConnectConnectorFailed
        expr: kafka_connect_connector_status{status="failed"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Connector {{ $labels.connector }} has failed."
      - alert: ConnectRestartLimitReached
        expr: kafka_connect_worker_connector_restart_breaker_open_count > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.connector }} has failed too often and is no longer restarted."
      - alert: ConnectSinkBehind
        # Covers slow, stalled and failed sinks. A paused sink is expected to fall behind.
        # The lag is unknown for a moment after a restart, so the previous minute fills the gap.
        expr: >-
          max by (job, namespace, connector) (
            last_over_time(kafka_connect_sink_task_lag_seconds[1m])
            unless ignoring (status) kafka_connect_connector_task_status{status="paused"}
          ) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.connector }} is {{ $value | humanizeDuration }} behind."
      - alert: ConnectCopyBehind
        expr: max by (job, namespace, connector) (kafka_connect_copy_age_seconds unless kafka_connect_copy_caught_up == 1) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The copy that {{ $labels.connector }} writes is {{ $value | humanizeDuration }} behind its source."
      - alert: ConnectTaskStalled
        expr: kafka_connect_connector_task_stall_ms > 300000
        labels: {severity: warning}
        annotations:
          summary: "Task {{ $labels.task }} of {{ $labels.connector }} makes no progress ({{ $labels.cause }})."
      - alert: ConnectStartFailed
        expr: >-
          increase(kafka_connect_worker_task_startup_failure_total[10m])
          + increase(kafka_connect_worker_connector_startup_failure_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A connector or task failed to start on worker {{ $labels.instance }}."
      - alert: ConnectTaskFailsRepeatedly
        # Errors minus skipped records is the number of task failures.
        expr: >-
          increase(kafka_connect_task_error_record_errors_total[1h]) -
          increase(kafka_connect_task_error_records_skipped_total[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Task {{ $labels.task }} of {{ $labels.connector }} has failed several times in the last hour."
      - alert: ConnectRecordsSkipped
        expr: increase(kafka_connect_task_error_records_skipped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Task {{ $labels.task }} of {{ $labels.connector }} skips records after errors."
      - alert: ConnectDeadLettersWaiting
        expr: max by (job, namespace, connector) (kafka_connect_connector_unreplayed_dead_letters) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.connector }} has {{ $value }} dead letters that have not been replayed."
      - alert: ConnectZombieThreads
        expr: kafka_connect_worker_zombie_thread_count > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Worker {{ $labels.instance }} has {{ $value }} threads that are stuck in a plugin."
      - alert: ConnectOpenFilesHigh
        # The second line excludes other programs, which use the same metric names.
        expr: >-
          process_open_fds / process_max_fds > 0.9
          and kafka_connect_worker_suspended
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Worker {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open file limit."
      - alert: ConnectConnectorAtRisk
        expr: max by (job, namespace, connector) (kafka_connect_connector_warning_conditions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.connector }} warns that data will be lost or stop flowing."
      - alert: ConnectSlotRetainsWal
        expr: kafka_connect_postgres_slot_bytes > 10e9
        labels: {severity: warning}
        annotations:
          summary: "Slot {{ $labels.slot }} of {{ $labels.connector }} retains {{ $value | humanize }}B of WAL."
