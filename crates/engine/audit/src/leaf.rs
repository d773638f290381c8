//! The audit log's record of a change.

use serde::{Deserialize, Serialize};

use crate::opening::reveal;

/// The audit record of one change. Its JSON is hashed, so the fields, their names and their order must never change: a
/// new layout requires a new command version.
///
/// From command version 8 on, names and reasons appear as commitments, which an [`Opening`](crate::Opening) opens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Leaf {
    /// The leaf's index in the tree, starting at 0.
    pub index: u64,
    pub revision: u64,
    /// The time on the leader's clock, in RFC 3339 format.
    pub time: String,
    pub tenant: String,
    pub caller: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<String>,
    /// How the caller was authenticated.
    pub verified: String,
    pub command: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether the command was refused and therefore changed nothing.
    pub refused: bool,
    /// The revision of the original call, if this call is a retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<u64>,
    /// The first few changed items.
    pub changes: Vec<String>,
    /// The total number of changed items.
    pub changed: u64,
    /// The SHA-256 of the evidence of the whole [record](crate::record), in hexadecimal.
    pub record: String,
}

impl Leaf {
    /// Returns the bytes that are stored, exported and hashed: JSON on one line.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("INVARIANT: texts and numbers have a form in JSON")
    }

    /// Parses the output of [`Leaf::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }

    /// Returns a copy in which each commitment that `known` resolves is replaced by its name or reason.
    #[must_use]
    pub fn reveal<'a>(&self, known: impl Fn(&str) -> Option<&'a str> + Copy) -> Self {
        let render = |text: &String| reveal(text, known);
        Self {
            caller: render(&self.caller),
            on_behalf_of: self.on_behalf_of.as_ref().map(render),
            reason: self.reason.as_ref().map(render),
            changes: self.changes.iter().map(render).collect(),
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_never_change() {
        let leaf = Leaf {
            index: 7,
            revision: 12,
            time: "2026-12-01T09:00:00.25Z".to_owned(),
            tenant: "default".to_owned(),
            caller: "user:alice".to_owned(),
            on_behalf_of: Some("user:bob".to_owned()),
            verified: "assumed".to_owned(),
            command: "CreateGrant".to_owned(),
            reason: Some("on \"call\"".to_owned()),
            refused: false,
            repeats: Some(9),
            changes: vec!["grant g".to_owned()],
            changed: 1,
            record: "00ff".to_owned(),
        };
        let bytes = concat!(
            r#"{"index":7,"revision":12,"time":"2026-12-01T09:00:00.25Z","tenant":"default","caller":"user:alice","#,
            r#""onBehalfOf":"user:bob","verified":"assumed","command":"CreateGrant","reason":"on \"call\"","refused":false,"#,
            r#""repeats":9,"changes":["grant g"],"changed":1,"record":"00ff"}"#,
        );
        assert_eq!(String::from_utf8(leaf.to_bytes()).unwrap(), bytes);
        assert_eq!(Leaf::from_bytes(bytes.as_bytes()).unwrap(), leaf);
    }
}
