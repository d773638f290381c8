//! Pushed security events on a secured cluster.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use portcullis_client::v1;
use portcullis_tests::{Cluster, requests};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use crate::callers::{key_of, right};
use crate::checks::{assert_allowed, assert_denied, make_viewer, may_view, views};
use crate::credentials::Issuer;
use crate::curl::{Reply, send};
use crate::scim::{Provider, assert_viewers, key_with};
use crate::shell::{CommandOutput, run_by};

pub(crate) const ISSUER: &str = "https://idp.example.org";
const SESSION_REVOKED: &str = "https://schemas.openid.net/secevent/caep/event-type/session-revoked";
const CREDENTIAL_CHANGE: &str = "https://schemas.openid.net/secevent/caep/event-type/credential-change";
const RISK_CHANGE: &str = "https://schemas.openid.net/secevent/caep/event-type/risk-level-change";
pub(crate) const ACCOUNT_DISABLED: &str = "https://schemas.openid.net/secevent/risc/event-type/account-disabled";
const VERIFICATION: &str = "https://schemas.openid.net/secevent/ssf/event-type/verification";

struct Fixture {
    cluster: Cluster,
    root: String,
    /// The key of a caller with `signal` over `default`.
    key: String,
    folder: tempfile::TempDir,
    /// The node that receives the events.
    node: u64,
}

fn signer(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a seed has 32 bytes")
}

/// Returns the key set that verifies the tokens of `signer(1)`.
pub(crate) fn key_set() -> String {
    let public = URL_SAFE_NO_PAD.encode(signer(1).public_key());
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": public}]}).to_string()
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Returns a token in which an administrator signs `ann` out, as Keycloak sends it, with some claims changed.
pub(crate) fn signed(seed: u8, id: &str, changed: &Value) -> String {
    let user = json!({"format": "iss_sub", "iss": ISSUER, "sub": "ann"});
    let subject = json!({"format": "complex", "user": user, "session": {"format": "opaque", "id": "ALL"}});
    let mut claims = json!({"iss": ISSUER, "aud": ["client/stream"], "jti": id, "iat": now(), "sub_id": subject, "events": {SESSION_REVOKED: {}}});
    for (name, value) in changed.as_object().into_iter().flatten() {
        claims[name] = value.clone();
    }
    let header = json!({"alg": "EdDSA", "kid": "one", "typ": "secevent+jwt"});
    let signed = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signer(seed).sign(signed.as_bytes())))
}

impl Fixture {
    /// Starts one node with a transmitter, at which `ann` may view the plan.
    async fn start(flags: &[&str]) -> anyhow::Result<Self> {
        let (cluster, folder) = (Cluster::start_authenticated(1, flags).await?, tempfile::tempdir()?);
        std::fs::write(folder.path().join("set.json"), key_set())?;
        make_viewer(cluster.client(1)).await?;
        cluster.client(1).create_grant(may_view("ann", "plan")).await?;
        let root = key_of(cluster.client(1), "user:root").await?.key;
        let fixture = Self { cluster, key: root.clone(), root, folder, node: 1 };
        fixture.set(&fixture.root, "--jwks-file KEYS").await?.done();
        Ok(fixture)
    }

    async fn set_subject(&self, subject: &str) -> anyhow::Result<CommandOutput> {
        let keys = self.folder.path().join("set.json").display().to_string();
        let flags = ["--issuer", ISSUER, "--audience", "client/*", "--jwks-file", &keys, "--subject", subject];
        run_by(&self.cluster, &self.root, &[&["transmitter", "set", "idp"][..], &flags].concat()).await
    }

    async fn run(&self, key: &str, line: &str) -> anyhow::Result<CommandOutput> {
        let line = line.replace("KEYS", &self.folder.path().join("set.json").display().to_string());
        run_by(&self.cluster, key, &line.split(' ').collect::<Vec<_>>()).await
    }

