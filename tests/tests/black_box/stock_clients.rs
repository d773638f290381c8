//! Results that callers rely on without verifying them: filters, empty lists, repeated imports and unknown outcomes.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::{Client, Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use portcullis_wire::v1::grants_client::GrantsClient;

use crate::checks::{make_viewer, may_view, refusal_within};
use crate::lease_config::lengthen_leases;
use crate::shell::run_in;

/// The ids of the grants in a session and with a tag, read in pages of two.
async fn listed(client: &Client, session: &str, tag: &str) -> anyhow::Result<Vec<Vec<String>>> {
    let filter = Some(v1::GrantFilter { session: session.to_owned(), tag: tag.to_owned(), ..<_>::default() });
    let (mut pages, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListGrantsRequest { filter: filter.clone(), page_size: 2, page_token, ..<_>::default() };
        let page = client.list_grants(request).await?;
        if !page.grants.is_empty() {
            pages.push(page.grants.into_iter().map(|grant| grant.id).collect());
        }
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(pages);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_are_listed_by_session_and_tag() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    make_viewer(client).await?;
    for (id, session, tag) in
        [("a", "", ""), ("b", "s1", "x"), ("c", "", ""), ("d", "s2", "x"), ("e", "s1", ""), ("f", "s1", "y")]
    {
        let tags = [tag].into_iter().filter(|tag| !tag.is_empty()).map(str::to_owned).collect();
        client
            .create_grant(v1::CreateGrantRequest { session: session.to_owned(), tags, ..may_view("alice", id) })
            .await?;
    }
    assert_eq!(listed(client, "s1", "").await?, [vec!["b", "e"], vec!["f"]]);
    assert_eq!(listed(client, "", "x").await?, [["b", "d"]]);
    assert_eq!(listed(client, "s1", "x").await?, [["b"]]);
    assert!(listed(client, "s3", "").await?.is_empty());
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_exports_of_an_unknown_tenant_fail() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1).for_tenant("misspelt");
    let export = async { client.export_relationships(<_>::default()).await?.try_collect::<Vec<_>>().await };
    let errors = [
        client.list_grants(<_>::default()).await.err(),
        client.list_roles(<_>::default()).await.err(),
        client.list_locks(<_>::default()).await.err(),
        client.list_entitlements(<_>::default()).await.err(),
        client.list_external_subjects(<_>::default()).await.err(),
        client.list_separations(<_>::default()).await.err(),
        client.list_access_requests(<_>::default()).await.err(),
        client.list_access_reviews(<_>::default()).await.err(),
        client.list_risk_scores(<_>::default()).await.err(),
        client.list_webhooks(<_>::default()).await.err(),
        client.read_relationships(<_>::default()).await.err(),
        export.await.err(),
    ];
    assert_eq!(errors.each_ref().map(|error| error.as_ref().map(Error::reason)), [Some("TENANT_NOT_FOUND"); 12]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_with_the_longest_key_changes_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let (client, membership) = (cluster.client(1), "group:eng#member@user:alice".to_owned());
    let request = v1::ImportRelationshipsRequest {
        relationships: vec![membership.clone()],
        options: requests::idempotency_key(&"k".repeat(128)),
        ..<_>::default()
    };
    let import =
        async || client.import_relationships(stream::iter([request.clone()])).await?.try_collect::<Vec<_>>().await;
    import().await?;
    let delete = v1::RelationshipUpdate {
        operation: v1::relationship_update::Operation::Delete.into(),
        relationship: membership,
    };
    client.write_relationships(v1::WriteRelationshipsRequest { updates: vec![delete], ..<_>::default() }).await?;
    import().await?;
    assert_eq!(client.export_relationships(<_>::default()).await?.count().await, 0);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_outcome_without_a_key_forbids_automatic_retries() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.leader().await?;
    make_viewer(cluster.client(leader)).await?;
    lengthen_leases(&cluster).await?;
    // Writes wait for the paused follower's lease to expire, which outlasts their deadline.
    cluster.pause(cluster.followers().await?[0])?;
    let pushback = async |document: &str, options| {
        let grant = v1::CreateGrantRequest { id: String::new(), options, ..may_view("alice", document) };
        let status = refusal_within(Duration::from_millis(800), grant, async |request| {
            GrantsClient::new(cluster.client(leader).channel()).create_grant(request).await
        })
        .await?;
        assert!(status.code() == tonic::Code::Unavailable && status.message().contains("unknown"), "{status}");
        anyhow::Ok(status.metadata().get("grpc-retry-pushback-ms").map(|value| value.to_str().unwrap().to_owned()))
    };
    let (without_key, with_key) = tokio::try_join!(pushback("a", None), pushback("b", requests::idempotency_key("b")))?;
    assert_eq!((without_key.as_deref(), with_key), (Some("-1"), None));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_first_attempt_was_cut_off_has_an_unknown_outcome() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.leader().await?;
    make_viewer(cluster.client(leader)).await?;
    lengthen_leases(&cluster).await?;
    let client = cluster.node(leader).client_within(Duration::from_secs(3))?;
    let last_log = async |cluster: &Cluster| cluster.node(leader).gauge("portcullis_raft_last_log_index").await;
    cluster.pause(cluster.followers().await?[0])?;
    let before = last_log(&cluster).await?;
    let write = tokio::spawn({
        let client = client.clone();
        async move { client.create_grant(may_view("alice", "plan")).await }
    });
    wait::until_true("the grant to be in the log", WAIT_TIMEOUT, async || Ok(last_log(&cluster).await? > before))
        .await?;
    cluster.kill(leader)?;
    assert_eq!(write.await?.unwrap_err().reason(), "OUTCOME_UNKNOWN");

    // No attempt of this write reaches a node.
    let error = client.create_grant(may_view("alice", "draft")).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_refuses_the_page_token_of_another() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    for id in ["a", "b"] {
        client.create_role(requests::role(id, ["document#view"])).await?;
    }
    let page_token = client.list_roles(v1::ListRolesRequest { page_size: 1, ..<_>::default() }).await?.next_page_token;
    let mut refused = 0;
    for method in crate::methods::Method::all() {
        let Some(input) = method.input.clone().filter(|input| input.get_field_by_name("page_token").is_some()) else {
            continue;
        };
        let mut message = prost_reflect::DynamicMessage::new(input);
        let texts = [
            ("page_token", page_token.as_str()),
            ("id", "a"),
            ("permission", "view"),
            ("resource", "document:a"),
            ("resource_type", "document"),
            ("subject", "user:a"),
            ("subject_type", "user"),
        ];
        for (name, text) in texts {
            if message.get_field_by_name(name).is_some_and(|value| value.as_str().is_some()) {
                message.set_field_by_name(name, prost_reflect::Value::String(text.to_owned()));
            }
        }
        match method.call(client, "", "default", Some(&message)).await? {
            Ok(_) => assert_eq!(method.name(), "Roles/ListRoles"),
            Err(status) => {
                assert_eq!(status.code(), tonic::Code::InvalidArgument, "{}: {status}", method.name());
                assert!(status.message().contains(&page_token), "{}: {status}", method.name());
                refused += 1;
            }
        }
    }
    assert!(refused >= 12, "only {refused} lists were tried");

    // Another tenant refuses the token too, and no list takes a bare position.
    let roles = |tenant: &str, token: &str| {
        client.list_roles(v1::ListRolesRequest { tenant: tenant.into(), page_token: token.into(), ..<_>::default() })
    };
    let error = roles("system", &page_token).await.unwrap_err().to_string();
    assert!(error.contains("with the same tenant and filter"), "{error}");
    assert_eq!(roles("", &page_token).await?.roles[0].id, "b");
    let error = roles("", page_token.rsplit(':').next().unwrap_or_default()).await.unwrap_err().to_string();
    assert!(error.contains("not a page token of this list"), "{error}");

    for id in ["g1", "g2"] {
        let grant = v1::CreateGrantRequest { id: id.into(), role: "a".into(), ..may_view("alice", "plan") };
        client.create_grant(grant).await?;
    }
    let first = v1::ListGrantsRequest { page_size: 1, ..<_>::default() };
    let page_token = client.list_grants(first).await?.next_page_token;
    let filter = Some(v1::GrantFilter { role: "a".into(), ..<_>::default() });
    let error = client.list_grants(v1::ListGrantsRequest { filter, page_token, ..<_>::default() }).await.unwrap_err();
    assert!(error.to_string().contains("with the same tenant and filter"), "{error}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_grant_has_the_same_fields_as_one_that_is_read() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let since = client.create_role(requests::role("r", ["document#view"])).await?.position.unwrap_or_default().token;
    let (session, tags) = ("s1".to_owned(), vec!["b".to_owned(), "a".to_owned()]);
    let grant = v1::CreateGrantRequest { session, tags, ..requests::grant("g", "user:alice", "r", "document:plan") };
    let get = || client.get_grant(v1::GetGrantRequest { id: "g".to_owned(), ..<_>::default() });
    let created = client.create_grant(grant).await?.grant;
    assert_eq!(created, get().await?.grant);
    client.revoke_grants(requests::revoke("g")).await?;
    let expected: Vec<_> = created.into_iter().chain(get().await?.grant).collect();

    let mut watch = portcullis_wire::v1::watch_client::WatchClient::new(client.channel());
    let mut events = watch.watch(v1::WatchRequest { since, ..<_>::default() }).await?.into_inner();
    let mut watched = Vec::new();
    while watched.len() < 2 {
        for change in events.message().await?.expect("the watch goes on").changes {
            if let Some(v1::change::Change::Grant(grant)) = change.change {
                watched.push(*grant);
            }
        }
    }
    assert_eq!(watched, expected);
    drop(events);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn suspension_and_confirmations_are_shown_by_writes_watches_and_webhooks() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--webhook-allow", "127.0.0.0/8"]).await?;
    let (client, endpoint) = (cluster.client(1), crate::endpoint::Endpoint::open().await?);
    let (id, url, events) = ("hook".to_owned(), endpoint.url(), vec!["grant.created".to_owned()]);
    client.create_webhook(v1::CreateWebhookRequest { id, url, events, confirms: true, ..<_>::default() }).await?;
    client.create_role(requests::role("r", ["document#view"])).await?;
    let since = client.create_lock(requests::lock("l", "user:alice")).await?.position.unwrap_or_default().token;
    let created = client.create_grant(requests::grant("g", "user:alice", "r", "document:plan")).await?.grant;
    // Events show the locks of their own revision.
    client.delete_lock(requests::unlock("l")).await?;

    let mut watch = client.watch(v1::WatchRequest { since, ..<_>::default() });
    assert!(watch.message().await?.is_checkpoint);
    let change = watch.message().await?.changes.pop().and_then(|change| change.change);
    let Some(v1::change::Change::Grant(watched)) = change else { panic!("not a grant: {change:?}") };
    for grant in [created.unwrap_or_default(), *watched] {
        assert_eq!((grant.state(), grant.confirmations.len()), (v1::grant::State::Suspended, 1));
    }
    let timeout = portcullis_tests::cluster::WAIT_TIMEOUT;
    let delivered = portcullis_tests::wait::until("the event", timeout, async || Ok(endpoint.taken().pop())).await?;
    assert!(delivered.body.contains("STATE_SUSPENDED") && delivered.body.contains("STATE_PENDING"), "{delivered:?}");
    drop(watch);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn write_options_of_keys_and_erasures_are_honoured_or_refused() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let client = cluster.client(1);
    let create = |options| {
        client.create_api_key(v1::CreateApiKeyRequest { subject: "user:bob".to_owned(), options, ..<_>::default() })
    };
    let keyed = Some(v1::WriteOptions { idempotency_key: "once".to_owned(), ..<_>::default() });
    let id = create(keyed.clone()).await?.api_key.unwrap_or_default().id;
    assert_eq!(create(keyed).await.unwrap_err().reason(), "IDEMPOTENCY_KEY_REUSED");

    let unmet = v1::Precondition {
        target: Some(v1::precondition::Target::Role("absent".to_owned())),
        expectation: v1::precondition::Expectation::Exists.into(),
        ..<_>::default()
    };
    let options = Some(v1::WriteOptions { preconditions: vec![unmet], ..<_>::default() });
    let revoke = v1::RevokeApiKeyRequest { id: id.clone(), secret: 0, options: options.clone() };
    let refusals = [
        create(options.clone()).await.unwrap_err(),
        client.rotate_api_key(v1::RotateApiKeyRequest { id, options: options.clone() }).await.unwrap_err(),
        client.revoke_api_key(revoke).await.unwrap_err(),
    ];
    assert_eq!(refusals.each_ref().map(Error::reason), ["PRECONDITION_FAILED"; 3]);
    let format = v1::create_webhook_request::Format::Slack.into();
    let slack = v1::CreateWebhookRequest { id: "chat".to_owned(), format, ..<_>::default() };
    for (request, field) in [
        (v1::CreateWebhookRequest { secret: "whsec_a".to_owned(), ..slack.clone() }, "secret"),
        (v1::CreateWebhookRequest { confirms: true, ..slack }, "confirms"),
    ] {
        let refused = client.create_webhook(request).await.unwrap_err().to_string();
        assert!(refused.contains(field) && refused.contains("Slack"), "{refused}");
    }
    let erase = v1::EraseSubjectsRequest { subjects: vec!["user:gone".to_owned()], options, ..<_>::default() };
    let refused = client.erase_subjects(erase).await.unwrap_err().to_string();
    assert!(refused.contains("options.preconditions"), "{refused}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn user_text_stays_in_its_cell_of_csv() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let run = async |line: &str| {
        let start = ["--endpoint", &cluster.node(1).client_address, "-o", "csv"];
        anyhow::Ok(run_in(&[], &start.into_iter().chain(line.split(' ')).collect::<Vec<_>>()).await?.done())
    };
    make_viewer(cluster.client(1)).await?;
    run("grant user:kim viewer document:plan --id one --reason =1,=2").await?;
    run("access-review create yearly --all --reviewer user:lee --due 3d --reason yearly").await?;
    run("--as user:lee access-review certify yearly one --reason a,=2").await?;
    let tail = run("audit tail").await?;
    assert!(tail.starts_with("index,time,") && tail.contains(",\"'=1,=2\"\n"), "{tail}");
    let review = run("access-review get yearly").await?;
    assert!(review.contains(",\"'=1,=2\",") && review.ends_with(",\"a,=2\",no\n"), "{review}");
    let summary = run("access-review complete yearly").await?;
    assert!(summary.starts_with('"') && summary.ends_with("\"\n"), "{summary}");
    cluster.finish()
}
