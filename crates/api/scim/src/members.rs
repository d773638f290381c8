//! Changes to the members of a group.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{Error, ErrorType, field, items};

/// The net effect of a request on a group's members, by their IDs. `add` and `remove` are disjoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Whether every member that is not in `add` is removed.
    pub replaces: bool,
    pub add: BTreeSet<String>,
    pub remove: BTreeSet<String>,
    /// Whether nobody is added, so that `add` only names the members that a replacement keeps.
    pub only_removes: bool,
}

impl Members {
    pub(crate) fn clear(&mut self) {
        *self = Self { replaces: true, ..Self::default() };
    }

    pub(crate) fn insert(&mut self, ids: Vec<String>) {
        for id in ids {
            self.remove.remove(&id);
            self.add.insert(id);
        }
    }

    pub(crate) fn delete(&mut self, ids: Vec<String>) {
        for id in ids {
            self.add.remove(&id);
            self.remove.insert(id);
        }
    }
}

/// Returns the IDs in a list of members. Their other fields follow from the ID.
pub(crate) fn ids(members: &Value) -> impl Iterator<Item = Result<String, Error>> {
    let id = |member: &Value| {
        let id = member.as_object().and_then(|member| field(member, "value")?.as_str());
        let detail = r#"a member has no id: write `{"value":"ID"}`"#;
        id.map(str::to_owned).ok_or_else(|| ErrorType::InvalidValue.with(detail.to_owned()))
    };
    items(members).iter().map(id)
}
