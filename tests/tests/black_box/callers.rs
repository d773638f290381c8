//! Authentication and authorization of callers.

use futures::future::{join, join_all};
use portcullis_client::{Client, Credential, Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use v1::Decision::{Allow, Deny};

use crate::checks::{make_viewer, may_view, views};
use crate::revocation::touch;
use crate::shell::{CommandOutput, run_in};

/// The number of times that a revocation races with grants of the same role.
const ROUNDS: usize = 50;

/// Builds a request that grants a role on a tenant.
pub(crate) fn right(subject: &str, role: &str, tenant: &str) -> v1::CreateGrantRequest {
    let scope = format!("tenant:{tenant}");
    v1::CreateGrantRequest { tenant: "system".to_owned(), ..requests::grant("", subject, role, &scope) }
}

/// Creates an API key with all of the subject's permissions.
pub(crate) async fn key_of(admin: &Client, subject: &str) -> Result<v1::CreateApiKeyResponse, Error> {
    let request = v1::CreateApiKeyRequest { subject: subject.to_owned(), ..v1::CreateApiKeyRequest::default() };
    admin.create_api_key(request).await
}

/// Asserts that no node has written a key's secret to its log or data folder.
fn assert_kept_nowhere(cluster: &Cluster, key: &str) -> anyhow::Result<()> {
    assert_on_no_disk(cluster, key.rsplit('_').next().unwrap_or_default().as_bytes())
}

/// Asserts that no node has written these bytes to its log or data folder.
pub(crate) fn assert_on_no_disk(cluster: &Cluster, secret: &[u8]) -> anyhow::Result<()> {
    assert_not_on_disks(cluster, &cluster.up(), secret)
}

pub(crate) fn assert_not_on_disks(cluster: &Cluster, nodes: &[u64], secret: &[u8]) -> anyhow::Result<()> {
    let finder = |bytes: &[u8]| memchr::memmem::find(bytes, secret).is_some();
    for &id in nodes {
        assert!(!finder(cluster.node(id).log().as_bytes()), "the log of node {id} holds a secret");
        let mut folders = vec![cluster.node(id).data_dir.clone()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(&folder)? {
                let path = entry?.path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }
                // Compaction may delete a table file meanwhile.
                let found = std::fs::read(&path).is_ok_and(|bytes| finder(&bytes));
                assert!(!found, "{} holds a secret", path.display());
            }
        }
    }
    Ok(())
}

