//! The Access, Explain, Schema, Audit and Cluster pages.

use portcullis_client::v1;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, requests};

use super::browser::{Browser, escape};
use super::{ESCAPED, MARKUP, assert_shows, between, cli};

/// Each view with valid parameters, and the parameters that it also reads.
const VIEWS: [(&str, &str); 20] = [
    ("access?", "q role state page"),
    ("access?q=user:zoe", "held in access requests inherited"),
    ("access/keys?", "subject"),
    ("approvals/review?id=quarterly-viewers", "subject role scope show sort page"),
    ("explain/who.csv?permission=view&resource=document:budget", "until"),
    ("access/grant?", "id"),
    ("access/grant/new?", "subject scope"),
    ("access/revoke?", "id subject"),
    ("access/role?", "id"),
    ("access/entitlement?", "id"),
    ("access/lock?", "target"),
    ("access/offboard?", "subject"),
    ("explain?subject=user:zoe&permission=view&resource=document:budget", "subject at context"),
    ("explain/who?permission=view&resource=document:budget", "resource from type skip zone"),
    ("audit?", "actor command since before all"),
    ("audit/record?", "index"),
    ("audit/refused?", "actor"),
    ("audit/reports?report=subject", "report about"),
    ("audit/report.csv?", "report"),
    ("audit/export.jsonl?", "from"),
];