    async fn set(&self, key: &str, flags: &str) -> anyhow::Result<CommandOutput> {
        self.run(key, &format!("transmitter set idp --issuer {ISSUER} --audience client/* {flags}")).await
    }

    async fn push_as(&self, key: &str, tenant: &str, token: &str) -> anyhow::Result<Reply> {
        let url = format!("https://{}/t/{tenant}/ssf/idp", self.cluster.node(self.node).http_address);
        let ca = self.cluster.authorities(1).display().to_string();
        // `curl` omits a header without a value.
        let bearer = if key.is_empty() { "Authorization:".to_owned() } else { format!("Authorization: Bearer {key}") };
        let args = ["--cacert", &ca, "-H", &bearer, "-H", "Content-Type: application/secevent+jwt"];
        send(&url, &args, Some(token.as_bytes())).await
    }

    async fn accept(&self, key: &str, id: &str, changed: Value) -> anyhow::Result<()> {
        let reply = self.push_as(key, "default", &signed(1, id, &changed)).await?;
        assert_eq!((reply.status, reply.body.as_str()), (202, ""), "{reply:?}");
        Ok(())
    }

    async fn elevate(&self) -> anyhow::Result<()> {
        let requested = self.run(&self.root, "--as user:ann request create urgent --reason work").await?;
        assert_eq!(requested.status, Some(0), "{requested:?}");
        Ok(())
    }

    async fn invalid_tokens_change_nothing(&self) -> anyhow::Result<()> {
        self.elevate().await?;
        for (seed, changed, says) in [
            (2, json!({}), "invalid_key"),
            (1, json!({"iss": "https://other"}), "invalid_issuer"),
            (1, json!({"aud": "clients/stream"}), "invalid_audience"),
            (1, json!({"jti": null}), "invalid_request"),
            (1, json!({"events": null}), "invalid_request"),
            (1, json!({"iat": now() - 31 * 24 * 3_600}), "30 days"),
            (1, json!({"sub_id": {"format": "email", "email": "ann"}}), "user:{sub}"),
        ] {
            self.push_as(&self.key, "default", &signed(seed, "bad", &changed)).await?.assert_refused(400, says);
        }
        let token = signed(1, "bad", &json!({}));
        self.push_as("", "default", &token).await?.assert_refused(401, "authentication_failed");
        self.push_as("", "nosuch", &token).await?.assert_refused(401, "authentication_failed");
        self.push_as(&self.key, "other", &token).await?.assert_refused(403, "access_denied");
        self.accept(&self.key, "v", json!({"events": {VERIFICATION: {"state": "s"}}, "sub_id": null})).await?;
        assert_allowed(&self.cluster, &views("ann", "secret")).await;
        Ok(())
    }

    async fn default_rules_apply_once(&self) -> anyhow::Result<()> {
        let (cluster, root) = (&self.cluster, self.cluster.client(1));
        self.accept(&self.key, "1", json!({})).await?;
        assert_denied(cluster, &views("ann", "secret")).await;
        assert_allowed(cluster, &views("ann", "plan")).await;
        self.elevate().await?;
        self.accept(&self.key, "1", json!({"aud": "client/stream"})).await?;
        assert_allowed(cluster, &views("ann", "secret")).await;

        for (id, level, age_s, expected) in [("2", "HIGH", 20, 90), ("3", "LOW", 30, 90), ("4", "medium", 10, 50)] {
            let events = json!({RISK_CHANGE: {"principal": "USER", "current_level": level}});
            self.accept(&self.key, id, json!({"events": events, "iat": now() - age_s})).await?;
            let scored = v1::GetRiskScoreRequest { subject: "user:ann".to_owned(), ..<_>::default() };
            assert_eq!(root.get_risk_score(scored).await?.risk_score.map(|risk| risk.score), Some(expected));
        }

        let subject = json!({"subject_type": "iss-sub", "iss": ISSUER, "sub": "ann"});
        self.accept(&self.key, "5", json!({"events": {ACCOUNT_DISABLED: {"subject": subject}}, "sub_id": null}))
            .await?;
        assert_denied(cluster, &views("ann", "plan")).await;
        let lock = root.list_locks(<_>::default()).await?.locks.remove(0);
        assert_eq!(lock.reason, "account-disabled from transmitter idp");
        root.delete_lock(requests::unlock(&lock.id)).await?;
        assert_denied(cluster, &views("ann", "secret")).await;
        Ok(())
    }

