//! Tests for bcrypt hashes, the limit on guesses, and the settings with which browsers obtain a token.

use futures_util::future::join_all;

use super::*;

/// The line of `htpasswd -nbB ops ops-password`.
const OPS_LINE: &str = "ops:$2y$05$JDgnYYqmtc3zH7AQvd1o/OX1esEFFTJTqYUJPJvKcMZzAgW4mzFeq";

/// Sends a write with basic credentials through a proxy for `client`. It gets a 404 if they are valid.
async fn pause(fixture: &Fixture, client: &str, credentials: &str) -> Reply {
    let headers = [
        ("Authorization".to_owned(), format!("Basic {}", STANDARD.encode(credentials))),
        ("X-Forwarded-For".to_owned(), client.to_owned()),
    ];
    call(fixture.worker.url(), "PUT", "/connectors/shop-a/pause", &headers, None).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn users_file_accepts_the_lines_of_htpasswd() {
    let fixture = Fixture::start(&[]).await;
    fs::write(fixture.path("users"), format!("{OPS_LINE}\nann:$apr1$salt$canary\n")).unwrap();
    let is_rejected = async || fixture.worker.log().contains("line 2: an MD5 hash is not supported");
    fixture.worker.eventually("the file is rejected", is_rejected).await;
    assert_eq!(pause(&fixture, "192.0.2.1", "ann:$apr1$salt$canary").await.status, 401);

    fs::write(fixture.path("users"), format!("{OPS_LINE}\n")).unwrap();
    let is_reloaded = async || fixture.is_audited(&["reloaded the users file"]);
    fixture.worker.eventually("the file is reloaded", is_reloaded).await;

    for (credentials, status) in [("ops:ops-password", 404), ("ops:other", 401), (OPS_LINE, 401), ("eve:a", 401)] {
        assert_eq!(pause(&fixture, "192.0.2.1", credentials).await.status, status, "{credentials}");
    }
    let log = fixture.worker.log();
    assert!(!log.contains("canary"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn guesses_are_limited_without_locking_out_the_user() {
    let fixture = Fixture::start(&[]).await;
    assert_eq!(pause(&fixture, "192.0.2.1", "ci:ci-password").await.status, 404);

    let guesses: Vec<String> = (0..100).map(|number| format!("ops:guess-{number}")).collect();
    let replies = join_all(guesses.iter().map(|guess| pause(&fixture, "192.0.2.1", guess))).await;
    let count = |status| replies.iter().filter(|reply| reply.status == status).count();
    assert!(count(401) >= 20 && count(429) >= 50 && count(401) + count(429) == 100, "{replies:?}");
    assert!(replies.iter().any(|reply| text(reply).contains("were not checked")));

    let log = fixture.worker.log();
    let refusals = log.lines().filter(|line| line.contains(" audit: ") && line.contains("status=429"));
    assert_eq!(refusals.count(), 1, "{log}");

    for (client, user) in [("192.0.2.1", "ci"), ("192.0.2.2", "ops"), ("192.0.2.1", "ops")] {
        assert_eq!(pause(&fixture, client, &format!("{user}:{user}-password")).await.status, 404, "{user} at {client}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn browsers_learn_how_to_request_a_token() {
    let issuer = start_issuer(Value::Null);
    let fixture = Fixture::start(&[
        ("access.oidc.issuer", &issuer),
        ("access.oidc.audience", "page"),
        ("access.oidc.client.id", "page"),
        ("access.oidc.client.scopes", "groups offline_access"),
        ("access.oidc.client.parameters", "prompt=consent"),
        ("access.oidc.client.token", "id"),
    ])
    .await;

    let expected = json!({
        "issuer": issuer, "audiences": ["page"], "client_id": "page", "scopes": ["groups", "offline_access"],
        "parameters": {"prompt": "consent"}, "uses_id_token": true,
    });
    assert_eq!(fixture.worker.get("/whoami").await.body.json()["oidc"], expected);
}