/// Returns the edges and vertices of the graph of a check.
async fn graph(admin: &Browser, query: &str) -> anyhow::Result<String> {
    let page = admin.get(&format!("/ui/explain?{query}")).await?;
    let tags = between(&page, "From the resource to the subject", "</section>")?.split('<');
    let words = tags.filter_map(|tag| tag.strip_prefix("strong>").or(tag.strip_prefix("span class=\"edge\">")));
    Ok(words.collect::<Vec<_>>().join(" > "))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_uses_every_page_and_markup_stays_text() -> anyhow::Result<()> {
    let dev = Dev::start(&["--nodes", "1", "--sample"]).await?;
    let admin = Browser::acting_as(&dev.nodes[0].http, "user:admin").await?;
    grant_explain_and_revoke(&dev, &admin).await?;
    edit_definitions(&dev, &admin).await?;
    edit_schema(&dev, &admin).await?;
    audit(&dev, &admin).await?;
    assert_shows(&admin.get("/ui/cluster").await?, &["1 of 1", "Node 1", "<svg class=\"topology\""]);
    for (view, names) in VIEWS {
        let (path, valid) = view.split_once('?').unwrap_or_default();
        for name in names.split(' ') {
            assert_shows(&admin.get(&format!("/ui/{path}?{name}={}&{valid}", escape(MARKUP))).await?, &["</html>"]);
        }
    }
    Ok(())
}

async fn grant_explain_and_revoke(dev: &Dev, admin: &Browser) -> anyhow::Result<()> {
    let grant = [
        ("subject", "user:zoe"),
        ("role", "viewer"),
        ("scope", "folder:company"),
        ("reason", MARKUP),
        ("_key", "once"),
    ];
    for _ in 0..2 {
        assert_shows(&admin.submit("/ui/access/grant/new", &grant).await?, &["Created grant", ESCAPED]);
    }
    assert_eq!(cli(dev, "grants list --subject user:zoe").await?.matches("user:zoe").count(), 1);
    assert_eq!(
        graph(admin, "subject=user:carol&permission=edit&resource=document:runbook").await?,
        "document:runbook#edit > parent > folder:engineering > grant > role editor > held by > group:engineering#member > \
         contains > group:leads#member > contains > user:carol"
    );
    assert_eq!(
        graph(admin, "subject=user:dana&permission=view&resource=document:runbook").await?,
        "document:runbook#view > parent > folder:engineering#view > through > folder:engineering#reader > has > \
         group:security#member > contains > user:dana"
    );

    let group = admin.get("/ui/access/lock?target=group:leads").await?;
    assert_shows(&group, &["its members keep their access", "group:leads#member"]);
    assert_shows(&admin.get("/ui/access/lock?target=group:leads%23member").await?, &["direct or nested member"]);
    let locked = admin.submit("/ui/access/lock", &[("target", "user:zoe"), ("reason", MARKUP)]).await?;
    assert_shows(&locked, &["In force on every node", "user:zoe is locked", ESCAPED]);
    let check = "/ui/explain?subject=user:zoe&permission=view&resource=document:budget";
    assert_shows(&admin.get(check).await?, &["Denied", "overridden by", ESCAPED]);
    admin.submit("/ui/access/unlock", &[("id", between(&locked, r#"name="id" value=""#, "\"")?)]).await?;

    assert_shows(&admin.get("/ui/access/revoke?subject=user:zoe").await?, &["folder:company", "Confirm"]);
    assert_shows(&admin.get(check).await?, &["Allowed"]);
    assert_shows(&admin.submit("/ui/access/revoke", &[("subject", "user:zoe")]).await?, &["Revoked 1 grant in"]);
    assert_shows(&admin.get(check).await?, &["Denied", "What was tried"]);
    let who = admin.get("/ui/explain/who?permission=view&resource=document:budget").await?;
    let zoe = between(&who, "user:zoe", "</details>")?;
    assert_eq!(zoe.matches("<rect").count(), 2, "the lock splits the interval: {zoe}");
    let past = between(&who, "subject=user%3Azoe&amp;at=", "\"")?;
    assert_shows(&admin.get(&format!("{check}&at={past}")).await?, &["Allowed", " had "]);

    assert_shows(&admin.get("/ui/access/offboard?subject=user:carol").await?, &["document:roadmap#owner@user:carol"]);
    assert!(cli(dev, "check user:carol edit document:roadmap").await?.starts_with("ALLOW"));
    let missed = admin.submit("/ui/access/lock", &[("target", "user:Carol"), ("reason", "test")]).await?;
    assert_shows(&missed, &["Nothing in tenant default names user:Carol", "Did you mean user:carol?"]);
    let offboarded = admin.submit("/ui/access/offboard", &[("subject", "user:carol"), ("reason", MARKUP)]).await?;
    assert_shows(&offboarded, &["Offboarded user:carol in", "No grants or relationships", ESCAPED]);
    assert_shows(&admin.submit("/ui/access/reactivate", &[("subject", "user:carol")]).await?, &["Reactivated"]);
    Ok(())
}

async fn edit_definitions(dev: &Dev, admin: &Browser) -> anyhow::Result<()> {
    let created =
        admin.submit("/ui/access/role", &[("id", "guest"), ("permissions", "folder#view\r\ndocument#view")]).await?;
    let revision = between(&created, r#"name="revision" value=""#, "\"")?;
    let edit = [("id", "guest"), ("revision", revision), ("permissions", "folder#view"), ("confirmed", "yes")];
    assert_shows(&admin.post("/ui/access/role", &edit[..3]).await?, &["Permissions removed", "document#view"]);
    admin.submit("/ui/access/role", &edit).await?;
    assert!(!cli(dev, "role get guest").await?.contains("document#view"));
    assert_eq!(admin.post("/ui/access/role", &edit).await?.status, 409, "the form is out of date");

    let policy = [
        ("id", "visit"),
        ("role", "guest"),
        ("scope", "folder:company"),
        ("who", "user:zoe, user:yan"),
        ("steps", "1 of user:bob deny 2\r\n1 of user:dana"),
        ("justification", "ticket:<script>"),
    ];
    assert_shows(
        &admin.submit("/ui/access/entitlement", &policy).await?,
        &["deny 2\n1 of user:dana", "&lt;script&gt;"],
    );
    let edit = [("id", "visit"), ("changed", "max_holders"), ("max_holders", "7")];
    assert_shows(&admin.submit("/ui/access/entitlement", &edit).await?, &["value=\"7\"", "user:yan user:zoe"]);
    let stale = [("id", "visit"), ("changed", "steps"), ("previewed", "1")];
    admin.post("/ui/access/entitlement", &stale).await?.assert_refused(409, "was changed");
    admin.submit("/ui/access/entitlement", &[("id", "visit"), ("changed", "steps")]).await?;
    assert_shows(&admin.get("/ui/audit/alerts").await?, &["approval-weakened"]);
    admin.submit("/ui/access/entitlement/delete", &[("id", "visit")]).await?;
    admin.submit("/ui/access/role/delete", &[("id", "guest")]).await.map(drop)
}

async fn edit_schema(dev: &Dev, admin: &Browser) -> anyhow::Result<()> {
    let (stored, page) = (cli(dev, "schema read").await?, admin.get("/ui/schema").await?);
    let version = between(&page, r#"name="version" value=""#, "\"")?;
    let broken = format!("// é </textarea>{MARKUP}\n{}", stored.replace("edit = owner", "edit = ownr"));
    let narrowed = stored.replace("member: user | group#member", "member: user");
    let wider = format!("{stored}\n// {MARKUP}\ndefinition robot {{}}");
    assert_shows(&admin.post("/ui/schema", &[("schema", &broken)]).await?, &["<mark>ownr</mark>", ESCAPED]);
    let blocked = admin.post("/ui/schema", &[("schema", &narrowed)]).await?;
    assert_shows(&blocked, &["May remove access", "in the way", "group:oncall#member"]);
    assert!(!blocked.body.contains("Write schema"));
    assert_shows(
        &admin.post("/ui/schema", &[("schema", &wider)]).await?,
        &["<code>robot</code> added", "Write schema"],
    );
    assert_eq!(cli(dev, "schema read").await?, stored);
    assert_shows(&admin.submit("/ui/schema/write", &[("schema", &wider), ("version", version)]).await?, &[ESCAPED]);
    admin
        .post("/ui/schema/write", &[("schema", &stored), ("version", version)])
        .await?
        .assert_refused(409, "was changed");
    Ok(())
}

async fn audit(dev: &Dev, admin: &Browser) -> anyhow::Result<()> {
    admin.submit("/ui/access/lock", &[("target", "user:yan"), ("reason", "=1+1")]).await?;
    let csv = admin.get("/ui/audit/records.csv?command=CreateLock").await?.body;
    assert_eq!(csv, cli(dev, "audit tail --tenant default --command CreateLock -o csv").await?);
    assert!(csv.ends_with(",'=1+1\n"), "{csv}");
    let found = admin.get("/ui/audit?subject=user:zoe&command=CreateGrant&deep=yes").await?;
    // The newer record is the repeated form, which changed nothing.
    let oldest = found.body.rsplit("record?index=").next().and_then(|rest| rest.split('"').next()).unwrap_or_default();
    let record = admin.get(&format!("/ui/audit/record?index={oldest}")).await?;
    assert_shows(&record, &["Before", "<ins>user:zoe</ins>", ESCAPED]);

    let (mut target, mut indexes) = ("/ui/audit?all=yes".to_owned(), Vec::new());
    loop {
        let page = admin.get(&format!("{target}&deep=yes")).await?;
        let rows =
            page.body.split(">Record ").skip(1).map(|rest| rest.split('<').next().unwrap_or_default().parse::<u64>());
        indexes.extend(rows.collect::<Result<Vec<_>, _>>()?);
        let Ok(before) = between(&page, "before=", "\"") else { break };
        target = format!("/ui/audit?all=yes&before={before}");
    }
    assert!(indexes.len() > 25 && indexes.iter().rev().copied().eq(0..indexes.len() as u64), "{indexes:?}");

    let file = dev.folder().join("audit.jsonl");
    std::fs::write(&file, admin.get("/ui/audit/export.jsonl?records=yes").await?.body)?;
    let key = cli(dev, "audit keys").await?;
    assert!(cli(dev, &format!("audit verify {} --key {}", file.display(), key.trim())).await?.starts_with("intact"));
    assert_shows(&admin.get("/ui/audit/reports?report=standing").await?, &["Contract for the documentation"]);
    assert!(
        admin
            .get("/ui/audit/report.csv?report=subject&about=user:dana")
            .await?
            .body
            .contains("document:runbook,view\n")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_is_refused_every_administrative_action() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    root.for_tenant("system").create_grant(requests::grant("reads", "user:rita", "reader", "tenant:default")).await?;
    let key =
        root.create_api_key(v1::CreateApiKeyRequest { subject: "user:rita".into(), ..Default::default() }).await?.key;
    let reader = Browser::with_key(&cluster, &key).await?;
    for (path, fields) in [
        ("access/grant/new", "subject=user:a role=r scope=doc:a"),
        ("access/revoke", "id=g"),
        ("access/revoke", "subject=user:a"),
        ("access/role", "id=r"),
        ("access/role", "id=r revision=1 confirmed=yes"),
        ("access/role/delete", "id=r"),
        ("access/entitlement", "id=e"),
        ("access/entitlement", "id=e changed=max_uses"),
        ("access/entitlement/delete", "id=e"),
        ("access/lock", "target=user:a"),
        ("access/unlock", "id=l"),
        ("access/offboard", "subject=user:a"),
        ("access/reactivate", "subject=user:a"),
        ("schema", "schema=x"),
        ("schema/write", "schema=x version=0"),
    ] {
        let fields: Vec<_> = fields.split(' ').filter_map(|field| field.split_once('=')).collect();
        reader.post(&format!("/ui/{path}"), &fields).await?.assert_refused(403, "user:rita");
    }
    let views = "audit audit?all=yes audit/alerts audit/refused audit/record?index=0 audit/records.csv audit/export \
                 audit/export.jsonl cluster cluster/backup access/offboard?subject=user:a access?tenant=system";
    for view in views.split(' ') {
        reader.get(&format!("/ui/{view}")).await?.assert_refused(403, "user:rita");
    }
    for view in ["access", "access?q=user:a", "access/roles", "access/locks", "schema", "audit/reports?report=standing"]
    {
        let page = reader.get(&format!("/ui/{view}")).await?;
        assert!(
            page.status == 200 && page.body.matches("method=\"post\"").count() == 1,
            "only the sign-out form: {page:?}"
        );
    }
    cluster.finish()
}