    async fn not_before_needs_rights_over_system(&self, login: &Issuer) -> anyhow::Result<()> {
        let root = self.cluster.client(1);
        root.create_grant(right("user:ada", "admin", "default")).await?;
        let (ada, flags) = (key_of(root, "user:ada").await?.key, "--jwks-file KEYS --on credential-change=not-before");
        self.set(&ada, flags).await?.assert_refused(&["`administer` over `system`", "not-before"]);
        self.set(&ada, "--jwks-url https://127.0.0.1:1/").await?.assert_refused(&["--jwks-file"]);
        self.set(&self.root, &format!("{flags} --signature-only")).await?.assert_refused(&["require a credential"]);
        self.set(&self.root, &format!("{flags} --subject scim")).await?.assert_refused(&["give a template"]);
        self.set(&self.root, flags).await?.done();
        let hers = self.cluster.node(3).client_of(&login.token(600, &json!({"sub": "ann"})))?;
        let changed = json!({"events": {CREDENTIAL_CHANGE: {"credential_type": "password"}}});
        self.push_as(&self.key, "default", &signed(1, "6", &changed)).await?.assert_refused(403, "access_denied");
        hers.who_am_i(<_>::default()).await?;
        self.accept(&key_with(&self.cluster, "signal", "system").await?, "6", changed).await?;
        assert_eq!(hers.who_am_i(<_>::default()).await.unwrap_err().reason(), "UNAUTHENTICATED");

        self.set(&ada, "--jwks-file KEYS --signature-only --subject scim --on session-revoked=deactivate")
            .await?
            .done();
        Ok(())
    }

    async fn a_shared_address_restricts_each_active_user(&self, idp: &Provider<'_>) -> anyhow::Result<()> {
        let root = self.cluster.client(1);
        self.set(&self.root, "--jwks-file KEYS --subject scim").await?.done();
        for (name, is_active) in [("desk@x.org", false), ("bo", true), ("cy", true)] {
            let emails = json!([{"value": "desk@x.org"}, {"value": format!("{name}.own")}]);
            idp.create("/Users", json!({"userName": name, "active": is_active, "emails": emails})).await?;
        }
        let about =
            |email: &str, events: Value| json!({"sub_id": {"format": "email", "email": email}, "events": events});
        self.accept(&self.key, "low", about("desk@x.org", json!({RISK_CHANGE: {"current_level": "LOW"}}))).await?;
        let scores = self.run(&self.root, "risk list").await?.done();
        assert!(scores.contains("user:ann") && !scores.contains("user:cy"), "{scores}");
        for (id, email, level) in [("10", "bo.own", "HIGH"), ("11", "desk@x.org", "MEDIUM")] {
            self.accept(&self.key, id, about(email, json!({RISK_CHANGE: {"current_level": level}}))).await?;
        }
        for (subject, expected) in [("user:bo", 90), ("user:cy", 50)] {
            let request = v1::GetRiskScoreRequest { subject: subject.to_owned(), ..<_>::default() };
            assert_eq!(root.get_risk_score(request).await?.risk_score.map(|risk| risk.score), Some(expected));
        }
        // The second delivery finds the locks lifted, and adds none.
        for expected in [2, 0] {
            self.accept(&self.key, "12", about("desk@x.org", json!({ACCOUNT_DISABLED: {}}))).await?;
            let locks = root.list_locks(<_>::default()).await?.locks;
            assert_eq!(locks.len(), expected, "{locks:?}");
            for lock in locks {
                root.delete_lock(requests::unlock(&lock.id)).await?;
            }
        }
        Ok(())
    }

