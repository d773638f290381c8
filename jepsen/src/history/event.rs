//! Workload-specific calls.
//!
//! Each workload defines its own request and response types. The history stores them as named JSON values, so a new
//! workload changes neither the format nor its readers. A checker parses them back into those types once, with
//! [`History::told`].

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::History;

/// A client's call, as stored in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The client.
    pub client: u32,
    /// The node that was called.
    pub node: u64,
    /// The name of the request.
    pub f: String,
    /// The request's arguments.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub value: Value,
    /// Whether it is a write.
    pub writes: bool,
    /// The invocation time.
    pub invoked_us: u64,
    /// When the client received the outcome or gave up.
    pub completed_us: u64,
    /// The outcome.
    #[serde(flatten)]
    pub came: EventOutcome,
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum EventOutcome {
    /// It succeeded.
    Ok {
        /// The response, if it has any content.
        #[serde(default, skip_serializing_if = "Value::is_null")]
        answer: Value,
        /// The revision at which a write was applied or a read was served.
        revision: u64,
    },
    /// It did not take effect and never will.
    Fail {
        /// The documented error reason, or empty.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        reason: String,
        /// The error from the node or the client library.
        error: String,
    },
    /// It may have taken effect, may do so later, or may never.
    Unknown {
        /// The error from the node or the client library.
        error: String,
    },
}

/// A workload's request type: an enum with the serde tag `f` and content `value`.
pub trait Request: Serialize + DeserializeOwned {
    /// The response type.
    type Answer: Serialize + DeserializeOwned;

    /// Returns whether this is a write.
    fn writes(&self) -> bool;
}

/// A client's call, parsed into its workload's types.
#[derive(Clone, Debug)]
pub struct TypedEvent<'a, D: Request> {
    /// The request.
    pub deed: D,
    /// The response, if the call succeeded.
    pub answer: Option<D::Answer>,
    /// The stored call, with its times.
    pub event: &'a Event,
}

/// A call that cannot be parsed into the workload's types.
#[derive(Debug, thiserror::Error)]
#[error("the call that client {client} invoked at {invoked_us} us does not belong to this workload")]
pub struct ParseEventError {
    client: u32,
    invoked_us: u64,
    #[source]
    source: serde_json::Error,
}

impl History {
    /// Parses the calls into a workload's types, in invocation order.
    pub fn told<D: Request>(&self) -> Result<Vec<TypedEvent<'_, D>>, ParseEventError> {
        self.events.iter().map(Event::told).collect()
    }
}

impl Event {
    fn told<D: Request>(&self) -> Result<TypedEvent<'_, D>, ParseEventError> {
        let foreign = |source| ParseEventError { client: self.client, invoked_us: self.invoked_us, source };
        let asked =
            if self.value.is_null() { json!({ "f": self.f }) } else { json!({ "f": self.f, "value": self.value }) };
        let deed = serde_json::from_value(asked).map_err(foreign)?;
        let answer = match &self.came {
            EventOutcome::Ok { answer, .. } => Some(serde_json::from_value(answer.clone()).map_err(foreign)?),
            EventOutcome::Fail { .. } | EventOutcome::Unknown { .. } => None,
        };
        Ok(TypedEvent { deed, answer, event: self })
    }

    /// Returns the latest time at which the call can take effect.
    pub fn until_us(&self) -> u64 {
        match self.came {
            EventOutcome::Ok { .. } | EventOutcome::Fail { .. } => self.completed_us,
            EventOutcome::Unknown { .. } => u64::MAX,
        }
    }

    /// Returns the revision, if the call succeeded.
    pub fn revision(&self) -> Option<u64> {
        match self.came {
            EventOutcome::Ok { revision, .. } => Some(revision),
            EventOutcome::Fail { .. } | EventOutcome::Unknown { .. } => None,
        }
    }

    /// Returns whether the call succeeded.
    pub fn is_ok(&self) -> bool {
        self.revision().is_some()
    }

    /// Returns whether the call took effect or may have.
    pub fn may_have_happened(&self) -> bool {
        !matches!(self.came, EventOutcome::Fail { .. })
    }
}

/// Splits a request into its name and arguments.
pub(crate) fn parts(deed: &impl Request) -> (String, Value) {
    let asked = serde_json::to_value(deed).expect("INVARIANT: a workload request serializes to JSON");
    let Value::Object(mut asked) = asked else { unreachable!("INVARIANT: a workload request has a tag") };
    let Some(Value::String(name)) = asked.remove("f") else { unreachable!("INVARIANT: the tag is called f") };
    (name, asked.remove("value").unwrap_or_default())
}

impl std::fmt::Display for Event {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { client, node, f, value, invoked_us, completed_us, came, .. } = self;
        write!(out, "{f} {value} by client {client} at node {node}, invoked at {invoked_us} us: ")?;
        match came {
            EventOutcome::Ok { answer, revision } => {
                write!(out, "{answer} at revision {revision}, returned at {completed_us} us")
            }
            EventOutcome::Fail { reason, error } => write!(out, "failed at {completed_us} us: {reason} {error}"),
            EventOutcome::Unknown { error } => write!(out, "unknown, given up at {completed_us} us: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::history;
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "f", content = "value", rename_all = "snake_case")]
    enum Ask {
        Put { key: u64 },
        Read,
    }

    impl Request for Ask {
        type Answer = Option<u64>;

        fn writes(&self) -> bool {
            matches!(self, Self::Put { .. })
        }
    }

    fn event(deed: &Ask, came: EventOutcome) -> Event {
        let (f, value) = parts(deed);
        Event { client: 1, node: 2, f, value, writes: deed.writes(), invoked_us: 3, completed_us: 4, came }
    }

    #[test]
    fn workload_calls_are_parsed_back_into_their_types() {
        let mut history = history([]);
        history.events = vec![
            event(&Ask::Put { key: 9 }, EventOutcome::Ok { answer: Value::Null, revision: 5 }),
            event(&Ask::Read, EventOutcome::Ok { answer: json!(7), revision: 6 }),
            event(&Ask::Read, EventOutcome::Unknown { error: "no answer".to_owned() }),
        ];
        let events = history.told::<Ask>().unwrap();
        assert_eq!(
            events.iter().map(|events| &events.deed).collect::<Vec<_>>(),
            [&Ask::Put { key: 9 }, &Ask::Read, &Ask::Read]
        );
        assert_eq!(events.iter().map(|events| events.answer).collect::<Vec<_>>(), [Some(None), Some(Some(7)), None]);
        assert_eq!((events[1].event.until_us(), events[2].event.until_us()), (4, u64::MAX));
        history.events[0].f = "dance".to_owned();
        assert!(history.told::<Ask>().is_err());
    }

    #[test]
    fn the_format_is_frozen() {
        let put = event(&Ask::Put { key: 9 }, EventOutcome::Ok { answer: Value::Null, revision: 5 });
        let expected = r#"{"client":1,"node":2,"f":"put","value":{"key":9},"writes":true,"invoked_us":3,"completed_us":4,"outcome":"ok","revision":5}"#;
        assert_eq!(serde_json::to_string(&put).unwrap(), expected);
        let refused = EventOutcome::Fail { reason: "GRANT_EXISTS".to_owned(), error: "no".to_owned() };
        let expected = r#"{"client":1,"node":2,"f":"read","writes":false,"invoked_us":3,"completed_us":4,"outcome":"fail","reason":"GRANT_EXISTS","error":"no"}"#;
        assert_eq!(serde_json::to_string(&event(&Ask::Read, refused)).unwrap(), expected);
    }
}
