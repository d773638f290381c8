//! Route rules, `ext_authz` and forward-auth. `cargo xtask interop proxies` tests them with real proxies.

use anyhow::Context;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::requests::{grant, lock, revoke, role};
use portcullis_tests::{Cluster, wait};
use portcullis_wire::envoy::authorization_client::AuthorizationClient;
use portcullis_wire::envoy::{self, Entry};
use serde_json::json;

use crate::callers::{key_of, right};
use crate::credentials::{Issuer, authority, certificate, write};
use crate::curl::send;
use crate::shell::{run_by, run_in};

const SCHEMA: &str = "caveat open(n int) { n > 0 }\ndefinition user {}\ndefinition group { relation member: user }\n\
    definition doc { relation reader: user | user with open | group#member\n permission view = reader\n permission edit = nil }";

/// Returns a request that writes the rule `read`, for `GET /docs/{id}`.
pub(crate) fn rule(permission: &str, resource: &str) -> v1::WriteRoutesRequest {
    let [id, method, path, permission, resource] =
        ["read", "GET", "/docs/{id}", permission, resource].map(str::to_owned);
    let route = v1::Route { id, host: String::new(), methods: vec![method], path, permission, resource };
    v1::WriteRoutesRequest { routes: vec![route], ..<_>::default() }
}

fn entries(pairs: &[(&str, &str)]) -> Vec<Entry> {
    let entry = |(key, value): &(&str, &str)| Entry { key: key.to_string().into(), value: value.to_string().into() };
    pairs.iter().map(entry).collect()
}

/// Returns Envoy's message for a GET request.
pub(crate) fn forwarded(path: &str, headers: &[(&str, &str)], extensions: &[(&str, &str)]) -> envoy::CheckRequest {
    let (method, host, path) = ("GET".into(), "app".into(), path.to_owned().into());
    let http = Some(envoy::HttpRequest { method, host, path, headers: entries(headers), header_map: None });
    let (request, context_extensions) = (Some(envoy::Request { http }), entries(extensions));
    envoy::CheckRequest { attributes: Some(envoy::AttributeContext { source: None, request, context_extensions }) }
}

/// Returns the status and the body that Envoy's client gets, or the subject that the application gets.
pub(crate) async fn ext_authz(cluster: &Cluster, node: u64, request: envoy::CheckRequest) -> anyhow::Result<String> {
    let mut envoy = AuthorizationClient::connect(format!("http://{}", cluster.node(node).client_address)).await?;
    let response = envoy.check(request).await?.into_inner();
    // Envoy reads nothing but this code.
    if response.status.unwrap_or_default().code == 0 {
        let header = response.ok_response.context("an allow has no `ok_response`")?.headers.remove(0);
        return Ok(format!("200 {}", str::from_utf8(&header.header.unwrap_or_default().value)?));
    }
    let denied = response.denied_response.context("a denial has no `denied_response`")?;
    Ok(format!("{} {}", denied.status.unwrap_or_default().code, denied.body))
}

/// Like [`ext_authz`], for forward-auth. Each line of `headers` is a header.
async fn forward_auth(url: &str, options: &[&str], headers: &str) -> anyhow::Result<String> {
    let args: Vec<&str> = headers.lines().flat_map(|header| ["-H", header]).chain(options.iter().copied()).collect();
    let reply = send(url, &args, None).await?;
    assert!(reply.head.contains("cache-control: no-store"), "{reply:?}");
    let subject = reply.head.lines().find_map(|line| line.strip_prefix("portcullis-subject: "));
    Ok(format!("{} {}", reply.status, subject.unwrap_or(&reply.body)))
}

fn described(family: &str, path: &str) -> String {
    format!("X-{family}-Host: app\nX-{family}-Method: GET\nX-{family}-Uri: {path}")
}

