//! Converts between the bodies of an HTTP call and gRPC's length-prefixed protobuf messages.

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use bytes::{BufMut, Bytes};
use portcullis_service::error;
use prost::Message;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, SerializeOptions};
use serde_json::{Value, json};
use tonic::Status;

use crate::envelope::{END_OF_STREAM, PREFIX_BYTES, envelop, envelopes};
use crate::failure::{Failure, Style};
use crate::tenant::two_tenants;
use crate::{JSON, body};

const PROTO: &str = "application/proto";
const ENVELOPED_JSON: &str = "application/connect+json";
const ENVELOPED_PROTO: &str = "application/connect+proto";
pub(crate) const JSON_LINES: &str = "application/jsonl";
/// Another label for a stream of lines, for generated clients that know no type for those.
pub(crate) const BYTES: &str = "application/octet-stream";

#[derive(Clone, Copy)]
pub(crate) struct Codec {
    pub(crate) method: &'static MethodDescriptor,
    pub(crate) style: Style,
    media_type: &'static str,
    accepts_bytes: bool,
}

impl Codec {
    /// Chooses the encoding by the request's content type.
    pub(crate) fn of(method: &'static MethodDescriptor, style: Style, headers: &HeaderMap) -> Result<Self, Failure> {
        let accepted: &[&str] = match style {
            // OpenFGA ignores the media type.
            Style::OpenFga => return Ok(Self { method, style, media_type: JSON, accepts_bytes: false }),
            Style::Gateway => &[JSON],
            Style::Connect if method.is_client_streaming() || method.is_server_streaming() => {
                &[JSON, JSON_LINES, ENVELOPED_JSON, ENVELOPED_PROTO]
            }
            Style::Connect => &[JSON, PROTO],
        };
        let accepts_bytes = headers.get(ACCEPT).is_some_and(|accepted| accepted == BYTES);
        Ok(Self { method, style, media_type: accepted[body::content_type(headers, accepted)?], accepts_bytes })
    }

    pub(crate) fn is_enveloped(self) -> bool {
        matches!(self.media_type, ENVELOPED_JSON | ENVELOPED_PROTO)
    }

    /// Returns whether the response is a sequence of messages that ends with the call's status.
    pub(crate) fn is_streamed(self) -> bool {
        self.is_enveloped() || self.method.is_server_streaming()
    }

