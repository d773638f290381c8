//! The workload's calls, each made on behalf of the appropriate user.

use std::time::SystemTime;

use portcullis_client::{Client, Error, v1};

use super::{Answer, ClientAction, Ending, Held, LASTS, RequestState, VAULT, entitlement_id, id, reviewer, user};
use crate::history::EventOutcome;
use crate::messages::{may_view, revision};
use crate::outcome;
use crate::recorder::Recorder;

/// The position of a write or a read.
type Position = Option<v1::Position>;

/// Calls a node and returns the outcome.
pub(super) async fn call(recorder: &Recorder, client: &Client, deed: ClientAction) -> EventOutcome {
    match deed {
        ClientAction::Ask { key, approvals, start_us } => {
            let start = (start_us > 0).then(|| recorder.wall(start_us));
            outcome::written(ask(client, key, approvals, start).await)
        }
        ClientAction::Review { key, reviewer, agrees } => outcome::written(review(client, key, reviewer, agrees).await),
        ClientAction::Withdraw { key } => outcome::written(withdraw(client, key).await),
        ClientAction::Renew { key } => outcome::written(renew(recorder, client, key).await),
        ClientAction::End { key, how } => {
            outcome::written(end(client, key, how).await.map(|position| (Answer::Done, revision(position))))
        }
        ClientAction::Stand { key } => outcome::read(stand(client, key).await),
        ClientAction::List { key } => outcome::read(list(recorder, client, key).await),
        ClientAction::Look { key } => outcome::read(look(client, key).await),
    }
}

async fn ask(client: &Client, key: u64, approvals: u8, start: Option<SystemTime>) -> Result<(Answer, u64), Error> {
    let (id, entitlement) = (id(key), entitlement_id(approvals));
    let request = v1::CreateAccessRequestRequest { id, entitlement, start: start.map(Into::into), ..<_>::default() };
    let asked = acting(client, &user(key)).create_access_request(request).await?;
    Ok(stands(asked.request, asked.position))
}

async fn review(client: &Client, key: u64, by: u8, agrees: bool) -> Result<(Answer, u64), Error> {
    let verdict = if agrees { v1::Verdict::Approve } else { v1::Verdict::Deny };
    let request = v1::ReviewAccessRequestRequest { id: id(key), verdict: verdict.into(), ..<_>::default() };
    let reviewed = acting(client, &reviewer(by)).review_access_request(request).await?;
    Ok(stands(reviewed.request, reviewed.position))
}

async fn withdraw(client: &Client, key: u64) -> Result<(Answer, u64), Error> {
    let request = v1::WithdrawAccessRequestRequest { id: id(key), ..<_>::default() };
    let withdrawn = acting(client, &user(key)).withdraw_access_request(request).await?;
    Ok(stands(withdrawn.request, withdrawn.position))
}

async fn renew(recorder: &Recorder, client: &Client, key: u64) -> Result<(Answer, u64), Error> {
    let request = v1::RenewGrantRequest { id: id(key), duration: LASTS.try_into().ok(), ..<_>::default() };
    let renewed = acting(client, &user(key)).renew_grant(request).await?;
    Ok(grants(recorder, renewed.grant, renewed.position))
}

async fn end(client: &Client, key: u64, how: Ending) -> Result<Position, Error> {
    let id = id(key);
    Ok(match how {
        Ending::Relinquish => {
            let request = v1::RelinquishGrantRequest { id, ..<_>::default() };
            acting(client, &user(key)).relinquish_grant(request).await?.position
        }
        Ending::Revoke => {
            client.revoke_grants(v1::RevokeGrantsRequest { ids: vec![id], ..<_>::default() }).await?.position
        }
        Ending::Consume => {
            let request = v1::ConsumeGrantRequest { id, ..<_>::default() };
            acting(client, &user(key)).consume_grant(request).await?.position
        }
    })
}

async fn stand(client: &Client, key: u64) -> Result<(Answer, u64), Error> {
    let read = client.get_access_request(v1::GetAccessRequestRequest { id: id(key), ..<_>::default() }).await?;
    Ok(stands(read.request, read.position))
}

async fn list(recorder: &Recorder, client: &Client, key: u64) -> Result<(Answer, u64), Error> {
    let filter = Some(v1::GrantFilter { subject: user(key), ..<_>::default() });
    let read = client.list_grants(v1::ListGrantsRequest { filter, ..<_>::default() }).await?;
    Ok(grants(recorder, read.grants, read.position))
}

async fn look(client: &Client, key: u64) -> Result<(Answer, u64), Error> {
    let item = Some(may_view(&user(key), VAULT));
    let answered = client.check(v1::CheckRequest { item, ..<_>::default() }).await?;
    let is_allowed = answered.decision() == v1::Decision::Allow;
    Ok((Answer::Allowed(is_allowed), revision(answered.evaluation.unwrap_or_default().position)))
}

/// Returns a client that shares the connections and acts on behalf of `who`.
fn acting(client: &Client, who: &str) -> Client {
    let who = who.parse().expect("INVARIANT: the names here match the grammar");
    client.on_behalf_of(&who).expect("INVARIANT: the names here are ASCII")
}

fn stands(request: Option<v1::AccessRequest>, position: Position) -> (Answer, u64) {
    use v1::access_request::State;
    let standing = match request.unwrap_or_default().state() {
        State::Unspecified => RequestState::Unsaid,
        State::Pending => RequestState::Pending,
        State::Approved => RequestState::Approved,
        State::Denied => RequestState::Denied,
        State::Expired => RequestState::Expired,
        State::Withdrawn => RequestState::Withdrawn,
        State::Cancelled => RequestState::Cancelled,
    };
    (Answer::Stands(standing), revision(position))
}

fn grants(recorder: &Recorder, grants: impl IntoIterator<Item = v1::Grant>, position: Position) -> (Answer, u64) {
    let held = |grant: v1::Grant| {
        let is_over = is_over(grant.state());
        // Every requested grant has an end, so one without an end is unexpected.
        let end = grant.end.and_then(|end| SystemTime::try_from(end).ok());
        Held { id: grant.id, is_over, end_us: end.map_or(u64::MAX, |end| recorder.at_us(end)) }
    };
    (Answer::Grants(grants.into_iter().map(held).collect()), revision(position))
}

fn is_over(state: v1::grant::State) -> bool {
    use v1::grant::State;
    match state {
        State::Unspecified | State::Scheduled | State::Active | State::Suspended | State::Dormant => false,
        State::Ended | State::Revoked | State::Relinquished | State::Lapsed | State::Consumed => true,
    }
}
