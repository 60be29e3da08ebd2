//! Tests for the metrics that alerts use to detect failed connectors and tasks.

use super::*;
use crate::actors::messages::{Child, ChildEnded};

impl Fixture {
    fn exports_metric(&self, line: &str) -> bool {
        self.metrics.render().unwrap().lines().any(|found| found == line)
    }
}

fn is_failed(herder: &Herder, unit: &str) -> bool {
    herder.units.running.get(&wanted::parse_unit_name(unit)).is_some_and(|running| running.state.0 == UnitState::Failed)
}

#[test]
fn unit_that_cannot_be_created_is_failed_in_metrics() {
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.wait_running(CONNECTOR).await;
        fixture.wait_running(TASK).await;
        let class = "org.apache.kafka.connect.file.FileStreamSourceConnector";
        let class = format!(r#"kafka_connect_connector_connector_class{{connector="a",connector_class="{class}"}} 1"#);
        assert!(
            fixture.exports_metric(r#"kafka_connect_connector_status{connector="a",status="running"} 1"#)
                && fixture.exports_metric(&class)
        );
        // The last setting makes the connector fail, because exactly-once is disabled on this worker. The REST API
        // would reject it, so write it to the config topic directly.
        let settings = [
            ("name", "a"),
            ("connector.class", "FileStreamSource"),
            ("topic", "t"),
            ("file", "/nothing/to/read/for/a/test"),
            ("exactly.once.support", "required"),
        ];
        let config = settings.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect();
        fixture.append(ConfigRecord::Connector("a".into(), Some(config))).await;
        fixture.wait_until("the connector is failed", |herder| is_failed(herder, CONNECTOR)).await;
        assert!(fixture.exports_metric(r#"kafka_connect_connector_status{connector="a",status="failed"} 1"#));
        // Ignore the result, because the restart request may itself report the task's failure.
        _ = fixture.service.restart_task("a".into(), 0).await;
        fixture.wait_until("the task is failed", |herder| is_failed(herder, TASK)).await;
        assert!(fixture.exports_metric(r#"kafka_connect_worker_connector_failed_task_count{connector="a"} 1"#));
    });
}

#[test]
fn task_whose_actor_crashed_is_failed_in_the_metrics_until_it_is_removed() {
    const FAILED: &str = r#"kafka_connect_worker_connector_failed_task_count{connector="a"} 1"#;
    with_worker(async |fixture| {
        fixture.wait_joined().await;
        fixture.create("a").await;
        fixture.wait_running(TASK).await;
        let panic = panics::catch::<()>(|| panic!("a crash on purpose")).err();
        fixture.worker.do_send(ChildEnded { child: Child::Unit(fixture.current_run(TASK).await), panic });
        fixture.wait_until("the task is failed", |herder| is_failed(herder, TASK)).await;
        assert!(fixture.exports_metric(FAILED));
        fixture.append(ConfigRecord::Connector("a".into(), None)).await;
        eventually("the metric is removed", async || !fixture.exports_metric(FAILED)).await;
    });
}
