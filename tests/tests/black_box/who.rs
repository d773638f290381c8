//! Every node reports exactly who had a permission, when, and through which path.

use anyhow::Context;
use futures::TryStreamExt;
use portcullis_client::{Client, Error, Kind, v1};
use portcullis_model::Timestamp;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use portcullis_wire::{timestamp, wire_timestamp};
use v1::Decision::{Allow, Deny};
use v1::consistency::Mode;
use v1::relationship_update::Operation::{Delete, Touch};

use crate::checks::{VIEWER, make_viewer, may_view, views};
use crate::schemas::{updates, write_schema};
use crate::shell::run_in;

const PLAN: &str = "document:plan";

fn at(position: Option<&v1::Position>) -> Option<v1::Consistency> {
    position.map(|position| v1::Consistency { mode: Some(Mode::AtExact(position.token.clone())) })
}

fn who_views(resource: &str) -> v1::LookupPastSubjectsRequest {
    v1::LookupPastSubjectsRequest {
        permission: "view".to_owned(),
        resource: resource.to_owned(),
        ..v1::LookupPastSubjectsRequest::default()
    }
}

/// Returns all results, sorted by subject.
async fn found(client: &Client, request: v1::LookupPastSubjectsRequest) -> Result<Vec<v1::PastSubject>, Error> {
    let messages: Vec<_> = client.lookup_past_subjects(request).await?.try_collect().await?;
    let mut found: Vec<_> = messages.into_iter().flat_map(|message| message.subjects).collect();
    found.sort_by_key(subject);
    Ok(found)
}

fn subject(one: &v1::PastSubject) -> String {
    one.subject.as_ref().map_or_default(|found| found.subject.clone())
}

fn time(moment: Option<&v1::Moment>) -> anyhow::Result<Option<Timestamp>> {
    let time = moment.map(|moment| moment.time.context("a moment has a time")).transpose()?;
    Ok(time.map(|time| timestamp("time", &time)).transpose()?)
}

/// Formats the results. `user:alice -…` means that the access began before the queried interval and ended within it.
fn words(found: &[v1::PastSubject]) -> Vec<String> {
    let one = |one: &v1::PastSubject| {
        let end = |moment: &Option<v1::Moment>| if moment.is_some() { "…" } else { "" };
        format!("{} {}-{} {}", subject(one), end(&one.since), end(&one.until), one.steps.join("; "))
    };
    found.iter().map(one).collect()
}

/// Returns the decision of a check at a time.
async fn decision(client: &Client, who: &str, time: Timestamp) -> anyhow::Result<v1::Decision> {
    let consistency = Some(v1::Consistency { mode: Some(Mode::AtExactTime(wire_timestamp(time))) });
    let question = v1::CheckRequest { consistency, ..requests::question(who, "view", PLAN) };
    Ok(client.check(question).await?.decision())
}