/// Asserts that every node rejects a key.
async fn assert_unknown_everywhere(cluster: &Cluster, key: &str) -> anyhow::Result<()> {
    for id in cluster.up() {
        let refused = cluster.node(id).client_of(key)?.check(views("alice", "plan")).await.unwrap_err();
        assert_eq!(refused.reason(), "UNAUTHENTICATED", "node {id}: {refused}");
        assert!(refused.to_string().contains("was revoked") && !refused.to_string().contains(key), "{refused}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_valid_on_every_node_until_it_is_revoked() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(3, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.create_grant(may_view("alice", "plan")).await?;
    root.create_grant(right("service:web", "reader", "default")).await?;
    let made = key_of(root, "service:web").await?;
    let id = made.api_key.clone().unwrap_or_default().id;

    // A missing or mistyped key is rejected.
    let refused = cluster.node(2).unauthenticated_client()?.check(views("alice", "plan")).await.unwrap_err();
    assert!(refused.to_string().contains("no credential was presented"), "{refused}");
    let mistyped = made.key.replace(&made.key[40..42], "__");
    let refused = cluster.node(2).client_of(&mistyped)?.check(views("alice", "plan")).await.unwrap_err();
    assert_eq!(refused.reason(), "UNAUTHENTICATED");

    for node in 1..=3 {
        let web = cluster.node(node).client_of(&made.key)?;
        assert_eq!(web.check(views("alice", "plan")).await?.decision(), Allow);
        assert_eq!(web.check(views("bob", "plan")).await?.decision(), Deny);
        let refused = web.create_grant(may_view("bob", "plan")).await.unwrap_err();
        assert_eq!(refused.reason(), "PERMISSION_DENIED");
        assert!(refused.to_string().contains("may not `grant` in tenant `default`"), "{refused}");
    }

    // One connection serves several callers, each with its own permissions.
    let web = root.with_credential(Credential::new(made.key.clone()))?;
    assert_eq!(web.create_grant(may_view("bob", "plan")).await.unwrap_err().reason(), "PERMISSION_DENIED");
    assert_eq!(web.check(views("alice", "plan")).await?.decision(), Allow);

    // After rotation both secrets are valid, until the old one is revoked.
    let web = cluster.node(2).client_of(&made.key)?;
    let rotate = v1::RotateApiKeyRequest { id: id.clone(), options: None };
    let next = web.rotate_api_key(rotate.clone()).await?.key;
    let refused = web.rotate_api_key(rotate).await.unwrap_err();
    assert_eq!(refused.reason(), "TOO_MANY_SECRETS");
    for key in [&made.key, &next] {
        assert_eq!(cluster.node(3).client_of(key)?.check(views("alice", "plan")).await?.decision(), Allow);
    }
    let revoke = |secret| v1::RevokeApiKeyRequest { id: id.clone(), secret, options: None };
    assert_eq!(cluster.node(3).client_of(&next)?.revoke_api_key(revoke(1)).await?.secrets, [1]);
    assert_unknown_everywhere(&cluster, &made.key).await?;
    assert_eq!(cluster.node(1).client_of(&next)?.check(views("alice", "plan")).await?.decision(), Allow);

    assert_eq!(cluster.client(3).revoke_api_key(revoke(0)).await?.secrets, [2]);
    assert_unknown_everywhere(&cluster, &next).await?;
    let listed = root.list_api_keys(v1::ListApiKeysRequest::default()).await?.api_keys;
    assert!(listed.iter().all(|key| key.subject == "user:root"), "{listed:?}");
    for key in [&made.key, &next] {
        assert_kept_nowhere(&cluster, key)?;
    }
    cluster.finish()
}

/// If a caller loses a role while granting it to others, each grant either precedes the revocation or fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_caller_cannot_grant_a_role_that_it_has_just_lost() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(3, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.create_grant(right("user:gina", "granter", "default")).await?;
    let key = key_of(root, "user:gina").await?.key;
    let ginas: Vec<Client> = (1..=3).map(|node| cluster.node(node).client_of(&key)).collect::<Result<_, _>>()?;
    for round in 0..ROUNDS {
        let held = format!("held-{round}");
        root.create_grant(requests::grant(&held, "user:gina", "viewer", "folder:q3")).await?;
        let last_given = |gina: &Client| {
            let gina = gina.clone();
            async move {
                let mut last = 0;
                loop {
                    match gina.create_grant(requests::grant("", "user:bob", "viewer", "folder:q3")).await {
                        Ok(given) => last = given.position.unwrap_or_default().revision,
                        Err(refused) => return (last, refused),
                    }
                }
            }
        };
        let (given, revoked) =
            join(join_all(ginas.iter().map(last_given)), root.revoke_grants(requests::revoke(&held))).await;
        let lost = revoked?.position.unwrap_or_default().revision;
        for (last, refused) in given {
            assert!(last < lost, "round {round}: granted at {last} what was lost at {lost}");
            assert!(refused.to_string().contains("does not hold all of the role"), "{refused}");
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_cannot_grant_a_role_that_it_does_not_hold() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.create_role(requests::role("editor", ["document#edit"])).await?;
    root.create_grant(right("user:gina", "granter", "default")).await?;
    root.create_grant(requests::grant("", "user:gina", "viewer", "folder:q3")).await?;
    let gina = cluster.node(1).client_of(&key_of(root, "user:gina").await?.key)?;
    gina.create_grant(requests::grant("held", "user:bob", "viewer", "folder:q3")).await?;
    for (role, scope) in [("editor", "folder:q3"), ("viewer", "folder:q4")] {
        let refused = gina.create_grant(requests::grant("", "user:bob", role, scope)).await.unwrap_err();
        assert!(refused.to_string().contains("does not hold all of the role"), "{refused}");
    }
    // Nor can she make herself an administrator or create a key for one.
    let refused = gina.create_grant(right("user:gina", "admin", "default")).await.unwrap_err();
    assert_eq!(refused.reason(), "PERMISSION_DENIED", "{refused}");
    assert_eq!(key_of(&gina, "user:root").await.unwrap_err().reason(), "PERMISSION_DENIED");
    root.create_grant(right("user:gina", "escalate", "default")).await?;
    gina.create_grant(requests::grant("", "user:bob", "editor", "folder:q3")).await?;

    // Impersonation needs a permission, and acts with the permissions of the impersonated subject.
    let for_gina = |client: &Client| client.on_behalf_of(&"user:gina".parse().unwrap());
    assert_eq!(
        for_gina(&gina)?.revoke_grants(requests::revoke("held")).await.unwrap_err().reason(),
        "PERMISSION_DENIED"
    );
    for_gina(root)?.revoke_grants(requests::revoke("held")).await?;
    let request = v1::GetGrantRequest { id: "held".to_owned(), ..v1::GetGrantRequest::default() };
    let by = root.get_grant(request).await?.grant.and_then(|grant| grant.revoked_by).unwrap_or_default();
    assert_eq!((by.caller.as_str(), by.on_behalf_of.as_str()), ("user:root", "user:gina"));
    assert!(by.verified.starts_with("api-key:"), "{by:?}");

    // The last administrator cannot be revoked.
    let filter = v1::GrantFilter { role: "admin".to_owned(), scope: "tenant:system".to_owned(), ..<_>::default() };
    let everybody =
        v1::RevokeGrantsByFilterRequest { tenant: "system".to_owned(), filter: Some(filter), ..<_>::default() };
    assert_eq!(root.revoke_grants_by_filter(everybody).await.unwrap_err().reason(), "LAST_ADMINISTRATOR");
    cluster.finish()
}

/// A key that is limited to some of its holder's permissions cannot be used to obtain the others.
#[tokio::test(flavor = "multi_thread")]
async fn a_limited_key_cannot_escalate_its_privileges() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    let of_role = async |role: &str| {
        let (subject, role) = ("user:root".to_owned(), role.to_owned());
        root.create_api_key(v1::CreateApiKeyRequest { subject, role, ..<_>::default() }).await
    };
    let (narrow, wide) = (of_role("granter").await?, of_role("admin").await?);
    let client = cluster.node(1).client_of(&narrow.key)?;
    for role in ["reader", "granter"] {
        client.create_grant(right("user:bob", role, "default")).await?;
    }
    let refused = client.create_grant(right("user:bob", "admin", "system")).await.unwrap_err();
    assert_eq!(refused.reason(), "PERMISSION_DENIED", "{refused}");
    // Another key of the same holder.
    let id = wide.api_key.unwrap_or_default().id;
    let refused = client.rotate_api_key(v1::RotateApiKeyRequest { id: id.clone(), options: None }).await.unwrap_err();
    assert_eq!(refused.reason(), "PERMISSION_DENIED", "{refused}");
    let as_alice = client.on_behalf_of(&"user:alice".parse().unwrap())?;
    assert!(as_alice.check(views("alice", "plan")).await.unwrap_err().to_string().contains("`impersonate`"));
    let wide = cluster.node(1).client_of(&wide.key)?;
    let revoke = v1::RevokeApiKeyRequest { id: narrow.api_key.unwrap_or_default().id, secret: 0, options: None };
    assert_eq!(wide.revoke_api_key(revoke).await?.secrets, [1]);

    // A grant that imitates a key's secret is rejected.
    let like_a_secret =
        v1::CreateGrantRequest { id: format!("api_key.{id}.2"), ..right("user:bob", "reader", "default") };
    for grant in [like_a_secret, right("api_key:a.b", "reader", "default")] {
        assert_eq!(root.create_grant(grant).await.unwrap_err().reason(), "INVALID_FIELD");
    }
    cluster.finish()
}

/// Relationships in `system` define the groups and scopes of caller permissions.
#[tokio::test(flavor = "multi_thread")]
async fn writing_relationships_cannot_escalate_privileges() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    let role = v1::CreateRoleRequest { tenant: "system".to_owned(), ..requests::role("importer", ["tenant#write"]) };
    root.create_role(role).await?;
    root.create_grant(right("service:import", "importer", "system")).await?;
    let importer = cluster.node(1).client_of(&key_of(root, "service:import").await?.key)?;
    let write = |tenant: &str| {
        let tenant = tenant.to_owned();
        v1::WriteRelationshipsRequest { tenant, ..touch(&["group:admins#member@service:import"]) }
    };
    importer.write_relationships(write("default")).await?;
    assert_eq!(importer.write_relationships(write("system")).await.unwrap_err().reason(), "PERMISSION_DENIED");
    cluster.finish()
}

/// Requests a new administrator in the data folder of a stopped node.
async fn recover(cluster: &Cluster, id: u64, further: &[&str]) -> anyhow::Result<CommandOutput> {
    let data_dir = cluster.node(id).data_dir.display().to_string();
    let args = ["cluster", "recover", "--data-dir", &data_dir, "--admin", "user:eve"];
    run_in(&[], &[&args[..], further].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_of_data_folders_can_recover_an_administrator() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(3, &[]).await?;
    (1..=3).try_for_each(|id| cluster.kill(id))?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("root.key").display().to_string();
    // One of three is not enough.
    let key = recover(&cluster, 1, &[]).await?.stdout.trim().to_owned();
    std::fs::write(&file, &key)?;
    for id in 1..=3 {
        cluster.restart_unready(id)?;
    }
    cluster.leader().await?;
    let status = cluster.node(1).client_of(&key)?.status(v1::StatusRequest {}).await;
    assert_eq!(status.unwrap_err().reason(), "UNAUTHENTICATED");
    (1..=3).try_for_each(|id| cluster.kill(id))?;
    for id in 2..=3 {
        assert_eq!(recover(&cluster, id, &["--key-file", &file]).await?.status, Some(0));
    }
    for id in 1..=3 {
        cluster.restart_unready(id)?;
    }
    wait::until_true("an administrator", WAIT_TIMEOUT, async || {
        Ok(cluster.node(2).client_of(&key)?.status(v1::StatusRequest {}).await.is_ok())
    })
    .await?;
    let eve = cluster.node(3).client_of(&key)?;
    eve.create_tenant(v1::CreateTenantRequest { id: "new".to_owned(), ..Default::default() }).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_is_not_repeated_after_its_key_is_revoked() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(1, &[]).await?;
    cluster.terminate(1).await?;
    let key = recover(&cluster, 1, &[]).await?.stdout.trim().to_owned();
    let file = cluster.node(1).data_dir.join("recovery.json");
    let request = std::fs::read(&file)?;
    cluster.restart(1).await?;
    wait::until_true("the recovery", WAIT_TIMEOUT, async || Ok(!file.exists())).await?;
    let id = key.split('_').nth(1).unwrap_or_default().to_owned();
    cluster.client(1).revoke_api_key(v1::RevokeApiKeyRequest { id, ..v1::RevokeApiKeyRequest::default() }).await?;

    // The node has not noticed the recovery before the revocation.
    cluster.terminate(1).await?;
    std::fs::write(&file, request)?;
    cluster.restart(1).await?;
    wait::until_true("the request to be discarded", WAIT_TIMEOUT, async || Ok(!file.exists())).await?;
    let status = cluster.node(1).client_of(&key)?.status(v1::StatusRequest {}).await;
    assert_eq!(status.unwrap_err().reason(), "UNAUTHENTICATED");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_administrator_is_rejected_by_a_node_that_was_cut_off() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_authenticated(3, &[]).await?;
    let root = cluster.client(1).clone();
    make_viewer(&root).await?;
    root.create_grant(may_view("alice", "plan")).await?;
    root.create_grant(right("user:mallory", "admin", "system")).await?;
    let made = key_of(&root, "user:mallory").await?;
    let cut_off = cluster.followers().await?.into_iter().find(|id| *id != 1).unwrap_or(3);
    let mallory = cluster.node(cut_off).client_of(&made.key)?;
    assert_eq!(mallory.check(views("alice", "plan")).await?.decision(), Allow);

    // The node misses the revocation: it is paused while it holds a lease and one of her calls is in flight.
    cluster.pause(cut_off)?;
    let under_way = tokio::spawn({
        let mallory = mallory.clone();
        async move { mallory.create_tenant(v1::CreateTenantRequest { id: "hers".to_owned(), ..Default::default() }).await }
    });
    let id = made.api_key.unwrap_or_default().id;
    root.revoke_api_key(v1::RevokeApiKeyRequest { id, secret: 0, options: None }).await?;
    cluster.resume(cut_off)?;
    assert_eq!(mallory.check(views("alice", "plan")).await.unwrap_err().reason(), "UNAUTHENTICATED");
    assert!(under_way.await?.is_err(), "a request took effect after its key was revoked");
    let tenants = root.list_tenants(v1::ListTenantsRequest::default()).await?.tenants;
    assert!(tenants.iter().all(|tenant| tenant.id != "hers"), "{tenants:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_expires_at_the_requested_time() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let end = portcullis_wire::Timestamp { seconds: 4_000_000_000, nanos: 0 };
    let until = Some(v1::create_api_key_request::Until::End(end));
    let request = v1::CreateApiKeyRequest { subject: "user:ann".to_owned(), until, ..Default::default() };
    let created = cluster.client(1).create_api_key(request).await?;
    assert_eq!(created.api_key.and_then(|key| key.expires), Some(end));
    cluster.finish()
}
