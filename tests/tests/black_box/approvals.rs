//! An approval applies to the permissions that it was given for, and a request says why it cannot be approved.

use portcullis_client::v1;
use serde_json::{Value, json};

use crate::secured::Secured;

const APPROVE: &str = "portcullis.v1.AccessRequests/ApproveAccessRequest";
const STATUS: &str = "portcullis.v1.AccessRequests/GetApprovalStatus";

/// A node on which Olga has made the request `r`, which needs both Lena and Leo.
struct Office {
    node: Secured,
    olga: String,
    lena: String,
    leo: String,
}

impl Office {
    async fn start() -> anyhow::Result<Self> {
        let node = Secured::start(&[]).await?;
        node.set_up(
            "role create base --permission server#view
             role create operator --permission server#restart --inherits base
             relationship create group:oncall#member@user:olga server:db#parent@cluster:prod
             entitlement create prod --role operator --scope server:db --who group:oncall#member --max 1h --approve 2~of~user:lena,user:leo --strict=false",
        )
        .await?;
        // Reviewing is their only right.
        node.set_up("--tenant system role create approver --permission tenant#review").await?;
        let lena = node.holder("user:lena", "approver", "default").await?;
        let leo = node.holder("user:leo", "approver", "default").await?;
        let olga = node.key("user:olga").await?;
        node.by(&olga, "request create prod --for 30m --id r").await?;
        Ok(Self { node, olga, lena, leo })
    }

    async fn digest(&self, key: &str) -> anyhow::Result<String> {
        let shown = self.node.by(key, "request show r").await?;
        Ok(shown.lines().find_map(|line| line.strip_prefix("  digest: ")).expect(&shown).to_owned())
    }
}

