//! The dataset for access requests: teams that may request roles, boards that approve them, and pending requests.

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use portcullis_client::{Client, v1};
use portcullis_wire::wire_duration;

use crate::dataset::{load, touch};

/// The scope, entitlement and role of auto-approved requests.
pub(super) const SHARED: &str = "document:shared";
pub(super) const AT_ONCE: &str = "at-once";
pub(super) const ROLE: &str = "viewer";

/// Entitlements per team. Each team has one member.
const OF_TEAM: u32 = 100;
/// Number of boards, which share the teams evenly. Each has one member, and there are few enough that each has a full
/// page of pending requests.
const BOARDS: u32 = 10;
/// The time to live of requests, longer than any benchmark uses the tenant.
const WAIT_MS: u64 = 365 * 24 * 60 * 60 * 1_000;
/// Relationships per write.
const UPDATES: usize = 1_000;
/// Concurrent writes.
const WRITES: usize = 128;

#[derive(Clone, Copy, Debug)]
pub(super) struct RequestDataset {
    pub(super) entitlements: u32,
    /// Pending requests, spread evenly over the entitlements.
    pub(super) requests: u32,
}

impl RequestDataset {
    /// Loads the dataset into a dedicated tenant, unless it exists, and returns the tenant.
    pub(super) async fn load(self, client: &Client) -> anyhow::Result<String> {
        let tenant = format!("bench-elevation-{}-{}", self.entitlements, self.requests);
        let Some(client) = load::begin(client, &tenant).await? else { return Ok(tenant) };
        client.create_role(load::role(ROLE)).await?;
        self.load_members(&client).await?;
        self.load_requests(&client).await?;
        load::end(&client).await?;
        Ok(tenant)
    }

    async fn load_members(self, client: &Client) -> anyhow::Result<()> {
        let teams = (0..=self.entitlements / OF_TEAM).map(|team| format!("group:team{team}#member@user:t{team}"));
        let boards = (0..BOARDS).map(|board| format!("group:board{board}#member@user:b{board}"));
        let members: Vec<String> = teams.chain(boards).collect();
        for members in members.chunks(UPDATES) {
            let updates = members.iter().cloned().map(touch).collect();
            let request = v1::WriteRelationshipsRequest { updates, ..v1::WriteRelationshipsRequest::default() };
            client.write_relationships(request).await?;
        }
        Ok(())
    }

    async fn load_requests(self, client: &Client) -> anyhow::Result<()> {
        let progress = &ProgressBar::new(u64::from(self.entitlements) + u64::from(self.requests));
        let entitlements = (0..self.entitlements).map(entitlement).chain([at_once()]);
        let made = entitlements.map(|entitlement| async move {
            let entitlement = Some(entitlement);
            let request = v1::CreateEntitlementRequest { entitlement, ..v1::CreateEntitlementRequest::default() };
            client.create_entitlement(request).await?;
            progress.inc(1);
            anyhow::Ok(())
        });
        let made = stream::iter(made).buffer_unordered(WRITES).try_collect::<()>();
        made.await.context("cannot create an entitlement")?;
        let creations = (0..self.requests).map(|index| async move {
            let request = v1::CreateAccessRequestRequest {
                id: format!("r{index}"),
                entitlement: format!("e{}", self.entitlement_of(index)),
                ..v1::CreateAccessRequestRequest::default()
            };
            client.on_behalf_of(&self.requester(index).parse()?)?.create_access_request(request).await?;
            progress.inc(1);
            anyhow::Ok(())
        });
        let creations = stream::iter(creations).buffer_unordered(WRITES).try_collect::<()>();
        creations.await.context("cannot create an access request")?;
        progress.finish_and_clear();
        Ok(())
    }

    /// Returns the requester of the nth request, who also makes others.
    pub(super) fn requester(self, index: u32) -> String {
        format!("user:t{}", self.entitlement_of(index) / OF_TEAM)
    }

    /// Returns the reviewer of the nth request, who also reviews others.
    pub(super) fn reviewer(self, index: u32) -> String {
        format!("user:b{}", board(self.entitlement_of(index)))
    }

    /// Returns the entitlement of the nth request.
    fn entitlement_of(self, index: u32) -> u32 {
        let position = u64::from(index) * u64::from(self.entitlements) / u64::from(self.requests);
        u32::try_from(position).expect("INVARIANT: less than the number of entitlements")
    }
}

/// Returns the board that approves requests for an entitlement.
fn board(entitlement: u32) -> u32 {
    entitlement / OF_TEAM % BOARDS
}

/// Returns an entitlement that one team may request and one board must approve.
fn entitlement(index: u32) -> v1::Entitlement {
    let reviewers = vec![format!("group:board{}#member", board(index))];
    let alternatives = vec![v1::ReviewAlternative { approvals: 1, denials: 1, reviewers }];
    v1::Entitlement {
        id: format!("e{index}"),
        role: ROLE.to_owned(),
        scope: format!("document:e{index}"),
        who: vec![format!("group:team{}#member", index / OF_TEAM)],
        steps: vec![v1::ReviewStep { alternatives }],
        request_ttl: Some(wire_duration(WAIT_MS)),
        ..v1::Entitlement::default()
    }
}

/// Returns an entitlement that any user may request without approval.
fn at_once() -> v1::Entitlement {
    v1::Entitlement {
        id: AT_ONCE.to_owned(),
        role: ROLE.to_owned(),
        scope: SHARED.to_owned(),
        who: vec!["user:*".to_owned()],
        min_duration: Some(wire_duration(1_000)),
        ..v1::Entitlement::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each requester is eligible for the entitlement, and each reviewer is one of its approvers.
    #[test]
    fn requests_are_spread_over_all_entitlements() {
        for (entitlements, requests) in [(100_000, 10_000), (1, 1), (7, 1_000), (1_000, 7), (u32::MAX, u32::MAX)] {
            let office = RequestDataset { entitlements, requests };
            for index in [0, requests / 2, requests - 1] {
                let entitlement = entitlement(office.entitlement_of(index));
                let team = office.requester(index).replace("user:t", "group:team");
                assert_eq!(entitlement.who, [format!("{team}#member")]);
                let board = office.reviewer(index).replace("user:b", "group:board");
                assert_eq!(entitlement.steps[0].alternatives[0].reviewers, [format!("{board}#member")]);
            }
            assert!(u64::from(office.entitlement_of(requests - 1)) * 2 >= u64::from(entitlements - 1));
        }
    }
}