#[track_caller]
pub(crate) fn assert_starts(outcome: &str, expected: &str) {
    assert!(outcome.starts_with(expected), "expected `{expected}`: {outcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_protocols_decide_alike_and_follow_changes_at_every_node() -> anyhow::Result<()> {
    let (folder, issuer) = (tempfile::tempdir()?, Issuer::new(1));
    let users = write(folder.path(), "users.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_with(3, &["--gateway-users-file", &users]).await?;
    let (client, endpoint) = (cluster.client(1), [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())]);
    let run = async |line: &str| run_in(&endpoint, &line.split(' ').collect::<Vec<_>>()).await;
    run(&format!("schema write {}", write(folder.path(), "schema", SCHEMA)?)).await?.done();
    run("relationship create doc:a#reader@user:ann doc:b#reader@user:ann[open] doc:a#reader@group:g#member")
        .await?
        .done();
    client.write_routes(rule("view", "doc:{id}")).await?;
    let bearer = |issuer: &Issuer, lasting_s, claims| format!("Bearer {}", issuer.token(lasting_s, &claims));
    let (ann, eve) = (bearer(&issuer, 600, json!({"sub": "ann"})), bearer(&issuer, 600, json!({"sub": "eve"})));
    let member = bearer(&issuer, 600, json!({"sub": "o'b\r\nx: y", "groups": ["g"]}));
    let expect = async |node: u64, path: &str, header: (&str, &str), token: &str, expected: &str| {
        let headers = [("authorization", token), header];
        assert_starts(&ext_authz(&cluster, node, forwarded(path, &headers, &[])).await?, expected);
        for (proxy, family) in [("nginx", "Original"), ("traefik", "Forwarded")] {
            let url = format!("http://{}/forward-auth/{proxy}?tenant=system", cluster.node(node).http_address);
            let headers = format!("{}\nAuthorization: {token}\n{}: {}", described(family, path), header.0, header.1);
            assert_starts(&forward_auth(&url, &[], &headers).await?, expected);
        }
        anyhow::Ok(())
    };
    let origin = ("origin", "https://app.test");
    for (path, header, token, expected) in [
        ("/docs/a?q", ("portcullis-tenant", "system"), ann.as_str(), "200 user:ann"),
        ("/docs/a", origin, &member, "200 user:o%27b%0"),
        ("/docs/a", ("portcullis-as", "user:ann"), &eve, "403 ACCESS_DENIED"),
        ("/docs/b", origin, &ann, "403 ACCESS_DENIED"),
        ("/other", origin, &ann, "403 ROUTE_NOT_FOUND"),
        ("/docs/b/../a", origin, &ann, "403 REQUEST_AMBIGUOUS"),
        ("/docs/a", ("x-http-method-override", "PUT"), &ann, "403 REQUEST_AMBIGUOUS"),
        ("/docs/a", ("x_original_url", "/docs/b"), &ann, "403 REQUEST_AMBIGUOUS"),
        ("/docs/a", ("portcullis_subject", "user:eve"), &ann, "403 REQUEST_AMBIGUOUS"),
        ("/docs/a", origin, "", "401 UNAUTHENTICATED"),
        ("/docs/a", ("authorization", eve.as_str()), &ann, "401 UNAUTHENTICATED"),
        ("/docs/a", origin, &bearer(&issuer, -60, json!({"sub": "ann"})), "401 UNAUTHENTICATED"),
        ("/docs/a", origin, &bearer(&Issuer::new(2), 600, json!({"sub": "ann"})), "401 UNAUTHENTICATED"),
    ] {
        expect(2, path, header, token, expected).await?;
    }
    for request in [envoy::CheckRequest::default(), forwarded("/docs/a", &[], &[("portcullis-tennant", "a")])] {
        assert_starts(&ext_authz(&cluster, 2, request).await?, "500 INVALID_FIELD");
    }
    let elsewhere = forwarded("/docs/a", &[("authorization", &ann)], &[("portcullis-tenant", "nope")]);
    assert_starts(&ext_authz(&cluster, 2, elsewhere).await?, "500 TENANT_NOT_FOUND");
    let nginx = format!("http://{}/forward-auth/nginx", cluster.node(2).http_address);
    let of_traefik = format!("{}\nAuthorization: {ann}", described("Forwarded", "/docs/a"));
    assert_starts(&forward_auth(&nginx, &[], &of_traefik).await?, "500 INVALID_FIELD: x-original-host");
    assert_starts(&forward_auth(&nginx, &[], "Host: other.test").await?, "500 HOST_NOT_ALLOWED");

    let file = "\u{feff}[[routes]]\r\nid = 'b'\r\npath = '/{*all}'\r\npermission = 'view'\r\nresource = 'doc:a'\r\n";
    for (line, token, expected) in [
        ("route set own --path /docs/a --permission edit --resource doc:a", &ann, "403 ACCESS_DENIED"),
        ("route delete own read", &ann, "403 ROUTE_NOT_FOUND"),
        (&format!("route apply {}", write(folder.path(), "routes.toml", file)?), &ann, "200 user:ann"),
        ("not-before set user:ann", &ann, "401 UNAUTHENTICATED"),
        ("lock add group:g#member --reason test", &member, "403 ACCESS_DENIED"),
    ] {
        run(line).await?.done();
        for node in [3, 2] {
            expect(node, "/docs/a", origin, token, expected).await?;
        }
    }
    use_the_commands(&cluster, folder.path()).await?;
    cluster.finish()
}

/// Expects the single rule `b`.
async fn use_the_commands(cluster: &Cluster, folder: &std::path::Path) -> anyhow::Result<()> {
    let endpoint = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |line: &str| run_in(&endpoint, &line.split(' ').collect::<Vec<_>>()).await;
    run("relationship create doc:a#reader@user:bob").await?.done();
    let tested = run("route test GET https://app/docs/a --subject user:bob").await?.done();
    assert!(tested.starts_with("ALLOW") && tested.contains("b: * /{*all} needs view on doc:a"), "{tested}");
    let tested = run("route test GET /docs/a%2Fb").await?;
    assert!(tested.status == Some(1) && tested.stdout.contains("ambiguous"), "{tested:?}");
    let twin = "route set twin --path /{*rest} --permission view --resource doc:a";
    run(twin).await?.assert_refused(&["`twin` and `b`"]);
    run(&format!("route apply {}", write(folder, "empty.toml", "")?)).await?.assert_refused(&["no `[[routes]]`"]);
    let export = folder.join("export").display().to_string();
    assert_eq!(run(&format!("tenant export default {export}")).await?.status, Some(0));
    assert_eq!(run(&format!("tenant import {export} --name copy")).await?.status, Some(0));
    let listed = run("route list --tenant copy").await?.done();
    assert!(listed.contains("/{*all}") && listed == run("route list").await?.done(), "{listed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_and_its_user_have_separate_credentials() -> anyhow::Result<()> {
    let (folder, issuer, signer) = (tempfile::tempdir()?, Issuer::new(1), authority()?);
    let rule_of = |kind| format!("[[certificates]]\nspiffe = 'spiffe://example.org/*'\nsubject = '{kind}:{{1}}'\n");
    let authorities = format!("client-ca-file = '{}'\n", write(folder.path(), "ca.pem", &signer.pem())?);
    let callers = write(folder.path(), "callers.toml", &(authorities.clone() + &rule_of("service")))?;
    let users =
        write(folder.path(), "users.toml", &(authorities + &rule_of("user") + &issuer.trusted(folder.path())?))?;
    let cluster =
        Cluster::start_authenticated(1, &["--callers-file", &callers, "--gateway-users-file", &users]).await?;
    let (root, token) = (cluster.client(1), issuer.token(600, &json!({"sub": "ann"})));
    root.write_routes(rule("view", "doc:{id}")).await?;
    root.create_role(role("viewer", ["doc#view"])).await?;
    root.create_grant(grant("g", "user:ann", "viewer", "doc:a")).await?;
    root.create_grant(v1::CreateGrantRequest { id: "right".to_owned(), ..right("service:gate", "reader", "default") })
        .await?;
    run_by(&cluster, &token, &["whoami"]).await?.assert_refused(&["issuer"]);

    let own = certificate(&signer, "spiffe://example.org/gate")?;
    let (pem, ca) = (write(folder.path(), "gate.pem", &(own.chain + &own.private_key))?, cluster.authorities(1));
    let ca = ca.display().to_string();
    let (plain, certified) = (&["--cacert", &ca][..], &["--cacert", &ca, "--cert", &pem][..]);
    let ask = async |path: &str, options: &[&str], headers: &[&str]| {
        let url = format!("https://{}/{path}", cluster.node(1).http_address);
        forward_auth(&url, options, &format!("{}\n{}", described("Original", "/docs/a"), headers.join("\n"))).await
    };
    let (key, other) = (key_of(root, "service:gate").await?.key, key_of(root, "user:eve").await?.key);
    let [gate, eve] = [&key, &other].map(|key| format!("Portcullis-Gateway-Authorization: Bearer {key}"));
    let [ann, with_key] = [&token, &key].map(|credential| format!("Authorization: Bearer {credential}"));
    let presented = |signer| {
        let pem = certificate(signer, "spiffe://example.org/ann")?.chain;
        anyhow::Ok(format!("X-Original-Client-Cert: {}", pem.replace(' ', "%20").replace('\n', "%0A")))
    };
    let stranger = authority()?;
    let (trusted, untrusted) = (presented(&signer)?, presented(&stranger)?);
    let (by_token, by_certificate) = ("forward-auth/nginx", "forward-auth/nginx/certificate");
    for (path, options, headers, expected) in [
        (by_token, plain, [&gate, &ann], "200 user:ann"),
        (by_token, certified, [&eve, &ann], "200 user:ann"),
        (by_token, plain, [&eve, &ann], "500 GATEWAY_NOT_AUTHORIZED\n"),
        (by_token, plain, [&trusted, &with_key], "500 GATEWAY_NOT_AUTHORIZED\n"),
        ("t/system/forward-auth/nginx", plain, [&gate, &ann], "500 GATEWAY_NOT_AUTHORIZED\n"),
        (by_token, plain, [&gate, &with_key], "401 UNAUTHENTICATED: an API key"),
        (by_token, plain, [&gate, &trusted], "401"),
        (by_certificate, plain, [&gate, &trusted], "200 user:ann"),
        (by_certificate, plain, [&gate, &untrusted], "401"),
        (by_certificate, plain, [&gate, &ann], "401"),
    ] {
        assert_starts(&ask(path, options, &headers.map(String::as_str)).await?, expected);
    }
    root.create_lock(v1::CreateLockRequest { tenant: "system".to_owned(), ..lock("l", "user:ann") }).await?;
    assert_starts(&ask(by_token, plain, &[&gate, &ann]).await?, "403 ACCESS_DENIED");
    root.revoke_grants(v1::RevokeGrantsRequest { tenant: "system".to_owned(), ..revoke("right") }).await?;
    assert_starts(&ask(by_token, plain, &[&gate, &ann]).await?, "500 GATEWAY_NOT_AUTHORIZED");
    cluster.finish()
}

/// Runs a command at the first node.
pub(crate) async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<crate::shell::CommandOutput> {
    let endpoint = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    run_in(&endpoint, &line.split(' ').collect::<Vec<_>>()).await
}

/// Asks the first node about a request in both protocols, and returns the outcome on which they agree.
pub(crate) async fn ask(
    cluster: &Cluster,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> anyhow::Result<String> {
    let url = format!("http://{}/forward-auth/nginx", cluster.node(1).http_address);
    let lines: Vec<_> = headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    let lines = format!("{}\n{}", described("Original", path).replace("GET", method), lines.join("\n"));
    let outcome = forward_auth(&url, &[], &lines).await?;
    let mut request = forwarded(path, headers, &[]);
    let http = request.attributes.as_mut().and_then(|all| all.request.as_mut()?.http.as_mut());
    http.context("there is no request")?.method = method.to_owned().into();
    match ext_authz(cluster, 1, request).await {
        Ok(of_envoy) => assert_eq!(of_envoy, outcome),
        // Only a failed call makes Envoy ask another node.
        Err(failed) => {
            let code = failed.downcast::<tonic::Status>()?.code();
            assert!(code == tonic::Code::Unavailable && outcome.starts_with('5'), "{code}: {outcome}");
            return Ok(format!("{}, and retried", outcome.split([':', '\n']).next().unwrap_or_default()));
        }
    }
    Ok(outcome)
}

#[tokio::test(flavor = "multi_thread")]
async fn public_rules_and_preflights_need_no_user() -> anyhow::Result<()> {
    let (folder, issuer) = (tempfile::tempdir()?, Issuer::new(1));
    let users = write(folder.path(), "users.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_with(1, &["--gateway-users-file", &users]).await?;
    for line in [
        "role create viewer --permission doc#view",
        "grant user:ann viewer doc:a",
        "route set read --path /docs/{id}.pdf --permission view --resource doc:{id}",
        "route set open --method GET --path /public/{*rest} --permission @public",
        "route set cors --path /docs/{*rest} --permission @preflight",
    ] {
        run(&cluster, line).await?.done();
    }
    let token = format!("Bearer {}", issuer.token(600, &json!({"sub": "ann"})));
    let ann = ("authorization", token.as_str());
    let cors = [("origin", "https://app.test"), ("access-control-request-method", "PUT")];
    for (method, path, headers, expected) in [
        ("GET", "/docs/a.pdf", &[ann][..], "200 user:ann"),
        ("GET", "/docs/a.PDF", &[ann], "403 REQUEST_AMBIGUOUS"),
        ("GET", "/public/logo.png", &[("portcullis-subject", "user:ann")], "200 anonymous"),
        ("GET", "/public/logo.png", &[("authorization", "Bearer invalid")], "200 anonymous"),
        ("GET", "/public/logo.png", &[("portcullis_subject", "user:ann")], "401"),
        ("GET", "/public/logo.png", &[("x-original-url", "/docs/a.pdf")], "401"),
        ("GET", "/public/../docs/a.pdf", &[], "401"),
        ("GET", "//public/logo.png", &[ann], "403 REQUEST_AMBIGUOUS"),
        ("PUT", "/public/logo.png", &[], "401"),
        ("OPTIONS", "/docs/a.pdf", &cors, "200 anonymous"),
        ("OPTIONS", "/docs/a.pdf", &cors[..1], "401"),
        ("GET", "/docs/a.pdf", &cors, "401"),
    ] {
        assert_starts(&ask(&cluster, method, path, headers).await?, expected);
    }
    let ingress = format!("http://{}/forward-auth/ingress-nginx", cluster.node(1).http_address);
    for (url, more, expected) in [
        ("https://App:8443/docs/a.pdf?q", "X-Original-Host: app", "200 user:ann"),
        ("https://app/docs/b.pdf", "X-Original-URI: /docs/a.pdf", "403 ACCESS_DENIED"),
        ("https://app/docs/a.pdf", "X-Original-Host: admin", "403 REQUEST_AMBIGUOUS"),
        ("https://app/public/../docs/a.pdf", "", "403 REQUEST_AMBIGUOUS"),
        ("/docs/a.pdf", "", "403 REQUEST_AMBIGUOUS"),
    ] {
        let headers = format!("X-Original-URL: {url}\nX-Original-Method: GET\nAuthorization: {token}\n{more}");
        assert_starts(&forward_auth(&ingress, &[], &headers).await?, expected);
    }
    let narrow = "route set upload --method POST --path /public/upload --permission view --resource doc:a";
    let warned = run(&cluster, narrow).await?;
    assert!(warned.stderr.contains("the public rule `open` passes `GET /public/upload`"), "{warned:?}");
    assert_starts(&run(&cluster, "route test OPTIONS /docs/a.pdf --preflight").await?.done(), "ALLOW");
    run(&cluster, "route delete open").await?.done();
    assert_starts(&ask(&cluster, "GET", "/public/logo.png", &[]).await?, "401");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_trusts_no_issuer_does_not_blame_the_user() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let (key, ca) = (key_of(cluster.client(1), "user:root").await?.key, cluster.authorities(1).display().to_string());
    let headers = format!("{}\nPortcullis-Gateway-Authorization: Bearer {key}", described("Original", "/docs/a"));
    for route in ["nginx", "nginx/certificate"] {
        let url = format!("https://{}/forward-auth/{route}", cluster.node(1).http_address);
        assert_starts(&forward_auth(&url, &["--cacert", &ca], &headers).await?, "500 GATEWAY_NOT_CONFIGURED");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_issuers_keys_sends_the_gateway_to_another() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let [first, second, third] = [(1, "a"), (2, "b"), (3, "c")].map(|(seed, id)| Issuer::new(seed).with_key_id(id));
    let users = write(folder.path(), "users.toml", &first.trusted(folder.path())?)?;
    write(folder.path(), "keys.json", "broken")?;
    let cluster = Cluster::start_with(1, &["--gateway-users-file", &users]).await?;
    cluster.client(1).write_routes(rule("view", "doc:{id}")).await?;
    cluster.client(1).create_role(role("viewer", ["doc#view"])).await?;
    cluster.client(1).create_grant(grant("g", "user:ann", "viewer", "doc:a")).await?;
    let signed_by = async |issuer: &Issuer| {
        let token = format!("Bearer {}", issuer.token(600, &json!({"sub": "ann"})));
        ask(&cluster, "GET", "/docs/a", &[("authorization", &token)]).await
    };
    let unavailable = "503 ISSUER_KEYS_UNAVAILABLE, and retried";
    assert_eq!(signed_by(&first).await?, unavailable);
    write(folder.path(), "keys.json", &first.keys())?;
    let keys = format!("http://{}/forward-auth/nginx", cluster.node(1).http_address);
    let token = first.token(600, &json!({"sub": "ann"}));
    let headers = format!("{}\nAuthorization: Bearer {token}", described("Original", "/docs/a"));
    let is_allowed = async || Ok(forward_auth(&keys, &[], &headers).await? == "200 user:ann");
    wait::until_true("the keys to be read", WAIT_TIMEOUT, is_allowed).await?;
    // An invented key neither takes the node out of service nor delays a real one.
    assert_starts(&signed_by(&third).await?, "401 UNAUTHENTICATED");
    write(folder.path(), "keys.json", &second.keys())?;
    assert_eq!(signed_by(&second).await?, "200 user:ann");
    write(folder.path(), "keys.json", "broken")?;
    assert_eq!(signed_by(&third).await?, unavailable);
    assert_eq!(signed_by(&second).await?, "200 user:ann");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_schema_makes_the_groups_of_a_token_fail() -> anyhow::Result<()> {
    let (folder, issuer) = (tempfile::tempdir()?, Issuer::new(1));
    let users = write(folder.path(), "users.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_with(1, &["--gateway-users-file", &users]).await?;
    let schema = "definition user {} definition group { relation own: user permission member = own }
        definition doc { relation reader: user | group#member relation banned: group#member
        permission view = reader - banned }";
    run(&cluster, &format!("schema write {}", write(folder.path(), "schema", schema)?)).await?.done();
    let stored = "doc:a#reader@user:ann doc:a#banned@group:bad#member doc:b#reader@group:g#member \
        doc:c#reader@group:h#member group:h#own@user:ann";
    run(&cluster, &format!("relationship create {stored}")).await?.done();
    run(&cluster, "lock add group:locked#member --reason test").await?.done();
    cluster.client(1).write_routes(rule("view", "doc:{id}")).await?;
    for (path, group, expected) in [
        ("/docs/a", "g", "200"),
        ("/docs/c", "h", "200"),
        ("/docs/b", "g", "403"),
        ("/docs/a", "bad", "403"),
        ("/docs/a", "locked", "403"),
    ] {
        let token = format!("Bearer {}", issuer.token(600, &json!({"sub": "ann", "groups": [group]})));
        assert_starts(&ask(&cluster, "GET", path, &[("authorization", &token)]).await?, expected);
    }
    cluster.finish()
}
