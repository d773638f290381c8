//! One query reads the decision logs of all nodes, and names what they may lack.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use portcullis_client::{Client, v1};
use portcullis_model::Timestamp;
use portcullis_tests::Cluster;
use serde_json::{Value, json};

use crate::checks::{make_viewer, views};
use crate::curl::{JSON, send};
use crate::decision_log::exported;
use crate::secured::Secured;
use crate::shell::run_in;

/// Returns all messages of a query as one.
async fn list(client: &Client, request: v1::ListDecisionsRequest) -> anyhow::Result<v1::ListDecisionsResponse> {
    let join = async |mut all: v1::ListDecisionsResponse, next: v1::ListDecisionsResponse| {
        all.decisions.extend(next.decisions);
        all.gaps.extend(next.gaps);
        all.rules.extend(next.rules);
        Ok(all)
    };
    Ok(client.list_decisions(request).await?.try_fold(v1::ListDecisionsResponse::default(), join).await?)
}

fn about(subject: &str) -> v1::ListDecisionsRequest {
    v1::ListDecisionsRequest { subject: subject.to_owned(), ..Default::default() }
}

fn causes(answer: &v1::ListDecisionsResponse) -> BTreeSet<(u64, &str)> {
    answer.gaps.iter().map(|gap| (gap.node, gap.cause.as_str())).collect()
}

fn covers(gap: &v1::DecisionGap, time: Timestamp) -> bool {
    let end = |time: Option<_>| time.map(|time| portcullis_wire::timestamp("end", &time).unwrap());
    end(gap.since).is_none_or(|since| since <= time) && end(gap.until).is_none_or(|until| time <= until)
}

