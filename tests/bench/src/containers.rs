//! Checks through declared containers, against a twin tenant that uses `parent`.

use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use portcullis_client::v1;
use portcullis_client::v1::relationship_update::Operation::Touch;

use crate::checks::{self, BATCH, FOLLOWER};
use crate::cluster::{self, Check, Cluster, Dataset};
use crate::compare::compare;
use crate::drive::{CALLERS, CONNECTIONS, Load, connections};
use crate::report::Row;

const DOCUMENTS: usize = 100_000;
const FOLDERS: usize = 2_000;
const ORGANISATIONS: usize = 50;
/// One in this many organisations is locked.
const LOCKED: usize = 10;
/// Has no factor in common with the number of documents, so that consecutive checks are scattered over all of them.
const STRIDE: usize = 7_919;
const REFERENCE: &str = "through `parent`";

pub(crate) async fn run(binary: &Path) -> Result<Vec<Row>> {
    let cluster = Cluster::start(binary, 3, false, &[]).await?;
    let [ours, our_batches] = tenant(&cluster, "inside", "permission portcullis_parent = inside").await?;
    let [theirs, their_batches] = tenant(&cluster, "parent", "").await?;
    let single = compare(&ours, &theirs, CALLERS).await?;
    let batched = compare(&our_batches, &their_batches, CONNECTIONS).await?.of_items(BATCH, BATCH);
    Ok(vec![
        Row::rates("`Check` through declared containers", single, REFERENCE),
        Row::rates("The same in batches of 1,000", batched, REFERENCE),
    ])
}

/// Loads a tenant that is named after its relation, and returns its single and its batched checks. A role on the organisation is
/// the only way to a document, so each check walks the containers for grants and for locks.
async fn tenant(cluster: &Cluster, link: &str, declaration: &str) -> Result<[Load; 2]> {
    cluster.run(&format!("tenant create {link}"))?;
    let client = cluster.client(1, link)?;
    let level = |name: &str, above: &str| {
        format!(
            "definition {name} {{ relation {link}: {above} relation viewer: user permission view = viewer + {link}->view {declaration} }}"
        )
    };
    let top = "definition user {} definition org { relation viewer: user permission view = viewer }";
    let schema = [top, &level("folder", "org"), &level("document", "folder")].join("\n");
    client.write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    let folders = (0..FOLDERS).map(|nth| format!("folder:{nth}#{link}@org:{}", nth % ORGANISATIONS));
    let documents = (0..DOCUMENTS).map(|nth| format!("document:{nth}#{link}@folder:{}", nth % FOLDERS));
    for batch in folders.chain(documents).collect::<Vec<_>>().chunks(BATCH) {
        cluster::write(&client, Touch, batch.to_vec()).await?;
    }
    cluster.run(&format!("--tenant {link} role create reader --permission document#view"))?;
    for nth in 0..ORGANISATIONS {
        cluster.run(&format!("--tenant {link} grant user:{nth} reader org:{nth}"))?;
        if nth % LOCKED == 0 {
            cluster.run(&format!("--tenant {link} lock add org:{nth} --reason unpaid"))?;
        }
    }
    let checks = (0..DOCUMENTS).map(|nth| nth * STRIDE % DOCUMENTS).map(|nth| Check {
        subject: format!("user:{}", nth % ORGANISATIONS),
        resource: format!("document:{nth}"),
        allowed: nth % LOCKED != 0,
    });
    let dataset = Arc::new(Dataset { tenant: link.to_owned(), checks: checks.collect() });
    let clients = connections(|| cluster.client(FOLLOWER, link))?;
    Ok([checks::single(clients.clone(), &dataset), checks::batches(clients, &dataset)])
}
