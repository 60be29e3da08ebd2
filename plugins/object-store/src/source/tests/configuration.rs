//! Validates settings and offsets.

use super::offsets::Version;
use super::*;

#[test]
fn errors_are_attributed_to_their_settings() {
    let cases: [(Settings, &str); 9] = [
        (&[("store.url", "ftp://localhost/a")], "store.url"),
        (&[("topic", "${table}")], "topic"),
        (&[("file.content", "records")], "file.content"),
        (&[("file.content", "aiven")], "format"),
        (&[("file.path.regex", "*.csv")], "file.path.regex"),
        (&[("file.name.regex", "(?<topic>.*)")], "file.name.regex"),
        (&[("csv.delimiter", "ab")], "csv.delimiter"),
        (&[("csv.charset", "klingon")], "csv.charset"),
        (&[("csv.header.row", "-1")], "csv.header.row"),
    ];
    let fixture = Fixture::new();
    let invalid = |settings| -> Vec<String> {
        let values = ObjectStoreSourceConnector::default().validate(&fixture.props(settings));
        values.into_iter().filter(|value| !value.errors.is_empty()).map(|value| value.name).collect()
    };
    assert!(invalid(&[]).is_empty());
    for (settings, name) in cases {
        assert_eq!(invalid(settings), [name]);
    }
}

#[tokio::test]
async fn altered_offsets_are_validated() {
    let is_accepted = async |partition: FieldMap, offset: Option<FieldMap>| {
        let changes = [(Some(Arc::new(partition)), offset.map(Arc::new))];
        ObjectStoreSourceConnector::default().alter_offsets(&Props::new(), &changes).await.is_ok()
    };
    let (file, row) = (|path: &str| FieldMap::new().with("file", path), |row: i64| FieldMap::new().with("row", row));
    assert!(is_accepted(file("a.csv"), Some(row(3))).await);
    assert!(is_accepted(file("a.csv"), Some(FieldMap::new().with("done", true))).await);
    assert!(is_accepted(FieldMap::new(), None).await);
    for partition in [file("/data/a.csv"), file("a.csv").with("other", 1), FieldMap::new()] {
        assert!(!is_accepted(partition, Some(row(3))).await);
    }
    for offset in [row(-1), FieldMap::new().with("position", 1), row(1).with("done", "yes"), row(1).with("size", 1)] {
        assert!(!is_accepted(file("a.csv"), Some(offset)).await);
    }
}

#[test]
fn a_time_in_whole_seconds_matches_its_precise_form() {
    let matches = |a, b| Version { size: 1, modified: a }.matches(Version { size: 1, modified: b });
    assert!(matches(5_250, 5_000) && matches(5_250, 5_250));
    assert!(!matches(5_250, 5_251) && !matches(5_000, 6_000));
}
