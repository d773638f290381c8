//! The lists that requesters and reviewers view, each fetched as such a user.

use std::sync::{Arc, Mutex, MutexGuard};

use portcullis_client::{Client, v1};

use super::dataset::RequestDataset;
use crate::drive::Call;

/// The stride between consecutive requests. It is prime, so that no request is skipped.
const STEP: u64 = 7_919;

/// Returns all list calls with their names. Each call uses a subject that has results.
pub(super) fn all(office: RequestDataset) -> [(&'static str, Call); 4] {
    let pending = v1::access_request::State::Pending.into();
    let mine = v1::ListAccessRequestsRequest { mine: true, state: pending, ..v1::ListAccessRequestsRequest::default() };
    let waiting = v1::ListAccessRequestsRequest { to_review: true, ..v1::ListAccessRequestsRequest::default() };
    [
        ("my open requests", requests(mine, move |index| office.requester(request_index(index, office)))),
        ("requests that wait for me", requests(waiting, move |index| office.reviewer(request_index(index, office)))),
        ("entitlements, a page after the other", pages()),
        ("what I may ask for", askable(office)),
    ]
}

/// Picks a request that is not adjacent to the previous one.
fn request_index(index: u64, office: RequestDataset) -> u32 {
    let position = index.wrapping_mul(STEP) % u64::from(office.requests);
    u32::try_from(position).expect("INVARIANT: less than the number of requests")
}

fn requests(request: v1::ListAccessRequestsRequest, who: impl Fn(u64) -> String + Send + Sync + 'static) -> Call {
    Arc::new(move |client: Client, index: u64| {
        let who = who(index);
        let request = request.clone();
        Box::pin(async move {
            let Some(client) = acting(&client, &who) else { return false };
            client.list_access_requests(request).await.is_ok_and(|page| !page.requests.is_empty())
        })
    })
}

fn pages() -> Call {
    let next = Arc::new(Mutex::new(String::new()));
    Arc::new(move |client: Client, _| {
        let next = Arc::clone(&next);
        Box::pin(async move {
            let page_token = locked(&next).clone();
            let request = v1::ListEntitlementsRequest { page_token, ..v1::ListEntitlementsRequest::default() };
            let Ok(page) = client.list_entitlements(request).await else { return false };
            // The last page has an empty token, which restarts at the first page.
            *locked(&next) = page.next_page_token;
            !page.entitlements.is_empty()
        })
    })
}

fn locked(page_token: &Mutex<String>) -> MutexGuard<'_, String> {
    page_token.lock().expect("INVARIANT: nothing panics while holding the cursor")
}

fn askable(office: RequestDataset) -> Call {
    Arc::new(move |client: Client, index: u64| {
        let who = office.requester(request_index(index, office));
        Box::pin(async move {
            let Some(client) = acting(&client, &who) else { return false };
            let request = v1::ListEntitlementsRequest { who, ..v1::ListEntitlementsRequest::default() };
            client.list_entitlements(request).await.is_ok_and(|page| !page.entitlements.is_empty())
        })
    })
}

fn acting(client: &Client, who: &str) -> Option<Client> {
    client.on_behalf_of(&who.parse().ok()?).ok()
}
