//! Tokens that a user has delegated to an agent.

use std::path::Path;

use anyhow::ensure;
use futures::TryStreamExt;
use portcullis_client::{Error, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::requests::{grant, question, revoke, role};
use portcullis_tests::{Cluster, wait};
use serde_json::{Value, json};

use crate::callers::{key_of, right};
use crate::credentials::{Issuer, write};
use crate::curl::post;
use crate::gateways::{ask, assert_starts, ext_authz, forwarded, rule, run};
use crate::shell::{CommandOutput, run_by};

const BY_ACTOR: &str = "agent = { claim = 'act.sub', object = 'agent:{}' }";
const BY_CLIENT: &str = "agent = { claim = 'azp', object = 'agent:{}', except = ['web'] }";

fn trusted(folder: &Path, setting: &str) -> anyhow::Result<String> {
    write(folder, "issuers.toml", &(Issuer::new(1).trusted(folder)? + setting))
}

fn token(claims: &Value) -> String {
    Issuer::new(1).token(3_600, claims)
}

fn delegated(user: &str, agent: &str) -> String {
    token(&json!({"sub": user, "groups": [format!("of-{user}")], "acr": "mfa", "act": {"sub": agent}}))
}

/// A cluster whose API accepts the tokens.
struct Api {
    cluster: Cluster,
    admin: String,
    _folder: tempfile::TempDir,
}

impl Api {
    async fn start(nodes: u64, setting: &str) -> anyhow::Result<Self> {
        Self::start_with(nodes, setting, &[]).await
    }

    async fn start_with(nodes: u64, setting: &str, flags: &[&str]) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let file = trusted(folder.path(), setting)?;
        let cluster =
            Cluster::start_authenticated(nodes, &[&["--callers-file", file.as_str()], flags].concat()).await?;
        let admin = key_of(cluster.client(1), "user:root").await?.key;
        cluster.client(1).create_role(role("viewer", ["doc#view"])).await?;
        Ok(Self { cluster, admin, _folder: folder })
    }

    /// Runs a command line, in which `~` is a space within an argument.
    async fn run(&self, credential: &str, line: &str) -> anyhow::Result<CommandOutput> {
        let words: Vec<String> = line.split(' ').map(|word| word.replace('~', " ")).collect();
        run_by(&self.cluster, credential, &words.iter().map(String::as_str).collect::<Vec<_>>()).await
    }

    async fn must(&self, credential: &str, line: &str) -> anyhow::Result<String> {
        let output = self.run(credential, line).await?;
        ensure!(output.status == Some(0), "`{line}`: {output:?}");
        Ok(output.stdout)
    }

    async fn administer(&self, line: &str) -> anyhow::Result<String> {
        self.must(&self.admin, line).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_names_its_agent_or_its_user_or_is_refused() -> anyhow::Result<()> {
    let [ann, coder, refused] = ["user:ann", "agent:coder", "UNAUTHENTICATED"];
    for (column, setting) in [BY_ACTOR, BY_CLIENT, ""].into_iter().enumerate() {
        let api = Api::start(1, setting).await?;
        for (mut claims, expected) in [
            (json!({"may_act": {"sub": "coder"}}), [ann, ann, ann]),
            (json!({"azp": "web"}), [ann, ann, ann]),
            (json!({"azp": "coder"}), [ann, coder, ann]),
            (json!({"client_id": "web"}), [ann, ann, ann]),
            (json!({"client_id": "coder"}), [ann, refused, ann]),
            (json!({"cid": "web"}), [ann, ann, ann]),
            (json!({"cid": "coder"}), [ann, refused, ann]),
            (json!({"appid": "coder"}), [ann, refused, ann]),
            (json!({"azp": ["web"]}), [ann, refused, ann]),
            (json!({"azp": "web", "act": {"sub": "coder"}}), [coder, refused, ann]),
            (json!({"act": {"sub": "coder", "act": {"sub": "earlier"}}}), [coder, refused, ann]),
            (json!({"act": {"act": {"sub": "earlier"}}}), [refused, refused, ann]),
            (json!({"act": {"sub": ""}}), [refused, refused, ann]),
            (json!({"act": {"sub": 7}}), [refused, refused, ann]),
            (json!({"act": "coder"}), [refused, refused, ann]),
            (json!({"act": null}), [refused, refused, ann]),
        ] {
            claims["sub"] = json!("ann");
            let found =
                match api.cluster.node(1).client_of(&token(&claims))?.who_am_i(v1::WhoAmIRequest::default()).await {
                    Ok(answer) => answer.actor.unwrap_or_default().caller,
                    // The reason for a refusal changes after ten of them.
                    Err(error) => error.reason().replace("TOO_MANY_FAILURES", refused),
                };
            assert_eq!(found, expected[column], "{claims} with `{setting}`");
        }
        let warns = async || {
            Ok(api.cluster.node(1).log().matches("a token with `act`").count() == usize::from(setting.is_empty()))
        };
        wait::until_true("one warning, only without the setting", WAIT_TIMEOUT, warns).await?;
        api.cluster.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_has_nothing_of_its_user() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    let root = api.cluster.client(1);
    let agent = delegated("ann", "coder");
    let ann = token(&json!({"sub": "ann", "acr": "mfa"}));
    root.create_grant(right("user:ann", "reviewer", "default")).await?;
    root.create_grant(right("group:of-ann#member", "reader", "default")).await?;
    let found = api.cluster.node(1).client_of(&agent)?.who_am_i(v1::WhoAmIRequest::default()).await?;
    assert!(found.rights.is_empty() && found.groups.is_empty(), "{found:?}");
    for owner in ["user:ann", "agent:coder"] {
        let id = key_of(root, owner).await?.api_key.unwrap_or_default().id;
        api.run(&agent, &format!("key rotate {id}")).await?.assert_refused(&["may not"]);
    }

    let terms = "--role viewer --scope doc:a --who agent:coder --who user:ann --max 10m";
    api.administer(&format!("entitlement create mfa {terms} --approve 1~of~user:root --require 'acr'~in~claims"))
        .await?;
    api.run(&agent, "request create mfa --reason test").await?.assert_refused(&["mfa"]);
    api.must(&ann, "request create mfa --reason test").await?;
    api.administer(&format!("entitlement create task {terms} --approve 1~of~user:ann")).await?;
    api.must(&agent, "request create task --id first --reason test").await?;
    root.create_grant(right("agent:coder", "reviewer", "default")).await?;
    api.run(&agent, "review approve first").await?.assert_refused(&["delegated to an agent"]);
    api.run(&agent, "--as user:ann review approve first").await?.assert_refused(&["delegated to an agent"]);
    api.must(&ann, "review approve first").await?;
    api.administer("revoke first").await?;
    api.administer("lock add user:ann --reason test").await?;
    api.run(&agent, "request create task --reason test").await?.assert_refused(&["`user:ann`", "suspended"]);
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_names_the_user_until_it_is_erased() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    let agent = delegated("ann", "coder");
    api.cluster.client(1).create_grant(right("agent:coder", "admin", "default")).await?;
    let line = "role create other --permission doc#view --metadata";
    for credential in [&agent, &api.admin] {
        let forged = format!(r#"{line} {{"portcullis_agent_user":"user:bob"}}"#);
        api.run(credential, &forged).await?.assert_refused(&["is reserved"]);
    }
    api.must(&agent, &format!(r#"{line} {{"ticket":"T-77"}}"#)).await?;
    let log = api.administer("audit tail --records -o json").await?;
    assert!(["agent:coder", "portcullis_agent_user", "T-77"].iter().all(|part| log.contains(part)), "{log}");
    assert_eq!(log.matches("user:ann").count(), 1, "{log}");
    api.administer("audit erase user:ann --reason test").await?;
    let log = api.administer("audit tail --records -o json").await?;
    assert!(log.contains("agent:coder") && !log.contains("user:ann"), "{log}");
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_on_either_party_ends_calls_and_streams_at_every_node() -> anyhow::Result<()> {
    let api = Api::start(3, BY_ACTOR).await?;
    api.cluster.client(1).create_grant(right("agent:coder", "admin", "default")).await?;
    let check = || question("user:x", "view", "doc:a");
    for (user, line, reason) in [
        ("a", "--tenant system lock add user:a --reason test", "PERMISSION_DENIED"),
        ("b", "--tenant system lock add group:of-b#member --reason test", "PERMISSION_DENIED"),
        ("c", "lock add user:c --reason test", "PERMISSION_DENIED"),
        ("d", "lock add group:of-d#member --reason test", "PERMISSION_DENIED"),
        ("e", "deactivation add user:e --reason test", "PERMISSION_DENIED"),
        ("f", "not-before set user:f", "UNAUTHENTICATED"),
        ("g", "--tenant system lock add agent:coder --reason test", "PERMISSION_DENIED"),
    ] {
        let mut clients = Vec::new();
        for node in 1..=3 {
            let client = api.cluster.node(node).client_of(&delegated(user, "coder"))?;
            // The connection caches this authorization.
            client.check(check()).await?;
            clients.push(client);
        }
        let mut events = clients[2].watch(v1::WatchRequest::default());
        events.message().await?;
        api.administer(line).await?;
        for client in &clients {
            assert_eq!(client.check(check()).await.unwrap_err().reason(), reason, "{line}");
            assert_eq!(client.create_role(role("other", ["doc#view"])).await.unwrap_err().reason(), reason, "{line}");
        }
        api.cluster.client(1).create_grant(grant(user, "user:later", "viewer", &format!("doc:{user}"))).await?;
        while let Ok(event) = tokio::time::timeout(WAIT_TIMEOUT, events.message()).await? {
            assert!(!format!("{event:?}").contains("user:later"), "{line}: {event:?}");
        }
    }
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_on_the_agent_refuses_the_same_calls_as_a_lock_on_its_user() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    api.cluster.client(1).create_grant(right("agent:coder", "reader", "default")).await?;
    api.administer("relationship create group:bots#member@agent:coder").await?;
    let agent = delegated("ann", "coder");
    let lines = ["relationship read", "grants list", "request list", "lookup permissions user:x doc:a"];
    for target in ["user:ann", "agent:coder", "group:bots#member"] {
        for line in lines {
            api.must(&agent, line).await?;
        }
        api.administer(&format!("lock add {target} --id stop --reason test")).await?;
        for line in lines {
            api.run(&agent, line).await?.assert_refused(&["suspended"]);
        }
        api.administer("lock remove stop --reason test").await?;
    }
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_is_too_large_is_refused_at_once_and_by_name() -> anyhow::Result<()> {
    let api = Api::start(1, "").await?;
    for bytes in [13_000, 30_000, 90_000] {
        let large = token(&json!({"sub": "ann", "padding": "x".repeat(bytes)}));
        let client = api.cluster.node(1).client_of(&large)?;
        let import = async { client.import_relationships(futures::stream::empty()).await?.try_next().await };
        let errors = [
            client.check(question("user:x", "view", "doc:a")).await.err(),
            client.revoke_grants(revoke("g")).await.err(),
            client.create_api_key(<_>::default()).await.err(),
            client.watch(<_>::default()).message().await.err(),
            async { client.export_relationships(<_>::default()).await?.try_next().await }.await.err(),
            import.await.err(),
        ];
        for (nth, error) in errors.iter().enumerate() {
            let is_named =
                |error: &Error| error.reason() == "HEADERS_TOO_LARGE" && error.to_string().contains("16 KiB");
            assert!(error.as_ref().is_some_and(is_named), "call {nth} with {bytes} bytes: {error:?}");
        }
    }
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_restricts_the_user_of_a_forwarded_call() -> anyhow::Result<()> {
    let mut api = Api::start(1, BY_ACTOR).await?;
    api.cluster.add_node_without_root(2, "eu-west").await?;
    api.administer("shard create eu --regions eu-west --voters 1 --timeout 25s").await?;
    api.administer("tenant create acme --shard eu").await?;
    api.cluster.client(1).create_grant(right("agent:coder", "admin", "acme")).await?;
    for (user, restriction) in
        [("ann", "shard block eu"), ("bob", "--tenant acme lock add"), ("eve", "--tenant system lock add")]
    {
        let agent = delegated(user, "coder");
        let name = format!("user:{user}");
        let lines = ["--tenant acme role list", &format!("--tenant system grant service:{user} reader tenant:acme")];
        for line in lines {
            api.must(&agent, line).await?;
        }
        api.administer(&format!("{restriction} {name} --reason test")).await?;
        for line in lines {
            api.run(&agent, line).await?.assert_refused(&[&name]);
        }
    }
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_requests_and_extends_no_right_in_system() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    let agent = delegated("ann", "coder");
    let terms = "--role admin --scope tenant:default --who agent:coder --who user:root --max 1h --max-total 4h --keep-alive 10m";
    api.administer(&format!("--tenant system entitlement create task {terms} --auto-approve-if true")).await?;
    api.administer("--tenant system request create task --id first --beneficiary agent:coder --reason test").await?;
    for line in [
        "request create task --reason test",
        "request create task --reason test --dry-run",
        "renew first --reason test",
        "keepalive first",
    ] {
        api.run(&agent, &format!("--tenant system {line}")).await?.assert_refused(&["rights in `system`"]);
    }
    api.must(&agent, "--tenant system relinquish first").await?;
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_requires_the_use_of_an_unrestricted_agent() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = Cluster::start_with(3, &["--gateway-users-file", &trusted(folder.path(), BY_ACTOR)?]).await?;
    let client = cluster.client(1);
    client.write_routes(rule("view", "doc:{id}")).await?;
    client.create_role(role("member", ["doc#view", "agent#use"])).await?;
    client.create_grant(grant("doc", "group:of-ann#member", "member", "doc:a")).await?;
    let expect = async |agent: &str, path: &str, expected: &str| {
        let bearer = format!("Bearer {}", delegated("ann", agent));
        let headers = [("authorization", bearer.as_str())];
        for node in [3, 2] {
            assert_starts(&ext_authz(&cluster, node, forwarded(path, &headers, &[])).await?, expected);
        }
        assert_starts(&ask(&cluster, "GET", path, &headers).await?, expected);
        anyhow::Ok(())
    };
    for (agent, line, expected) in [
        ("a", "revoke a", "403"),
        ("b", "lock add agent:b --reason test", "403"),
        ("c", "--tenant system lock add agent:c --reason test", "403"),
        ("d", "deactivation add agent:d --reason test", "403"),
        ("e", "not-before set agent:e", "401"),
        ("f", "lock add user:ann --reason test", "403"),
    ] {
        expect(agent, "/docs/a", "403 ACCESS_DENIED").await?;
        client.create_grant(grant(agent, "user:ann", "member", &format!("agent:{agent}"))).await?;
        expect(agent, "/docs/a", "200 user:ann").await?;
        expect(agent, "/docs/b", "403 ACCESS_DENIED").await?;
        assert_eq!(run(&cluster, line).await?.status, Some(0), "{line}");
        expect(agent, "/docs/a", expected).await?;
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_exempts_no_agent_that_is_an_administrator() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let cluster = Cluster::start_with(1, &["--gateway-users-file", &trusted(folder.path(), BY_ACTOR)?]).await?;
    let client = cluster.client(1);
    client.write_routes(rule("view", "doc:{id}")).await?;
    client.create_role(role("member", ["doc#view", "agent#use"])).await?;
    client.create_grant(grant("doc", "user:ann", "member", "doc:a")).await?;
    assert_eq!(run(&cluster, "relationship create group:bots#member@agent:b").await?.status, Some(0));
    for (agent, tenant, line) in [
        ("a", "system", "deactivation add agent:a --reason test"),
        ("b", "default", "lock add group:bots#member --reason test"),
    ] {
        let name = format!("agent:{agent}");
        client.create_grant(grant(agent, "user:ann", "member", &name)).await?;
        client.create_grant(right(&name, "admin", tenant)).await?;
        let bearer = format!("Bearer {}", delegated("ann", agent));
        let headers = [("authorization", bearer.as_str())];
        assert_starts(&ask(&cluster, "GET", "/docs/a", &headers).await?, "200 user:ann");
        assert_eq!(run(&cluster, line).await?.status, Some(0), "{line}");
        assert_starts(&ask(&cluster, "GET", "/docs/a", &headers).await?, "403");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_requests_access_only_for_itself() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    let agent = delegated("ann", "coder");
    let terms = "--role viewer --scope doc:a --who agent:coder --who user:* --max 10m --approve 1~of~user:root";
    api.administer(&format!("entitlement create task {terms}")).await?;
    let line = |beneficiary: &str| format!("request create task --reason test --beneficiary {beneficiary}");
    api.must(&agent, &line("agent:coder")).await?;
    api.run(&agent, &line("user:ann")).await?.assert_refused(&["delegated to an agent", "`user:ann`"]);
    api.run(&agent, &line("user:bob")).await?.assert_refused(&["delegated to an agent", "`user:bob`"]);
    api.must(&token(&json!({"sub": "ann"})), &line("user:bob")).await?;
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_renews_access_for_no_user() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    api.cluster.client(1).create_grant(right("agent:coder", "admin", "default")).await?;
    let terms = "--role viewer --scope doc:a --who user:bob --max 1h --max-total 4h --approve 1~of~user:root --strict";
    api.administer(&format!("entitlement create task {terms}")).await?;
    api.must(&token(&json!({"sub": "bob"})), "request create task --id first --for 5m --reason test").await?;
    api.administer("review approve first").await?;
    let line = "renew first --for 50m --reason test";
    api.run(&delegated("root", "coder"), line).await?.assert_refused(&["delegated to an agent"]);
    api.run(&delegated("bob", "coder"), line).await?.assert_refused(&["delegated to an agent"]);
    let output = api.run(&token(&json!({"sub": "bob"})), line).await?;
    assert!(format!("{output:?}").contains("renewal-"), "{output:?}");
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_extends_nothing_once_its_user_s_contract_has_ended() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    let terms = "--role viewer --scope doc:a --who agent:coder --max 1h --keep-alive 10m --auto-approve-if true";
    api.administer(&format!("entitlement create task {terms}")).await?;
    let [for_ann, for_bob] = ["ann", "bob"].map(|user| delegated(user, "coder"));
    api.must(&for_ann, "request create task --id first --reason test").await?;
    let now = portcullis_model::Timestamp(std::time::UNIX_EPOCH.elapsed()?.as_millis().try_into()?);
    api.administer(&format!("external add user:ann --sponsor user:bob --until {}", now.plus_ms(10_000))).await?;
    let is_refused = async || Ok(api.run(&for_ann, "keepalive first").await?.stderr.contains("contract"));
    wait::until_true("the end of the contract", WAIT_TIMEOUT, is_refused).await?;
    api.must(&for_bob, "keepalive first").await?;
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_lifts_no_restriction_on_its_user() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    api.cluster.client(1).create_grant(right("agent:coder", "admin", "default")).await?;
    // No restriction in the tenant refuses the token of a cluster administrator.
    api.cluster.client(1).create_grant(right("user:ann", "admin", "system")).await?;
    api.administer("relationship create group:g#member@user:ann").await?;
    let [for_ann, for_bob] = ["ann", "bob"].map(|user| delegated(user, "coder"));
    for (impose, lift) in [
        ("risk set user:ann 90", "risk set user:ann 0"),
        ("external add user:ann --sponsor user:bob --until 2099-01-01T00:00:00Z", "external remove user:ann"),
        ("lock add user:ann --id a --reason test", "lock remove a --reason test"),
        ("lock add group:of-ann#member --id b --reason test", "lock remove b --reason test"),
        ("lock add group:g#member --id c --reason test", "relationship delete group:g#member@user:ann"),
        ("deactivation add user:ann --reason test", "deactivation remove user:ann --reason test"),
    ] {
        api.must(&for_bob, impose).await?;
        api.run(&for_ann, lift).await?.assert_refused(&["`user:ann`"]);
        api.must(&for_bob, lift).await?;
    }
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn access_that_an_agent_gives_its_user_raises_an_alert() -> anyhow::Result<()> {
    let api = Api::start(1, BY_ACTOR).await?;
    api.cluster.client(1).create_grant(right("agent:coder", "admin", "default")).await?;
    api.administer("grant group:g#member viewer doc:b").await?;
    for (count, line) in [(1, "grant user:ann viewer doc:a"), (2, "relationship create group:g#member@user:ann")] {
        api.must(&delegated("ann", "coder"), line).await?;
        let is_raised = async || {
            let log = api.administer("audit tail").await?;
            Ok(log.lines().filter(|line| line.contains("self-expansion")).count() == count)
        };
        wait::until_true(line, WAIT_TIMEOUT, is_raised).await?;
    }
    api.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn authzen_reads_a_slash_in_an_action_as_an_underscore() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.client(1).create_role(role("caller", ["tool#tools_call"])).await?;
    cluster.client(1).create_grant(grant("g", "user:ann", "caller", "tool:a")).await?;
    let url = format!("http://{}/access/v1/evaluation", cluster.node(1).http_address);
    for (action, expected) in [("tools/call", true), ("tools/list", false), ("/", false)] {
        let mut query = json!({"subject": {"type": "user", "id": "ann"}, "resource": {"type": "tool", "id": "a"}});
        query["action"] = json!({"name": action});
        let answer: Value = serde_json::from_str(&post(&url, &query).await?.body)?;
        assert_eq!(answer["decision"], expected, "{action}");
    }
    cluster.finish()
}
