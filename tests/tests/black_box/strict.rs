//! Strict entitlements, edits and their warnings, through the command line of a cluster that authenticates its callers.

use std::collections::BTreeMap;

use portcullis_client::{FieldMask, v1};
use portcullis_tests::Cluster;

use crate::callers::{key_of, right};
use crate::checks::{assert_allowed, assert_denied, make_viewer, views};
use crate::revocation::touch;
use crate::shell::{CommandOutput, run_by, run_in};

/// Splits a command line at spaces. A `~` stands for a space within an argument.
fn words(line: &str) -> Vec<String> {
    line.split(' ').map(|word| word.replace('~', " ")).collect()
}

/// A cluster with an API key for each person.
struct Office {
    cluster: Cluster,
    keys: BTreeMap<&'static str, String>,
}

impl Office {
    async fn start() -> anyhow::Result<Self> {
        let cluster = Cluster::start_authenticated(1, &[]).await?;
        let root = cluster.client(1);
        make_viewer(root).await?;
        let members = ["group:oncall#member@user:olga", "group:leads#member@user:lena", "group:leads#member@user:leo"];
        root.write_relationships(touch(&members)).await?;
        root.create_grant(right("user:ada", "admin", "system")).await?;
        root.create_grant(right("user:lena", "reviewer", "default")).await?;
        let mut keys = BTreeMap::new();
        for name in ["ada", "olga", "lena", "leo", "eve"] {
            keys.insert(name, key_of(root, &format!("user:{name}")).await?.key);
        }
        Ok(Self { cluster, keys })
    }

    async fn run(&self, name: &str, line: &str) -> anyhow::Result<CommandOutput> {
        run_by(&self.cluster, &self.keys[name], &words(line).iter().map(String::as_str).collect::<Vec<_>>()).await
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing from:\n{text}");
    }
}

const PROD: &str = "prod --role viewer --scope document:plan --who group:oncall#member";

