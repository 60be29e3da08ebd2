use crate::environment::{complete, find_password};
use crate::{DatabaseUrl, DriverOptions};

/// Each text with its user and location.
const LOCATIONS: [(&str, &str); 16] = [
    ("postgresql+psycopg2://app@db/shop", "app postgresql://db:5432/shop"),
    ("mysql+pymysql://app@db/shop", "app mysql://db:3306/shop"),
    ("postgres://app@db:1/shop?host=::1", "app postgresql://[::1]:1/shop"),
    ("postgres://app@db:1/shop?port=2&dbname=a%3Fb", "app postgresql://db:2/a%3Fb"),
    ("postgres://app@a:1,[::1]/a+b", "app postgresql://a:1,[::1]:5432/a+b"),
    ("postgres://app@db", "app postgresql://db:5432/app"),
    ("postgres://db:1/shop?user=a@b&sslrootcert=/c@d/e", "a@b postgresql://db:1/shop"),
    ("postgres://app:a/b?c=d@db/shop", "app postgresql://db:5432/shop"),
    ("postgres://a@b:p@ss?c=d@db/shop", "a@b postgresql://db:5432/shop"),
    ("postgres://app@${env:HOST}:1/${env:NAME}", "app postgresql://${env:HOST}:1/${env:NAME}"),
    (r"host=a,b port = 1 dbname='my sh\'öp' user=a\ b", "a b postgresql://a:1,b:1/my%20sh%27%C3%B6p"),
    ("hostaddr=::1 user=app", "app postgresql://[::1]:5432/app"),
    ("postgres://app@%2Fsockets:1/shop", "app postgresql://localhost:1/shop through /sockets"),
    ("postgres://app@/shop", "app postgresql://localhost:5432/shop through /var/run/postgresql"),
    ("mysql://app@localhost/shop?unix_socket=/a.sock", "app mysql://localhost:3306/shop through /a.sock"),
    ("mysql://app@db/shop?socket=/a.sock", "app mysql://db:3306/shop"),
];

fn parse(text: &str) -> DatabaseUrl {
    DatabaseUrl::parse(text).unwrap_or_else(|error| panic!("{text} {error}"))
}

/// Translates `SCHEME?QUERY`.
fn options(short_url: &str) -> DriverOptions {
    DriverOptions::new(&parse(&short_url.replacen('?', "://app@db/shop?", 1)))
}

#[test]
fn each_form_leads_to_its_database() {
    for (text, expected) in LOCATIONS {
        let url = parse(text);

        assert_eq!(format!("{} {}", url.user.unwrap(), url.location), expected, "{text}");
    }
}

#[test]
fn invalid_text_is_rejected_without_being_quoted() {
    for text in [
        "user=app password='hunter2",
        "user=app password=a hunter2",
        "Host=db;Password=hunter2 user=app",
        "postgres://app@db/shop?host=a/b%3Fsslkey=hunter2",
        "postgres://app@db/shop?host=/hunter2,db",
        "postgres://app@db/shop?port=1,2",
        "postgres://db:1/a@hunter2",
        "service=shop user=app password=hunter2",
    ] {
        assert!(DatabaseUrl::parse(text).is_err_and(|error| !error.contains("hunter2")), "{text}");
    }
}

