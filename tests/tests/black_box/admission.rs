//! A restriction covers a caller by each of its names: itself, its API key, and the groups in its token.

use futures::future::join_all;
use portcullis_tests::requests;
use serde_json::json;
use tempfile::TempDir;

use crate::credentials::{Issuer, write};
use crate::revocation::touch;
use crate::secured::Secured;

/// Returns a node, and a token of `user:ann`, who administers the tenant and is in `group:vendors` only by that token.
async fn with_ann() -> anyhow::Result<(Secured, String, TempDir)> {
    let (issuer, folder) = (Issuer::new(1), tempfile::tempdir()?);
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let node = Secured::start(&["--callers-file", &callers]).await?;
    node.set_up(
        "--tenant system grant user:ann admin tenant:default
         role create operator --permission server#restart
         entitlement create free --role operator --scope server:db --who user:ann --max 1h --max-total 4h
         entitlement create slow --role operator --scope server:db --who user:ann user:olga --max 1h --approve 1~of~user:lena
         entitlement create hers --role operator --scope server:db --who user:olga --max 1h --approve 1~of~user:ann
         relationship create group:outside#member@group:vendors#member",
    )
    .await?;
    Ok((node, issuer.token(3_600, &json!({"sub": "ann", "groups": ["vendors"]})), folder))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_does_not_escape_a_lock_on_a_group_in_her_token() -> anyhow::Result<()> {
    let (node, ann, _folder) = with_ann().await?;
    node.by(&ann, "request create free --id own --for 10m").await?;
    node.by(&node.key("user:olga").await?, "request create hers --id theirs").await?;
    node.set_up("lock add --reason test group:outside#member --id l").await?;

    let escapes = ["lock remove l", "relationship delete group:outside#member@group:vendors#member"];
    for line in escapes {
        node.run(&ann, line).await?.assert_refused(&["a restriction on itself"]);
    }
    let as_party = ["renew own --for 20m", "review approve theirs", "request create slow"];
    for line in as_party {
        node.run(&ann, line).await?.assert_refused(&["`user:ann` is locked"]);
    }
    node.set_up("lock remove l").await?;
    for line in as_party {
        node.by(&ann, line).await?;
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_keeps_the_token_groups_of_its_requester() -> anyhow::Result<()> {
    let (node, ann, folder) = with_ann().await?;
    let lena = node.holder("user:lena", "reviewer", "system").await?;
    node.by(&ann, "request create slow --id r --beneficiary user:olga").await?;
    let file = folder.path().join("export").display().to_string();
    node.set_up(&format!(
        "lock add --reason test group:vendors#member --id l
         tenant export default {file}
         tenant import {file} --name copy"
    ))
    .await?;
    for tenant in ["default", "copy"] {
        let approve = format!("--tenant {tenant} review approve r");
        node.run(&lena, &approve).await?.assert_refused(&["the party `user:ann` is locked"]);
        node.set_up(&format!("--tenant {tenant} lock remove l")).await?;
        // The copy has no history to compare the role with.
        let approved = node.run(&lena, &approve).await?;
        assert_eq!(approved.status, Some(0), "{approved:?}");
        assert_eq!(approved.stderr.contains("server#restart"), tenant == "copy", "{approved:?}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_right_is_given_after_a_group_in_the_token_joins_a_locked_one() -> anyhow::Result<()> {
    let (node, ann, _folder) = with_ann().await?;
    node.set_up(
        "--tenant system revoke --subject user:ann
         --tenant system grant user:ann granter tenant:default
         --tenant system grant user:ann escalate tenant:default
         lock add --reason test group:frozen#member",
    )
    .await?;
    let (root, ann) = (node.client(&node.root)?, node.client(&ann)?.for_tenant("system"));
    let grant = async || ann.create_grant(requests::grant("", "user:friend", "reader", "tenant:default")).await;
    let grant_until_refused = async || {
        let mut last = 0;
        while let Ok(written) = grant().await {
            last = written.position.unwrap_or_default().revision;
        }
        last
    };
    let link = "group:frozen#member@group:vendors#member";
    for _ in 0..10 {
        grant().await?;
        let lock = root.write_relationships(touch(&[link]));
        let (locked, writers) = tokio::join!(lock, join_all((0..8).map(|_| grant_until_refused())));
        let locked = locked?.position.unwrap_or_default().revision;
        assert!(writers.iter().all(|last| *last < locked), "locked at {locked}, wrote at {writers:?}");
        node.set_up(&format!("relationship delete {link}")).await?;
    }
    node.cluster.finish()
}

/// Returns the id of an API key.
fn id_of(key: &str) -> &str {
    &key[4..20]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_on_the_id_of_a_key_stops_that_key_alone() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let (leaked, other) = (node.holder("user:gina", "granter", "default").await?, node.key("user:gina").await?);
    let name = format!("api_key:{}", id_of(&leaked));
    for tenant in ["system", "default"] {
        for (add, remove) in [
            (format!("lock add --reason test {name} --id l"), "lock remove l".to_owned()),
            (format!("deactivation add --reason test {name}"), format!("deactivation remove {name}")),
        ] {
            let call = "lock add --reason test document:plan";
            node.by(&leaked, call).await?;
            node.set_up(&format!("--tenant {tenant} {add}")).await?;
            node.run(&leaked, call).await?.assert_refused(&[if tenant == "system" { &name } else { "user:gina" }]);
            node.by(&other, call).await?;
            node.set_up(&format!("--tenant {tenant} {remove}")).await?;
        }
    }
    node.run(&node.root, &format!("lock add --reason test api_key:{leaked}")).await?.assert_refused(&[&name]);
    let locked = node.run(&node.root, &format!("lock add --reason test {name}")).await?;
    assert!(locked.stderr.contains("did you mean tenant `system`?"), "{locked:?}");
    node.set_up(&format!("--tenant system lock add --reason test {name}")).await?;
    let keys = node.by(&node.root, "--tenant system grants list --scope user:gina").await?;
    assert_eq!((keys.matches("SUSPENDED").count(), keys.matches("ACTIVE").count()), (1, 1), "{keys}");

    let ada = node.holder("user:ada", "admin", "default").await?;
    let takeover = format!("lock add --reason test api_key:{}", id_of(&ada));
    node.run(&other, &takeover).await?.assert_refused(&["would suspend an administrator"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_does_not_count_once_a_contract_in_system_has_ended() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let lena = node.holder("user:lena", "reviewer", "default").await?;
    let leo = node.holder("user:leo", "reviewer", "default").await?;
    node.set_up(
        "role create operator --permission server#restart
         entitlement create two --role operator --scope server:db --who user:olga --max 1h --approve 2~of~user:lena,user:leo",
    )
    .await?;
    node.by(&node.key("user:olga").await?, "request create two --id r").await?;
    node.by(&lena, "review approve r").await?;
    node.set_up("--tenant system external add user:lena --sponsor user:leo --until 2s").await?;
    let has_ended = async || Ok(node.run(&lena, "request show r").await?.stderr.contains("its contract has ended"));
    portcullis_tests::wait::until_true("the contract to end", portcullis_tests::cluster::WAIT_TIMEOUT, has_ended)
        .await?;

    node.by(&leo, "review approve r").await?;
    assert_eq!(node.run(&node.root, "check user:olga restart server:db").await?.status, Some(1));
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_does_not_count_once_its_key_is_locked() -> anyhow::Result<()> {
    for tenant in ["system", "default"] {
        let node = Secured::start(&[]).await?;
        let lena = node.holder("user:lena", "reviewer", "default").await?;
        let leo = node.holder("user:leo", "reviewer", "default").await?;
        node.set_up(
            "role create operator --permission server#restart
             entitlement create two --role operator --scope server:db --who user:olga --max 1h --approve 2~of~user:lena,user:leo",
        )
        .await?;
        node.set_up(&format!("entitlement edit two --strict={}", tenant != "system")).await?;
        node.by(&node.key("user:olga").await?, "request create two --id r").await?;
        node.by(&lena, "review approve r").await?;
        node.set_up(&format!("--tenant {tenant} lock add --reason test api_key:{} --id l", id_of(&lena))).await?;

        let second = node.run(&leo, "review approve r").await?;
        assert_eq!(second.status, Some(0), "{second:?}");
        let check = "check user:olga restart server:db";
        assert_eq!(node.run(&node.root, check).await?.status, Some(1));
        node.set_up(&format!("--tenant {tenant} lock remove l")).await?;
        node.by(&lena, "review approve r").await?;
        node.by(&node.root, check).await?;
        node.cluster.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_a_caveat_may_put_under_a_lock_is_told_so() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let schema =
        "caveat open(n int) { n > 0 } definition user {} definition team { relation lead: user | user with open }";
    let request = portcullis_client::v1::WriteSchemaRequest { schema: schema.into(), ..Default::default() };
    node.cluster.client(1).write_schema(request).await?;
    let eve = node.holder("user:eve", "writer", "default").await?;
    node.set_up("relationship create team:t#lead@user:eve[open]").await?;
    node.by(&eve, "relationship create team:u#lead@user:ann").await?;
    node.set_up("lock add team:t#lead --reason test").await?;
    node.run(&eve, "relationship create team:u#lead@user:bob").await?.assert_refused(&["suspended by a lock"]);
    node.cluster.finish()
}