#[tokio::test(flavor = "multi_thread")]
async fn reviewers_see_what_they_approve_and_renewals_are_reviewed() -> anyhow::Result<()> {
    let office = Office::start().await?;
    let created = office.run("ada", &format!("entitlement create {PROD} --approve 2~of~group:leads#member")).await?;
    assert_has(&created.stderr, &["is not strict", "because 1 of its approvers can review"]);
    office.run("ada", "--as user:olga request create prod --for 5m --ticket OPS-1 --id lax").await?.done();
    // Leo has no right over the tenant, and reads the request because he is asked.
    let shown = office.run("leo", "request get lax").await?.done();
    let impersonated = "user:olga (impersonated by user:ada)";
    assert_has(&shown, &["duration: 5m", "total: 1h", "ticket: OPS-1", "permissions: document#view", impersonated]);
    assert_has(
        &office.run("leo", "request list --to-review").await?.done(),
        &["5m", "1h", "OPS-1", "document#view", impersonated],
    );
    office.run("eve", "request get lax").await?.assert_refused(&["does not exist"]);

    office.cluster.client(1).create_grant(right("user:leo", "reviewer", "default")).await?;
    let edited = office.run("ada", "entitlement edit prod --strict").await?;
    assert_eq!(edited.stderr, "");
    assert_has(&edited.done(), &["approval: 2 of group:leads#member, strict"]);
    office.run("olga", "request create prod --for 5m --id r").await?.done();
    assert_has(&office.run("leo", "request get r").await?.done(), &["total: 5m"]);
    office.run("lena", "review approve r").await?.done();
    office.run("lena", "review retract r").await?.done();
    assert_has(&office.run("leo", "review approve r").await?.done(), &["PENDING"]);
    office.run("ada", "role edit viewer --add-permission document#edit").await?.done();
    let approved = office.run("lena", "review approve r").await?;
    assert_has(&approved.stderr, &["the approval of `user:leo` no longer counts"]);
    assert_has(&approved.stdout, &["PENDING"]);
    let approved = office.run("leo", "review approve r").await?;
    assert_has(&approved.stderr, &["document#edit"]);
    assert_has(&approved.stdout, &["APPROVED"]);

    let granted = office.run("ada", "grants get r").await?.done();
    let renewed = office.run("olga", "renew r --for 30m").await?.done();
    let (renewal, _) = renewed.split_once(" PENDING").expect("the renewal awaits review");
    assert_has(&office.run("leo", &format!("request get {renewal}")).await?.done(), &["renews: r", "duration: 30m"]);
    office.run("lena", &format!("review approve {renewal}")).await?.done();
    assert_eq!(office.run("ada", "grants get r").await?.done(), granted);
    office.run("leo", &format!("review approve {renewal}")).await?.done();
    assert_ne!(office.run("ada", "grants get r").await?.done(), granted);
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_keep_other_settings_and_updates_report_what_they_drop() -> anyhow::Result<()> {
    let office = Office::start().await?;
    office
        .run("ada", &format!("entitlement create {PROD} --approve 1~of~user:lena --max-uses 3 --strict"))
        .await?
        .done();
    let edited = office.run("ada", "-o json entitlement edit prod --max 10m --clear max-uses").await?.done();
    assert_has(&edited, &["user:lena", r#""maxTotal":"600s""#, r#""maxUses":0"#, r#""strict":true"#]);
    office.run("lena", "entitlement edit prod --clear approve").await?.assert_refused(&["define"]);
    office.run("lena", "role edit viewer --add-permission document#edit").await?.assert_refused(&["define"]);
    assert!(!office.run("ada", "audit tail").await?.done().contains("approval-weakened"));
    office.run("ada", &format!("entitlement update {PROD}")).await?.assert_refused(&["`entitlement edit`"]);
    let [id, role, scope, who] = ["prod", "viewer", "document:plan", "group:oncall#member"].map(str::to_owned);
    let replacement = v1::EditEntitlementRequest {
        entitlement: Some(v1::Entitlement { id, role, scope, who: vec![who], ..<_>::default() }),
        update_mask: Some(FieldMask { paths: vec!["*".to_owned()] }),
        ..<_>::default()
    };
    let replaced = office.cluster.client(1).edit_entitlement(replacement).await?;
    assert_has(&replaced.warnings.concat(), &["dropped --approve '1 of user:lena' --max '10m'"]);
    assert_has(&office.run("ada", "entitlement get prod").await?.done(), &["approval: none, strict"]);
    assert_has(&office.run("ada", "audit tail").await?.done(), &["alert approval-weakened"]);

    let edited = office.run("ada", "role edit viewer --add-permission document#edit --elevated-only").await?.done();
    assert_has(&edited, &["document#edit document#view, elevated only"]);
    office.run("ada", "role edit viewer --remove-permission document#veiw").await?.assert_refused(&["does not list"]);
    let updated = office.run("ada", "role update viewer --permission document#view").await?;
    assert_has(&updated.stderr, &["dropped --permission document#edit"]);
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_allows_once_the_holder_has_left_the_eligible_group() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_spilling_node(3).await?;
    make_viewer(cluster.client(1)).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    let run = async |line: &str| run_in(&environment, &line.split(' ').collect::<Vec<_>>()).await;
    run(&format!("entitlement create {PROD} --strict")).await?.done();
    let members = ["group:oncall#member@group:sre#member", "group:sre#member@user:olga"];
    for leave in [
        format!("relationship delete {}", members[0]),
        format!("relationship delete {}", members[1]),
        "entitlement delete prod".to_owned(),
    ] {
        cluster.client(1).write_relationships(touch(&members)).await?;
        run("--as user:olga request create prod").await?.done();
        assert_allowed(&cluster, &views("olga", "plan")).await;
        run(&leave).await?.done();
        assert_denied(&cluster, &views("olga", "plan")).await;
    }
    cluster.agreed_hash().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_with_no_usable_time_gets_a_warning() -> anyhow::Result<()> {
    let office = Office::start().await?;
    let grant = async |duration: &str| {
        office
            .run("ada", &format!("grant user:olga viewer document:plan --from 2090-01-01T00:00:00Z --for {duration}"))
            .await
    };
    assert_has(&grant("500ms").await?.stderr, &["warning: no check will allow this grant"]);
    assert_has(&grant("1s").await?.stderr, &["usable for about 450ms"]);
    assert!(!grant("1h").await?.stderr.contains("usable"));
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_request_gets_its_first_result_after_its_entitlement_has_changed() -> anyhow::Result<()> {
    let office = Office::start().await?;
    office.run("ada", &format!("entitlement create {PROD}")).await?.done();
    for change in ["entitlement list", "entitlement edit prod --scope document:other", "entitlement delete prod"] {
        office.run("ada", change).await?.done();
        let answer = office.run("olga", "request create prod --id hers --idempotency-key once").await?.done();
        assert_has(&answer, &["hers APPROVED"]);
    }
    Ok(())
}
