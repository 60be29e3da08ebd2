//! Tests that no validation error contains a value from a config provider, even one that does not look like a secret.

use serde_json::{Value, json};

use super::ENV_PROVIDER;
use crate::support::process::Worker;
use crate::support::unique;

/// A setting, the variable that it references, the variable's invalid value, and the part that an error would quote.
const CASES: [(&str, &str, &str, &str); 10] = [
    ("tasks.max", "WORD", "marzipan", "marzipan"),
    ("tasks.max", "NUMBER", "-004711", "4711"),
    ("tasks.max", "SHORT", "zq", "zq"),
    ("errors.tolerance", "CASE", "Nougat", "ougat"),
    ("value.converter", "CLASS", "com.example.Praline", "Praline"),
    ("topics", "LIST", "orders,truffle/1", "truffle"),
    ("transforms", "ALIASES", "toffee,toffee", "toffee"),
    ("predicates", "ALIAS", "licorice", "licorice"),
    ("consumer.override.fetch.min.bytes", "CLIENT", "caramel", "caramel"),
    ("consumer.override.bootstrap.servers", "ADDRESS", "fudge.invalid:9092", "fudge"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_the_setting_but_not_its_value() {
    let settings = [("config.providers", "env"), ("config.providers.env.class", ENV_PROVIDER)];
    let mut worker = Worker::new(&format!("memory:{}", unique("validation")), &settings);
    worker.environment.extend(CASES.map(|(_, variable, value, _)| (variable, value.to_owned())));
    worker.start();
    worker.ready().await;

    for (setting, variable, _, quoted) in CASES {
        let mut config = json!({"name": "copy", "connector.class": "FileStreamSink", "topics": "t", "file": "/f"});
        config[setting] = json!(format!("${{env:{variable}}}"));

        for path in ["/connectors/copy/config", "/connectors/copy/config?dryRun=true"] {
            let rejected = worker.call("PUT", path, Some(&config)).await.unwrap();
            let message = rejected.body.json()["message"].to_string();

            assert_eq!(rejected.status, 400, "{setting}: {message}");
            assert!(message.contains(setting) && !message.contains(quoted), "{setting}: {message}");
        }

        let path = "/connector-plugins/FileStreamSink/config/validate";
        let validated = worker.call("PUT", path, Some(&config)).await.unwrap().body.json().clone();
        let errors: Vec<&Value> =
            validated["configs"].as_array().unwrap().iter().map(|it| &it["value"]["errors"]).collect();

        assert!(!json!(errors).to_string().contains(quoted), "{setting}: {errors:?}");
    }
}
