//! A write depends on everything that its handler read in order to decide.

use futures::future::join;
use portcullis_client::{Client, Error, v1};
use portcullis_tests::requests;
use serde_json::json;

use crate::callers::{key_of, right};
use crate::credentials::{Issuer, write};
use crate::secured::Secured;

const ROUNDS: usize = 40;

/// Runs two calls at once. Which is sent first alternates.
async fn race<A: Future, B: Future>(round: usize, a: A, b: B) -> (A::Output, B::Output) {
    if round.is_multiple_of(2) {
        join(a, b).await
    } else {
        let (b, a) = join(b, a).await;
        (a, b)
    }
}

fn revision(position: Option<v1::Position>) -> u64 {
    position.unwrap_or_default().revision
}

async fn is_valid(node: &Secured, key: &str) -> anyhow::Result<bool> {
    Ok(node.client(key)?.who_am_i(v1::WhoAmIRequest::default()).await.is_ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_of_a_key_always_succeeds_and_ends_a_concurrent_rotation() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let (root, job) = (node.cluster.client(1), node.client(&node.holder("service:job", "admin", "system").await?)?);
    for round in 0..ROUNDS {
        let id = key_of(root, "service:web").await?.api_key.unwrap_or_default().id;
        let options = requests::idempotency_key(&format!("revoke-{round}"));
        let revoke = v1::RevokeApiKeyRequest { id: id.clone(), secret: 0, options };
        let rotate = job.rotate_api_key(v1::RotateApiKeyRequest { id, options: None });
        let (revoked, rotated) = race(round, root.revoke_api_key(revoke.clone()), rotate).await;
        assert_eq!(root.revoke_api_key(revoke).await?.secrets, revoked?.secrets, "a retry has the first result");
        match rotated {
            Ok(rotated) => assert!(!is_valid(&node, &rotated.key).await?, "round {round}"),
            Err(error) => assert_eq!(error.reason(), "API_KEY_NOT_FOUND", "{error}"),
        }
    }
    node.cluster.finish()
}

/// Changes another subject's grant, and returns the revision.
async fn change(client: &Client, how: &str, id: String) -> Result<u64, Error> {
    Ok(revision(match how {
        "relinquish" => client.relinquish_grant(v1::RelinquishGrantRequest { id, ..<_>::default() }).await?.position,
        "consume" => client.consume_grant(v1::ConsumeGrantRequest { id, ..<_>::default() }).await?.position,
        "renew" => client.renew_grant(v1::RenewGrantRequest { id, ..<_>::default() }).await?.position,
        _ => client.keep_grant_alive(v1::KeepGrantAliveRequest { id, ..<_>::default() }).await?.position,
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_another_subjects_grant_does_not_commit_after_the_right_ends() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "role create operator --permission server#restart
         entitlement create db --role operator --scope server:db --who user:olga --max 1h --max-total 8h --keep-alive 10m --max-uses 9",
    )
    .await?;
    let root = node.cluster.client(1);
    let (ada, olga) = (node.client(&node.key("user:ada").await?)?, node.client(&node.key("user:olga").await?)?);
    let mut late = Vec::new();
    for (round, how) in ["relinquish", "consume", "renew", "keep alive"].repeat(ROUNDS / 2).into_iter().enumerate() {
        let id = format!("g{round}");
        root.create_grant(v1::CreateGrantRequest { id: id.clone(), ..right("user:ada", "admin", "default") }).await?;
        let request = v1::CreateAccessRequestRequest { id: id.clone(), entitlement: "db".to_owned(), ..<_>::default() };
        olga.create_access_request(request).await?;
        let revoke =
            root.revoke_grants(v1::RevokeGrantsRequest { tenant: "system".to_owned(), ..requests::revoke(&id) });
        let (revoked, changed) = race(round / 4, revoke, change(&ada, how, id)).await;
        let revoked = revision(revoked?.position);
        match changed {
            Ok(changed) if changed > revoked => late.push(how),
            Ok(_) => {}
            Err(error) => assert_eq!(error.reason(), "PERMISSION_DENIED", "{how}: {error}"),
        }
    }
    assert_eq!(late, [""; 0]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_granter_does_not_lock_a_subject_that_has_just_become_an_administrator() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let (root, gina) = (node.cluster.client(1), node.client(&node.holder("user:gina", "granter", "default").await?)?);
    for round in 0..ROUNDS {
        let user = format!("user:u{round}");
        let promote = root.create_grant(right(&user, "admin", "default"));
        let (promoted, locked) = race(round, promote, gina.create_lock(requests::lock("", &user))).await;
        match locked {
            Ok(locked) => assert!(revision(locked.position) < revision(promoted?.position), "round {round}"),
            Err(error) => assert_eq!(error.reason(), "PERMISSION_DENIED", "{error}"),
        }
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_of_scim_settings_lose_no_update() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let root = node.cluster.client(1);
    let set =
        |settings| root.set_scim(v1::SetScimRequest { enabled: true, settings: Some(settings), ..<_>::default() });
    for round in 0..ROUNDS {
        let (user, group) = (format!("user:{round}-{{userName}}"), format!("group:{round}-{{displayName}}"));
        let (one, other) = join(
            set(v1::ScimSettings { user: user.clone(), ..<_>::default() }),
            set(v1::ScimSettings { group: group.clone(), ..<_>::default() }),
        )
        .await;
        one.and(other)?;
        let stored = root.get_scim(v1::GetScimRequest::default()).await?.settings.unwrap_or_default();
        assert_eq!((stored.user, stored.group), (user, group));
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_with_a_newer_token_is_the_same_request() -> anyhow::Result<()> {
    let (issuer, folder) = (Issuer::new(1), tempfile::tempdir()?);
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let node = Secured::start(&["--callers-file", &callers]).await?;
    node.set_up(
        "role create operator --permission server#restart
         entitlement create db --role operator --scope server:db --who user:olga --max 1h",
    )
    .await?;
    let options = requests::idempotency_key("once");
    let request = v1::CreateAccessRequestRequest { entitlement: "db".to_owned(), options, ..<_>::default() };
    let mut ids = Vec::new();
    for auth_time in [1_700_000_000, 1_700_000_000, 1_700_000_600] {
        let olga = node.client(&issuer.token(600, &json!({"sub": "olga", "auth_time": auth_time})))?;
        ids.push(olga.create_access_request(request.clone()).await?.request.unwrap_or_default().id);
    }
    ids.dedup();
    assert_eq!(ids.len(), 1);
    node.cluster.finish()
}

/// Reaching the limit takes 2,000 writes, one after another.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_key_is_revoked_after_more_rotations_than_one_revocation_can_name() -> anyhow::Result<()> {
        let node = Secured::start(&[]).await?;
        let root = node.cluster.client(1);
        let first = key_of(root, "service:web").await?;
        let id = first.api_key.unwrap_or_default().id;
        let revoke = |secret| root.revoke_api_key(v1::RevokeApiKeyRequest { id: id.clone(), secret, options: None });
        let rotate = || root.rotate_api_key(v1::RotateApiKeyRequest { id: id.clone(), options: None });
        for secret in 2..=1_001 {
            rotate().await?;
            assert_eq!(revoke(secret).await?.secrets, [secret]);
        }
        let last = rotate().await?;
        assert_eq!(revoke(0).await?.secrets, [1, 1_002]);
        assert!(!is_valid(&node, &first.key).await? && !is_valid(&node, &last.key).await?);
        node.cluster.finish()
    }
}
