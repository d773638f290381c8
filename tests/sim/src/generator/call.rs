//! A call to the public API and its reply. Messages are JSON with the field names of the descriptors.

use std::fmt;
use std::rc::Rc;

use serde_json::Value;
use tonic::Code;

use super::api::Method;
use super::callers::Caller;

/// What a client sends.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) method: &'static Method,
    pub(super) caller: Rc<Caller>,
    pub(super) on_behalf_of: Option<String>,
    /// The tenant that the call is about, which is `system` if it names none.
    pub(super) tenant: String,
    pub(super) request: Value,
}

/// What a client receives.
#[derive(Default)]
pub(super) struct Reply {
    pub(super) messages: Vec<Value>,
    pub(super) error: Option<Failure>,
    /// Whether the client stopped reading before the end of the response.
    pub(super) is_cut: bool,
}

/// An error status.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) code: Code,
    pub(super) reason: String,
    pub(super) message: String,
    /// The quota that was exceeded, if any.
    pub(super) quota: String,
}

impl Call {
    /// Returns the subject whose rights the call uses, followed by the groups that its credential gives it.
    pub(super) fn subjects(&self) -> &[String] {
        self.on_behalf_of.as_ref().map_or(&self.caller.subjects, std::slice::from_ref)
    }

    /// Returns the call's reason. Reasons are unique, so they link change records to calls.
    pub(super) fn reason(&self) -> Option<&str> {
        self.request["options"]["reason"].as_str()
    }
}

impl Reply {
    /// Returns the first message, or null.
    pub(super) fn message(&self) -> &Value {
        self.messages.first().unwrap_or(&Value::Null)
    }

    /// Returns the error's reason, or `OK`.
    pub(super) fn reason(&self) -> &str {
        self.error.as_ref().map_or("OK", |error| &error.reason)
    }

    pub(super) fn code(&self) -> Code {
        self.error.as_ref().map_or(Code::Ok, |error| error.code)
    }

    /// Returns whether the node gave no verdict on the call.
    pub(super) fn is_unavailable(&self) -> bool {
        matches!(self.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
    }

    /// Returns the revision in the last message's position.
    pub(super) fn revision(&self) -> Option<u64> {
        self.messages.last()?["position"]["revision"].as_u64()
    }
}

impl Failure {
    /// Returns the error of a call that got no status.
    pub(super) fn unanswered(message: String) -> Self {
        Self { code: Code::Unavailable, reason: "NO_ANSWER".to_owned(), message, quota: String::new() }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.caller)?;
        if let Some(other) = &self.on_behalf_of {
            write!(f, " as {other}")?;
        }
        write!(f, " in {}: {} {:.900}", self.tenant, self.method.path, self.request.to_string())
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.error {
            Some(error) => write!(f, "{} {:.200}", error.reason, error.message),
            None => write!(f, "OK {:.300}", self.message().to_string()),
        }
    }
}

/// Returns a text field, which is empty if it is absent.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns a repeated field, which is empty if it is absent.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Calls `visit` with the name and the value of each field at any depth.
pub(super) fn each_field<'a>(value: &'a Value, visit: &mut dyn FnMut(&'a str, &'a Value)) {
    for item in list(value) {
        each_field(item, visit);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        visit(name, field);
        each_field(field, visit);
    }
}
