//! Tests how an upsert sink treats the existing columns of its table.

use connect_api::health::Severity;

use super::*;

async fn upsert_sink(product: Product, setting: (&str, &str)) -> Replica {
    let settings = [("insert.mode", "upsert"), ("pk.mode", "record_key"), ("auto.evolve", "true"), setting];
    let replica = Replica::with(product, settings).await;

    replica.run("CREATE TABLE t (id int PRIMARY KEY, price numeric(5,1), zip int)").await;
    replica
}

/// Returns the messages of the conditions, none of which may change the health.
fn notes(replica: &Replica) -> String {
    let conditions = replica.context.health().report().conditions;
    assert!(conditions.iter().all(|(condition, _)| condition.severity == Severity::Info));

    conditions.into_iter().map(|(condition, _)| condition.message).collect()
}

#[tokio::test]
async fn columns_may_round_on_purpose() {
    let mut replica = upsert_sink(Product::Postgres, ("auto.evolve.existing.columns", "false")).await;

    replica.put(&[unwrapped(1, &[price(1999), text("region", "eu")])]).await;

    replica.assert_rows("price, region", &["20.0|eu"]).await;
    assert!(replica.tables().marks().is_empty());
    assert_eq!(notes(&replica), "");
}

async fn check_blocked_alteration(product: Product, cell: Cell, expected: &str) -> Replica {
    let mut replica = upsert_sink(product, ("max.retries", "0")).await;
    let column = cell.0;
    let records = [unwrapped(1, &[cell])];

    replica.run("BEGIN").await;
    replica.run("SELECT * FROM t").await;

    let error = replica.task.put(&records).await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("to run ALTER TABLE"), "{error}");

    replica.run("COMMIT").await;
    replica.put(&records).await;

    replica.assert_rows(column, &[expected]).await;
    replica
}

#[tokio::test]
async fn alteration_gives_way_to_a_long_query_without_using_up_retries() {
    let (widened, ..) = tokio::join!(
        Box::pin(check_blocked_alteration(Product::Postgres, price(1999), "19.99")),
        Box::pin(check_blocked_alteration(Product::MySql, price(1999), "19.99")),
    );

    assert!(notes(&widened).contains("column price from numeric(5,1) to numeric(20,2)"));
}

#[tokio::test]
async fn column_that_drops_leading_zeros_is_named() {
    for product in [Product::Postgres, Product::MySql, Product::Sqlite] {
        let mut replica = upsert_sink(product, ("max.retries", "0")).await;

        replica.put(&[unwrapped(1, &[text("zip", "10001"), text("price", "0.50")])]).await;
        assert_eq!(notes(&replica), "", "{product:?}");

        replica.put(&[unwrapped(1, &[text("zip", "00501")])]).await;

        replica.assert_rows("zip", &["501"]).await;
        assert!(notes(&replica).contains("column zip of table"), "{product:?}");
    }
}
