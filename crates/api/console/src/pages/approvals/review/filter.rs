//! Selects and orders the grants of an access review.

use std::collections::BTreeSet;

use maud::{Html, html};
use portcullis_service::{Error, ReviewRow};
use portcullis_wire::v1::{self, Fate};

use crate::pages::parameters::choice;
use crate::{Context, ui};

/// The fields that select and order the rows.
pub(super) const FIELDS: [&str; 6] = ["id", "subject", "role", "scope", "show", "sort"];
const SHOW: [(&str, &str); 6] = [
    ("", "All"),
    ("open", "Undecided, not my own"),
    ("own", "My own access"),
    ("kept", "Kept"),
    ("revoked", "Revoked"),
    ("ended", "Ended without a decision"),
];
const SORT: [(&str, &str); 5] =
    [("", "Subject"), ("role", "Role"), ("scope", "Scope"), ("oldest", "Oldest first"), ("newest", "Newest first")];

/// A grant under review.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) row: &'a ReviewRow,
    pub(super) grant: &'a v1::Grant,
}

impl Entry<'_> {
    /// Returns whether a reviewer can decide it.
    pub(super) fn is_open(&self) -> bool {
        self.row.is_undecided && !self.row.is_own
    }

    pub(super) fn is_live(&self) -> bool {
        self.grant.ended_at.is_none()
    }
}

pub(super) fn fields(cx: &Context, rows: &[ReviewRow]) -> Html {
    let mut roles: BTreeSet<&str> = entries(rows).map(|entry| entry.grant.role.as_str()).collect();
    roles.extend(["", cx.param("role")]);
    let roles: Vec<_> = roles.into_iter().map(|role| (role, if role.is_empty() { "All" } else { role })).collect();
    html! {
        (ui::hidden("id", cx.param("id")))
        (ui::field("Subject contains", "subject", cx.param("subject")))
        (ui::field("Role", "role", cx.param("role")).options(&roles))
        (ui::field("Scope contains", "scope", cx.param("scope")))
        (ui::field("Show", "show", cx.param("show")).options(&SHOW))
        (ui::field("Sort by", "sort", cx.param("sort")).options(&SORT))
        button { "Filter" }
    }
}

pub(super) fn matching<'a>(cx: &Context, rows: &'a [ReviewRow]) -> Result<Vec<Entry<'a>>, Error> {
    let show = choice(cx, "show", &SHOW)?;
    let sort = choice(cx, "sort", &SORT)?;
    let role = cx.param("role");
    let [subject, scope] = ["subject", "scope"].map(|name| cx.param(name).to_lowercase());
    let matches = |entry: &Entry<'_>| {
        let Entry { row, grant } = entry;
        let is_shown = match show {
            "open" => entry.is_open(),
            "own" => row.is_own,
            "kept" => row.item.decision() == Fate::Keep,
            "revoked" => row.item.decision() == Fate::Revoke,
            "ended" => row.item.decision() == Fate::Unspecified && !row.is_undecided,
            _ => true,
        };
        is_shown
            && (role.is_empty() || grant.role == role)
            && grant.subject.to_lowercase().contains(&subject)
            && grant.scope.to_lowercase().contains(&scope)
    };
    let mut found: Vec<_> = entries(rows).filter(matches).collect();
    // The sorts are stable, so this order breaks the ties of the next.
    found.sort_by_key(|entry| (&entry.grant.subject, &entry.grant.role, &entry.grant.scope));
    let age = |entry: &Entry<'_>| entry.grant.granted_at.map(|at| (at.seconds, at.nanos));
    match sort {
        "role" => found.sort_by_key(|entry| &entry.grant.role),
        "scope" => found.sort_by_key(|entry| &entry.grant.scope),
        "oldest" => found.sort_by_key(age),
        "newest" => found.sort_by_key(|entry| std::cmp::Reverse(age(entry))),
        _ => {}
    }
    Ok(found)
}

pub(super) fn entries(rows: &[ReviewRow]) -> impl Iterator<Item = Entry<'_>> {
    rows.iter().filter_map(|row| Some(Entry { row, grant: row.item.grant.as_ref()? }))
}
