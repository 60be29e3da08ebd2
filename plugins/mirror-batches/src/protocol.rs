//! Encodes requests and decodes responses.
//!
//! Each request has one version, which Redpanda and Kafka 2.3 to 4.x accept. These versions have no
//! tagged fields, so that a response's `layout` can be checked exactly before it is decoded.

mod layout;

use bytes::{BufMut, Bytes};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, FetchRequest, FetchResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse, RequestHeader,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use self::layout::Field::{Array, Data, Fixed, Text};
pub use layout::Field;

/// The version of the request header without tagged fields.
const HEADER_VERSION: i16 = 1;

macro_rules! apis {
    ($($name:ident $version:literal: $request:ty => $response:ty, $layout:expr;)*) => {
        /// A kind of request.
        #[allow(clippy::enum_variant_names, reason = "these are Kafka's names")]
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Api {
            $($name,)*
        }

        /// It does not implement `Debug`, because a login's request is secret.
        pub enum Request {
            $($name($request),)*
        }

        pub enum Response {
            $($name($response),)*
        }

        impl Api {
            pub const ALL: &[Api] = &[$(Api::$name,)*];

            fn key_and_version(self) -> (i16, i16) {
                match self {
                    $(Api::$name => (ApiKey::$name as i16, $version),)*
                }
            }

            pub fn layout(self) -> &'static [Field] {
                match self {
                    $(Api::$name => const { $layout },)*
                }
            }

            fn decode_unchecked(self, body: &mut Bytes) -> Option<Response> {
                match self {
                    $(Api::$name => <$response>::decode(body, $version).ok().map(Response::$name),)*
                }
            }
        }

        impl Request {
            pub fn api(&self) -> Api {
                match self {
                    $(Request::$name(_) => Api::$name,)*
                }
            }

            fn write_body(&self, out: &mut Vec<u8>) -> Result<(), String> {
                match self {
                    $(Request::$name(body) => write(body, $version, out),)*
                }
            }
        }
    };
}

apis! {
    ApiVersions 0: ApiVersionsRequest => ApiVersionsResponse, &[Fixed(2), Array(&[Fixed(6)])];
    SaslHandshake 1: SaslHandshakeRequest => SaslHandshakeResponse, &[Fixed(2), Array(&[Text])];
    SaslAuthenticate 1: SaslAuthenticateRequest => SaslAuthenticateResponse, &[Fixed(2), Text, Data, Fixed(8)];
    Metadata 7: MetadataRequest => MetadataResponse, &[
        Fixed(4),
        Array(&[Fixed(4), Text, Fixed(4), Text]),
        Text,
        Fixed(4),
        Array(&[Fixed(2), Text, Fixed(1), Array(&[Fixed(14), BROKER_IDS, BROKER_IDS, BROKER_IDS])]),
    ];
    ListOffsets 4: ListOffsetsRequest => ListOffsetsResponse, &[Fixed(4), Array(&[Text, Array(&[Fixed(26)])])];
    OffsetForLeaderEpoch 3: OffsetForLeaderEpochRequest => OffsetForLeaderEpochResponse,
        &[Fixed(4), Array(&[Text, Array(&[Fixed(18)])])];
    Fetch 11: FetchRequest => FetchResponse,
        &[Fixed(10), Array(&[Text, Array(&[Fixed(30), Array(&[Fixed(16)]), Fixed(4), Data])])];
    InitProducerId 1: InitProducerIdRequest => InitProducerIdResponse, &[Fixed(16)];
    Produce 7: ProduceRequest => ProduceResponse, &[Array(&[Text, Array(&[Fixed(30)])]), Fixed(4)];
}

const BROKER_IDS: Field = Array(&[Fixed(4)]);

impl Api {
    /// Checks that a broker accepts the version of this request.
    pub fn check_support(self, offered: &ApiVersionsResponse) -> Result<(), String> {
        let (key, version) = self.key_and_version();
        let range = offered.api_keys.iter().find(|api| api.api_key == key);

        match range.is_some_and(|range| (range.min_version..=range.max_version).contains(&version)) {
            true => Ok(()),
            false => Err(format!("does not accept version {version} of the {self:?} request")),
        }
    }

    /// Decodes the response that follows a correlation ID.
    pub fn decode(self, mut body: Bytes) -> Result<Response, String> {
        let response = if layout::matches(&body, self.layout()) { self.decode_unchecked(&mut body) } else { None };

        response.ok_or_else(|| format!("the response to a {self:?} request is malformed"))
    }
}

impl Request {
    /// Returns the request with its length and header.
    pub fn encode(&self, correlation_id: i32, client_id: &str) -> Result<Vec<u8>, String> {
        let (key, version) = self.api().key_and_version();
        let header = RequestHeader::default()
            .with_request_api_key(key)
            .with_request_api_version(version)
            .with_correlation_id(correlation_id)
            .with_client_id(Some(StrBytes::from_string(client_id.to_owned())));

        let mut out = vec![0; size_of::<i32>()];
        write(&header, HEADER_VERSION, &mut out)?;
        self.write_body(&mut out)?;

        let length = out.len() - size_of::<i32>();
        (&mut out[..]).put_i32(length as i32);
        Ok(out)
    }
}

fn write(message: &impl Encodable, version: i16, out: &mut Vec<u8>) -> Result<(), String> {
    let written = message.compute_size(version).and_then(|size| {
        out.reserve_exact(size);
        message.encode(out, version)
    });

    written.map_err(|error| format!("cannot encode a request: {error}"))
}

impl Response {
    /// Returns how long the broker wants the client to wait because of a quota.
    pub fn throttle_ms(&self) -> i32 {
        match self {
            Response::Metadata(response) => response.throttle_time_ms,
            Response::ListOffsets(response) => response.throttle_time_ms,
            Response::OffsetForLeaderEpoch(response) => response.throttle_time_ms,
            Response::Fetch(response) => response.throttle_time_ms,
            Response::InitProducerId(response) => response.throttle_time_ms,
            Response::Produce(response) => response.throttle_time_ms,
            Response::ApiVersions(_) | Response::SaslHandshake(_) | Response::SaslAuthenticate(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_not_newer_than_those_of_redpanda() {
        for (api, newest) in [(Api::Produce, 7), (Api::ListOffsets, 4), (Api::Fetch, 11), (Api::Metadata, 8)] {
            assert!(api.key_and_version().1 <= newest, "{api:?}");
        }
    }
}
