//! Lookups on three nodes and from the command line.

use futures::TryStreamExt;
use portcullis_client::{Client, Kind, v1};
use portcullis_tests::{Cluster, requests};
use v1::relationship_update::Operation::{Delete, Touch};

use crate::schemas::{updates, write_schema};
use crate::shell::run_in;

const SCHEMA: &str = "
    caveat in_office(ip ipaddress) { ip.in_cidr('10.0.0.0/8') }
    definition user {}
    definition group { relation member: user | group#member }
    definition document {
        relation viewer: user | user:* | group#member | user with in_office
        relation banned: user
        permission view = viewer - banned
    }
";

fn resources(subject: &str) -> v1::LookupResourcesRequest {
    v1::LookupResourcesRequest {
        subject: subject.to_owned(),
        permission: "view".to_owned(),
        resource_type: "document".to_owned(),
        ..v1::LookupResourcesRequest::default()
    }
}

fn subjects(resource: &str, subject_type: &str) -> v1::LookupSubjectsRequest {
    v1::LookupSubjectsRequest {
        permission: "view".to_owned(),
        resource: resource.to_owned(),
        subject_type: subject_type.to_owned(),
        ..v1::LookupSubjectsRequest::default()
    }
}

/// Returns the results, each followed by its missing parameters, and the last cursor.
async fn found(
    client: &Client,
    request: v1::LookupResourcesRequest,
) -> Result<(String, String), portcullis_client::Error> {
    let messages: Vec<_> = client.lookup_resources(request).await?.try_collect().await?;
    let cursor = messages.last().map_or_default(|last| last.next_page_token.clone());
    let found = messages.into_iter().flat_map(|message| message.resources).map(|one| {
        let missing = one.missing.iter().map(|name| format!("{name}?"));
        [one.resource.clone()].into_iter().chain(missing).collect::<Vec<_>>().join(" ")
    });
    Ok((found.collect::<Vec<_>>().join(", "), cursor))
}

async fn found_subjects(client: &Client, request: v1::LookupSubjectsRequest) -> anyhow::Result<String> {
    let messages: Vec<_> = client.lookup_subjects(request).await?.try_collect().await?;
    let one = |one: v1::FoundSubject| {
        let excluded = one.excluded.iter().map(|excluded| format!("-{}", excluded.subject));
        [one.subject.clone()].into_iter().chain(excluded).collect::<Vec<_>>().join(" ")
    };
    Ok(messages.into_iter().flat_map(|message| message.subjects).map(one).collect::<Vec<_>>().join(", "))
}

async fn prepare(cluster: &Cluster) -> anyhow::Result<()> {
    write_schema(cluster, 1, SCHEMA).await?;
    let relationships = [
        "document:a#viewer@user:alice",
        "document:b#viewer@group:eng#member",
        "document:c#viewer@user:*",
        "document:d#viewer@user:alice[in_office]",
        "document:e#viewer@user:alice",
        "document:e#banned@user:alice",
        "document:c#banned@user:bob",
        "group:eng#member@user:alice",
    ];
    cluster.client(1).write_relationships(updates(Touch, &relationships)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_are_fresh_on_every_node_and_resume_from_a_cursor() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    prepare(&cluster).await?;
    for id in 1..=3 {
        let client = cluster.client(id);
        let (all, _) = found(client, resources("user:alice")).await?;
        assert_eq!(all, "document:a, document:b, document:c, document:d ip?");
        assert_eq!(found(client, resources("user:bob")).await?.0, "");
        assert_eq!(found(client, resources("group:eng#member")).await?.0, "document:b");
        assert_eq!(found_subjects(client, subjects("document:c", "user")).await?, "user:* -user:bob");
        assert_eq!(found_subjects(client, subjects("document:b", "user")).await?, "user:alice");
        assert_eq!(found_subjects(client, subjects("document:b", "group#member")).await?, "group:eng#member");
    }

    // Each page is read from a different node, and has the results of the first that still hold.
    let first = v1::LookupResourcesRequest { page_size: 2, ..resources("user:alice") };
    let (page, cursor) = found(cluster.client(1), first.clone()).await?;
    assert_eq!(page, "document:a, document:b");
    cluster.client(3).write_relationships(updates(Delete, &["document:c#viewer@user:*"])).await?;
    assert_eq!(found(cluster.client(2), resources("user:alice")).await?.0, "document:a, document:b, document:d ip?");
    let next = v1::LookupResourcesRequest { page_token: cursor.clone(), ..first.clone() };
    let (page, cursor) = found(cluster.client(2), next).await?;
    assert_eq!(page, "document:d ip?");
    let last = v1::LookupResourcesRequest { page_token: cursor.clone(), ..first.clone() };
    assert_eq!(found(cluster.client(3), last).await?.0, "");

    let context = r#"{"ip": "10.1.2.3"}"#.to_owned();
    let in_office = v1::LookupResourcesRequest { context, ..resources("user:alice") };
    assert_eq!(found(cluster.client(1), in_office.clone()).await?.0, "document:a, document:b, document:d");

    // A cursor is valid only for its own query.
    for (page_token, other, says) in [
        (cursor.clone(), in_office, "is a cursor of another lookup"),
        (cursor.clone(), resources("user:bob"), "is a cursor of another lookup"),
        ("abc".to_owned(), first.clone(), "`abc` is not a cursor"),
        (format!("{cursor}00"), first, "is a cursor of another lookup"),
    ] {
        let error = found(cluster.client(1), v1::LookupResourcesRequest { page_token, ..other }).await.unwrap_err();
        assert_eq!((error.kind(), error.reason()), (Kind::Invalid, "CURSOR_INVALID"), "{error}");
        assert!(error.to_string().contains(says), "{error}");
    }
    let unknown = v1::LookupResourcesRequest { permission: "burn".to_owned(), ..resources("user:alice") };
    assert_eq!(found(cluster.client(1), unknown).await.unwrap_err().reason(), "PERMISSION_NOT_FOUND");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_are_found_by_lookups_too() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    cluster.client(1).create_role(requests::role("viewer", ["document#view"])).await?;
    let relationships = ["group:eng#member@user:alice", "document:a#parent@folder:q3", "document:b#parent@folder:q3"];
    cluster.client(1).write_relationships(updates(Touch, &relationships)).await?;
    cluster.client(2).create_grant(requests::grant("g", "group:eng#member", "viewer", "folder:q3")).await?;
    for id in 1..=3 {
        assert_eq!(found(cluster.client(id), resources("user:alice")).await?.0, "document:a, document:b");
        assert_eq!(found_subjects(cluster.client(id), subjects("document:a", "user")).await?, "user:alice");
    }
    cluster.client(3).revoke_grants(requests::revoke("g")).await?;
    for id in 1..=3 {
        assert_eq!(found(cluster.client(id), resources("user:alice")).await?.0, "");
        assert_eq!(found_subjects(cluster.client(id), subjects("document:a", "user")).await?, "");
    }
    cluster.finish()
}

/// A node checks two pieces of 4,096 candidates ahead of the results that it sends. The second piece here has no results,
/// so in a page of 8,000 the third ends early and the fourth starts at the wrong candidate.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_lookup_returns_each_result_once_at_any_page_size() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    write_schema(&cluster, 1, SCHEMA).await?;
    let is_banned = |n: &usize| n.is_multiple_of(7) || (4_000..8_300).contains(n);
    let row = |relation: &'static str| move |n: usize| format!("document:d{n:05}#{relation}@user:alice");
    let rows: Vec<_> =
        (0..14_000).rev().map(row("viewer")).chain((0..14_000).filter(is_banned).map(row("banned"))).collect();
    for rows in rows.chunks(1_000) {
        client.write_relationships(updates(Touch, &rows.iter().map(String::as_str).collect::<Vec<_>>())).await?;
    }
    let expected: Vec<_> = (0..14_000).filter(|n| !is_banned(n)).map(|n| format!("document:d{n:05}")).collect();
    assert_eq!(found(client, resources("user:alice")).await?.0, expected.join(", "));
    for page_size in [3_428, 3_429, 4_500, 8_000] {
        let mut page_token = String::new();
        for page in expected.chunks(page_size as usize) {
            let request = v1::LookupResourcesRequest { page_size, page_token, ..resources("user:alice") };
            let (listed, next) = found(client, request).await?;
            assert_eq!(listed, page.join(", "), "pages of {page_size}");
            page_token = next;
        }
    }
    cluster.finish()
}

/// `document:public` has a cheap wildcard, and `document:guarded` one with many exclusions.
#[tokio::test(flavor = "multi_thread")]
async fn unrelated_writes_fail_no_lookup_and_change_no_page() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    write_schema(&cluster, 1, SCHEMA).await?;
    let each =
        |n: usize| [format!("document:public#viewer@user:u{n:03}"), format!("document:guarded#banned@user:u{n:03}")];
    let rows: Vec<String> = (0..400).flat_map(each).collect();
    let wildcards = ["document:public#viewer@user:*", "document:guarded#viewer@user:*"];
    let rows: Vec<&str> = rows.iter().map(String::as_str).chain(wildcards).collect();
    client.write_relationships(updates(Touch, &rows)).await?;
    let expected = [
        found_subjects(client, subjects("document:public", "user")).await?,
        found_subjects(client, subjects("document:guarded", "user")).await?,
    ];
    assert_eq!(expected.each_ref().map(|found| found.matches("user:").count()), [401, 401]);

    let writes = std::cell::Cell::new(0);
    let write = async {
        while writes.get() < usize::MAX {
            client.write_relationships(updates(Touch, &["document:other#banned@user:u001"])).await?;
            client.write_relationships(updates(Delete, &["document:other#banned@user:u001"])).await?;
            writes.set(writes.get() + 1);
        }
        anyhow::Ok(())
    };
    let look = async {
        let mut rounds = 0;
        while rounds < 5 || writes.get() < 20 {
            for (resource, expected) in ["document:public", "document:guarded"].into_iter().zip(&expected) {
                assert_eq!(found_subjects(client, subjects(resource, "user")).await?, *expected);
            }
            rounds += 1;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        written = write => written?,
        looked = look => looked?,
    }

    // The last reader is banned after the first page.
    let (mut listed, mut page_token) = (Vec::new(), String::new());
    while listed.is_empty() || !page_token.is_empty() {
        let request = v1::LookupSubjectsRequest { page_size: 150, page_token, ..subjects("document:public", "user") };
        let messages: Vec<_> = client.lookup_subjects(request).await?.try_collect().await?;
        page_token = messages.last().map_or_default(|last| last.next_page_token.clone());
        listed.extend(messages.into_iter().flat_map(|message| message.subjects));
        client.write_relationships(updates(Touch, &["document:public#banned@user:u399"])).await?;
    }
    let excluded: Vec<_> = listed.iter().flat_map(|found| &found.excluded).map(|one| one.subject.as_str()).collect();
    assert_eq!(excluded, ["user:u399"]);
    let listed: Vec<_> = listed.into_iter().map(|found| found.subject).collect();
    assert_eq!(listed.join(", "), expected[0].replace("user:u399, ", ""));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_print_what_is_found() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    prepare(&cluster).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |args: &[&str]| run_in(&environment, args).await;
    let ran = run(&["lookup", "resources", "user:alice", "view", "document"]).await?;
    assert_eq!(ran.stdout, "document:a\ndocument:b\ndocument:c\ndocument:d (missing: ip)\n");
    let ran = run(&["lookup", "subjects", "view", "document:c", "user"]).await?;
    assert_eq!((ran.status, ran.stdout.as_str()), (Some(0), "user:* but not user:bob\n"));
    let ran = run(&["-o", "json", "lookup", "resources", "user:alice", "view", "document", "--limit", "1"]).await?;
    assert_eq!(ran.stdout, "{\"missing\":[],\"resource\":\"document:a\"}\n");
    let cursor = ran.stderr.split_whitespace().last().unwrap_or_default().to_owned();
    let ran = run(&["lookup", "resources", "user:alice", "view", "document", "--cursor", &cursor]).await?;
    assert_eq!(ran.stdout, "document:b\ndocument:c\ndocument:d (missing: ip)\n");
    run(&["lookup", "resources", "user:alice", "view", "document", "--cursor", "abc"])
        .await?
        .assert_refused(&["`abc` is not a cursor"]);
    assert_eq!(run(&["lookup", "resources", "user:alice", "view", "document", "--limit", "5"]).await?.stderr, "");
    run(&["lookup", "resources", "user:alice", "burn", "document"]).await?.assert_refused(&["document#burn"]);
    run(&["lookup", "subjects", "view", "document", "user"])
        .await?
        .assert_refused(&["`document` is not a valid object"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_beyond_its_limit_deletes_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    prepare(&cluster).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let delete = async |flags: &[&str]| {
        run_in(&environment, &[&["relationship", "delete-by", "document"], flags].concat()).await
    };
    delete(&["--limit", "0"]).await?.assert_refused(&["--limit", "from 1"]);
    delete(&["--limit", "2"]).await?.assert_refused(&["--partial"]);
    assert!(delete(&["--limit", "2", "--partial"]).await?.stdout.starts_with("2 deleted"));
    assert!(delete(&[]).await?.stdout.starts_with("5 deleted"));
    cluster.finish()
}