    pub(crate) fn response_type(self) -> &'static str {
        match self.media_type {
            JSON | JSON_LINES if self.is_streamed() && self.accepts_bytes => BYTES,
            JSON | JSON_LINES if self.is_streamed() && self.style == Style::Connect => JSON_LINES,
            JSON_LINES => JSON,
            same => same,
        }
    }

    /// Converts a request body to that of a gRPC request. No message may name another tenant than `tenant`.
    pub(crate) fn request(self, body: &[u8], tenant: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut framed = Vec::with_capacity(body.len() + PREFIX_BYTES);
        let mut count = 0;
        let mut add = |message: DynamicMessage| {
            let named = message.get_field_by_name("tenant");
            let named = named.as_ref().and_then(|named| named.as_str()).unwrap_or_default().as_bytes();
            if !tenant.is_empty() && !named.is_empty() && named != tenant {
                return Err(two_tenants(tenant, named));
            }
            envelop(&mut framed, 0, &message.encode_to_vec());
            count += 1;
            Ok(())
        };
        match self.media_type {
            PROTO => add(self.decode(body)?)?,
            ENVELOPED_JSON | ENVELOPED_PROTO => {
                let problem = "it is not a sequence of whole envelopes, or lacks `Connect-Content-Encoding`: see the Connect protocol";
                for message in envelopes(body).ok_or_else(|| error::invalid("body", problem))? {
                    if self.media_type == ENVELOPED_PROTO {
                        add(self.decode(message)?)?;
                    } else {
                        self.parse_each(message, &mut add)?;
                    }
                }
            }
            _ => self.parse_each(body::json_text(body), &mut add)?,
        }
        match count {
            0 if !self.method.is_client_streaming() => envelop(&mut framed, 0, &[]),
            2.. if !self.method.is_client_streaming() => {
                return Err(error::invalid("body", &format!("it has {count} messages: send one")).into());
            }
            _ => {}
        }
        Ok(framed)
    }

    /// Converts a chunk of a gRPC response body, which must consist of whole messages.
    pub(crate) fn response(self, framed: &[u8]) -> Result<Bytes, Status> {
        let mut converted = Vec::with_capacity(framed.len() * 2);
        for message in envelopes(framed).ok_or_else(|| Status::internal("a response ended inside a message"))? {
            match self.media_type {
                PROTO => converted.put_slice(message),
                ENVELOPED_PROTO => envelop(&mut converted, 0, message),
                ENVELOPED_JSON => envelop(&mut converted, 0, &self.print(message)?),
                _ if self.is_streamed() => {
                    converted.put_slice(b"{\"result\":");
                    converted.put_slice(&self.print(message)?);
                    converted.put_slice(b"}\n");
                }
                _ => {
                    converted.put_slice(&self.print(message)?);
                    converted.push(b'\n');
                }
            }
        }
        Ok(converted.into())
    }

    /// Returns the bytes that end a streamed response.
    pub(crate) fn end(self, failure: Option<&Failure>) -> Bytes {
        let end = failure.map(|failure| failure.to_stream_end(self.style));
        if !self.is_enveloped() {
            return end.map_or_default(|end| format!("{end}\n").into());
        }
        let mut enveloped = Vec::new();
        envelop(&mut enveloped, END_OF_STREAM, end.unwrap_or_else(|| json!({})).to_string().as_bytes());
        enveloped.into()
    }

    fn decode(self, message: &[u8]) -> Result<DynamicMessage, Failure> {
        let decoded = DynamicMessage::decode(self.method.input(), message);
        decoded.map_err(|problem| error::invalid("body", &problem.to_string()).into())
    }

    /// Parses a sequence of JSON messages.
    fn parse_each(
        self,
        text: &[u8],
        add: &mut dyn FnMut(DynamicMessage) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        body::check_nesting(text)?;
        let mut parser = serde_json::Deserializer::from_slice(text);
        // `end` consumes only whitespace.
        while parser.end().is_err() {
            let mut track = serde_path_to_error::Track::new();
            let tracked = serde_path_to_error::Deserializer::new(&mut parser, &mut track);
            let parsed = DynamicMessage::deserialize(self.method.input(), tracked);
            add(parsed.map_err(|problem| body::malformed(&serde_path_to_error::Error::new(track.path(), problem)))?)?;
        }
        Ok(())
    }

    fn print(self, message: &[u8]) -> Result<Vec<u8>, Status> {
        let failed = |problem: &dyn std::error::Error| {
            Status::internal(format!("the response cannot be represented in JSON ({problem}): use gRPC"))
        };
        let message = DynamicMessage::decode(self.method.output(), message).map_err(|problem| failed(&problem))?;
        let options = SerializeOptions::new().skip_default_fields(false);
        let mut text = Vec::new();
        let printed = match self.style {
            Style::Connect => message.serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options),
            Style::Gateway | Style::OpenFga => {
                message.serialize_with_options(serde_json::value::Serializer, &options).and_then(|mut value| {
                    add_nulls(&self.method.output(), &mut value);
                    if self.style == Style::OpenFga {
                        drop_zero_fractions(&mut value);
                    }
                    if self.method.name() == "BulkCheckPermission" {
                        remove_traces(&mut value);
                    }
                    serde_json::to_writer(&mut text, &value)
                })
            }
        };
        printed.map(|()| text).map_err(|problem| failed(&problem))
    }
}

/// Adds `null` for each absent message outside a `oneof`, as SpiceDB's gateway does.
fn add_nulls(message: &MessageDescriptor, value: &mut Value) {
    // The well-known types have JSON forms of their own, which do not follow their fields.
    if message.package_name() == "google.protobuf" {
        return;
    }
    let Some(object) = value.as_object_mut() else { return };
    for field in message.fields() {
        let Kind::Message(inner) = field.kind() else { continue };
        match object.get_mut(field.json_name()) {
            entries if field.is_map() => {
                let Kind::Message(inner) = inner.map_entry_value_field().kind() else { continue };
                let values = entries.and_then(Value::as_object_mut).into_iter().flat_map(|map| map.values_mut());
                values.for_each(|value| add_nulls(&inner, value));
            }
            Some(Value::Array(items)) => items.iter_mut().for_each(|item| add_nulls(&inner, item)),
            Some(value) => add_nulls(&inner, value),
            None if field.containing_oneof().is_none() => drop(object.insert(field.json_name().into(), Value::Null)),
            None => {}
        }
    }
}

/// Prints the whole numbers of a context as `7`, as OpenFGA does, so that a client does not read them as floats.
fn drop_zero_fractions(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.to_string().strip_suffix(".0").and_then(|whole| whole.parse::<i64>().ok()) {
                *number = whole.into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(drop_zero_fractions),
        Value::Object(fields) => fields.values_mut().for_each(drop_zero_fractions),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The experimental bulk check is served with the messages of its successor, but its own results have no `debugTrace`.
fn remove_traces(response: &mut Value) {
    for pair in response.get_mut("pairs").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(item) = pair.get_mut("item").and_then(Value::as_object_mut) {
            item.remove("debugTrace");
        }
    }
}
