//! With default settings, a removal outlasts the failure of one node.

use std::time::Duration;

use portcullis_client::{Client, Credential, Kind, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::checks::{make_viewer, may_view, views};
use crate::shell::run_by;

#[tokio::test(flavor = "multi_thread")]
async fn removals_outlast_a_dead_holder_unless_a_timeout_is_given() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(3, &["--wide-area"]).await?;
    let dead = cluster.followers().await?.into_iter().find(|id| *id != 1).expect("there are two followers");
    let admin = cluster.client_of_all()?;
    make_viewer(&admin).await?;
    let grants = [("ann", "plan"), ("bob", "notes"), ("cy", "memo")];
    for (user, document) in grants {
        admin.create_grant(may_view(user, document)).await?;
    }
    let new_key =
        || admin.create_api_key(v1::CreateApiKeyRequest { subject: "user:root".to_owned(), ..<_>::default() });
    let (key, spare) = (new_key().await?.key, new_key().await?.api_key.unwrap_or_default().id);
    let client = Client::new(Options {
        trust: Some(TrustBundle::Authorities(std::fs::read_to_string(cluster.authorities(1))?)),
        credential: Some(Credential::new(&key)),
        ..Options::new([&cluster.node(1).client_address])
    })?;
    // These leases are twice the default timeout, so that no first attempt can succeed.
    let length = Duration::from_secs(10).try_into().ok();
    admin.set_lease_config(v1::SetLeaseConfigRequest { length, ..<_>::default() }).await?;
    wait::until_true("a long lease", WAIT_TIMEOUT, async || {
        let nodes = cluster.client(dead).status(v1::StatusRequest {}).await?.nodes;
        let lease = nodes.into_iter().find(|node| node.id == dead).and_then(|node| node.lease);
        Ok(lease.is_some_and(|lease| lease.seconds_left > 9.0))
    })
    .await?;

    cluster.kill(dead)?;
    let (by_default, with_timeout, revoked, locked, key_revoked, granted) = tokio::join!(
        run_by(&cluster, &key, &["revoke", "plan"]),
        run_by(&cluster, &key, &["revoke", "memo", "--timeout", "5s"]),
        client.revoke_grants(requests::revoke("notes")),
        client.create_lock(requests::lock("stolen", "user:eve")),
        client.revoke_api_key(v1::RevokeApiKeyRequest { id: spare, ..<_>::default() }),
        client.create_grant(may_view("dan", "draft")),
    );
    by_default?.done();
    with_timeout?.assert_refused(&["outcome"]);
    assert_eq!(revoked?.ids, ["notes"], "a repeated attempt gets the outcome of the first");
    assert_eq!(key_revoked?.secrets, [1]);
    locked?;
    assert_eq!(granted.expect_err("a grant keeps the default timeout").kind(), Kind::Unavailable);
    // The outcome of the third revocation is unknown: its caller may still have been waiting for admission.
    for (user, document) in &grants[..2] {
        assert_eq!(client.check(views(user, document)).await?.decision(), v1::Decision::Deny, "{document}");
    }
    cluster.finish()
}
