//! A shorter route for `Check` as JSON, without reflection, protobuf and tonic.
//!
//! INVARIANT: it calls the same method of the service layer as the gRPC adapter, and the result stays guarded.
//!
//! INVARIANT: it refuses nothing itself. It reads only the usual spelling of a valid request and leaves every other body to the
//! general route, so that both have the same errors. The tests compare it with [`Codec`].

use std::fmt::{self, Write};
use std::marker::PhantomData;
use std::sync::Arc;

use axum::http::HeaderMap;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use portcullis_service::{Guarded, Request, Service, TENANT_HEADER};
use portcullis_transport::{ConnectionInfo, decide_until_current};
use portcullis_wire::{CLUSTER_HEADER, v1};
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::body::SMALL_BYTES_MAX;
use crate::codec::Codec;
use crate::failure::Failure;

/// Enough for a response without missing parameters.
const RESPONSE_BYTES: usize = 512;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Check {
    #[serde(default)]
    tenant: String,
    item: Object<Item>,
    consistency: Option<Mode>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Item {
    subject: String,
    permission: String,
    resource: String,
    #[serde(default)]
    context: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Mode {
    Linearizable(bool),
    AtLeastAsFresh(String),
    MinimizeLatency(bool),
    FailClosed(bool),
}

/// A struct that must be a JSON object. Its derived parser alone would also accept an array.
struct Object<T>(T);

/// Returns the request, unless the call needs the general route.
pub(super) fn parse(codec: Codec, headers: &HeaderMap, body: &[u8]) -> Option<v1::CheckRequest> {
    // A layer of the gRPC services handles the cluster's header.
    if codec.method.full_name() != "portcullis.v1.Authorization.Check"
        || codec.response_type() != crate::JSON
        || body.len() > SMALL_BYTES_MAX
        || headers.contains_key(CLUSTER_HEADER)
    {
        return None;
    }
    let Object(Check { tenant, item, consistency }) = serde_json::from_slice(body).ok()?;
    if !tenant.is_empty() && headers.get(TENANT_HEADER).is_some_and(|named| *named != tenant) {
        return None;
    }
    let Object(Item { subject, permission, resource, context }) = item;
    let mode = consistency.map(|mode| match mode {
        Mode::Linearizable(value) => v1::consistency::Mode::Linearizable(value),
        Mode::AtLeastAsFresh(token) => v1::consistency::Mode::AtLeastAsFresh(token),
        Mode::MinimizeLatency(value) => v1::consistency::Mode::MinimizeLatency(value),
        Mode::FailClosed(value) => v1::consistency::Mode::FailClosed(value),
    });
    Some(v1::CheckRequest {
        tenant,
        item: Some(v1::CheckItem { subject, permission, resource, context }),
        consistency: mode.map(|mode| v1::Consistency { mode: Some(mode) }),
    })
}

/// Answers the request `parsed`, which [`parse`] has returned for `body`.
pub(super) async fn call(
    service: &Service,
    codec: Codec,
    mut head: Parts,
    body: &[u8],
    parsed: v1::CheckRequest,
) -> Result<Response, Failure> {
    let connection = head.extensions.remove::<ConnectionInfo>();
    let headers = Arc::new(head.headers);
    // A second decision is so rare that parsing again costs less than keeping a copy.
    let mut parsed = Some(parsed);
    let decide = || {
        let message =
            parsed.take().or_else(|| parse(codec, &headers, body)).expect("INVARIANT: the body was parsed before");
        service.check(Request { headers: Arc::clone(&headers), connection: connection.clone(), message })
    };
    let checked = decide_until_current(decide, Guarded::may_send).await?;
    let respond = |checked| crate::json(print(&checked).expect("INVARIANT: writing to a string never fails"));
    Ok(checked.map(respond).into_response())
}

/// Prints a response by the protobuf JSON mapping. The patterns name every field, so that a new one breaks the build.
fn print(response: &v1::CheckResponse) -> Result<String, fmt::Error> {
    let v1::CheckResponse { decision: _, evaluation, visited, missing, grant_id } = response;
    let mut out = String::with_capacity(RESPONSE_BYTES);
    write!(out, r#"{{"decision":"{}","#, response.decision().as_str_name())?;
    if let Some(v1::Evaluation { position, node, age_ms, lease, as_of }) = evaluation {
        out.push_str(r#""evaluation":{"#);
        if let Some(position @ v1::Position { revision, token, acked: _, visible_after }) = position {
            let acked = position.acked().as_str_name();
            write!(out, r#""position":{{"revision":"{revision}","token":{},"acked":"{acked}""#, json(token)?)?;
            if let Some(duration) = visible_after {
                write!(out, r#","visibleAfter":"{duration}""#)?;
            }
            out.push_str("},");
        }
        write!(out, r#""node":"{node}","ageMs":"{age_ms}""#)?;
        if let Some(v1::LeaseUsed { by, epoch, left_ms }) = lease {
            write!(out, r#","lease":{{"by":{},"epoch":"{epoch}","leftMs":"{left_ms}"}}"#, json(by)?)?;
        }
        if let Some(time) = as_of {
            write!(out, r#","asOf":"{time}""#)?;
        }
        out.push_str("},");
    }
    writeln!(out, r#""visited":"{visited}","missing":{},"grantId":{}}}"#, json(missing)?, json(grant_id)?)?;
    Ok(out)
}

fn json(value: &impl serde::Serialize) -> Result<String, fmt::Error> {
    serde_json::to_string(value).map_err(|_| fmt::Error)
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
                T::deserialize(MapAccessDeserializer::new(fields))
            }
        }

        deserializer.deserialize_map(Fields(PhantomData)).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use axum::http::header::CONTENT_TYPE;
    use portcullis_model::Timestamp;
    use portcullis_wire::{wire_duration, wire_timestamp};
    use prost::Message;

    use super::*;
    use crate::envelope::{PREFIX_BYTES, envelop};
    use crate::failure::Style;

    fn codec() -> Codec {
        let method = crate::methods::at("/portcullis.v1.Authorization/Check").unwrap();
        Codec::of(method, Style::Connect, &HeaderMap::from_iter([(CONTENT_TYPE, crate::JSON.parse().unwrap())]))
            .unwrap()
    }

    #[test]
    fn a_body_is_read_as_by_reflection_or_not_at_all() {
        let mut headers = HeaderMap::new();
        headers.insert(TENANT_HEADER, "acme".parse().unwrap());
        let is_read = |body: &[u8]| {
            let Some(read) = parse(codec(), &headers, body) else { return false };
            let framed = codec().request(body, b"acme").unwrap();
            assert_eq!(read, v1::CheckRequest::decode(&framed[PREFIX_BYTES..]).unwrap());
            true
        };
        let item = r#"{"subject":"user:\u00e9","permission":"p","resource":"r","context":"{\"a\":1}"}"#;
        for (body, is_usual) in [
            (r#"{"item":ITEM}"#, true),
            (r#"{"tenant":"acme","item":ITEM,"consistency":null}"#, true),
            (r#"{"item":ITEM,"consistency":{"linearizable":false}}"#, true),
            (r#"{"item":ITEM,"consistency":{"atLeastAsFresh":"t"}}"#, true),
            (r#"{"item":ITEM,"consistency":{"minimizeLatency":true}}"#, true),
            (r#"{"item":ITEM,"consistency":{"failClosed":true}}"#, true),
            (r#"{"item":ITEM,"consistency":{"minimizeLatency":true,"failClosed":true}}"#, false),
            (r#"{"item":ITEM,"consistency":"minimizeLatency"}"#, false),
            (r#"{"item":ITEM,"item":ITEM}"#, false),
            (r#"{"item":ITEM}{}"#, false),
            (r#"{"item":["s","p","r",""]}"#, false),
            (r#"["acme",ITEM,null]"#, false),
        ] {
            let body = body.replace("ITEM", item).into_bytes();
            assert_eq!(is_read(&body), is_usual, "{}", String::from_utf8_lossy(&body));
            for at in 0..body.len() {
                for byte in *b"x \"\\,\xff" {
                    is_read(&[&body[..at], &[byte], &body[at + 1..]].concat());
                }
            }
        }
    }

    #[test]
    fn a_response_is_printed_as_by_reflection() {
        for present in 0..64 {
            let has = |bit: i32| present >> bit & 1 == 1;
            let text = || if has(0) { "é\"\n".to_owned() } else { String::new() };
            let visible_after = has(1).then(|| wire_duration(1_500));
            let evaluation = v1::Evaluation {
                position: has(2).then(|| v1::Position {
                    revision: u64::MAX,
                    token: text(),
                    acked: present % 2,
                    visible_after,
                }),
                node: 1,
                age_ms: 0,
                lease: has(3).then(|| v1::LeaseUsed { by: text(), epoch: 2, left_ms: 3 }),
                as_of: has(4).then(|| wire_timestamp(Timestamp(i64::from(present) * 250))),
            };
            let response = v1::CheckResponse {
                decision: present % 4,
                evaluation: has(5).then_some(evaluation),
                visited: 4,
                missing: text().chars().map(String::from).collect(),
                grant_id: text(),
            };
            let mut framed = Vec::new();
            envelop(&mut framed, 0, &response.encode_to_vec());
            assert_eq!(codec().response(&framed).unwrap(), print(&response).unwrap());
        }
    }
}
