//! Contextual relationships, and the Kubernetes webhook that derives them.

use anyhow::Context;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::{Value, json};

use crate::callers::key_of;
use crate::curl::{JSON, Reply, post, send};
use crate::shell::{CommandOutput, run_by, run_in};

const SCHEMA: &str = "caveat open(n int) { n > 0 }
definition user {}
definition group { relation member: user | group#member }
definition doc {
    relation reader: user | group#member
    relation guest: user with open
    relation banned: user
    permission read = (reader + guest) - banned
}";
const IN_ENG: &str = "--with group:eng#member@user:ann";

/// Runs a command at the last node.
async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<CommandOutput> {
    let node = cluster.node(*cluster.up().last().context("no node is up")?);
    run_in(&[("PORTCULLIS_ENDPOINT", node.client_address.as_str())], &line.split(' ').collect::<Vec<_>>()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn they_count_for_one_call_in_memory_and_on_disk() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(2).await?;
    let client = cluster.client(1);
    client.write_schema(v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..Default::default() }).await?;
    let stored = "doc:a#reader@group:all#member doc:b#reader@group:eng#member group:all#member@group:eng#member";
    run(&cluster, &format!("relationship create {stored} doc:a#reader@user:bob")).await?.done();
    for node in cluster.up() {
        let endpoint = [("PORTCULLIS_ENDPOINT", cluster.node(node).client_address.as_str())];
        let run = async |line: &str| run_in(&endpoint, &line.split(' ').collect::<Vec<_>>()).await;
        for (line, expected) in [
            (format!("check user:ann read doc:a {IN_ENG}"), "ALLOW"),
            ("check user:ann read doc:a".to_owned(), "DENY"),
            (format!("check user:ann read doc:a --explain {IN_ENG}"), "ALLOW"),
            ("check user:new read doc:new --with doc:new#reader@user:new".to_owned(), "ALLOW"),
            ("check user:bob read doc:a --with doc:a#banned@user:bob".to_owned(), "DENY"),
            (format!("lookup permissions user:ann doc:a {IN_ENG}"), "read\n"),
            (
                format!("lookup resources user:ann read doc {IN_ENG} --with doc:c#reader@user:ann"),
                "doc:a\ndoc:b\ndoc:c\n",
            ),
            (format!("lookup subjects read doc:a user {IN_ENG}"), "user:ann\nuser:bob\n"),
        ] {
            let ran = run(&line).await?;
            assert!(ran.stdout.starts_with(expected), "node {node}: {line}: {ran:?}");
        }
        assert_eq!(run("lookup resources user:ann read doc").await?.done(), "");
    }

    let first = run(&cluster, &format!("lookup resources user:ann read doc --limit 1 {IN_ENG}")).await?;
    let cursor = first.stderr.split_whitespace().last().context("there is no cursor")?;
    let resume = format!("lookup resources user:ann read doc --cursor {cursor}");
    assert_eq!(run(&cluster, &format!("{resume} {IN_ENG}")).await?.done().trim(), "doc:b");
    run(&cluster, &resume).await?.assert_refused(&["another lookup"]);

    let items = ["doc:a", "doc:c"].map(|doc| requests::question("user:ann", "read", doc).item.unwrap_or_default());
    let batch = async |relationships: &[&str]| {
        let request = v1::BatchCheckRequest { items: items.to_vec(), ..Default::default() };
        let request = request.with_relationships(relationships.iter().map(ToString::to_string).collect());
        client.batch_check_contextual(request).await
    };
    let results = batch(&["group:eng#member@user:ann"; 100]).await?.results;
    let decisions: Vec<_> = results.iter().map(v1::BatchCheckResult::decision).collect();
    assert_eq!(decisions, [v1::Decision::Allow, v1::Decision::Deny]);
    for (relationships, says) in [
        (&["group:eng#member@user:ann"; 101][..], "101 exceed the limit of 100"),
        (&["group:eng#member@user:ann", "ann"], "relationships[1]"),
        (&["doc:a#guest@user:ann[open]"], "cannot have a caveat"),
        (&["doc:a#guest@user:ann"], "`doc:a#guest@user:ann` is invalid"),
        (&["doc:a#read@user:ann"], "`doc:a#read@user:ann` is invalid"),
        (&["grop:eng#member@user:ann"], "`grop:eng#member@user:ann` is invalid"),
    ] {
        let refused = batch(relationships).await.unwrap_err().to_string();
        assert!(refused.contains(says), "{refused}");
    }

    for (block, unblock) in [
        ("lock add group:all#member --id hold --reason test", "lock remove hold"),
        ("deactivation add user:ann --reason test", "deactivation remove user:ann --reason test"),
    ] {
        run(&cluster, block).await?.done();
        assert!(run(&cluster, &format!("check user:ann read doc:a {IN_ENG}")).await?.stdout.starts_with("DENY"));
        assert_eq!(run(&cluster, &format!("lookup resources user:ann read doc {IN_ENG}")).await?.done(), "");
        run(&cluster, unblock).await?.done();
    }
    cluster.finish()
}

pub(crate) fn review(user: &str, groups: &[&str], verb: &str, namespace: &str) -> Value {
    let attributes =
        json!({"verb": verb, "version": "v1", "resource": "secrets", "namespace": namespace, "name": "db"});
    let spec = json!({"user": user, "groups": groups, "resourceAttributes": attributes, "uid": "1"});
    json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec})
}

