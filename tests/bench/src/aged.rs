//! Checks, writes and a start on a node with a long history, against a new node with the same live data.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use portcullis_client::v1::relationship_update::Operation::{Delete, Touch};
use portcullis_client::{Client, Options};

use crate::bulk::uuid;
use crate::checks::{self, DOCS_SIZE};
use crate::compare::compare;
use crate::drive::{CALLERS, Load, connections};
use crate::node::Node;
use crate::report::Row;
use crate::{Args, cluster, process, shards, writes};

/// Each cycle creates and deletes a relationship, and creates and revokes a grant.
const CYCLES: usize = 1_000_000;
const WRITES_PER_CYCLE: usize = 4;
const MEMORY_SAMPLES: usize = 8;
/// Longer than idempotency records and the history are kept.
const AGE_S: u32 = 25 * 3_600;
const PRUNED_DAYS: u32 = 6;
const PRUNED_CYCLES_PER_DAY: usize = 50_000;
const NEW: &str = "a new node";

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let (binary, size) = (&args.portcullis, args.scaled(DOCS_SIZE as usize));
    let (aged, new) = (Node::new(binary, "--node-id 1")?, Node::new(binary, "--node-id 1")?);
    let running = [aged.start(&days_ago(1, aged.folder.path())?)?, new.start(&[])?];
    tokio::try_join!(aged.init(), new.init())?;
    new.load(binary, size)?;
    let dataset = Arc::new(aged.load(binary, size)?);
    aged.create_role(&dataset)?;
    let clients = |node: &Node| connections(|| node.client(&dataset));
    let (churn, cycles) = (Load::new(clients(&aged)?, cycle), args.scaled(CYCLES / MEMORY_SAMPLES));
    let mut earlier = Vec::new();
    for _ in 0..MEMORY_SAMPLES {
        earlier.push(format!("{:.0}", running[0].observed().memory_mib("VmRSS")?));
        churn.send(CALLERS, cycles).await?;
    }
    let memory = Row::amount("Resident memory after ageing", (running[0].observed().memory_mib("VmRSS")?, "MiB"));
    drop(running);

    // The measured writes add live data, so they come last.
    let starts = (aged.start_time(&dataset).await?, new.start_time(&dataset).await?);
    let added_bytes = aged.state_bytes()?.saturating_sub(new.state_bytes()?);
    let written = cycles * MEMORY_SAMPLES * WRITES_PER_CYCLE;
    let _running = [aged.start(&[])?, new.start(&[])?];
    for node in [&aged, &new] {
        process::until("the restarted node", async || node.decides(&dataset).await).await?;
    }
    let (ours, theirs) = (clients(&aged)?, clients(&new)?);
    let checked =
        compare(&checks::single(ours.clone(), &dataset), &checks::single(theirs.clone(), &dataset), CALLERS).await?;
    let wrote = compare(&writes::load(ours), &writes::load(theirs), CALLERS).await?;
    Ok(vec![
        Row::rates("`Check` on an aged node", checked, NEW),
        Row::rates("Single writes on an aged node", wrote, NEW),
        Row::times("Start of an aged node", starts, NEW),
        memory.beside(format!("before each eighth: {}", earlier.join(", "))),
        Row::amount("Disk space for each write while ageing", (added_bytes as f64 / written as f64, "bytes")),
        pruned_size(args).await?,
    ])
}

/// Creates and deletes new relationships every day, and prunes the audit log of the day before. A backup has exactly the live rows.
async fn pruned_size(args: &Args) -> Result<Row> {
    let node =
        Node::new(&args.portcullis, "--node-id 1 --backup-to backups --archive-changes --change-retention-s 3600")?;
    let (folder, cycles) = (node.folder.path(), args.scaled(PRUNED_CYCLES_PER_DAY));
    let (mut sizes, mut exported) = (Vec::new(), None);
    for day in 0..PRUNED_DAYS {
        let _running = node.start(&days_ago(PRUNED_DAYS - day, folder)?)?;
        let client = Client::new(Options::new([&node.endpoint]))?;
        let (export, backup) = (folder.join("export"), folder.join(format!("backup{day}")));
        if day == 0 {
            node.init().await?;
        }
        let churn = Load::new(vec![client.clone()], move |client, nth| async move {
            let row = format!("group:{}#member@user:ann", uuid(day as usize * cycles + nth));
            cluster::write(&client, Touch, vec![row.clone()]).await?;
            cluster::write(&client, Delete, vec![row]).await
        });
        process::until("the node", async || churn.send(1, 1).await).await?;
        churn.send(CALLERS, cycles).await?;
        if let Some(before) = exported {
            let prune = format!("audit prune --before {before} --export {}", export.display());
            process::until("the pruning of the change records", async || node.run(&prune)).await?;
            std::fs::remove_file(&export)?;
        }
        // The record at the start of the history stays, and that may be one of the day's last.
        exported = client.get_tree_head(<_>::default()).await?.head.map(|head| head.tree_size.saturating_sub(10));
        node.run(&format!("audit export --out {}", export.display()))?;
        node.run(&format!("backup create {}", backup.display()))?;
        sizes.push(backup.metadata()?.len() as f64 / f64::from(1 << 20));
    }
    let last = sizes.pop().unwrap_or_default();
    let earlier: Vec<String> = sizes.iter().map(|size| format!("{size:.1}")).collect();
    Ok(Row::amount("State with all pruning on", (last, "MiB"))
        .beside(format!("on each earlier day: {}", earlier.join(", "))))
}

async fn cycle(client: Client, nth: usize) -> Result<()> {
    for operation in [Touch, Delete] {
        cluster::write(&client, operation, vec![format!("document:old{nth}#viewer@user:old{}", nth % 1_000)]).await?;
    }
    shards::revoke(&client).await.map(drop)
}

/// Returns the environment of a process whose wall clock is behind. It slows the process, so no time is measured with it.
fn days_ago(days: u32, folder: &Path) -> Result<[(&'static str, PathBuf); 2]> {
    std::fs::write(folder.join("offset.c"), include_str!("../../tests/black_box/clocks/offset.c"))?;
    std::fs::write(folder.join("offset"), format!("-{}", days * AGE_S))?;
    process::output(process::command("cc", "-shared -fPIC -o offset.so offset.c").current_dir(folder))?;
    Ok([("LD_PRELOAD", folder.join("offset.so")), ("CLOCK_OFFSET_FILE", folder.join("offset"))])
}