async fn check_everywhere(cluster: &Cluster) -> anyhow::Result<()> {
    for node in cluster.up() {
        for user in ["ann", "leaver"] {
            cluster.client(node).check(views(user, "plan")).await?;
        }
        // This also waits until the node has written them.
        list(cluster.client(node), about("user:nobody")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_entry_is_returned_or_in_a_gap_after_kills_pruning_and_an_erasure() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(3, &["--decision-log", "*"]).await?;
    make_viewer(cluster.client(1)).await?;
    check_everywhere(&cluster).await?;
    let whole = list(cluster.client(2), v1::ListDecisionsRequest::default()).await?;
    assert_eq!((whole.decisions.len(), causes(&whole)), (6, BTreeSet::new()), "{whole:?}");
    assert!(whole.rules.len() == 3 && whole.rules.iter().all(|it| it.rules == "*"), "{whole:?}");

    cluster.kill(2)?;
    cluster.restart(2).await?;
    // Node 3 misses the erasure, and node 4 joins after it.
    cluster.kill(3)?;
    check_everywhere(&cluster).await?;
    let environment = [("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())];
    run_in(&environment, &["audit", "erase", "user:leaver"]).await?.done();
    let partial = run_in(&environment, &["audit", "decisions", "list", "--since", "7d"]).await?;
    assert!(partial.status == Some(2) && partial.stderr.contains("gap: node 3 from"), "{partial:?}");
    assert!(partial.stdout.contains("user:ann") && !partial.stdout.contains("leaver"), "{partial:?}");
    cluster.restart(3).await?;
    cluster.add_node(4, 1).await?;
    cluster.client(4).check(views("ann", "plan")).await?;
    list(cluster.client(4), about("user:nobody")).await?;

    let folder = tempfile::tempdir()?;
    let mut entries = Vec::new();
    for node in 1..=4 {
        let own = exported(&cluster.node(node).data_dir, &folder.path().join(node.to_string())).await?;
        entries.extend(own.into_iter().map(|entry| (node, entry)));
    }
    // Pruning deletes the oldest files, here all that node 2 wrote before it was killed.
    let log = cluster.node(2).data_dir.join("decisions");
    let mut files: Vec<_> = std::fs::read_dir(&log)?.map(|file| Ok(file?.path())).collect::<std::io::Result<_>>()?;
    files.sort();
    let killed = files.iter().position(|file| file.extension().is_some_and(|it| it == "jsonl")).unwrap();
    files[..=killed].iter().try_for_each(std::fs::remove_file)?;

    for asked in 1..=4 {
        let answer = list(cluster.client(asked), v1::ListDecisionsRequest::default()).await?;
        assert_eq!(causes(&answer), [(2, "pruned"), (3, "interrupted")].into(), "{answer:?}");
        assert_eq!(answer.decisions.len(), entries.len() - 2, "{answer:?}");
        assert!(answer.decisions.is_sorted_by_key(|it| it.time.map(|time| (time.seconds, time.nanos))));
        assert!(!format!("{answer:?}").contains("leaver"), "{answer:?}");
        for (node, entry) in &entries {
            let time: Timestamp = entry["time"].as_str().unwrap().parse()?;
            let is_returned = answer.decisions.iter().any(|it| it.node == *node && entry["number"] == it.number);
            assert!(is_returned || answer.gaps.iter().any(|gap| gap.node == *node && covers(gap, time)), "{entry}");
        }
        assert_eq!(list(cluster.client(asked), about("user:leaver")).await?.decisions, []);
    }
    // A later use of the name is another person.
    cluster.client(1).check(views("leaver", "plan")).await?;
    assert_eq!(list(cluster.client(3), about("user:leaver")).await?.decisions.len(), 1);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_are_withheld_if_no_node_knows_which_name_was_erased() -> anyhow::Result<()> {
    let mut cluster = Cluster::start_with(1, &["--decision-log", "*"]).await?;
    make_viewer(cluster.client(1)).await?;
    check_everywhere(&cluster).await?;
    run_in(&[("PORTCULLIS_ENDPOINT", &cluster.node(1).client_address)], &["audit", "erase", "user:leaver"])
        .await?
        .done();
    cluster.terminate(1).await?;
    cluster.restart(1).await?;
    let known = list(cluster.client(1), v1::ListDecisionsRequest::default()).await?;
    assert_eq!((known.decisions.len(), causes(&known)), (2, [(1, "not_recording")].into()), "{known:?}");
    cluster.terminate(1).await?;
    std::fs::remove_file(cluster.node(1).data_dir.join("decisions/erasures"))?;
    cluster.restart(1).await?;
    let unknown = list(cluster.client(1), v1::ListDecisionsRequest::default()).await?;
    assert!(unknown.decisions.is_empty() && causes(&unknown).contains(&(1, "unknown_erasure")), "{unknown:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_sees_only_the_use_of_the_grant_under_review() -> anyhow::Result<()> {
    let node = Secured::start(&["--decision-log", "*"]).await?;
    let schema = tempfile::NamedTempFile::new()?;
    let record = "definition record { permission cleared = granted permission view = cleared & granted }";
    std::fs::write(&schema, format!("use grants definition user {{}} {record}"))?;
    node.set_up(&format!(
        "schema write {}
        role create nurse --permission record#view
        role create glass --permission record#cleared
        entitlement create glass --role glass --scope record:1 --who user:ann --approve 1~of~user:lena --emergency
        grant user:ann nurse record:1 --id ward
        access-review create q1 --all --reviewer user:max --due 1h --reason audit
        tenant create other",
        schema.path().display()
    ))
    .await?;
    node.by(&node.key("user:ann").await?, "request create glass --id e-17 --reason unconscious").await?;
    node.set_up("check user:ann view record:1\ncheck user:ann view record:1 --explain").await?;
    let root = node.cluster.client(1);
    root.for_filtering().check(portcullis_tests::requests::question("user:ann", "cleared", "record:1")).await?;
    node.run(&node.root, "check user:bob view record:2").await?;

    let lena = node.holder("user:lena", "reviewer", "default").await?;
    let max = node.holder("user:max", "reviewer", "default").await?;
    let auditor = node.holder("user:aud", "auditor", "default").await?;
    let found = async |key: &str, flags: &str| -> anyhow::Result<Vec<Value>> {
        let lines = node.by(key, &format!("-o json audit decisions list {flags}")).await?;
        let brief = |it: Value| {
            json!([it["permission"], it["grants"], it["access"], it["purpose"].as_str().unwrap_or_default()])
        };
        lines.lines().map(|line| Ok(brief(serde_json::from_str(line)?))).collect()
    };
    let filter = json!(["cleared", ["e-17"], "emergency", "filter"]);
    assert_eq!(found(&lena, "--request e-17").await?, [json!(["view", ["e-17"], "emergency", ""]), filter.clone()]);
    assert_eq!(found(&auditor, "--request e-17").await?, [json!(["view", ["e-17", "ward"], "emergency", ""]), filter]);
    assert_eq!(found(&max, "--grant ward --access-review q1").await?, [json!(["view", ["ward"], "standing", ""])]);
    for (flags, count) in [
        ("--grant ward --include-explanations", 2),
        ("--resource record:2 --since 1h", 1),
        ("--subject user:ann", 2),
        ("--until 1h", 0),
    ] {
        assert_eq!(found(&auditor, flags).await?.len(), count, "{flags}");
    }
    for (key, flags, says) in [
        (&lena, "--subject user:ann", "`audit`"),
        (&lena, "--grant ward", "not a reviewer of `ward`"),
        (&lena, "--grant ward --access-review q1", "not a reviewer of `ward`"),
        (&max, "--request e-17", "not a reviewer of `e-17`"),
        (&max, "--grant e-17 --access-review q1", "not an access review of grant `e-17`"),
        (&auditor, "--tenant other", "`audit`"),
        (&auditor, "--request e-18", "`e-18` does not exist"),
        (&auditor, "--since 1h --until 2h", "give a later end"),
        (&node.root, "--tenant absent", "absent"),
    ] {
        node.run(key, &format!("audit decisions list {flags}")).await?.assert_refused(&[says]);
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_sees_neither_another_nor_an_earlier_one_of_its_name() -> anyhow::Result<()> {
    let node = Secured::start(&["--decision-log", "*"]).await?;
    node.set_up("tenant create acme").await?;
    for tenant in ["default", "acme"] {
        node.run(&node.root, &format!("--tenant {tenant} check user:{tenant} view document:plan")).await?;
    }
    let sees =
        async |key: &str| anyhow::Ok(node.by(key, "--tenant acme -o json audit decisions list").await?.lines().count());
    assert_eq!(sees(&node.holder("user:aud", "auditor", "acme").await?).await?, 1);
    node.set_up("tenant delete acme\ntenant create acme").await?;
    assert_eq!(sees(&node.holder("user:new", "auditor", "acme").await?).await?, 0);
    assert_eq!(sees(&node.root).await?, 1);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purpose_is_recorded_and_an_unknown_one_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--decision-log", "*"]).await?;
    make_viewer(cluster.client(1)).await?;
    let url = |path: &str| format!("http://{}/{path}", cluster.node(1).http_address);
    let check = json!({"item": {"subject": "user:ann", "permission": "view", "resource": "document:plan"}}).to_string();
    for (purpose, status) in [("filter", 200), ("explain", 400)] {
        let header = format!("portcullis-purpose: {purpose}");
        let flags = [&JSON[..], &["-H", &header]].concat();
        let reply = send(&url("portcullis.v1.Authorization/Check"), &flags, Some(check.as_bytes())).await?;
        assert_eq!(reply.status, status, "{reply:?}");
    }
    let answer = list(cluster.client(1), about("user:ann")).await?;
    assert_eq!(answer.decisions.iter().map(|it| it.purpose.as_str()).collect::<Vec<_>>(), ["filter"]);
    cluster.finish()
}
