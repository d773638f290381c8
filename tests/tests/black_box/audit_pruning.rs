//! `audit prune` deletes only what an export covers, and the features that read the log keep working.

use portcullis_client::v1;
use portcullis_tests::Cluster;

use crate::console::assert_shows;
use crate::console::browser::Browser;
use crate::pruning::{churn, until_reached};
use crate::tenant_export::{assert_fails, run};

#[tokio::test(flavor = "multi_thread")]
async fn a_pruned_log_is_verified_witnessed_backed_up_and_joined() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let dir = folder.path().display();
    let flags = format!("--history-retention-s 1 --change-retention-s 1 --backup-to {dir}/backups --archive-changes");
    let mut cluster = Cluster::start_with(2, &flags.split(' ').collect::<Vec<_>>()).await?;
    run(&cluster, "role|create|viewer|--permission|doc#view").await.done();
    let key = run(&cluster, "audit|keys").await.done().trim().to_owned();
    let witness = format!("audit|witness|--once|--dir|{dir}/heads|--key|{key}");
    run(&cluster, &witness).await.done();
    run(&cluster, &format!("audit|export|--out|{dir}/short")).await.done();
    churn(&cluster).await?;
    churn(&cluster).await?;
    let head = cluster.client(1).get_tree_head(v1::GetTreeHeadRequest::default()).await?.head.unwrap_or_default();
    let before = head.tree_size;
    let revision = churn(&cluster).await?;
    churn(&cluster).await?;
    until_reached(&cluster, "portcullis_changes_pruned_revision", revision).await?;
    run(&cluster, &format!("audit|export|--out|{dir}/old")).await.done();
    run(&cluster, &format!("audit|export|--from|1|--out|{dir}/late")).await.done();

    let prune = |export: &str| format!("audit|prune|--before|{before}|--export|{dir}/{export}");
    assert_fails(&cluster, &prune("short"), "make a new export").await;
    assert_fails(&cluster, &prune("late"), "export from leaf 0").await;
    let old = std::fs::read_to_string(folder.path().join("old"))?;
    let without_names: String = old.split_inclusive('\n').filter(|line| !line.starts_with(r#"{"stands""#)).collect();
    std::fs::write(folder.path().join("bare"), without_names)?;
    assert_fails(&cluster, &prune("bare"), "which pruning would lose").await;
    let forged =
        v1::PruneAuditLogRequest { before, export_size: before, export_root: vec![0; 32], ..Default::default() };
    assert_eq!(cluster.client(1).prune_audit_log(forged).await.unwrap_err().reason(), "NOT_PRUNABLE");
    run(&cluster, "audit|prove|0").await.done();
    for _ in 0..2 {
        assert_eq!(run(&cluster, &prune("old")).await.done().trim(), format!("the log begins at leaf {before}"));
    }

    assert_fails(&cluster, "audit|prove|0", "export").await;
    let browser = Browser::acting_as(&cluster.node(1).http_address, "user:admin").await?;
    assert_shows(&browser.get("/ui/audit?deep=1&all=yes").await?, &["/ui/audit/record?"]);
    run(&cluster, &format!("audit|prove|{before}")).await.done();
    assert_fails(&cluster, &witness, "--export").await;
    run(&cluster, &format!("{witness}|--export|{dir}/old")).await.done();
    run(&cluster, "audit|erase|user:ann|user:never-seen").await.done();
    let tail = run(&cluster, "audit|tail|-n|1000").await.done();
    assert!(tail.contains("PruneAudit") && !tail.contains("user:ann") && !tail.contains("never-seen"), "{tail}");
    run(&cluster, &witness).await.done();
    run(&cluster, &format!("audit|export|--out|{dir}/rest")).await.done();
    let verify = |first: &str| format!("audit|verify|{dir}/{first}|{dir}/rest|--key|{key}");
    assert!(run(&cluster, &verify("old")).await.done().contains("intact"));
    assert_ne!(run(&cluster, &verify("short")).await.status, Some(0));

    // An export may lack what an erasure has removed.
    run(&cluster, &prune("rest")).await.done();
    for verb in ["create", "verify"] {
        let output = run(&cluster, &format!("backup|{verb}|{dir}/backup")).await;
        assert_eq!(output.status, Some(0), "{output:?}");
    }
    cluster.add_node(3, 1).await?;
    cluster.agreed_hash().await?;
    cluster.finish()
}
