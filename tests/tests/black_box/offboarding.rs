//! Offboarding and deactivations.

use futures::future::join_all;
use portcullis_client::v1::OffboardedKind as Kind;
use portcullis_client::{Client, Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};

use crate::callers::{key_of, right};
use crate::checks::{VIEWER, assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::folder::Folder;
use crate::revocation::touch;
use crate::shell::run_by;

const SCHEMA: &str = "definition user {} definition document { relation viewer: user | user:*\n relation banned: user\n \
                      permission view = viewer - banned }";

fn offboard(subject: &str) -> v1::OffboardSubjectRequest {
    v1::OffboardSubjectRequest { subject: subject.to_owned(), ..<_>::default() }
}

pub(crate) fn deactivate(subject: &str) -> v1::DeactivateSubjectRequest {
    v1::DeactivateSubjectRequest { subject: subject.to_owned(), ..<_>::default() }
}

pub(crate) fn reactivate(subject: &str) -> v1::ReactivateSubjectRequest {
    v1::ReactivateSubjectRequest { subject: subject.to_owned(), ..<_>::default() }
}

fn count(response: &v1::OffboardSubjectResponse, kind: Kind) -> usize {
    response.items.iter().filter(|item| item.kind() == kind).count()
}

fn reason<T>(result: Result<T, Error>) -> String {
    result.err().map_or_default(|error| error.reason().to_owned())
}

async fn holder(cluster: &Cluster, subject: &str, role: &str, tenant: &str) -> anyhow::Result<Client> {
    cluster.client(1).create_grant(right(subject, role, tenant)).await?;
    cluster.node(1).client_of(&key_of(cluster.client(1), subject).await?.key)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deactivation_beats_wildcards_on_every_node_and_in_history() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with_spilling_node(3).await?;
    let client = cluster.client_of_all()?;
    client.write_schema(v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..<_>::default() }).await?;
    let stored = ["document:a#viewer@user:*", "document:a#banned@user:eve", "document:b#viewer@user:eve"];
    let before = client.write_relationships(touch(&stored)).await?.position;

    let planned = client.offboard_subject(v1::OffboardSubjectRequest { dry_run: true, ..offboard("user:eve") }).await?;
    assert_allowed(&cluster, &views("eve", "b")).await;
    let ended = client.offboard_subject(offboard("user:eve")).await?;
    assert_eq!((count(&ended, Kind::Relationship), count(&ended, Kind::Kept), &ended.items), (1, 1, &planned.items));
    assert_denied(&cluster, &views("eve", "a")).await;
    assert_allowed(&cluster, &views("bob", "a")).await;
    let repeated = client.offboard_subject(offboard("user:eve")).await?;
    assert_eq!((repeated.items, repeated.deactivation), (Vec::new(), ended.deactivation));

    cluster.kill(1)?;
    cluster.restart(1).await?;
    cluster.client(1).check(views("bob", "a")).await?;
    assert_denied(&cluster, &views("eve", "a")).await;
    cluster.client(1).reactivate_subject(reactivate("user:eve")).await?;
    cluster.client(1).write_relationships(touch(&["document:c#viewer@user:*"])).await?;
    assert_allowed(&cluster, &views("eve", "c")).await;
    // The offboarding has kept her ban.
    assert_denied(&cluster, &views("eve", "a")).await;
    let at = |position: Option<v1::Position>, document| {
        let mode = Some(v1::consistency::Mode::AtExact(position.unwrap_or_default().token));
        v1::CheckRequest { consistency: Some(v1::Consistency { mode }), ..views("eve", document) }
    };
    assert_allowed(&cluster, &at(before, "b")).await;
    assert_denied(&cluster, &at(ended.position, "a")).await;
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_with_several_batches_is_offboarded_from_a_full_cluster() -> anyhow::Result<()> {
    const GROUPS: usize = 2_500;
    let mut cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    client.create_grant(may_view("eve", "plan")).await?;
    let all: Vec<String> = (0..GROUPS).map(|nth| format!("group:g{nth}#member@user:eve")).collect();
    for some in all.chunks(500) {
        client.write_relationships(touch(&some.iter().map(String::as_str).collect::<Vec<_>>())).await?;
    }
    let quotas = Some(v1::Quotas { storage_bytes: Some(1), grants: Some(1), ..<_>::default() });
    client.configure_tenant(v1::ConfigureTenantRequest { id: "default".to_owned(), quotas, ..<_>::default() }).await?;
    cluster.kill(1)?;
    cluster.set_flags(1, &["--disk-reserve-mib", "1000000000000"]);
    cluster.restart(1).await?;
    let client = cluster.client(1);
    wait::until("the disk to count as full", WAIT_TIMEOUT, async || {
        Ok((reason(client.create_grant(may_view("bob", "memo")).await) == "DISK_RESERVE").then_some(()))
    })
    .await?;

    let (mut grants, mut relationships, mut more) = (0, 0, true);
    while more {
        let ended = client.offboard_subject(offboard("user:eve")).await?;
        grants += count(&ended, Kind::Grant);
        relationships += count(&ended, Kind::Relationship);
        more = ended.more;
    }
    assert_eq!((grants, relationships), (1, GROUPS));
    assert_denied(&cluster, &views("eve", "plan")).await;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_and_credentials_end_as_far_as_the_caller_may() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    let ada = holder(&cluster, "user:ada", "admin", "default").await?;
    let gina = holder(&cluster, "user:gina", "granter", "default").await?;
    root.for_tenant("system").write_relationships(touch(&["group:ops#member@user:gina"])).await?;
    root.create_grant(right("group:ops#member", "reader", "default")).await?;
    assert_eq!(reason(gina.deactivate_subject(deactivate("user:ada")).await), "PERMISSION_DENIED");
    assert_eq!(reason(ada.offboard_subject(offboard("user:ada")).await), "PERMISSION_DENIED");
    assert_eq!(reason(root.offboard_subject(offboard("user:root")).await), "LAST_ADMINISTRATOR");
    assert!(root.list_deactivations(<_>::default()).await?.deactivations.is_empty());

    // The second call is authorized from the connection's cache.
    for _ in 0..2 {
        gina.list_roles(<_>::default()).await?;
    }
    let ended = ada.offboard_subject(offboard("user:gina")).await?;
    assert_eq!((count(&ended, Kind::Grant), ended.credentials_ended), (1, false));
    let refused = gina.list_roles(<_>::default()).await.unwrap_err();
    assert!(refused.to_string().contains("suspended"), "her group's right is suspended: {refused}");
    gina.who_am_i(<_>::default()).await?;

    let ended = root.offboard_subject(offboard("user:gina")).await?;
    assert_eq!((count(&ended, Kind::ApiKey), count(&ended, Kind::Tokens), ended.credentials_ended), (1, 1, true));
    assert_eq!(reason(gina.who_am_i(<_>::default()).await), "UNAUTHENTICATED");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_commits_after_its_caller_is_suspended() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    make_viewer(root).await?;
    root.create_grant(may_view("bob", "plan")).await?;
    root.create_lock(requests::lock("team", "group:team#member")).await?;
    for round in 0..9 {
        let name = format!("user:u{round}");
        let granter = holder(&cluster, &name, "granter", "default").await?;
        granter.revoke_grants(requests::revoke("plan")).await?;
        let write_until_refused = async || {
            let mut last = 0;
            loop {
                match granter.revoke_grants(requests::revoke("plan")).await {
                    Ok(written) => last = written.position.unwrap_or_default().revision,
                    Err(refused) => return (last, refused),
                }
            }
        };
        let suspend = async {
            let position = match round % 3 {
                0 => root.create_lock(requests::lock("", &name)).await?.position,
                1 => root.deactivate_subject(deactivate(&name)).await?.position,
                _ => root.write_relationships(touch(&[format!("group:team#member@{name}").as_str()])).await?.position,
            };
            Ok::<_, Error>(position.unwrap_or_default().revision)
        };
        let (suspended, writers) = tokio::join!(suspend, join_all((0..8).map(|_| write_until_refused())));
        let suspended = suspended?;
        for (last, refused) in writers {
            assert_eq!(refused.reason(), "PERMISSION_DENIED", "{refused}");
            assert!(last < suspended, "round {round}: suspended at {suspended}, wrote at {last}");
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_tenants_are_locked_offboarded_and_erased() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    root.create_tenant(v1::CreateTenantRequest { id: "acme".to_owned(), ..Default::default() }).await?;
    let acme = root.for_tenant("acme");
    make_viewer(&acme).await?;
    acme.create_grant(requests::grant("hers", "user:zelda", VIEWER, "document:plan")).await?;
    root.write_relationships(touch(&["group:eng#member@user:zelda"])).await?;
    let key = key_of(root, "user:root").await?.key;
    let run = async |command: &str| run_by(&cluster, &key, &command.split(' ').collect::<Vec<_>>()).await;

    for _ in 0..2 {
        let added = run("lock add user:zelda --all-tenants --id out --reason r -o csv").await?.done();
        assert_eq!(added, "tenant,id\nsystem,out\nacme,out\ndefault,out\n");
    }
    let blockers = ["grant `hers` of tenant `acme`", "group:eng#member@user:zelda", "lock `out` of tenant `system`"];
    run("audit erase user:zelda").await?.assert_refused(&blockers);
    run("lock remove out --all-tenants").await?.done();

    assert!(run("offboard usr:zelda --dry-run").await?.stderr.contains("`usr:zelda` had no grants"));
    let ended = run("offboard user:zelda --all-tenants -o csv").await?.done();
    for row in ["system,deactivation,user:zelda", "acme,grant,hers", "default,relationship,group:eng#member@user:zelda"]
    {
        assert!(ended.lines().any(|line| line == row), "{row} in {ended}");
    }
    run("audit erase user:zelda --forget-not-before").await?.done();
    assert!(acme.list_deactivations(<_>::default()).await?.deactivations.is_empty());
    assert!(!run("audit tail --since 0").await?.done().contains("zelda"));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_lock_reaches_the_remaining_tenants_and_reports_each_earlier_end() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let folder = Folder::new(Some(&cluster))?;
    let add = "lock add user:eve --all-tenants --id out --reason r --for 1h -o csv";
    folder.run(add).await?.done();
    let end = folder.field("lock get out", "end").await?.concat();
    folder.run(add).await?.assert_refused(&["tenant `default`", &end[..19], "another --id"]);
    folder.run("tenant create acme").await?.done();
    let ran = folder.run(add).await?;
    assert_eq!((ran.status, ran.stdout.as_str()), (Some(2), "tenant,id\nacme,out\n"), "{ran:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn offboarding_a_group_names_what_remains() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    let nested = "group:outer#member@group:inner#member";
    cluster.client(1).write_relationships(touch(&[nested])).await?;
    cluster.client(1).create_grant(requests::grant("theirs", "group:empty#member", VIEWER, "folder:q3")).await?;
    let folder = Folder::new(Some(&cluster))?;
    for (words, remains) in [
        ("group:outer", nested),
        ("group:inner --all-tenants", nested),
        ("group:empty --dry-run", "`theirs`"),
        ("folder:q3", "`theirs`"),
    ] {
        let ran = folder.run(&format!("offboard {words}")).await?;
        assert!(ran.stderr.contains(remains) && !ran.stderr.contains("had no grants"), "{words}: {ran:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn offboarding_a_group_names_a_grant_to_any_of_its_usersets() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let schema = "use grants
        definition user {}
        definition group { relation admin: user }
        definition server { permission restart = granted }";
    cluster.client(1).write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..Default::default() }).await?;
    let folder = Folder::new(Some(&cluster))?;
    folder.run("role create operator --permission server#restart").await?.done();
    cluster.client(1).create_grant(requests::grant("theirs", "group:ops#admin", "operator", "server:db")).await?;
    let ran = folder.run("offboard group:ops").await?;
    assert!(ran.stderr.contains("`theirs`") && !ran.stderr.contains("had no grants"), "{ran:?}");
    cluster.finish()
}