pub(crate) fn verdict(reply: &Reply) -> &'static str {
    let status = &reply.ok()["status"];
    match (status["allowed"] == true, status["denied"] == true) {
        (true, false) => "allowed",
        (false, true) => "denied",
        (false, false) => "no opinion",
        (true, true) => panic!("{reply:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_kubernetes_webhook_allows_abstains_and_denies() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--decision-log", "*"]).await?;
    let url = format!("http://{}/t/default/kubernetes/prod/authorize?timeout=30s", cluster.node(1).http_address);
    let ask = async |user, groups, verb, namespace| {
        anyhow::Ok(verdict(&post(&url, &review(user, groups, verb, namespace)).await?))
    };
    let client = cluster.client(1);
    client.create_role(requests::role("reader", ["k8s/core/secrets#get"])).await?;
    client.create_role(requests::role("root", ["k8s/all#*"])).await?;
    client.create_grant(requests::grant("g", "group:On%20Call#member", "reader", "k8s/namespace:prod/a")).await?;
    client.create_grant(requests::grant("r", "user:root", "root", "k8s/cluster:prod")).await?;
    assert_eq!(ask("ann", &["On Call"], "get", "a").await?, "allowed");
    assert_eq!(ask("ann", &["On Call"], "get", "b").await?, "no opinion");
    assert_eq!(ask("ann", &["On Call"], "delete", "a").await?, "no opinion");
    assert_eq!(ask("ann", &[], "get", "a").await?, "no opinion");
    assert_eq!(ask("root", &[], "delete", "b").await?, "allowed");

    let mut older = review("ann", &[], "get", "a");
    older["apiVersion"] = "authorization.k8s.io/v1beta1".into();
    older["spec"]["group"] = json!(["On Call"]);
    let reply = post(&url, &older).await?;
    assert_eq!((verdict(&reply), &reply.ok()["apiVersion"]), ("allowed", &older["apiVersion"]));
    assert!(reply.head.contains("cache-control: no-store"), "{reply:?}");
    client.revoke_grants(requests::revoke("g")).await?;
    assert_eq!(verdict(&post(&url, &older).await?), "no opinion");

    // A lock denies whether or not anything here allows.
    for target in ["group:staff#member", "k8s/core/secrets:prod/a/db", "k8s/namespace:prod/a", "k8s/cluster:prod"] {
        client.create_lock(requests::lock(&target.replace([':', '#'], "-"), target)).await?;
        assert_eq!(ask("ann", &["staff"], "get", "a").await?, "denied", "{target}");
        assert_eq!(ask("root", &["staff"], "get", "a").await?, "denied", "{target}");
        client.delete_lock(requests::unlock(&target.replace([':', '#'], "-"))).await?;
    }
    run(&cluster, "deactivation add user:ann --reason test").await?.done();
    assert_eq!(ask("ann", &[], "get", "a").await?, "denied");

    post(&url, &json!({"apiVersion": "v2"})).await?.assert_refused(400, "apiVersion");
    post(&url.replace("/t/default", "/t/nope"), &older).await?.assert_refused(404, "\"kind\":\"Status\"");
    post(&url.replace("30s", "soon"), &older).await?.assert_refused(400, "timeout");
    send(&url, &["-H", "Content-Type: text/plain"], Some(b"{}")).await?.assert_refused(415, "application/json");

    let folder = cluster.node(1).data_dir.join("decisions");
    wait::until_true("all decisions to be logged and to match on replay", WAIT_TIMEOUT, async || {
        let replayed = run(&cluster, &format!("audit replay {}", folder.display())).await?;
        Ok(replayed.stdout.starts_with("16 decisions match on replay, and 0 differ"))
    })
    .await?;

    // A schema needs to define only what roles and scopes name, and a lock applies to the rest too.
    run(&cluster, "tenant create typed").await?.done();
    let schema = "definition user {} definition k8s/namespace {} definition k8s/core/secrets { permission get = nil }";
    let schema = v1::WriteSchemaRequest { tenant: "typed".to_owned(), schema: schema.to_owned(), ..Default::default() };
    client.write_schema(schema).await?;
    run(&cluster, "--tenant typed role create reader --permission k8s/core/secrets#get").await?.done();
    run(&cluster, "--tenant typed grant user:ann reader k8s/namespace:prod/a").await?.done();
    run(&cluster, "--tenant typed lock add user:bob --reason test").await?.done();
    for (user, verb, expected) in [("ann", "get", "allowed"), ("ann", "list", "no opinion"), ("bob", "list", "denied")]
    {
        let reply = post(&url.replace("/t/default", "/t/typed"), &review(user, &["staff"], verb, "a")).await?;
        assert_eq!(verdict(&reply), expected, "{user} {verb}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn kubernetes_locks_cover_what_a_request_touches() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(2).await?;
    for line in [
        "role create root --permission k8s/all#*",
        "grant user:* root k8s/cluster:prod",
        "grant group:system:unauthenticated#member root k8s/namespace:prod/open",
        "lock add k8s/core/namespaces:prod//kept --reason test",
        "lock add k8s/core/secrets:prod/a/db --reason test",
    ] {
        run(&cluster, line).await?.done();
    }
    // A request is `USER VERB RESOURCE NAMESPACE/NAME`. The second verdict is that of the strict address.
    for (request, expected) in [
        ("ann delete namespaces kept/kept", ["denied"; 2]),
        ("ann get secrets kept/db", ["allowed"; 2]),
        ("ann deletecollection secrets a/", ["denied"; 2]),
        ("ann delete namespaces a/a", ["denied"; 2]),
        ("ann deletecollection secrets b/", ["allowed"; 2]),
        ("ann list secrets a/", ["allowed", "denied"]),
        ("ann watch secrets /", ["allowed", "denied"]),
        ("system:anonymous get secrets b/db", ["allowed", "no opinion"]),
        ("system:anonymous get secrets open/db", ["allowed"; 2]),
    ] {
        let [user, verb, resource, namespace, name] = request.split([' ', '/']).collect::<Vec<_>>()[..] else {
            anyhow::bail!("`{request}` is malformed");
        };
        let group = if user == "ann" { "system:authenticated" } else { "system:unauthenticated" };
        let mut asked = review(user, &[group], verb, namespace);
        let attributes = &mut asked["spec"]["resourceAttributes"];
        (attributes["resource"], attributes["name"]) = (resource.into(), name.into());
        for node in cluster.up() {
            let url = format!("http://{}/kubernetes/prod/authorize", cluster.node(node).http_address);
            let replies = [post(&url, &asked).await?, post(&format!("{url}/strict"), &asked).await?];
            assert_eq!(replies.each_ref().map(verdict), expected, "{request} at node {node}");
        }
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_schema_makes_a_kubernetes_review_fail() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--decision-log", "*"]).await?;
    let schema = "definition user {} definition group { relation own: user permission member = own }
        definition k8s/namespace {} definition k8s/core/secrets { relation parent: group permission get = nil }";
    let schema = v1::WriteSchemaRequest { schema: schema.to_owned(), ..Default::default() };
    cluster.client(1).write_schema(schema).await?;
    for line in [
        "role create reader --permission k8s/core/secrets#get",
        "grant user:ann reader k8s/namespace:prod/a",
        "lock add group:locked#member --reason test",
        "lock add k8s/namespace:prod/frozen --reason test",
    ] {
        run(&cluster, line).await?.done();
    }
    let url = format!("http://{}/kubernetes/prod/authorize/strict", cluster.node(1).http_address);
    for (user, group, namespace, expected) in [
        ("ann", "staff", "a", "allowed"),
        ("bob", "staff", "a", "no opinion"),
        ("ann", "locked", "a", "denied"),
        ("bob", "locked", "a", "denied"),
        ("bob", "staff", "frozen", "denied"),
    ] {
        let reply = post(&url, &review(user, &[group], "get", namespace)).await?;
        assert_eq!(verdict(&reply), expected, "{user} {group} {namespace}");
    }
    let folder = cluster.node(1).data_dir.join("decisions");
    wait::until_true("the replay to skip all decisions", WAIT_TIMEOUT, async || {
        let replayed = run(&cluster, &format!("audit replay {}", folder.display())).await?;
        let text = replayed.stdout + &replayed.stderr;
        Ok(text.contains("and 0 differ") && text.contains("5 were not replayed"))
    })
    .await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn supplying_them_needs_a_right() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = key_of(cluster.client(1), "user:root").await?.key;
    let key = key_of(cluster.client(1), "service:kube").await?.key;
    let run = async |key: &str, line: &str| run_by(&cluster, key, &line.split(' ').collect::<Vec<_>>()).await;
    let (authorities, bearer) = (cluster.authorities(1).display().to_string(), format!("Authorization: Bearer {key}"));
    let url = format!("https://{}/kubernetes/prod/authorize", cluster.node(1).http_address);
    let (flags, body) =
        ([&JSON[..], &["--cacert", &authorities, "-H", &bearer]].concat(), review("ann", &[], "get", "a"));
    let webhook = async || send(&url, &flags, Some(body.to_string().as_bytes())).await;
    let check = format!("check user:ann view doc:a {IN_ENG}");
    for line in [
        "role create viewer --permission doc#view",
        "grant group:eng#member viewer doc:a",
        "--tenant system grant service:kube reader tenant:default",
        "--tenant system role create enforcer --permission tenant#contextualize",
    ] {
        run(&root, line).await?.done();
    }
    let others = [format!("{check} --explain"), format!("lookup permissions user:ann doc:a {IN_ENG}")];
    for line in others.iter().chain([&check]) {
        run(&key, line).await?.assert_refused(&["contextualize"]);
    }
    assert_eq!(run(&key, "lookup permissions user:ann doc:a").await?.done().trim(), "nothing");
    webhook().await?.assert_refused(403, "contextualize");
    run(&root, "--tenant system grant service:kube enforcer tenant:default").await?.done();
    assert!(run(&key, &check).await?.done().starts_with("ALLOW"));
    assert!(run(&key, &others[0]).await?.done().starts_with("ALLOW"));
    assert_eq!(run(&key, &others[1]).await?.done().trim(), "view");
    assert_eq!(verdict(&webhook().await?), "no opinion");
    cluster.finish()
}
