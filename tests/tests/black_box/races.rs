//! Races between conflicting elevation calls: the first to commit wins, and all nodes agree.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use portcullis_client::v1::{Verdict, access_request, grant};
use portcullis_client::{Client, Error, v1};
use portcullis_tests::{Cluster, requests, schedule};

use crate::checks::{VIEWER, make_viewer};

/// Races go on past the minimum only until every outcome has occurred.
const ROUNDS_MIN: usize = 150;
const ROUNDS_MAX: usize = 1_000;
const AT_ONCE: usize = 50;

/// One round of a race. Each caller uses a different node, with a delay that varies by round.
struct Race<'a> {
    cluster: &'a Cluster,
    round: usize,
}

impl Race<'_> {
    fn node(&self, nth: usize) -> &Client {
        self.cluster.client(1 + (self.round + nth) as u64 % 3)
    }

    /// Returns a client of a node that acts as `who`.
    fn as_user(&self, nth: usize, who: &str) -> anyhow::Result<Client> {
        Ok(self.node(nth).on_behalf_of(&who.parse()?)?)
    }

    /// The id shared by this round's request and grant.
    fn id(&self) -> String {
        format!("g{}", self.round)
    }

    /// A user who takes part in no other round.
    fn who(&self) -> String {
        format!("user:u{}", self.round)
    }

    /// Runs a call after a delay that varies by round.
    async fn late<T>(&self, nth: usize, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        for _ in 0..(self.round / 3 + nth) % 3 {
            self.node(nth).list_entitlements(v1::ListEntitlementsRequest::default()).await?;
        }
        call.await
    }

    async fn ask(&self, id: &str, who: &str, entitlement: &str) -> anyhow::Result<()> {
        let request = v1::CreateAccessRequestRequest {
            id: id.to_owned(),
            entitlement: entitlement.to_owned(),
            ..v1::CreateAccessRequestRequest::default()
        };
        self.as_user(0, who)?.create_access_request(request).await?;
        Ok(())
    }

    /// Returns the grant, which must be equal on all nodes.
    async fn grant(&self, id: &str) -> anyhow::Result<v1::Grant> {
        let get = v1::GetGrantRequest { id: id.to_owned(), ..v1::GetGrantRequest::default() };
        let found = try_join_all((0..3).map(|nth| self.node(nth).get_grant(get.clone()))).await?;
        same(found.into_iter().map(|answer| answer.grant))
    }

    /// Returns the request, which must be equal on all nodes.
    async fn request(&self, id: &str) -> anyhow::Result<v1::AccessRequest> {
        let get = v1::GetAccessRequestRequest { id: id.to_owned(), ..v1::GetAccessRequestRequest::default() };
        let found = try_join_all((0..3).map(|nth| self.node(nth).get_access_request(get.clone()))).await?;
        same(found.into_iter().map(|answer| answer.request))
    }
}

fn same<T: PartialEq + std::fmt::Debug>(found: impl Iterator<Item = Option<T>>) -> anyhow::Result<T> {
    let found: Vec<T> = found.collect::<Option<_>>().context("there is none")?;
    ensure!(found.windows(2).all(|two| two[0] == two[1]), "nodes differ: {found:?}");
    found.into_iter().next().context("there is no node")
}

/// Returns whether a call succeeded. Any failure must have this reason.
fn won<T>(result: Result<T, Error>, refusal: &str) -> anyhow::Result<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(refused) if refused.reason() == refusal => Ok(false),
        Err(other) => Err(other.into()),
    }
}

fn review(id: &str, verdict: Verdict) -> v1::ReviewAccessRequestRequest {
    v1::ReviewAccessRequestRequest {
        id: id.to_owned(),
        verdict: verdict.into(),
        ..v1::ReviewAccessRequestRequest::default()
    }
}

/// An entitlement to view a document, which any user may request.
fn entitlement(id: &str) -> v1::Entitlement {
    v1::Entitlement {
        id: id.to_owned(),
        role: VIEWER.to_owned(),
        scope: "document:plan".to_owned(),
        who: vec!["user:*".to_owned()],
        ..v1::Entitlement::default()
    }
}

