//! Tests roles, cancellation and the rate limit, through both workers of a cluster.

use super::{Database, delete_connectors, run, verify};
use crate::support::broker::Broker;
use crate::support::node::{Setup, until};
use crate::support::postgres::postgres;

const USERS: &str = "root=a\noperator=a\noutsider=a\n";
const ROLES: &str =
    "root=admin+records\noperator=operate shop-source, edit+records shop-sink\noutsider=edit shop-sink\n";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs in .ci/full"]
async fn any_worker_checks_the_roles_on_both_connectors() {
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::start().await;
    let mut setup = Setup::on(broker.bootstrap()).with("exactly.once.source.support", "enabled");
    for (setting, content) in [("access.users.file", USERS), ("access.file", ROLES)] {
        let file = directory.path().join(setting);
        std::fs::write(&file, content).unwrap();
        setup = setup.with(setting, file.display());
    }

    let nodes = [setup.launch(), setup.launch()];
    let url = |user: &str, node: usize| nodes[node].url.replace("://", &format!("://{user}:a@"));
    let root = &url("root", 0);
    until("both workers have joined", async || run(root, &["status"]).await.shows(0, &["2 of 2"])).await;

    let source = Database::create(
        postgres(),
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 500)",
    );
    let target = Database::create(postgres(), "SELECT");
    source.replicate(root, &target.url(), &[]).await;
    until("the copy is equal", async || verify(root, &[]).await.shows(0, &[])).await;
    target.run("DELETE FROM t WHERE id = 77");

    for node in 0..2 {
        let denied = verify(&url("outsider", node), &[]).await.expect(1, &["needs the role operate"]);
        assert!(!denied.stderr.contains("shop-source"));

        let counted =
            verify(&url("operator", node), &["--repair"]).await.expect(1, &["differs", "needs the role edit"]);
        assert!(!counted.stdout.contains("id=77"));
        verify(&url("root", node), &[]).await.expect(3, &["missing: id=77"]);
    }
    verify(&url("root", 1), &["--repair"]).await.expect(0, &[]);

    run(root, &["set", "shop-sink", "rate.limit.records.per.second=1", "--yes"]).await.expect(0, &[]);
    let start_or_cancel = async |node| {
        let finished = verify(&url("root", node), &[]).await;
        verify(&url("root", node), &["--cancel"]).await.expect(0, &["cancelled"]);
        finished.expect(1, &[]).stderr
    };
    let (one, other) = tokio::join!(start_or_cancel(0), start_or_cancel(1));
    let messages = one + &other;
    assert!(messages.contains("already being verified") && messages.contains("was cancelled"), "{messages}");

    delete_connectors(root).await;
}