#[tokio::test(flavor = "multi_thread")]
async fn past_subjects_match_historical_checks() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    let relationships = ["group:eng#member@user:alice", "document:plan#parent@folder:q3"];
    client.write_relationships(updates(Touch, &relationships)).await?;
    let first = client.create_grant(requests::grant("team", "group:eng#member", VIEWER, "folder:q3")).await?.position;

    // One user leaves a group, one grant expires, and one user is locked temporarily.
    client.write_relationships(updates(Delete, &["group:eng#member@user:alice"])).await?;
    let until = Some(v1::create_grant_request::Until::Duration(portcullis_wire::Duration { seconds: 1, nanos: 0 }));
    let short = v1::CreateGrantRequest { until, ..requests::grant("short", "user:bob", VIEWER, PLAN) };
    let end = client.create_grant(short).await?.grant.and_then(|grant| grant.end).context("it ends")?;
    client.create_grant(requests::grant("long", "user:carol", VIEWER, PLAN)).await?;
    client.create_lock(requests::lock("out", "user:carol")).await?;
    client.delete_lock(requests::unlock("out")).await?;
    wait::until_true("the grant to end", WAIT_TIMEOUT, async || {
        let get = v1::GetGrantRequest { id: "short".to_owned(), ..v1::GetGrantRequest::default() };
        Ok(client.get_grant(get).await?.grant.unwrap_or_default().state() == v1::grant::State::Ended)
    })
    .await?;
    let last = client.write_relationships(updates(Touch, &["group:other#member@user:dave"])).await?.position;

    let asked = v1::LookupPastSubjectsRequest {
        subject_type: "user".to_owned(),
        first: at(first.as_ref()),
        last: at(last.as_ref()),
        ..who_views(PLAN)
    };
    let everywhere = found(client, asked.clone()).await?;
    let by_team = "user:alice is in group:eng#member; grant team: group:eng#member is viewer on folder:q3; \
                   folder:q3 is the parent of document:plan";
    let by_short = format!("grant short: user:bob is viewer on document:plan until {}", timestamp("end", &end)?);
    let by_long = "grant long: user:carol is viewer on document:plan";
    let expected = [
        format!("user:alice -… {by_team}"),
        format!("user:bob …-… {by_short}"),
        format!("user:carol …-… {by_long}"),
        format!("user:carol …- {by_long}"),
    ];
    assert_eq!(words(&everywhere), expected);
    // A grant may expire early by up to the clock error, but never late.
    let ended = time(everywhere[1].until.as_ref())?.context("the grant has ended")?;
    assert!(ended <= timestamp("end", &end)?, "{ended}");
    for id in 1..=3 {
        assert_eq!(found(cluster.client(id), asked.clone()).await?, everywhere, "node {id}");
    }
    for one in &everywhere {
        // If several changes happen within a millisecond, a read at that time sees the last.
        let (since, until) = (time(one.since.as_ref())?, time(one.until.as_ref())?);
        if let Some(since) = since.filter(|since| Some(*since) != until) {
            assert_eq!(decision(client, &subject(one), since).await?, Allow, "{one:?}");
        }
    }
    assert_eq!(decision(client, "user:bob", ended).await?, Deny);
    assert_eq!(decision(client, "user:bob", ended.minus_ms(1)).await?, Allow);

    // Query a single revision, and the present.
    let at_first = v1::LookupPastSubjectsRequest { first: None, last: at(first.as_ref()), ..asked.clone() };
    let now = v1::LookupPastSubjectsRequest { first: None, last: None, ..asked.clone() };
    for id in 1..=3 {
        assert_eq!(words(&found(cluster.client(id), at_first.clone()).await?), [format!("user:alice - {by_team}")]);
        assert_eq!(words(&found(cluster.client(id), now.clone()).await?), [format!("user:carol - {by_long}")]);
    }

    let backwards =
        v1::LookupPastSubjectsRequest { first: at(last.as_ref()), last: at(first.as_ref()), ..asked.clone() };
    let refused = found(client, backwards).await.unwrap_err();
    assert_eq!((refused.kind(), refused.reason()), (Kind::Invalid, "INVALID_FIELD"), "{refused}");
    let mode = Some(Mode::AtExactTime(wire_timestamp(Timestamp(0))));
    let too_old = v1::LookupPastSubjectsRequest { first: Some(v1::Consistency { mode }), ..asked.clone() };
    assert_eq!(found(client, too_old).await.unwrap_err().reason(), "TIME_NOT_RETAINED");
    let weak = Some(v1::Consistency { mode: Some(Mode::MinimizeLatency(true)) });
    let refused = found(client, v1::LookupPastSubjectsRequest { last: weak, ..asked }).await.unwrap_err();
    assert!(refused.to_string().contains("does not identify a point in time"), "{refused}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_subject_has_access_before_the_tenant_was_created() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    let given = client.create_grant(may_view("bob", "plan")).await?;
    let (before, time) = (given.position, given.grant.and_then(|grant| grant.granted_at).context("it has a time")?);
    client.create_tenant(v1::CreateTenantRequest { id: "acme".to_owned(), ..<_>::default() }).await?;
    let client = client.for_tenant("acme");
    make_viewer(&client).await?;
    client.create_grant(may_view("alice", "plan")).await?;
    let asked = v1::LookupPastSubjectsRequest { first: at(before.as_ref()), ..who_views(PLAN) };
    let found = words(&found(&client, asked.clone()).await?);
    assert_eq!(found, ["user:alice …- grant plan: user:alice is viewer on document:plan"]);
    let earlier = |ms| {
        let time = wire_timestamp(timestamp("time", &time)?.minus_ms(ms));
        anyhow::Ok(Some(v1::Consistency { mode: Some(Mode::AtExactTime(time)) }))
    };
    for (first, last) in [(asked.first.clone(), at(before.as_ref())), (earlier(2)?, earlier(1)?)] {
        let never = v1::LookupPastSubjectsRequest { first, last, ..asked.clone() };
        assert_eq!(self::found(&client, never).await.unwrap_err().reason(), "TENANT_NOT_FOUND");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_before_the_retained_history_is_an_error() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--history-retention-s", "1"]).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    let first = client.create_grant(may_view("alice", "plan")).await?.position;
    let asked = v1::LookupPastSubjectsRequest { first: at(first.as_ref()), ..who_views(PLAN) };
    client.revoke_grants(requests::revoke("plan")).await?;
    let refused =
        wait::until("history to be compacted", WAIT_TIMEOUT, async || Ok(found(client, asked.clone()).await.err()))
            .await?;
    assert_eq!(refused.reason(), "REVISION_NOT_RETAINED", "{refused}");
    cluster.finish()
}

const SCHEMA: &str = "
    caveat in_office(ip ipaddress) { ip.in_cidr('10.0.0.0/8') }
    definition user {}
    definition bot {}
    definition document {
        relation viewer: user | user:* | bot | user with in_office
        relation banned: user
        permission view = viewer - banned
    }
";

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_shows_wildcards_conditions_and_all_types() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    write_schema(&cluster, 1, SCHEMA).await?;
    let client = cluster.client(1);
    let relationships = ["document:plan#viewer@user:alice[in_office]", "document:plan#viewer@bot:ci"];
    let first = client.write_relationships(updates(Touch, &relationships)).await?.position.unwrap_or_default();
    let all = ["document:plan#viewer@user:*", "document:plan#banned@user:eve"];
    client.write_relationships(updates(Touch, &all)).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |more: &[&str]| run_in(&environment, &[&["who", "--could", "view", PLAN][..], more].concat()).await;
    let column = |text: &str| -> Vec<String> {
        let first = |line: &str| line.trim().split("  ").next().unwrap_or_default().to_owned();
        text.lines().skip(1).map(first).collect()
    };
    let revision = first.revision.to_string();
    assert_eq!(column(&run(&["--at", &revision]).await?.done()), ["bot:ci", "user:alice (missing: ip)"]);
    assert_eq!(column(&run(&[]).await?.done()), ["bot:ci", "user:* but not user:eve", "user:alice"]);
    assert_eq!(column(&run(&["--type", "bot"]).await?.done()), ["bot:ci"]);
    let between = run(&["--between", &revision, "now", "-o", "csv"]).await?.done();
    assert!(between.starts_with("subject,from,until,by\n"), "{between}");
    assert_eq!(between.lines().filter(|line| line.starts_with("user:alice")).count(), 2, "{between}");
    run(&["--between", &revision, "yesterday"]).await?.assert_refused(&["`yesterday` is not a point in history"]);
    assert_eq!(client.check(views("alice", "plan")).await?.decision(), Allow);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_that_reaches_into_a_deleted_tenant_is_an_error() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |line: &str| crate::shell::run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await;
    let client = cluster.client(1);
    let create = async || -> anyhow::Result<u64> {
        client.create_tenant(v1::CreateTenantRequest { id: "acme".to_owned(), ..Default::default() }).await?;
        let role = v1::CreateRoleRequest { tenant: "acme".to_owned(), ..requests::role(VIEWER, ["document#view"]) };
        Ok(client.create_role(role).await?.position.context("a write has a position")?.revision)
    };
    let old = create().await?;
    client.delete_tenant(v1::DeleteTenantRequest { id: "acme".to_owned(), ..<_>::default() }).await?;
    let new = create().await?;
    let ran = run(&format!("--tenant acme who --could view document:plan --between {old} now")).await?;
    assert!(ran.status != Some(0) && ran.stderr.contains("was deleted at"), "{ran:?}");
    // An interval may begin before the tenant was created again.
    run(&format!("--tenant acme who --could view document:plan --between {} now", new - 2)).await?.done();
    cluster.finish()
}
