//! The grants that nearly allow a denied check. Its steps name only the active grants of the subject and its groups.

use maud::{Html, html};
use portcullis_service::Explained;
use portcullis_wire::v1::{self, Decision};

use crate::pages::access::{grant_table, groups};
use crate::{Context, ui};

const TITLE: &str = "Grants that could apply";
/// The number of objects, the resource among them, whose grants are read.
const SCOPES_MAX: usize = 10;
/// The number of grants that are read for each of them.
const GRANTS_PER_SCOPE: u32 = 200;

/// Returns the live grants on the resource and above it that go to a group, or to the subject without being active.
///
/// They are a hint, so the explanation does not fail with them. A check in the past has none.
pub(super) async fn grants(cx: &Context, item: &v1::CheckItem) -> Vec<v1::Grant> {
    let is_present = matches!(crate::times::field(cx, "at"), Ok(None));
    let (true, Ok(resource)) = (is_present && cx.may("read"), item.resource.parse()) else { return Vec::new() };
    let ancestors = groups(cx, &resource).await.map_or_default(|found| found.ancestors);
    let mut found = Vec::new();
    for scope in std::iter::once(item.resource.clone()).chain(ancestors).take(SCOPES_MAX) {
        let message = v1::ListGrantsRequest {
            tenant: cx.tenant.clone(),
            filter: Some(v1::GrantFilter { scope, ..Default::default() }),
            active_only: true,
            page_size: GRANTS_PER_SCOPE,
            ..Default::default()
        };
        found.extend(Box::pin(cx.service.list_grants(cx.request(message))).await.unwrap_or_default().grants);
    }
    let is_waiting = |grant: &v1::Grant| grant.subject == item.subject && grant.state() != v1::grant::State::Active;
    found.retain(|grant| is_waiting(grant) || grant.subject.contains('#'));
    found.sort_by_key(|grant| !is_waiting(grant));
    found
}

pub(super) fn card(cx: &Context, grants: &[v1::Grant], explained: &Explained) -> Html {
    let has_permission = |grant: &&v1::Grant| explained.roles.iter().any(|role| role.as_str() == grant.role);
    let shown: Vec<_> = grants.iter().filter(has_permission).take(ui::PAGE_SIZE as usize).cloned().collect();
    let body = html! {
        p.muted { "Their roles have the permission, but a grant applies only while it is active, and that of a group only to its members. The list may be incomplete." }
        (grant_table(cx, TITLE, &shown, false))
    };
    html! { @if explained.response.decision() == Decision::Deny && !shown.is_empty() { (ui::card(TITLE, &body)) } }
}
