//! Tests for the requests that Kafka's and Strimzi's handlers send.

use crate::testing::{KAFKA, STRIMZI, Setup, serve};

/// A response with an unsigned token for `me`, which expires in the year 2100.
const RESPONSE: &str = r#"{"access_token":"e30.eyJzdWIiOiJtZSIsImV4cCI6NDEwMjQ0NDgwMH0.c2ln"}"#;

#[test]
fn client_credentials_are_sent_with_basic_authentication() {
    let (url, requests) = serve(&[RESPONSE, RESPONSE]);
    let kafka = Setup::new(KAFKA).settings(&[("sasl.oauthbearer.token.endpoint.url", &url)]);
    let kafka = kafka.jaas(&[("clientId", "a"), ("clientSecret", "b"), ("scope", "s")]);
    let strimzi = Setup::new(STRIMZI).variables(&[("OAUTH_CLIENT_SECRET", "b")]);
    let strimzi = strimzi.jaas(&[("oauth.token.endpoint.uri", &url), ("oauth.client.id", "a"), ("oauth.scope", "s")]);
    for setup in [kafka, strimzi] {
        let token = setup.fetch().unwrap();
        assert_eq!((token.principal.as_str(), token.expires_at_ms), ("me", 4_102_444_800_000));
        let request = requests.recv().unwrap();
        assert!(["Basic YTpi", "grant_type=client_credentials", "scope=s"].iter().all(|part| request.contains(part)));
    }
}
