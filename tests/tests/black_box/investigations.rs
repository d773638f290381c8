//! What auditors, responders and developers ask outside the console: approvers of past access, held-back access and drafts.

use serde_json::{Value, json};

use crate::secured::Secured;

const SCHEMA: &str = "
    definition user {}
    definition group { relation member: user }
    definition folder {}
    definition doc {
        relation parent: folder
        relation viewer: user | group#member
        relation editor: user
        permission view = viewer
    }";

/// Starts a node with [`SCHEMA`], and returns it with a folder for drafts.
async fn start() -> anyhow::Result<(Secured, tempfile::TempDir)> {
    let (node, folder) = (Secured::start(&[]).await?, tempfile::tempdir()?);
    let file = folder.path().join("stored.zed");
    std::fs::write(&file, SCHEMA)?;
    node.set_up(&format!(
        "schema write {}
         relationship create group:eng#member@user:ann doc:a#viewer@group:eng#member doc:b#viewer@user:ann
         relationship create doc:b#parent@folder:f doc:a#editor@user:ed",
        file.display()
    ))
    .await?;
    Ok((node, folder))
}

#[tokio::test(flavor = "multi_thread")]
async fn past_access_names_its_request_and_approvers() -> anyhow::Result<()> {
    let (node, _folder) = start().await?;
    let (lena, olga) = (node.holder("user:lena", "reviewer", "default").await?, node.key("user:olga").await?);
    node.set_up(
        "role create reader --permission doc#view
         entitlement create asked --role reader --scope doc:a --who user:olga --max 1h --approve 1~of~user:lena
         entitlement create glass --role reader --scope doc:a --who user:olga --max 1h --approve 1~of~user:lena --emergency",
    )
    .await?;
    let written: Value =
        serde_json::from_str(&node.by(&node.root, "relationship create doc:z#editor@user:ed -o json").await?)?;
    for (entitlement, id) in [("asked", "day"), ("glass", "night")] {
        node.by(&olga, &format!("request create {entitlement} --id {id} --reason r")).await?;
        node.by(&lena, &format!("review approve {id}")).await?;
        node.by(&olga, &format!("relinquish {id}")).await?;
    }
    let line = format!("who --could view doc:a --between {} now --approvers -o csv", written["position"]["revision"]);
    let found = node.by(&lena, &line).await?;
    let rows: Vec<&str> = found.lines().collect();
    assert_eq!(rows.len(), 4, "{found}");
    for (row, end) in rows.iter().zip([",requests,approvers", ",-,-", ",day,user:lena", ",night (emergency),-"]) {
        assert!(row.ends_with(end), "{found}");
    }
    node.run(&olga, "who --could view doc:a --approvers").await?.assert_refused(&["check"]);
    node.run(&lena, "who --could view doc:a --type usr --approvers").await?.assert_refused(&["`usr`"]);
    let question = json!({"permission": "view", "resource": "doc:a", "includeGrants": true});
    let reply = node.post(&lena, "portcullis.v1.Authorization/LookupPastSubjects", &question).await?;
    assert!(reply.status == 200 && reply.body.contains("user:ann") && reply.body.contains(r#""grants":"#), "{reply:?}");
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_lists_what_a_lock_holds_back() -> anyhow::Result<()> {
    const REPORT: &str = "report access --subject user:ann --held-back -o csv";
    let (node, _folder) = start().await?;
    let reader = node.holder("user:rita", "reader", "default").await?;
    for (change, states) in [
        ("", ["ALLOWED,-", "ALLOWED,-"]),
        ("lock add folder:f --reason r", ["ALLOWED,-", "HELD BACK,folder:f"]),
        ("deactivation add user:ann --reason r", ["HELD BACK,-", "HELD BACK,"]),
    ] {
        node.set_up(change).await?;
        let found = node.by(&reader, REPORT).await?;
        for (resource, state) in ["doc:a", "doc:b"].iter().zip(states) {
            assert!(found.contains(&format!("{resource},view,{state}")), "{change}: {found}");
        }
        assert!(found.contains("group:eng#member"), "{found}");
    }
    node.run(&node.key("user:eve").await?, REPORT).await?.assert_refused(&["check"]);
    node.run(&reader, "report access --subject usr:ann --held-back").await?.assert_refused(&["`usr`"]);
    assert_eq!(node.run(&reader, "report access --resource doc:a --held-back").await?.status, Some(2));
    let path = "portcullis.v1.Reports/ReportAccess";
    let reply = node.post(&reader, path, &json!({"subject": "user:ann", "includeHeldBack": true})).await?;
    assert!(reply.body.contains(r#""heldBack":true"#), "{reply:?}");
    let of_resource = json!({"resource": "doc:a", "includeHeldBack": true});
    node.post(&reader, path, &of_resource).await?.assert_refused(400, "subject");
    let stale = json!({"subject": "user:ann", "includeHeldBack": true, "consistency": {"minimizeLatency": true}});
    node.post(&reader, path, &stale).await?.assert_refused(400, "present");
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_is_tried_on_live_data_and_changes_nothing() -> anyhow::Result<()> {
    const VALIDATE: &str = "portcullis.v1.Schemas/ValidateSchema";
    let (node, folder) = start().await?;
    let draft = |name: &str, text: &str| {
        let file = folder.path().join(name);
        std::fs::write(&file, text).map(|()| file.display().to_string())
    };
    let text = SCHEMA.replace("= viewer", "= editor");
    let valid = draft("valid.zed", &text)?;
    assert!(node.by(&node.root, &format!("schema check {valid}")).await?.contains("can be written"));
    let tried = node.by(&node.root, &format!("check user:ed view doc:a --draft {valid} --explain")).await?;
    assert!(tried.starts_with("ALLOW  (with the draft)") && tried.contains("doc:a#editor has user:ed"), "{tried}");
    for line in [format!("check user:ann view doc:a --draft {valid}"), "check user:ed view doc:a".to_owned()] {
        assert_eq!(node.run(&node.root, &line).await?.status, Some(1), "{line}");
    }
    let reader = node.holder("user:rita", "reader", "default").await?;
    for (key, file, says) in [
        (&node.root, draft("narrow.zed", &SCHEMA.replace("relation editor: user", ""))?, "editor"),
        (&node.root, draft("wrong.zed", &SCHEMA.replace("= viewer", "= veiwer"))?, "veiwer"),
        (&reader, valid, "define"),
    ] {
        for line in [format!("schema check {file}"), format!("check user:ed view doc:a --draft {file}")] {
            node.run(key, &line).await?.assert_refused(&[says]);
        }
    }

    // A check reveals data, so it needs more than the rights of the write.
    node.set_up("--tenant system role create definer --permission tenant#define tenant#escalate").await?;
    let definer = node.holder("user:dev", "definer", "default").await?;
    node.post(&definer, VALIDATE, &json!({"schema": text})).await?.ok();
    let with_check = json!({"schema": text, "item": {"subject": "user:ed", "permission": "view", "resource": "doc:a"}});
    assert_eq!(node.post(&definer, VALIDATE, &with_check).await?.status, 403);
    assert_eq!(node.post(&node.root, VALIDATE, &with_check).await?.ok()["explanation"]["decision"], "DECISION_ALLOW");
    node.cluster.finish()
}
