//! Checks, writes and a start on a node with a long history, against a new node with the same live data.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use portcullis_client::Client;
use portcullis_client::v1::relationship_update::Operation::{Delete, Touch};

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
const NEW: &str = "a new node";

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let (binary, size) = (&args.portcullis, args.scaled(DOCS_SIZE as usize));
    let (aged, new) = (Node::new(binary, "--node-id 1")?, Node::new(binary, "--node-id 1")?);
    let running = [aged.start(&yesterday(aged.folder.path())?)?, new.start(&[])?];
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
    ])
}

async fn cycle(client: Client, nth: usize) -> Result<()> {
    for operation in [Touch, Delete] {
        cluster::write(&client, operation, vec![format!("document:old{nth}#viewer@user:old{}", nth % 1_000)]).await?;
    }
    shards::revoke(&client).await.map(drop)
}

/// Returns the environment of a process whose wall clock is behind. It slows the process, so no time is measured with it.
fn yesterday(folder: &Path) -> Result<[(&'static str, PathBuf); 2]> {
    std::fs::write(folder.join("offset.c"), include_str!("../../tests/black_box/clocks/offset.c"))?;
    std::fs::write(folder.join("offset"), format!("-{AGE_S}"))?;
    process::output(process::command("cc", "-shared -fPIC -o offset.so offset.c").current_dir(folder))?;
    Ok([("LD_PRELOAD", folder.join("offset.so")), ("CLOCK_OFFSET_FILE", folder.join("offset"))])
}
