//! The choice of whom to act as, on a cluster that does not authenticate callers.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use maud::{Html, html};
use portcullis_service::Request;
use portcullis_wire::v1;

use crate::ui::{self, Tone};
use crate::visit::Visit;

const ADMIN: &str = "user:admin";
const MEMBERSHIPS_MAX: u32 = 100;
const USERS_MAX: usize = 8;

pub(super) async fn render(visit: &Visit, action: &str) -> Html {
    let users = members(visit).await;
    let choice = |user: &str, about: &str| html! { button.choice name="subject" value=(user) { strong { (user) } span.muted { (about) } } };
    html! {
        form.choices method="post" action=(action) {
            @for (user, groups) in users.iter().filter(|(user, _)| *user != ADMIN).take(USERS_MAX) { (choice(user, &groups.join(", "))) }
            (choice(ADMIN, "the default caller"))
        }
        p.divider { "or" }
        form.search method="post" action=(action) {
            (ui::field("Another subject", "subject", "").placeholder("user:zoe").required())
            (ui::submit("Continue", Tone::Info))
        }
    }
}

/// Returns some members of groups, with those groups. They are only suggestions, so an error gives none.
async fn members(visit: &Visit) -> BTreeMap<String, Vec<String>> {
    let filter = Some(v1::RelationshipFilter { resource_type: "group".to_owned(), ..Default::default() });
    let message = v1::ReadRelationshipsRequest { filter, page_size: MEMBERSHIPS_MAX, ..Default::default() };
    let headers = HeaderMap::from_iter([(HeaderName::from_static("grpc-timeout"), HeaderValue::from_static("1S"))]);
    let found =
        visit.console.service.read_relationships(Request { headers: headers.into(), connection: None, message }).await;
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for relationship in found.unwrap_or_default().relationships {
        if let Some((group, user)) =
            relationship.split_once("#member@").filter(|(_, user)| !user.contains(['#', '*', '[']))
        {
            users.entry(user.to_owned()).or_default().push(group.trim_start_matches("group:").to_owned());
        }
    }
    users
}
