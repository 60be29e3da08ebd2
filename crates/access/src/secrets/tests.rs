use super::*;

fn config(settings: &[(&str, &str)]) -> BTreeMap<String, String> {
    settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

#[test]
fn names_decide_which_values_are_secret() {
    let is_secret = |name: &str| SecretRules::default().mask_value(name, "x") == HIDDEN;
    let secret = "connection.password database.sslpassword producer.override.sasl.jaas.config aws.secret.access.key \
         value.converter.basic.auth.user.info snowflake.private.key azblob.account.key splunk.hec.token api.key apiKey \
         gcs.credentials.json camel.kamelet.s3.secretKey DB_PASS ssl.keystore.key transforms.a.api_token keyfile \
         vault.secret.id secret_id http.cookie iceberg.catalog.credential";
    for name in secret.split(' ') {
        assert!(is_secret(name), "{name}");
    }
    let public = "name key.converter key.converter.schemas.enable pk.fields message.key.columns aws.access.key.id \
         basic.auth.credentials.source sasl.oauthbearer.token.endpoint.url ssl.keystore.location tokenizer passthrough \
         transforms.dropPassword.exclude transforms.token.replacement connection.user aws.credentials.provider.class";
    for name in public.split(' ') {
        assert!(!is_secret(name), "{name}");
    }
}

#[test]
fn declared_passwords_are_secret_whatever_their_name() {
    let rules = SecretRules::new(["query.masked".to_owned()].into());
    let masked = rules.mask_config(&config(&[("query.masked", "true"), ("use.token", "true"), ("password", "")]));
    assert_eq!(masked, config(&[("query.masked", HIDDEN), ("use.token", "true"), ("password", "")]));
}

#[test]
fn only_the_built_in_iceberg_sink_has_its_own_rules() {
    for (name, value, built_in, apache) in [
        ("header.X-Gateway", "abc", HIDDEN, "abc"),
        ("header.x-iceberg-access-delegation", "abc", "abc", "abc"),
        ("credential", "id:${env:P}", "id:${env:P}", "[hidden]${env:P}"),
        ("credential", "id:abc${env:P}", "[hidden]${env:P}", "[hidden]${env:P}"),
        ("credential", "abc:", HIDDEN, HIDDEN),
    ] {
        for (class, expected) in [
            ("connect.node.IcebergCopySinkConnector", built_in),
            ("IcebergCopySink", built_in),
            ("IcebergSink", apache),
        ] {
            let rules = SecretRules::default().for_class_of(&config(&[("connector.class", class)]));

            assert_eq!(rules.mask_value(&format!("iceberg.catalog.{name}"), value), expected, "{class}");
        }
    }
}

#[test]
fn references_stay_visible() {
    for (name, value, masked) in [
        ("password", "${file:/run/db:password}", None),
        ("user.info", "${env:USER}:${env:PASSWORD}", None),
        ("sasl.jaas.config", "Plain required username=\"a\" password=\"${env:P}\";", None),
        ("url", "db://ann:${file:/run/db:password}@h:${env:PORT}/d?password=${env:P}", None),
        ("password", "abc${env:P}", Some("[hidden]${env:P}")),
        ("password", "${P:-hunter2}", Some(HIDDEN)),
        ("password", "${hunter2}", Some(HIDDEN)),
        ("sasl.jaas.config", "Plain required username=\"a\" password=\"x\";", Some(HIDDEN)),
        (
            "sasl.jaas.config",
            "P username=\"${env:U}\" password=\"x\";",
            Some("P username=\"${env:U}\" password=\"[hidden]\";"),
        ),
    ] {
        assert_eq!(SecretRules::default().mask_value(name, value), masked.unwrap_or(value));
    }
}

/// Each `<...>` marks a secret.
const EMBEDDED: [&str; 35] = [
    "Accept:text/plain,DD-API-KEY:<abc>, Ocp-Apim-Subscription-Key: <d e>|api_key:<f>;Token: <g>",
    "the request with Circle-Token: <abc>",
    "Cookie: <a=1; session=abc>,Accept: */*",
    "token-service:8080,my-secret-broker:9092",
    "arn:aws:secretsmanager:eu-west-1:1:secret:name",
    "db.password: is required\npassword: is required",
    "https://hooks.slack.com/<services/T0/B0/abcdefgh>",
    "https://discord.com/api/webhooks/<123/abcdefghijkl>?wait=1, https://shop.example/webhooks/orders",
    "https://hooks.slack.com/services/${env:HOOK}",
    "postgres://ann:<123/abc>@db/shop",
    "https://ann:<4711/abc>@host, amqp://bob:<4711>@queue",
    "https://registry:4873/@scope/name",
    "https://mail.example:8443/users/ann@example.com",
    "postgres://ann:<hunter2>@db:5432/shop",
    "mongodb://ann:<p@s/s>@a:1,b:2/shop?appName=x@y",
    "redis://:<a/b,c>@cache, amqp://bob:<\u{fc}>@queue",
    "https://<ghp_abc>@git.example/repo",
    "https://host:8080/users?mail=ann@example.com",
    "abfss://container@account.example/path",
    "http://[::1]:80/a@b",
    "jdbc:postgresql://db/shop?user=ann&password=<a;b>&ssl=true",
    "jdbc:sqlserver://db:1433;user=ann@corp;password=<a b&c>;encrypt=true",
    "jdbc:sqlserver://db;password={<a;b}}c>};encrypt=true",
    "jdbc:oracle:thin:ann/<hunter2>@//db:1521/shop",
    "jdbc:oracle:thin:@//db:1521/shop",
    "host=db password=<hunter2> dbname=shop",
    "Endpoint=sb://x/;SharedAccessKeyName=a;SharedAccessKey=<abc=>",
    "https://blob.example/c?sv=1&sig=<abc%3D>",
    r#"{"private_key": "<a\"b>", "token_uri": "https://x", "token": 5}"#,
    r#"error="required password=\"<a b>\"; failed" url="x?pwd=<abc>""#,
    "Accept:text/plain|Authorization: <Bearer abc>|X-Api-Key:<def>",
    "values:\n\tdb.password = <a b>\n\tssl.key.password = null\n",
    "select * from a join b on a.token = b.token where secret = '<it''s>'",
    "invalid token: expired; password authentication failed for user \"ann\"; key=1",
    "password= was empty",
];

#[test]
fn embedded_secrets_are_masked_and_restored() {
    for marked in EMBEDDED {
        let text = marked.replace(['<', '>'], "");
        let pieces = marked.split(['<', '>']).enumerate();
        let expected: String = pieces.map(|(index, piece)| if index % 2 == 1 { HIDDEN } else { piece }).collect();
        assert_eq!(mask_embedded(&text), expected);
        assert_eq!(mask_embedded(&expected), expected);
        assert_eq!(SecretRules::default().is_placeholder("url", &expected), expected != text, "{expected}");
        assert_eq!(restore(&expected, &text), Some(text));
    }
}

#[test]
fn truncated_and_repetitive_text_is_handled() {
    for text in EMBEDDED.map(|marked| marked.replace(['<', '>'], "\u{20ac}")) {
        for (cut, _) in text.char_indices() {
            for part in [&text[..cut], &text[cut..]] {
                assert_eq!(restore(&mask_embedded(part), part).as_deref(), Some(part));
            }
        }
    }
    // Quadratic time would make these time out.
    for unit in ["://", "=", " ", "${", "${a:b}", "a:", "jdbc:oracle:"] {
        let text = unit.repeat(100_000 / unit.len());
        assert_eq!(mask_embedded(&text), text);
    }
}

#[test]
fn secrets_are_restored_only_into_the_same_places() {
    let stored = "db://ann:one@old/d?token=two";
    assert_eq!(restore("db://ann:[hidden]@new/d?token=[hidden]", stored).unwrap(), "db://ann:one@new/d?token=two");
    assert_eq!(restore(HIDDEN, "${env:P}").unwrap(), "${env:P}");
    assert_eq!(restore("[hidden]${env:P}", "abc${env:P}").unwrap(), "abc${env:P}");
    for masked in ["db://bob:[hidden]@old/d?token=[hidden]", "db://ann:[hidden]@old/d"] {
        assert_eq!(restore(masked, stored), None, "{masked}");
    }
}

#[test]
fn name_of_a_setting_says_how_to_read_its_value() {
    for (name, value, masked) in [
        ("http.headers", "Accept: a, token: abc, Api-Token:1234", "Accept: a, token: [hidden], Api-Token:[hidden]"),
        ("alerts.webhook.url", "https://chat.example/in/abcdefghijkl", "https://chat.example/[hidden]"),
        ("transforms.cast.spec", "token:string,id:int32", "token:string,id:int32"),
        ("transforms.a.filter", "value.token == null", "value.token == null"),
        (
            "transforms.a.set",
            "value.token = key; headers.token = 'abc'",
            "value.token = key; headers.token = '[hidden]'",
        ),
        ("transforms.a.filter", "token=abc", "token=[hidden]"),
    ] {
        assert_eq!(SecretRules::default().mask_value(name, value), masked);
        assert_eq!(restore(masked, value).as_deref(), Some(value));
    }
}

#[test]
fn value_that_an_earlier_release_has_masked_is_restored() {
    let stored = "Authorization: Bearer one,DD-API-KEY:two";

    assert_eq!(restore("Authorization: [hidden],DD-API-KEY:two", stored).as_deref(), Some(stored));
}

#[test]
fn placeholder_is_allowed_where_it_hides_nothing() {
    let is_placeholder = |name, value| SecretRules::default().is_placeholder(name, value);
    assert!(is_placeholder("password", HIDDEN) && is_placeholder("anything", HIDDEN));
    assert!(!is_placeholder("transforms.mask.replacement", HIDDEN) && !is_placeholder("query", "select [hidden]"));
}

#[test]
fn secrets_of_a_configuration_are_masked_in_other_text() {
    let texts = SecretRules::default().texts(&config(&[
        ("password", "sword"),
        ("url", "db://ann:in-\u{fc}rl@db"),
        ("sasl.jaas.config", "Plain required password=\"in-jaas\";"),
        ("basic.auth.user.info", "ann:in\"info"),
        ("private.key", "line-one\nline-two"),
        ("token", "abc"),
    ]));
    assert_eq!(
        texts.mask(r#"swordfish sword in-ürl xin-jaas in"info in\"info line-two abc ann pwd=other"#),
        "swordfish [hidden] [hidden] x[hidden] [hidden] [hidden] [hidden] abc ann pwd=[hidden]"
    );
    assert!(!format!("{texts:?}").contains("sword"));
}

#[test]
fn common_strings_are_not_distinctive() {
    let settings =
        [("a.pwd", "swordfish"), ("b.pwd", "app_user"), ("c.pwd", "a-1."), ("d.pwd", "hunter2"), ("user", "app_user")];
    let (rules, settings) = (SecretRules::default(), config(&settings));
    assert_eq!(rules.texts(&settings).distinctive(&rules.mask_config(&settings)).collect::<Vec<_>>(), ["hunter2"]);
}

#[test]
fn common_and_shown_passwords_do_not_garble_messages() {
    let message = "connect_node: cannot connect to shop: password authentication failed for user \"app_user\" (28P01)";
    for password in ["connect_node", "connect", "shop", "password", "app_user", "for", "auth"] {
        let settings = config(&[("db.pwd", password), ("db.user", "app_user"), ("db.url", "db://host/shop")]);
        assert_eq!(SecretRules::default().texts(&settings).mask(message), message, "{password}");
    }
}

#[test]
fn secrets_that_are_copied_into_a_task_are_masked() {
    let connector = config(&[("user", "root"), ("password", "root"), ("api.key", "hunter2"), ("pin.pwd", "1")]);
    let task = [("user", "root"), ("login", "root"), ("json", r#"["hunter2"]"#), ("id", "1"), ("old.pwd", "a")];
    let expected = [task[0], ("login", HIDDEN), ("json", r#"["[hidden]"]"#), task[3], ("old.pwd", HIDDEN)];
    assert_eq!(SecretRules::default().mask_task_config(&connector, &config(&task)), config(&expected));
}

/// A setting, its value with `<>` for the secret, and the punctuation that a secret in that place can have.
const PLACES: [(&str, &str, &str); 9] = [
    ("connection.password", "<>", "!#%&'\"()*+,./:;=?@[\\]^`|~ "),
    ("sasl.jaas.config", "Plain required username=\"${env:U}\" password=\"<>\";", "!#%&'()*+,./:;=?@[]^`|~ "),
    ("uri", "mongodb://ann:<>@a:1,b:2/shop?w=1", "!%&'()*+./:=@^`|~"),
    ("url", "jdbc:postgresql://db/shop?user=ann&password=<>&ssl=true", "!#%'()*+,./:;=?@[]^`|~"),
    ("url", "jdbc:sqlserver://db:1433;password=<>;encrypt=true", "!#%&'()*+,./:=?@[]^`|~ "),
    ("url", "jdbc:oracle:thin:ann/<>@//db:1521/shop", "!#%&'()*+,./:;=?[]^`|~"),
    ("headers", "Accept: text/plain,Authorization: Bearer <>", "+./=~"),
    ("options", r#"{"user": "ann", "client_secret": "<>"}"#, "!#%&'()*+,./:;=?@[]^`|~ "),
    ("dsn", "host=db password='<>' dbname=shop", "!#%&\"()*+,./:;=?@[]^`|~ "),
];

#[test]
fn random_secrets_are_masked_and_restored() {
    // No other text has these letters, so each of them would show a leak.
    const LETTERS: [char; 3] = ['Q', 'Z', '\u{e4}'];
    let rules = SecretRules::default();
    for seed in connect_test_size::seeds(0..5_000, 500) {
        let mut random = fastrand::Rng::with_seed(seed);
        let (name, place, punctuation) = PLACES[random.usize(..PLACES.len())];
        let characters: Vec<char> = punctuation.chars().chain(LETTERS).chain('0'..='3').collect();
        let middle: String = (0..random.usize(2..12)).map(|_| characters[random.usize(..characters.len())]).collect();
        let secret = format!("Q{middle}Z");
        let value = place.replace("<>", &secret);
        let masked = rules.mask_value(name, &value);
        assert!(!masked.contains(LETTERS) && rules.is_placeholder(name, &masked), "{value} -> {masked}");
        assert_eq!(rules.mask_value(name, &masked), masked, "{value}");
        assert_eq!(restore(&masked, &value).as_ref(), Some(&value));
        let error = format!("cannot use {value} or {value:?}");
        let masked_error = rules.texts(&config(&[(name, &value)])).mask(&error).into_owned();
        assert!(!masked_error.contains(LETTERS), "{error} -> {masked_error}");
    }
}
