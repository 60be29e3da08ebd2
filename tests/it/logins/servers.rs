//! Starts a broker that accepts OAuth, Amazon MSK and Kerberos logins, together with its token issuer and KDC.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;

use super::issuer::Issuer;
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::kafka_lib;
use crate::support::kdc::{Kdc, REALM};

pub const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
pub const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
pub const AWS_SECRET_KEY: &str = "aws-secret-key-91c4";
/// The Kerberos principals of the worker, of a connector with a keytab and of a connector with a ticket cache.
pub const PRINCIPALS: [&str; 3] = ["worker", "source", "sink"];
const BROKER_PRINCIPAL: &str = "kafka/127.0.0.1";

pub struct Servers {
    /// Has the listeners OAUTH, MSK and KERBEROS, and makes clients reauthenticate at least every ten seconds.
    pub broker: Broker,
    pub issuer: Arc<Issuer>,
    pub kdc: Kdc,
    /// Holds the classes of `Handlers.java`.
    pub directory: TempDir,
}

impl Servers {
    pub async fn start() -> Servers {
        let (issuer, directory) = (Issuer::start(), tempfile::tempdir().unwrap());
        let kdc = Kdc::start(&[&PRINCIPALS[..], &[BROKER_PRINCIPAL]].concat());
        let dir = directory.path().display().to_string();
        let jars = format!("{}/*", kafka_lib::jars().unwrap().display());
        compile_handlers(&jars, &dir);
        fs::write(format!("{dir}/keys.json"), issuer.key_set()).unwrap();
        let (oauth, msk) = ("listener.name.oauth.oauthbearer.sasl", "listener.name.msk.oauthbearer.sasl");
        let properties = format!(
            "connections.max.reauth.ms=10000\n\
             num.network.threads=1\n\
             sasl.enabled.mechanisms=OAUTHBEARER\n\
             sasl.oauthbearer.jwks.endpoint.url=file:{dir}/keys.json\n\
             sasl.oauthbearer.expected.audience=kafka\n\
             sasl.oauthbearer.expected.issuer=issuer\n\
             sasl.oauthbearer.clock.skew.seconds=0\n\
             {oauth}.jaas.config={OAUTH_MODULE} required;\n\
             {oauth}.server.callback.handler.class=Handlers$OAuthValidator\n\
             {msk}.jaas.config={OAUTH_MODULE} required unsecuredLoginStringClaim_sub=broker \
               secretKey=\"{AWS_SECRET_KEY}\" journal=\"{dir}/msk-tokens\";\n\
             {msk}.server.callback.handler.class=Handlers$MskValidator\n\
             sasl.kerberos.service.name=kafka\n\
             listener.name.kerberos.sasl.enabled.mechanisms=GSSAPI\n\
             listener.name.kerberos.gssapi.sasl.jaas.config={KERBEROS_MODULE} required useKeyTab=true storeKey=true \
               isInitiator=false keyTab=\"{}\" principal=\"{BROKER_PRINCIPAL}@{REALM}\";",
            kdc.keytab(BROKER_PRINCIPAL)
        );
        let options = BrokerOptions {
            listeners: ["OAUTH", "MSK", "KERBEROS"].map(|name| (name, "SASL_PLAINTEXT")).to_vec(),
            properties: vec![properties],
            jvm_options: vec![
                format!("-Djava.security.krb5.conf={}", kdc.config()),
                format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:{dir}/keys.json"),
                format!("--class-path={jars}:{dir}"),
            ],
            ..BrokerOptions::default()
        };
        Servers { broker: Broker::start_with(options).await, issuer, kdc, directory }
    }

    /// Returns the MSK tokens that the broker has accepted.
    pub fn msk_tokens(&self) -> BTreeSet<String> {
        let journal = fs::read_to_string(self.directory.path().join("msk-tokens")).unwrap_or_default();
        journal.lines().map(str::to_owned).collect()
    }
}

fn compile_handlers(class_path: &str, directory: &str) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/logins/Handlers.java");
    let quick_start = ["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none"];
    let output = Command::new("javac").args(quick_start).args(["-cp", class_path, "-d", directory, source]).output();
    let output = output.expect("cannot run javac; install a JDK");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
