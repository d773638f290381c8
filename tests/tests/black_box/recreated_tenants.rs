//! A tenant is its name and its creation: nothing of a deleted one is shown to a later one, or gives rights over it.

use futures::channel::mpsc::unbounded;
use futures::future::join;
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use v1::consistency::Mode;

use crate::callers::right;
use crate::checks::{make_viewer, may_view, views};
use crate::endpoint::Endpoint;
use crate::revocation::touch;
use crate::secured::Secured;
use crate::shell;

async fn create(client: &Client) -> anyhow::Result<v1::Position> {
    let request = v1::CreateTenantRequest { id: "acme".to_owned(), ..Default::default() };
    Ok(client.create_tenant(request).await?.position.unwrap_or_default())
}

async fn delete(client: &Client) -> anyhow::Result<()> {
    client.delete_tenant(v1::DeleteTenantRequest { id: "acme".to_owned(), options: None }).await?;
    Ok(())
}

/// Returns the first change of a watch, or the reason with which it ends.
async fn first_change(client: &Client, since: &v1::Position) -> String {
    let mut watch = client.for_tenant("acme").watch(v1::WatchRequest { since: since.token.clone(), ..<_>::default() });
    loop {
        match watch.message().await {
            Ok(message) if message.changes.is_empty() => {}
            Ok(message) => return format!("{:?}", message.changes),
            Err(error) => return error.reason().to_owned(),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_shows_nothing_of_a_predecessor() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let root = node.cluster.client(1);
    let start = root.create_grant(right("user:other", "reader", "default")).await?.position.unwrap_or_default();
    create(root).await?;
    root.for_tenant("acme").write_relationships(touch(&["group:board#member@user:old"])).await?;
    assert!(first_change(root, &start).await.contains("user:old"), "a watch may start before its tenant was created");
    delete(root).await?;

    let successor = node.client(&node.holder("user:next", "reader", "acme").await?)?;
    assert!(first_change(root, &start).await.contains("user:old"), "a reader of the cluster can finish its watch");
    assert_eq!(first_change(&successor, &start).await, "TENANT_NOT_FOUND");

    let created = create(root).await?;
    root.for_tenant("acme").write_relationships(touch(&["group:board#member@user:new"])).await?;
    for client in [root, &successor] {
        assert_eq!(first_change(client, &start).await, "TENANT_NOT_FOUND");
        assert!(first_change(client, &created).await.contains("user:new"));
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_in_system_gives_rights_over_a_successor() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let lead = node.holder("user:lead", "reviewer", "system").await?;
    node.set_up(
        "tenant create acme
         tenant create branch
         --tenant system relationship create tenant:acme#parent@org:old tenant:branch#parent@tenant:acme
         --tenant system grant user:above admin org:old
         --tenant system entitlement create now --role admin --scope tenant:acme --who user:oncall --max 1h
         --tenant system entitlement create wide --role admin --scope org:old --who user:waiting --max 1h --approve 1~of~user:lead",
    )
    .await?;
    let (above, oncall, waiting) =
        (node.key("user:above").await?, node.key("user:oncall").await?, node.key("user:waiting").await?);
    let defaulted = node.by(&node.root, "key create user:oncall --default-tenant acme").await?;
    node.by(&waiting, "--tenant system request create wide --scope tenant:acme --id old").await?;
    node.by(&above, "--tenant acme role list").await?;

    node.set_up("tenant delete acme\ntenant create acme").await?;
    node.run(&above, "--tenant acme role list").await?.assert_refused(&["may not `read`"]);
    node.run(&oncall, "--tenant system request create now").await?.assert_refused(&["does not exist"]);
    node.run(defaulted.trim(), "role list").await?.assert_refused(&["may not `read`"]);
    let successor = node.holder("user:next", "admin", "acme").await?;
    node.run(&successor, "--tenant branch role list").await?.assert_refused(&["may not `read`"]);
    node.set_up("--tenant system relationship create tenant:acme#parent@org:old").await?;
    node.run(&lead, "--tenant system review approve old").await?.assert_refused(&["cancelled"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_does_not_see_who_had_rights_over_a_predecessor() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let root = node.cluster.client(1);
    create(root).await?;
    let old = v1::CreateGrantRequest { id: "a-old".to_owned(), ..right("user:old", "admin", "acme") };
    let then = root.create_grant(old).await?.position.unwrap_or_default().token;
    delete(root).await?;
    create(root).await?;
    let successor = node.client(&node.holder("user:next", "admin", "acme").await?)?;
    let list = async |mode, page_size| {
        let filter = Some(v1::GrantFilter { scope: "tenant:acme".to_owned(), ..<_>::default() });
        let consistency = Some(v1::Consistency { mode: Some(mode) });
        let request = v1::ListGrantsRequest { filter, consistency, page_size, ..<_>::default() };
        let page = successor.for_tenant("system").list_grants(request).await?;
        anyhow::Ok(page.grants.into_iter().map(|grant| grant.subject).collect::<Vec<_>>())
    };
    assert_eq!(list(Mode::AtExact(then), 0).await?, [""; 0]);
    assert_eq!(list(Mode::Linearizable(true), 1).await?, ["user:next"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_waits_for_a_later_revision_does_not_reach_a_successor() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let root = node.cluster.client(1);
    create(root).await?;
    let old = node.client(&node.holder("user:old", "reader", "acme").await?)?.for_tenant("acme");
    let now = old.list_roles(v1::ListRolesRequest::default()).await?.position.unwrap_or_default();
    let later = portcullis_model::ConsistencyToken {
        revision: portcullis_model::Revision(now.revision + 30),
        ..now.token.parse()?
    };
    let consistency = Some(v1::Consistency { mode: Some(Mode::AtLeastAsFresh(later.to_string())) });
    let recreate = async {
        // Calls share a connection, so the read has been authorized when this later one returns.
        old.list_roles(v1::ListRolesRequest::default()).await?;
        delete(root).await?;
        create(root).await?;
        make_viewer(&root.for_tenant("acme")).await?;
        for _ in 0..30 {
            root.write_relationships(touch(&["group:any#member@user:any"])).await?;
        }
        anyhow::Ok(())
    };
    let (read, recreated) =
        join(old.list_roles(v1::ListRolesRequest { consistency, ..<_>::default() }), recreate).await;
    recreated?;
    assert_eq!(read.unwrap_err().reason(), "PERMISSION_DENIED");
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_does_not_continue_in_a_successor() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let root = cluster.client(1);
    create(root).await?;
    let (messages, queued) = unbounded();
    let send = |user: &str| {
        let relationships = vec![format!("group:board#member@user:{user}")];
        let message = v1::LoadRelationshipsRequest { tenant: "acme".to_owned(), relationships, ..<_>::default() };
        messages.unbounded_send(message).map_err(anyhow::Error::from)
    };
    send("first")?;
    let mut relationships = v1::relationships_client::RelationshipsClient::new(root.channel());
    let mut progress = relationships.load_relationships(queued).await?.into_inner();
    assert_eq!(progress.message().await?.map(|progress| progress.written), Some(1));
    delete(root).await?;
    create(root).await?;
    send("second")?;
    assert_eq!(progress.message().await.map_err(|status| status.code()), Err(tonic::Code::NotFound));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_inherits_no_alert_and_no_usage() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let acme = cluster.client(1).for_tenant("acme");
    let expand = async |acme: &Client, id: &str| {
        make_viewer(acme).await?;
        acme.create_grant(v1::CreateGrantRequest { id: id.to_owned(), ..may_view("admin", "plan") }).await?;
        anyhow::Ok(())
    };
    create(&acme).await?;
    expand(&acme, "old").await?;
    acme.check(views("admin", "plan")).await?;
    delete(&acme).await?;
    create(&acme).await?;
    let tenant = acme.get_tenant(v1::GetTenantRequest { id: "acme".to_owned(), consistency: None }).await?.tenant;
    assert_eq!(tenant.and_then(|tenant| tenant.usage).map(|usage| (usage.checks, usage.writes)), Some((0, 0)));

    // A new leader scans the recent changes again.
    cluster.terminate(1).await?;
    cluster.restart(1).await?;
    expand(&cluster.client(1).for_tenant("acme"), "new").await?;
    let tail = ["--endpoint", &cluster.node(1).client_address, "audit", "tail", "--since", "0"];
    let log = wait::until("the successor's own alert", WAIT_TIMEOUT, async || {
        Ok(Some(shell::run_in(&[], &tail).await?.done()).filter(|log| log.contains("with grant:new")))
    })
    .await?;
    let (_, since_creation) = log.rsplit_once("CreateTenant").unwrap_or_default();
    assert!(!since_creation.contains("with grant:old"), "{log}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_predecessors_webhook_gets_no_event_of_a_successor() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--webhook-allow", "127.0.0.0/8"]).await?;
    let (acme, endpoint) = (cluster.client(1).for_tenant("acme"), Endpoint::open().await?);
    let events =
        || anyhow::Ok(format!("{:?}", endpoint.taken().iter().map(|taken| taken.event().ok()).collect::<Vec<_>>()));
    // The delivery task of a deleted webhook lives for up to 100 ms more.
    for round in 0..8 {
        create(&acme).await?;
        make_viewer(&acme).await?;
        acme.create_grant(may_view("successor", "early")).await?;
        acme.revoke_grants(portcullis_tests::requests::revoke("early")).await?;
        acme.create_webhook(v1::CreateWebhookRequest { id: "hook".to_owned(), url: endpoint.url(), ..<_>::default() })
            .await?;
        let own = format!("own-{round}");
        acme.create_grant(may_view("alice", &own)).await?;
        wait::until_true("the event", WAIT_TIMEOUT, async || Ok(events()?.contains(&own))).await?;
        delete(&acme).await?;
    }
    assert!(!events()?.contains("user:successor"), "{}", events()?);
    cluster.finish()
}