#[test]
fn known_parameters_are_translated() {
    for (url, expected) in [
        ("postgres?channel_binding=require", "?channelBinding=require"),
        ("postgres?ssl_mode=require&sslmode=prefer", "?sslmode=require"),
        ("postgres?sslmode=require&sslmode=disable", "?sslmode=disable"),
        ("postgres?sslmode=no-verify", "?sslmode=require"),
        ("postgres?requiressl=1", "?sslmode=require"),
        ("postgres?ssl=true&sslmode=require", "?sslmode=require"),
        ("postgres?sslmode=require&sslrootcert=/a+b", "?sslrootcert=/a+b&sslmode=verify-ca"),
        ("postgres?options=-ca=0+-cb=%2B1", "?options=-ca=0%20-cb=%2B1"),
        ("postgres?sslrootcert=system", "?sslrootcert=system&sslmode=verify-full"),
        ("postgres?sslmode=${env:A}&sslrootcert=${env:B}", "?sslmode=${env:A}&sslrootcert=${env:B}"),
        ("postgres?application_name=a&connect_timeout=3", "?ApplicationName=a&connectTimeout=3"),
        ("postgres?target_session_attrs=read-write", "?targetServerType=primary"),
        ("mysql?ssl=true", "?sslMode=required"),
        ("mysql?ssl=false&charset=utf8mb4&useSSL=false", "?useSSL=false"),
        (r#"mysql?ssl={"rejectUnauthorized":true}"#, "?sslMode=verify_identity"),
        ("mysql?sslaccept=strict&sslcert=/ca", "?serverSslCert=/ca&sslMode=verify_identity"),
        ("mysql?useSSL=false&verifyServerCertificate=true", "?useSSL=false&verifyServerCertificate=true"),
        ("mysql?ssl_verify_cert=True", "?sslMode=verify_ca"),
        ("mysql?ssl-ca=/ca", "?serverSslCert=/ca&sslMode=verify_ca"),
        ("mysql?tls=skip-verify&connect_timeout=3", "?sslMode=required&connectTimeout=3000"),
        ("mariadb?ssl-mode=REQUIRED", "?sslMode=trust"),
        ("mariadb?useSSL=true", "?useSSL=true&sslMode=verify-full"),
    ] {
        let options = options(url);

        assert_eq!(options.parameters.to_query(), expected, "{url}");
        assert_eq!(options.problems, [], "{url}");
    }
}

#[test]
fn only_an_unmet_demand_is_fatal() {
    for (url, is_fatal) in [
        ("postgres?pgbouncer=true", false),
        ("postgres?sslsni=1", false),
        ("postgres?sslrootcert=/ca", false),
        ("postgres?sslmode=require&enable_ssl=true", false),
        ("postgres?enable_ssl=true", true),
        ("postgres?sslmod=require", true),
        ("postgres?sslmode=requir", true),
        ("postgres?channel_binding=required", true),
        ("postgres?sslmode=verify-full&sslcrl=/crl", true),
    ] {
        let found: Vec<bool> = options(url).problems.iter().map(|problem| problem.is_fatal).collect();

        assert_eq!(found, [is_fatal], "{url}");
    }
}

#[test]
fn search_path_is_read_as_the_server_reads_it() {
    for (url, expected) in [
        ("postgres?currentSchema=Reports,public", "reports"),
        (r#"postgres?search_path="$user", "A,""b""#, "A,\"b"),
        ("postgres?options=-csearch_path%3Dreports", "reports"),
        ("postgres?options=-c+search_path=reports+-c+a=b", "reports"),
        ("postgres?options=-c%20search_path=a%20--search-path=b", "b"),
    ] {
        assert_eq!(options(url).current_schema.as_deref(), Some(expected), "{url}");
    }
}

#[test]
fn variables_fill_in_only_what_is_missing() {
    let variables = [("PGUSER", "a@'b"), ("USER", "me"), ("PGPORT", "1"), ("PGSSLMODE", "require")];
    let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());

    for (text, added) in [
        ("postgres://db/shop", "?port=1&user=a%40%27b&sslmode=require"),
        ("postgres://app@db:2/shop", "?sslmode=require"),
        ("postgres://:a?b@db:2/shop", "?user=a%40%27b&sslmode=require"),
        ("postgres://app@db:2/shop?ssl&sslrootcert=ca.pem", "&sslrootcert=/home/ca.pem"),
        ("host=db port=2 sslmode=disable", r" user='a@\'b'"),
        ("mysql://db/shop", "?user=me"),
    ] {
        let completed = complete(text, variable, |path| Some(format!("/home/{path}"))).unwrap();

        assert_eq!(completed.text, format!("{text}{added}"));
    }
}

#[test]
fn first_matching_line_has_the_password() {
    let file = "#db:*:*:*:no\ndb:1:*:*:one\r\ndb:*:shop:app:a\\:b\\\\:rest\n\\:\\:1:*:*:*:six\nlocalhost:*:*:*:local";

    for (url, expected) in [
        ("postgres://app@db:1/shop", Some("one")),
        ("postgres://app@db/shop", Some(r"a:b\")),
        ("postgres://app@[::1]/shop", Some("six")),
        ("postgres://app@/shop", Some("local")),
        ("postgres://other@db/shop", None),
        ("postgres://app@db/shop?host=other", None),
        ("postgres://app@db,other/shop", None),
    ] {
        assert_eq!(find_password(file, &parse(url)).as_deref(), expected, "{url}");
    }
}