    async fn a_user_name_hides_no_other_user_with_the_address(&self, idp: &Provider<'_>) -> anyhow::Result<()> {
        for name in ["di@x.org", "di-admin"] {
            idp.create("/Users", json!({"userName": name, "emails": [{"value": "di@x.org"}]})).await?;
        }
        let event = json!({"sub_id": {"format": "email", "email": "di@x.org"}, "events": {ACCOUNT_DISABLED: {}}});
        self.accept(&self.key, "13", event).await?;
        let locks = self.cluster.client(1).list_locks(<_>::default()).await?.locks;
        let mut targets: Vec<&str> = locks.iter().map(|lock| lock.target.as_str()).collect();
        targets.sort_unstable();
        assert_eq!(targets, ["user:di-admin", "user:di@x.org"]);
        Ok(())
    }

    async fn a_signature_alone_deactivates_a_provisioned_user(&self) -> anyhow::Result<()> {
        self.run(&self.root, "scim enable").await?.done();
        let idp = Provider { cluster: &self.cluster, key: &self.root, tenant: "default" };
        let ann = idp.create("/Users", json!({"userName": "ann", "emails": [{"value": "Ann@x.org"}]})).await?;
        self.accept("", "7", json!({"sub_id": {"format": "email", "email": "nobody@x.org"}})).await?;
        assert_allowed(&self.cluster, &views("ann", "plan")).await;
        self.accept("", "8", json!({"sub_id": {"format": "email", "email": "ann@x.org"}})).await?;
        idp.patch(&ann, json!([{"op": "replace", "path": "active", "value": true}])).await?;
        assert_denied(&self.cluster, &views("ann", "plan")).await;
        assert!(self.run(&self.root, "deactivation list").await?.done().contains("transmitter:idp"));
        self.a_shared_address_restricts_each_active_user(&idp).await?;
        self.a_user_name_hides_no_other_user_with_the_address(&idp).await?;
        self.run(&self.root, "transmitter delete idp").await?.done();
        self.push_as(&self.key, "default", &signed(1, "9", &json!({}))).await?.assert_refused(404, "transmitter set");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn verified_events_restrict_their_subject_on_every_node() -> anyhow::Result<()> {
    let (folder, login) = (tempfile::tempdir()?, Issuer::new(3));
    std::fs::write(folder.path().join("set.json"), key_set())?;
    let callers = folder.path().join("callers.toml");
    std::fs::write(&callers, login.trusted(folder.path())?)?;
    let cluster = Cluster::start_authenticated(3, &["--callers-file", &callers.display().to_string()]).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("ann", "plan")).await?;
    let (root, key) =
        (key_of(cluster.client(1), "user:root").await?.key, key_with(&cluster, "signal", "default").await?);
    let world = Fixture { cluster, root, key, folder, node: 2 };
    world
        .run(&world.root, "entitlement create urgent --role viewer --scope document:secret --who user:ann --max 1h")
        .await?
        .done();
    world.set(&world.root, "--jwks-file KEYS").await?.done();

    world.invalid_tokens_change_nothing().await?;
    world.default_rules_apply_once().await?;
    world.not_before_needs_rights_over_system(&login).await?;
    world.a_signature_alone_deactivates_a_provisioned_user().await?;
    world.cluster.agreed_hash().await?;
    world.cluster.finish()
}

fn disabled_at(issuer: &str) -> Value {
    json!({"sub_id": {"format": "iss_sub", "iss": issuer, "sub": "ann"}, "events": {ACCOUNT_DISABLED: {}}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_of_another_issuer_is_ours_only_if_that_is_configured() -> anyhow::Result<()> {
    let (world, foreign) = (Fixture::start(&[]).await?, disabled_at("https://other"));
    world.push_as(&world.key, "default", &signed(1, "1", &foreign)).await?.assert_refused(400, "from ISSUER");
    let aliases = json!({"format": "aliases", "identifiers": [foreign["sub_id"], {"format": "iss_sub", "iss": ISSUER, "sub": "bo"}]});
    world.accept(&world.key, "2", json!({"sub_id": aliases, "events": foreign["events"]})).await?;
    assert_allowed(&world.cluster, &views("ann", "plan")).await;
    world.set_subject("user:{sub} from https://third https://other").await?.done();
    world.accept(&world.key, "1", foreign).await?;
    assert_denied(&world.cluster, &views("ann", "plan")).await;
    world.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_risk_event_that_happened_later_lowers_a_score() -> anyhow::Result<()> {
    let (world, start) = (Fixture::start(&[]).await?, now() - 100);
    for (id, level, happened, issued, expected) in [
        ("1", "HIGH", Value::Null, start, 90),
        ("2", "LOW", Value::Null, start, 90),
        ("3", "LOW", json!(start - 500), start + 50, 90),
        ("4", "LOW", json!((start - 500) * 1_000), start + 50, 90),
        ("5", "LOW", json!("yesterday"), start + 50, 90),
        ("6", "LOW", json!(start + 10), start + 50, 10),
    ] {
        let events = json!({RISK_CHANGE: {"current_level": level, "event_timestamp": happened}});
        world.accept(&world.key, id, json!({"events": events, "iat": issued})).await?;
        let request = v1::GetRiskScoreRequest { subject: "user:ann".to_owned(), ..<_>::default() };
        let score = world.cluster.client(1).get_risk_score(request).await?.risk_score.map(|risk| risk.score);
        assert_eq!(score, Some(expected), "event {id}");
    }
    world.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_about_a_provisioned_user_covers_its_present_name() -> anyhow::Result<()> {
    let world = Fixture::start(&[]).await?;
    world.run(&world.root, "scim enable").await?.done();
    world.set_subject("scim").await?.done();
    let idp = Provider { cluster: &world.cluster, key: &world.root, tenant: "default" };
    let user = idp.create("/Users", json!({"userName": "first", "externalId": "e1"})).await?;
    idp.rename(&user, "ann").await?;
    let event = json!({"sub_id": {"format": "opaque", "id": "e1"}, "events": {ACCOUNT_DISABLED: {}}});
    world.accept(&world.key, "1", event).await?;
    assert_denied(&world.cluster, &views("ann", "plan")).await;
    world.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_before_or_after_an_event_does_not_escape_it() -> anyhow::Result<()> {
    let world = Fixture::start(&[]).await?;
    world.run(&world.root, "scim enable").await?.done();
    world.run(&world.root, "grant user:* viewer document:plan").await?.done();
    let idp = Provider { cluster: &world.cluster, key: &world.root, tenant: "default" };
    for (name, action, subject) in
        [("a", "lock", "scim"), ("b", "lock", "user:{sub}"), ("c", "deactivate", "user:{sub}")]
    {
        let flags = format!("--jwks-file KEYS --signature-only --subject {subject} --on account-disabled={action}");
        world.set(&world.root, &flags).await?.done();
        let (first, last) = (format!("{name}-first"), format!("{name}-last"));
        let user = idp.create("/Users", json!({"userName": first, "externalId": name})).await?;
        idp.rename(&user, name).await?;
        let about = json!({"format": "iss_sub", "iss": ISSUER, "sub": name});
        world.accept("", name, json!({"sub_id": about, "events": {ACCOUNT_DISABLED: {}}})).await?;
        idp.rename(&user, &last).await?;
        assert_viewers(&world.cluster, &["ann"], &[&first, name, &last]).await;
    }
    world.cluster.finish()
}
