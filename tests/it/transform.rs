//! Tests for the `connect-node transform` command, which applies transformations to records without a worker.

use std::io::Write;
use std::process::{Command, Output, Stdio};

/// The example from docs/plugins/transformations.md.
const SETTINGS: &str = r#"{
  "transforms": "day,mask",
  "transforms.day.type": "org.apache.kafka.connect.transforms.TimestampRouter",
  "transforms.mask.type": "org.apache.kafka.connect.transforms.MaskField$Value",
  "transforms.mask.fields": "card"
}"#;

fn run_transform(records: &str) -> Output {
    run_transform_with(SETTINGS, records)
}

fn run_transform_with(config: &str, records: &str) -> Output {
    let settings = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(settings.path(), config).unwrap();
    let mut program = Command::new(env!("CARGO_BIN_EXE_connect-node"))
        .args(["transform", "--config"])
        .arg(settings.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    program.stdin.take().unwrap().write_all(records.as_bytes()).unwrap();
    program.wait_with_output().unwrap()
}

#[test]
fn records_are_transformed_without_a_worker() {
    let record = r#"{"topic": "orders", "value": {"id": 7, "card": "1234"}, "timestamp": 1483425001864}"#;
    let output = run_transform(record);
    let expected = concat!(
        r#"{"topic":"orders-20170103","key":null,"value":{"id":7,"card":""},"#,
        r#""headers":[],"timestamp":1483425001864,"partition":null}"#,
        "\n"
    );
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    assert!(output.status.success(), "{output:?}");

    let output = run_transform(&format!("{{\"topic\": \"orders\"}}\n{record}\n"));
    let lines = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(lines.starts_with("{\"error\":") && lines.ends_with(expected), "{lines}");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

#[test]
fn json_with_a_leading_comment_is_rejected() {
    for comment in ["// masks cards\n", "# masks cards\n", "/* masks cards */ ", "/*\n masks cards\n*/\n"] {
        let output = run_transform_with(&format!("{comment}{SETTINGS}"), "");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("JSON has no comments"), "{output:?}");
    }
}

#[test]
fn misspelled_settings_produce_warnings() {
    let config = "transforms=drop\ntransforms.drop.type=org.apache.kafka.connect.transforms.ReplaceField$Value\n\
                  transforms.drop.excludes=card\ntransforms.drop.negat=true\n";
    let output = run_transform_with(config, "");
    let warnings = String::from_utf8_lossy(&output.stderr);
    for name in ["transforms.drop.excludes", "transforms.drop.negate"] {
        assert!(warnings.contains(name), "{output:?}");
    }
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn deeply_nested_record_error_names_the_limit() {
    let output = run_transform(&format!(r#"{{"topic":"t","value":{}{}}}"#, "[".repeat(5000), "]".repeat(5000)));
    assert!(String::from_utf8_lossy(&output.stdout).contains("deeper than 1000 levels"), "{output:?}");
}

#[test]
fn expressions_give_the_result_in_the_manual() {
    let page = crate::support::docs::read_page("docs/plugins/expressions.md");
    let mut examples = page.split("```json\n").skip(1).filter_map(|block| block.split("```").next());
    let config = examples.next().unwrap();
    let (input, expected) = examples.next().unwrap().split_once('\n').unwrap();

    let output = run_transform_with(config, input);
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
}
