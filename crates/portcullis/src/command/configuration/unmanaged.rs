//! The ids that files leave to an application, which creates such items at run time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::str::FromStr;

use anyhow::ensure;
use portcullis_machine::fencing;
use portcullis_model::RoleId;

use super::Role;

/// The beginning of an id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::command) struct Prefix(String);

/// Removes the items whose ids have none of the prefixes.
pub(super) fn retain<K: Display + Ord, V>(items: &mut BTreeMap<K, V>, prefixes: &BTreeSet<Prefix>) {
    items.retain(|id, _| prefixes.iter().any(|prefix| id.to_string().starts_with(&prefix.0)));
}

/// Makes the unmanaged roles stop inheriting a role that is deleted or becomes elevated-only. They would otherwise veto that change,
/// and the files cannot declare them.
pub(super) fn detach_heirs(roles: &mut BTreeMap<RoleId, Role>, prefixes: &BTreeSet<Prefix>) {
    let mut heirs = roles.clone();
    retain(&mut heirs, prefixes);
    for heir in heirs.values_mut() {
        heir.inherits.retain(|id| roles.get(id).is_some_and(|parent| heir.elevated_only || !parent.elevated_only));
    }
    roles.extend(heirs);
}

/// Returns whether a role only stores a fencing token, and so is no part of the configuration.
pub(super) fn is_fencing_token(id: &RoleId, role: &Role) -> bool {
    fencing::is_reserved(id) && role.permissions.is_empty() && role.inherits.is_empty()
}

impl FromStr for Prefix {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        // All kinds of item have this grammar, and it accepts every beginning of an id.
        ensure!(
            RoleId::new(text).is_ok(),
            "no id begins with `{text}`: give a prefix without wildcards, such as `custom/`"
        );
        Ok(Self(text.to_owned()))
    }
}

impl Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
