//! The entries of the decision log.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// More than the 127 levels of a context and the entry around it, and few enough for the stack.
const DEPTH_MAX: usize = 140;

/// One entry in a node's decision log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The sequence number in the node's log, starting at 0 and without gaps.
    pub number: u64,
    /// The time on the node's clock, in RFC 3339 format and UTC.
    pub time: String,
    #[serde(flatten)]
    pub kind: Kind,
}

impl Entry {
    /// Parses an entry. Its context may be nested as deeply as JSON parsers usually allow for a whole document.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().or_else(|| {
            let mut parser = serde_json::Deserializer::from_slice(bytes);
            parser.disable_recursion_limit();
            let entry = (depth(bytes) <= DEPTH_MAX).then(|| Self::deserialize(&mut parser))?.ok()?;
            parser.end().is_ok().then_some(entry)
        })
    }
}

/// Returns how deeply the arrays and objects of a JSON text are nested.
fn depth(json: &[u8]) -> usize {
    let mut bytes = json.iter();
    let mut is_in_string = false;
    let mut depth = 0_usize;
    let mut deepest = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'[' | b'{' if !is_in_string => depth += 1,
            b']' | b'}' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Kind {
    /// The start of a segment.
    Begin {
        node: u64,
        /// The hash of the previous entry, in base64.
        previous: String,
        /// If the previous segment was not sealed, the time of its last entry. Entries from about one second after that
        /// time may be missing.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        missing_since: Option<String>,
        /// Absent before release 0.6.0.
        #[serde(flatten)]
        setup: Option<Setup>,
    },
    Decision(Box<Recorded>),
    /// Decisions were dropped here, because the queue was full or a disk write failed.
    Dropped {
        count: u64,
        /// The time of the first. Absent before release 0.6.0.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        since: Option<String>,
    },
    /// The end of a segment.
    Seal {},
}

/// The circumstances in which a segment began.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    /// The members of the shard. A change starts a segment, so that the others' logs name a node that was removed with its own.
    pub members: Vec<u64>,
    /// The rules of the setting `decision-log`.
    pub policy: String,
    /// The node's visible revision.
    pub revision: u64,
    /// Absent if the segment follows the previous one without a break.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Start>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Start {
    /// The replica was empty, so it has decided nothing before.
    New,
    /// The node may have decided checks that it did not record.
    Resumed,
}

/// A decision, with the inputs needed to replay it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recorded {
    pub tenant: String,
    pub subject: String,
    pub permission: String,
    pub resource: String,
    /// The caveat context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<serde_json::Value>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub relationships: Vec<String>,
    /// The OpenFGA model that the check was pinned to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    pub decision: Answer,
    /// The missing parameters on which a conditional decision depends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Arc<str>>,
    /// The revision at which the check was evaluated.
    pub revision: u64,
    /// The evaluation time, if the check was about the past.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<String>,
    /// The most elevated grant that the allow rests on, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<String>,
    /// All such grants, starting with `grant`, if there are several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grants: Vec<String>,
    /// How the grant was obtained. Absent if the node could not determine it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Access>,
    /// Whether a lock denied access that would otherwise be allowed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
    /// Whether access was denied only because a pending write affected the result and the caller chose not to wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_doubt: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<Purpose>,
    pub caller: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<String>,
    /// How the caller was authenticated.
    pub verified: String,
}

impl Recorded {
    /// Returns every grant that the allow rests on, the most elevated first.
    pub fn all_grants(&self) -> &[String] {
        if self.grants.is_empty() { self.grant.as_slice() } else { &self.grants }
    }
}

/// Why a check was made, if not to use the access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Purpose {
    /// To decide what to show.
    Filter,
    /// To explain the decision.
    Explain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    Allow,
    Deny,
    /// The result depends on parameters that the request did not supply.
    Conditional,
}

/// How a grant was obtained, from the least to the most elevated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Access {
    /// It was granted without an access request.
    Standing,
    /// It was granted through an access request.
    Elevated,
    /// It is emergency access, which is reviewed after use.
    Emergency,
}