/// Approves `r` at a terminal with this answer, and returns what the terminal shows.
async fn approve_at_terminal(node: &Secured, key: &str, answer: &str) -> anyhow::Result<String> {
    let typed = tempfile::NamedTempFile::new()?;
    std::fs::write(typed.path(), answer)?;
    let line = format!("'{}' review approve r", portcullis_tests::binary::portcullis()?.display());
    let output = tokio::process::Command::new("script")
        .args(["--quiet", "--command", &line, "/dev/null"])
        .env("PORTCULLIS_API_KEY", key)
        .env("PORTCULLIS_CA_FILE", node.cluster.authorities(1))
        .env("PORTCULLIS_ENDPOINT", &node.cluster.node(1).client_address)
        .stdin(typed.reopen()?)
        .output();
    Ok(String::from_utf8(output.await?.stdout)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_approval_shows_what_the_role_has_gained() -> anyhow::Result<()> {
    let Office { node, lena, leo, .. } = Office::start().await?;
    node.set_up("role edit base --add-permission server#wipe").await?;
    let scripted = node.run(&lena, "review approve r").await?;
    assert!(scripted.stdout.contains("PENDING"), "{scripted:?}");
    assert_eq!(scripted.stderr, "warning: the role has gained permissions since the request: server#wipe\n");
    // The options are those of util-linux.
    if cfg!(target_os = "linux") {
        let declined = approve_at_terminal(&node, &leo, "\n").await?;
        assert!(declined.contains("server#wipe") && declined.contains("nothing was approved"), "{declined}");
        assert!(node.by(&node.root, "request get r").await?.contains("PENDING"));
        let confirmed = approve_at_terminal(&node, &leo, "y\n").await?;
        assert!(confirmed.contains("r APPROVED"), "{confirmed}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_approval_does_not_cover_what_the_role_gains() -> anyhow::Result<()> {
    let Office { node, lena, leo, .. } = Office::start().await?;
    node.by(&lena, "review approve r").await?;
    node.set_up("role edit base --add-permission server#wipe").await?;
    let second = node.run(&leo, "review approve r").await?;
    assert!(second.stdout.contains("PENDING") && second.stderr.contains("`user:lena` no longer counts"), "{second:?}");
    assert_eq!(node.run(&node.root, "check user:olga wipe server:db").await?.status, Some(1));
    assert!(node.by(&lena, "request list --to-review").await?.contains("server#wipe"));

    // An import keeps what Leo's approval was given for.
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("tenant.jsonl");
    node.set_up(&format!("tenant export default {}", file.display())).await?;
    for (tenant, permission, state) in [("same", "server#wipe", "APPROVED"), ("grown", "server#shell", "PENDING")] {
        node.set_up(&format!(
            "tenant import {} --name {tenant}
             --tenant system grant user:lena approver tenant:{tenant}
             --tenant {tenant} role edit base --add-permission {permission}",
            file.display()
        ))
        .await?;
        let approved = node.by(&lena, &format!("--tenant {tenant} review approve r")).await?;
        assert!(approved.contains(state), "{tenant}: {approved}");
    }
    assert!(node.by(&lena, "review approve r").await?.contains("APPROVED"));
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_with_a_digest_applies_to_what_was_shown_or_fails() -> anyhow::Result<()> {
    let office = Office::start().await?;
    let Office { node, olga, lena, leo } = &office;
    let old = office.digest(lena).await?;
    node.set_up("role edit base --add-permission server#wipe").await?;
    let new = office.digest(lena).await?;
    assert!(node.by(lena, "request list --to-review").await?.contains(&new));
    for (key, arguments, says) in [
        (lena, format!("r --digest {old}"), "nothing was approved"),
        (lena, format!("r --digest {new} --for 45m"), "longer than the 30m"),
        (lena, "r --digest abc".to_owned(), "is not a digest"),
        (lena, "r --digest=".to_owned(), "the digest is empty"),
        (lena, format!("other --digest {new}"), "does not exist"),
        (olga, format!("r --digest {new}"), "review"),
    ] {
        node.run(key, &format!("review approve {arguments}")).await?.assert_refused(&[says]);
    }
    let stale = node.post(leo, APPROVE, &json!({"id": "r", "permissionsDigest": old})).await?;
    assert!(stale.body.contains("PERMISSIONS_CHANGED"), "{stale:?}");
    assert_eq!(node.post(olga, APPROVE, &json!({"id": "r", "permissionsDigest": new})).await?.status, 403);
    assert!(!node.by(lena, "request get r").await?.contains("approved by"));

    assert!(node.by(lena, &format!("review approve r --digest {new} --for 10m")).await?.contains("PENDING"));
    let status = node.post(leo, STATUS, &json!({"id": "r"})).await?.ok();
    let approval = json!({
        "id": "r", "permissionsDigest": status["status"]["permissionsDigest"], "options": {"idempotencyKey": "k"},
    });
    for _ in 0..2 {
        let request = &node.post(leo, APPROVE, &approval).await?.ok()["request"];
        assert_eq!([&request["state"], &request["duration"]], ["STATE_APPROVED", "600s"]);
        // A retry gets its first outcome.
        node.set_up("role edit base --add-permission server#shell").await?;
    }
    office.node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_says_why_it_cannot_be_approved() -> anyhow::Result<()> {
    let Office { node, olga, .. } = Office::start().await?;
    let obstacle = async |id: &str| {
        let shown: Value = serde_json::from_str(&node.by(&olga, &format!("request get {id} -o json")).await?)?;
        assert_eq!(shown["beneficiary"], "user:olga");
        anyhow::Ok(shown["obstacle"]["reason"].as_str().unwrap_or_default().to_owned())
    };
    for (cause, reason, remedy) in [
        ("lock add user:olga --id secret --reason r", "LOCKED", "lock remove secret"),
        ("lock add group:oncall#member --id secret --reason r", "LOCKED", "lock remove secret"),
        ("lock add cluster:prod --id secret --reason r", "LOCKED", "lock remove secret"),
        (
            "relationship delete group:oncall#member@user:olga",
            "NOT_ENTITLED",
            "relationship create group:oncall#member@user:olga",
        ),
    ] {
        node.set_up(cause).await?;
        assert_eq!(obstacle("r").await?, reason, "{cause}");
        for line in ["request get r", "request list"] {
            let shown = node.by(&olga, line).await?;
            assert!(shown.contains(&format!("cannot be approved ({reason})")) && !shown.contains("secret"), "{shown}");
        }
        node.set_up(remedy).await?;
        assert_eq!(obstacle("r").await?, "");
    }
    let eve = node.key("user:eve").await?;
    assert_eq!(node.post(&eve, STATUS, &json!({"id": "r"})).await?.status, 404);
    assert_eq!(node.by(&eve, "request list -o json").await?, "");

    node.by(&olga, "request create prod --id unwanted").await?;
    node.set_up("request cancel unwanted").await?;
    for change in ["entitlement edit prod --max 2h", "entitlement edit prod --max 3h", "entitlement delete prod"] {
        node.set_up(change).await?;
        assert_eq!([obstacle("r").await?, obstacle("unwanted").await?], ["ENTITLEMENT_CHANGED", ""], "{change}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_obstacle_is_the_refusal_of_the_last_approval() -> anyhow::Result<()> {
    let Office { node, olga, lena, .. } = Office::start().await?;
    node.set_up(
        "role create auditor --permission log#read
         sod create apart --roles operator,auditor --static
         entitlement create one --role operator --scope cluster:prod --who user:* --max-holders 1 --approve 1~of~user:lena
         request create one --beneficiary user:otto --id other",
    )
    .await?;
    node.by(&olga, "request create one --scope server:db --id q").await?;
    for (key, cause, reason) in [
        (&node.root, "grant user:olga auditor log:all", "ROLES_SEPARATED"),
        (&lena, "review approve other", "HOLDERS_FULL"),
        (&node.root, "relationship delete server:db#parent@cluster:prod", "SCOPE_TOO_WIDE"),
        (&node.root, "lock add user:olga --reason r", "LOCKED"),
    ] {
        node.by(key, cause).await?;
        assert_eq!(node.post(&olga, STATUS, &json!({"id": "q"})).await?.ok()["status"]["obstacle"]["reason"], reason);
        let approval = v1::ReviewAccessRequestRequest {
            id: "q".to_owned(),
            verdict: v1::Verdict::Approve.into(),
            ..Default::default()
        };
        assert_eq!(node.client(&lena)?.review_access_request(approval).await.unwrap_err().reason(), reason);
        assert!(node.by(&lena, "request list --to-review").await?.contains(reason), "it can still be denied");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_is_shown_what_it_can_review() -> anyhow::Result<()> {
    let Office { node, lena, .. } = Office::start().await?;
    node.set_up(
        "--tenant system grant user:lena reader tenant:default
         grant user:max base server:db
         access-review create q3 --role base --reviewer user:lena --due 14d --reason r",
    )
    .await?;
    let lists =
        async |noun: &str| anyhow::Ok(!node.by(&lena, &format!("{noun} list --to-review -o json")).await?.is_empty());
    for target in ["user:lena".to_owned(), format!("api_key:{}", &lena[4..20])] {
        assert!(lists("request").await? && lists("access-review").await?);
        node.set_up(&format!("lock add {target} --id l --reason r")).await?;
        assert!(!lists("request").await? && !lists("access-review").await?, "{target}");
        node.set_up("lock remove l").await?;
    }
    node.by(&lena, "review approve r").await?;
    assert!(!lists("request").await?);
    node.set_up("role edit base --add-permission server#wipe").await?;
    assert!(lists("request").await?, "her approval no longer counts");
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_is_whom_a_check_allows_and_a_booking_is_not_approved_early() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "role create operator --permission server#restart
         entitlement create prod --role operator --scope server:db --who user:* --approve 1~of~user:lena
         entitlement create glass --role operator --scope server:db --who user:* --max 1h --emergency --approve 1~of~user:lena
         request create glass --reason r --from in~1d --id night
         --tenant system role create bot --permission tenant#impersonate
         --tenant system role create relay --permission entitlement#relay
         --tenant system relationship create group:bots#member@service:bot entitlement:default/prod#parent@chat:all",
    )
    .await?;
    let lena = node.holder("user:lena", "reviewer", "default").await?;
    node.run(&lena, "review approve night").await?.assert_refused(&["has not started yet"]);
    assert!(node.by(&lena, "request list --to-review").await?.contains("night"), "it can still be denied");
    node.by(&lena, "review deny night --reason r").await?;

    let bot = node.holder("service:bot", "bot", "default").await?;
    let changes = [
        "grant service:bot relay entitlement:default/prod --from in~7d",
        "grant service:bot relay tenant:system",
        "grant group:bots#member relay chat:all",
        "grant service:bot relay entitlement:default/prod",
        "lock add chat:all --reason r",
    ];
    for (id, change) in changes.into_iter().enumerate() {
        node.set_up(&format!("--tenant system {change}")).await?;
        node.by(&bot, &format!("--as user:olga request create prod --id r{id}")).await?;
        let check = node.run(&node.root, "--tenant system check service:bot relay entitlement:default/prod").await?;
        let approval = node.run(&bot, &format!("--as user:lena review approve r{id}")).await?;
        assert_eq!(approval.status == Some(0), check.status == Some(0), "{change}: {approval:?}");
    }
    node.cluster.finish()
}