/// An entitlement that needs approval by one of two reviewers.
fn reviewed(id: &str) -> v1::Entitlement {
    let reviewers = ["user:yes", "user:no"].map(str::to_owned).into();
    let alternatives = vec![v1::ReviewAlternative { approvals: 1, denials: 1, reviewers }];
    v1::Entitlement { steps: vec![v1::ReviewStep { alternatives }], ..entitlement(id) }
}

/// Runs many rounds with these entitlements and reports how often each outcome won. Each must win at least once.
async fn run(
    entitlements: Vec<v1::Entitlement>,
    outcomes: &[&str],
    race: impl AsyncFn(Race<'_>) -> anyhow::Result<&'static str>,
) -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let cluster = Cluster::start(3).await?;
    make_viewer(cluster.client(1)).await?;
    for entitlement in entitlements {
        let request =
            v1::CreateEntitlementRequest { entitlement: Some(entitlement), ..v1::CreateEntitlementRequest::default() };
        cluster.client(1).create_entitlement(request).await?;
    }
    let mut firsts = BTreeMap::new();
    for first in (0..ROUNDS_MAX).step_by(AT_ONCE) {
        if first >= ROUNDS_MIN && firsts.len() >= outcomes.len() {
            break;
        }
        let races = (first..first + AT_ONCE).map(|round| race(Race { cluster: &cluster, round }));
        for first in try_join_all(races).await? {
            *firsts.entry(first).or_insert(0) += 1;
        }
    }
    eprintln!("came first: {firsts:?}");
    assert!(firsts.keys().eq(outcomes), "{firsts:?} came first, and each of {outcomes:?} should have");
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_approved_or_denied_or_withdrawn() -> anyhow::Result<()> {
    run(vec![reviewed("asked")], &["approved", "denied", "withdrawn"], async |race| {
        let (id, who) = (race.id(), race.who());
        race.ask(&id, &who, "asked").await?;
        let (yes, no, asker) = (race.as_user(0, "user:yes")?, race.as_user(1, "user:no")?, race.as_user(2, &who)?);
        let withdraw =
            v1::WithdrawAccessRequestRequest { id: id.clone(), ..v1::WithdrawAccessRequestRequest::default() };
        let (approved, denied, withdrawn) = tokio::join!(
            race.late(0, yes.review_access_request(review(&id, Verdict::Approve))),
            race.late(1, no.review_access_request(review(&id, Verdict::Deny))),
            race.late(2, asker.withdraw_access_request(withdraw)),
        );
        let closed = "REQUEST_CLOSED";
        let won = (won(approved, closed)?, won(denied, closed)?, won(withdrawn, closed)?);
        let state = race.request(&id).await?.state();
        let (first, expected) = match won {
            (true, false, false) => ("approved", access_request::State::Approved),
            (false, true, false) => ("denied", access_request::State::Denied),
            (false, false, true) => ("withdrawn", access_request::State::Withdrawn),
            _ => bail!("not one of approved, denied, withdrawn: {won:?}, and {id} is {state:?}"),
        };
        ensure!(state == expected, "{first}, and {id} is {state:?}");
        let question = requests::question(&who, "view", "document:plan");
        for (node, answer) in race.cluster.ask(&question).await {
            ensure!((answer? == v1::Decision::Allow) == won.0, "{first}, and node {node} gives {id} otherwise");
        }
        Ok(first)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_is_revoked_or_used_up() -> anyhow::Result<()> {
    let once = v1::Entitlement { max_uses: 1, ..entitlement("once") };
    run(vec![once], &["consumed", "revoked"], async |race| {
        let (id, who) = (race.id(), race.who());
        race.ask(&id, &who, "once").await?;
        let holder = race.as_user(1, &who)?;
        let consume = v1::ConsumeGrantRequest { id: id.clone(), ..v1::ConsumeGrantRequest::default() };
        let (consumed, revoked) = tokio::join!(
            race.late(1, holder.consume_grant(consume)),
            race.late(2, race.node(2).revoke_grants(requests::revoke(&id))),
        );
        let (consumed, revoked) = (won(consumed, "GRANT_ENDED")?, revoked?.ids == [id.clone()]);
        ensure!(consumed != revoked, "{id} was consumed: {consumed}, and revoked: {revoked}");
        let (first, expected) =
            if consumed { ("consumed", grant::State::Consumed) } else { ("revoked", grant::State::Revoked) };
        let state = race.grant(&id).await?.state();
        ensure!(state == expected, "{first}, and {id} is {state:?}");
        Ok(first)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_grant_is_not_renewed() -> anyhow::Result<()> {
    run(vec![entitlement("renewable")], &["renewed", "revoked"], async |race| {
        let (id, who) = (race.id(), race.who());
        race.ask(&id, &who, "renewable").await?;
        let holder = race.as_user(1, &who)?;
        let renew = v1::RenewGrantRequest { id: id.clone(), ..v1::RenewGrantRequest::default() };
        let (renewed, revoked) = tokio::join!(
            race.late(1, holder.renew_grant(renew)),
            race.late(2, race.node(2).revoke_grants(requests::revoke(&id))),
        );
        let renewed = won(renewed, "GRANT_ENDED")?;
        ensure!(revoked?.ids == [id.clone()], "{id} was live, and is not among what was revoked");
        let state = race.grant(&id).await?.state();
        ensure!(state == grant::State::Revoked, "{id} is {state:?}");
        Ok(if renewed { "renewed" } else { "revoked" })
    })
    .await
}

/// Each round revokes the winner's grant, which frees the slot for the next round with that entitlement.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_holder_slot_is_granted_once() -> anyhow::Result<()> {
    let places = (0..AT_ONCE).map(|nth| v1::Entitlement { max_holders: 1, ..reviewed(&format!("place{nth}")) });
    run(places.collect(), &["one", "other"], async |race| {
        let place = format!("place{}", race.round % AT_ONCE);
        let ids = ["one", "other"].map(|which| format!("{}-{which}", race.id()));
        for id in &ids {
            race.ask(id, &format!("user:{id}"), &place).await?;
        }
        let (yes, no) = (race.as_user(1, "user:yes")?, race.as_user(2, "user:no")?);
        let (one, other) = tokio::join!(
            race.late(1, yes.review_access_request(review(&ids[0], Verdict::Approve))),
            race.late(2, no.review_access_request(review(&ids[1], Verdict::Approve))),
        );
        let won = (won(one, "HOLDERS_FULL")?, won(other, "HOLDERS_FULL")?);
        ensure!(won.0 != won.1, "{ids:?} have got the last place: {won:?}");
        let (first, [has, waits]) = if won.0 { ("one", [0, 1]) } else { ("other", [1, 0]) };
        let states = (race.grant(&ids[has]).await?.state(), race.request(&ids[waits]).await?.state());
        ensure!(states == (grant::State::Active, access_request::State::Pending), "{ids:?} are {states:?}");
        race.node(0).revoke_grants(requests::revoke(&ids[has])).await?;
        Ok(first)
    })
    .await
}

/// Races a lock on a user against that user's keep-alive.
#[tokio::test(flavor = "multi_thread")]
async fn a_locked_user_cannot_keep_a_grant_alive() -> anyhow::Result<()> {
    let alive = v1::Entitlement { keep_alive: Some(Duration::from_mins(10).try_into()?), ..entitlement("alive") };
    run(vec![alive], &["kept", "locked"], async |race| {
        let (id, who) = (race.id(), race.who());
        race.ask(&id, &who, "alive").await?;
        let holder = race.as_user(1, &who)?;
        let keep = v1::KeepGrantAliveRequest { id: id.clone(), ..v1::KeepGrantAliveRequest::default() };
        let (kept, locked) = tokio::join!(
            race.late(1, holder.keep_grant_alive(keep)),
            race.late(2, race.node(2).create_lock(requests::lock(&id, &who))),
        );
        let locked = locked?.lock.context("no lock")?.created_revision;
        let kept = won(kept, "LOCKED")?;
        let grant = race.grant(&id).await?;
        ensure!(grant.state() == grant::State::Suspended, "{grant:?} is locked");
        let is_changed = grant.modified_revision != grant.created_revision;
        ensure!(
            kept == is_changed && grant.modified_revision < locked,
            "kept alive: {kept}, locked at {locked}: {grant:?}"
        );
        race.node(0).delete_lock(requests::unlock(&id)).await?;
        Ok(if kept { "kept" } else { "locked" })
    })
    .await
}
