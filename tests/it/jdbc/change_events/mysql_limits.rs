//! Tests that the types of a copy stay within MySQL's limits for a row and for a key.

use super::*;

/// Returns columns of `varchar(length)` with full values, named `c0`, `c1` and so on.
fn varchars(count: usize, length: usize) -> Vec<Cell> {
    let schema = SchemaBuilder::new(SchemaType::String)
        .optional()
        .parameter("__debezium.source.column.type", "VARCHAR")
        .parameter("__debezium.source.column.length", length.to_string())
        .build();
    let value = Value::from("😀".repeat(length));

    (0..count).map(|index| (&*format!("c{index}").leak(), schema.clone(), value.clone())).collect()
}

#[tokio::test]
async fn strings_become_texts_only_in_a_table_that_is_too_wide() {
    for (count, length, expected) in
        [(40, 50, "varchar(50)"), (45, 50, "longtext"), (64, 255, "varchar(255)"), (70, 255, "longtext")]
    {
        let mut replica = Replica::new(Product::MySql).await;

        replica.put(&[event("c", 1, &varchars(count, length))]).await;

        replica.assert_rows("char_length(c39)", &[&length.to_string()]).await;
        assert_eq!(replica.column_type("c39").await, expected);
    }
}

#[tokio::test]
async fn full_table_makes_space_for_new_columns() {
    for (count, length) in [(40, 50), (64, 255)] {
        let mut replica = Replica::new(Product::MySql).await;
        replica.put(&[event("c", 1, &varchars(count, length))]).await;

        replica.put(&[event("c", 2, &varchars(count + 12, length))]).await;

        let columns = format!("id, c0 = c{}, c0 = c{}", count - 1, count + 11);
        replica.assert_rows(&columns, &["1|1", "2|1|1"]).await;
    }
}

#[tokio::test]
async fn table_that_cannot_fit_is_not_offered_the_failed_statement() {
    let mut replica = Replica::new(Product::MySql).await;

    replica.put(&[event("c", 1, &varchars(500, 50))]).await;

    let status = replica.tables().status("t").unwrap();
    assert!(status.problem.unwrap().contains("column.exclude.list"));
    assert_eq!(status.statement, None);
}

#[tokio::test]
async fn texts_share_the_bytes_that_the_other_key_columns_leave() {
    let mut replica = Replica::new(Product::MySql).await;

    for (url, referrer) in [(1, 1), (370, 1), (1, 370)] {
        let texts = [text("url", &"😀".repeat(url)), text("referrer", &"😀".repeat(referrer))];
        let key = [&[int("site", 1), micros("seen", 1)][..], &varchars(1, 2), &texts].concat();

        replica.put(&[event_of("t", "c", &key, &[])]).await;
    }

    replica.assert_rows("char_length(url), char_length(referrer)", &["1|1", "1|370", "370|1"]).await;
}
