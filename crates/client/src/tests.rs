use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use super::*;

/// Gets the request line, and returns a status and body, or `None` to close the connection.
type Responder = fn(&str) -> Option<(u16, &'static str)>;

/// A server that records the heads of its requests.
struct Server {
    url: String,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Server {
    fn start(name: &'static str, respond: Responder) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server { url: format!("http://{}", listener.local_addr().unwrap()), heads: Arc::default() };
        let heads = server.heads.clone();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (mut reader, mut head) = (BufReader::new(stream.unwrap()), String::new());
                while reader.read_line(&mut head).unwrap() > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                reader.read_exact(&mut vec![0; length.map_or(0, |it| it.parse().unwrap())]).unwrap();
                heads.lock().unwrap().push(head.clone());
                if let Some((status, body)) = respond(head.lines().next().unwrap()) {
                    let head = format!("HTTP/1.1 {status} X\r\nServer: {name}\r\nContent-Length: {}", body.len());
                    write!(reader.get_mut(), "{head}\r\n\r\n{body}").unwrap();
                }
            }
        });
        server
    }

    fn healthy() -> Server {
        Server::start("connect-node/1", |_| Some((200, "[]")))
    }

    fn count(&self, method: &str) -> usize {
        self.heads.lock().unwrap().iter().filter(|head| head.starts_with(method)).count()
    }
}

fn client(urls: &[&str]) -> Client {
    Client::new(Settings { urls: vec![urls.join(",")], ..Settings::default() }).unwrap()
}

fn closed_port() -> String {
    format!("http://{}", TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap())
}

#[test]
fn a_read_moves_on_and_the_client_stays_with_the_worker_that_answered() {
    let drops = Server::start("x", |line| line.starts_with("GET / ").then_some((200, "{}")));
    let (starting, healthy) = (Server::start("x", |_| Some((503, "{}"))), Server::healthy());
    let client = client(&[&closed_port(), &drops.url, &starting.url, &healthy.url]);
    for _ in 0..2 {
        assert_eq!(client.get::<Vec<String>>(&["connectors"]), Ok(Vec::new()));
    }
    assert_eq!((client.url(), starting.count("GET")), (healthy.url.as_str(), 1));
}

#[test]
fn an_outdated_response_is_the_last_resort_and_causes_one_warning() {
    static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let (outdated, healthy) =
        (Server::start("x\r\nView-Age-Ms: 7500", |_| Some((200, "[\"old\"]"))), Server::healthy());

    for (other, expected, warnings) in [(healthy.url.clone(), vec![], 0), (closed_port(), vec!["old"], 1)] {
        let on_old_view: Option<fn(&str)> = Some(|warning| WARNINGS.lock().unwrap().push(warning.to_owned()));
        let urls = vec![outdated.url.clone(), other];
        let client = Client::new(Settings { urls, on_old_view, ..Settings::default() }).unwrap();

        for _ in 0..2 {
            assert_eq!(client.get::<Vec<String>>(&["connectors"]).unwrap(), expected);
        }
        assert_eq!(WARNINGS.lock().unwrap().iter().filter(|warning| warning.contains("7 s ago")).count(), warnings);
    }
}

#[test]
fn a_write_that_may_have_happened_is_not_repeated() {
    let responses: [Responder; 3] = [
        |line| line.starts_with("GET").then_some((200, "{}")),
        |line| Some((if line.starts_with("GET") { 200 } else { 504 }, "{}")),
        |line| Some((if line.starts_with("GET") { 200 } else { 503 }, "{}")),
    ];
    for respond in responses {
        let (first, second) = (Server::start("x", respond), Server::healthy());
        let restart = Request::post(&["connectors", "a", "restart"]);
        let error = client(&[&first.url, &second.url]).send(&restart).unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. } | Error::Status { status: 503, .. }), "{error}");
        assert_eq!((first.count("POST"), second.count("POST")), (1, 0));
        client(&[&first.url, &second.url]).send(&restart.repeatable()).unwrap();
    }
}

#[test]
fn a_write_moves_on_if_there_is_no_connection() {
    let healthy = Server::healthy();
    let client = client(&[&closed_port(), &healthy.url]);
    client.has_probed.store(true, Ordering::Relaxed);
    client.send(&Request::delete(&["connectors", "a"])).unwrap();
    assert_eq!(healthy.count("DELETE"), 1);
}

#[test]
fn a_frozen_worker_gets_no_write() {
    let (frozen, healthy) = (TcpListener::bind("127.0.0.1:0").unwrap(), Server::healthy());
    let client = client(&[&frozen.local_addr().unwrap().to_string(), &healthy.url]);
    client.send(&Request::put(&["connectors", "a", "pause"])).unwrap();
    assert_eq!(healthy.count("PUT"), 1);
}

#[test]
fn names_stay_text_in_paths_and_queries() {
    let server = Server::healthy();
    let client = client(&[&format!("{}/proxy/", server.url)]);
    client.send(&Request::get(&["connectors", "a/b?c#ü %"]).query("x", "1&y=2")).unwrap();
    assert!(server.heads.lock().unwrap()[0].starts_with("GET /proxy/connectors/a%2Fb%3Fc%23%C3%BC%20%25?x=1%26y%3D2 "));
    for name in ["", ".", ".."] {
        assert!(matches!(client.send(&Request::delete(&["connectors", name])), Err(Error::Invalid(_))));
    }
}

#[test]
fn errors_give_a_remedy_and_no_password() {
    let server = Server::start("x", |_| Some((401, "User cannot access the resource.")));
    for (url, remedy) in [(server.url.clone(), "CONNECT_NODE_TOKEN"), (closed_port(), "--url")] {
        let error = client(&[&url.replace("//", "//ops:hunter2@")]).send(&Request::get(&[])).unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains(&url) && text.contains(remedy) && !text.contains("hunter2"), "{text}");
    }
    assert!(server.heads.lock().unwrap()[0].contains("authorization: Basic b3BzOmh1bnRlcjI=\r\n"));
}

#[test]
fn tells_java_from_connect_node_behind_a_proxy_and_from_other_servers() {
    let java = Server::start("Jetty(12)", |line| match line.starts_with("GET / ") {
        true => Some((200, r#"{"version": "4.3.0", "commit": "a", "kafka_cluster_id": "b"}"#)),
        false => Some((404, r#"{"error_code": 404, "message": "HTTP 404 Not Found"}"#)),
    });
    let error = client(&[&java.url]).require_connect_node("`tap`").unwrap_err();
    assert!(error.to_string().starts_with("`tap` needs connect-node workers"), "{error}");

    let proxied = Server::start("nginx", |_| Some((200, "{}")));
    assert_eq!(client(&[&proxied.url]).server_kind(), Ok(ServerKind::ConnectNode));

    let other = Server::start("nginx", |line| Some((if line.starts_with("GET / ") { 200 } else { 404 }, "<html>")));
    assert!(matches!(client(&[&other.url]).server_kind(), Err(Error::UnexpectedResponse { .. })));
}
