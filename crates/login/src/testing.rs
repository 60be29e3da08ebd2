//! Builds logins and scripted HTTP servers for tests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use crate::{ConfigError, Inputs, Login, Props, Token, TokenError, TokenSource};

pub const PATIENCE: Duration = Duration::from_secs(60);
pub const KAFKA: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler";
pub const STRIMZI: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";
pub const GOOGLE: &str = "com.google.cloud.hosted.kafka.auth.GcpLoginCallbackHandler";

pub fn props(pairs: &[(&str, &str)]) -> Props {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// The inputs of a login.
#[derive(Clone, Default)]
pub struct Setup {
    handler: String,
    pub settings: Props,
    pub jaas: Props,
    variables: Props,
}

impl Setup {
    pub fn new(handler: &str) -> Setup {
        Setup { handler: handler.to_owned(), ..Setup::default() }
    }

    pub fn settings(mut self, pairs: &[(&str, &str)]) -> Setup {
        self.settings.extend(props(pairs));
        self
    }

    pub fn jaas(mut self, pairs: &[(&str, &str)]) -> Setup {
        self.jaas.extend(props(pairs));
        self
    }

    pub fn variables(mut self, pairs: &[(&str, &str)]) -> Setup {
        self.variables.extend(props(pairs));
        self
    }

    fn parse(&self) -> Result<Option<Login>, ConfigError> {
        let Setup { handler, settings, jaas, variables } = self;
        Login::new(&Inputs { handler: Some(handler), settings, jaas, properties: &Props::new(), variables })
    }

    pub fn login(&self) -> Login {
        self.parse().unwrap().unwrap()
    }

    pub fn error(&self) -> String {
        self.parse().unwrap_err().to_string()
    }

    pub fn fetch(&self) -> Result<Token, TokenError> {
        self.login().fetch()
    }
}

/// Responds to one request with each of the `bodies`, in order. Returns the server's URL and the requests.
pub fn serve(bodies: &'static [&'static str]) -> (String, Receiver<String>) {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (body, mut stream) in bodies.iter().zip(listener.incoming().flatten()) {
            let (mut reader, mut request) = (BufReader::new(&stream), String::new());
            while reader.read_line(&mut request).unwrap() > 2 {}
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
            _ = sender.send(request);
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        }
    });
    (url, requests)
}
