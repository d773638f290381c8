//! The operations around checks, in one tenant that grows: a restart, reads of the past, a narrower schema and a join.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use portcullis_client::v1::relationship_update::Operation::Touch;
use portcullis_client::{Client, Options, v1};
use portcullis_wire::v1::authorization_client::AuthorizationClient;

use crate::bulk::{SHRINKS_AFTER, uuid};
use crate::drive::{CALLERS, Load, connections, percentile};
use crate::node::Node;
use crate::process::{self, Process};
use crate::production::ROWS_PER_WRITE;
use crate::report::{Report, Row};
use crate::{Args, checks, cluster};

const SCHEMA: &str = "use grants
    definition user {} definition group { relation member: user }
    definition document { relation viewer: user | group#member  permission view = viewer + granted }";
/// The documents of each user, who therefore needs several pages of a lookup.
const DOCUMENTS_PER_USER: usize = 100;
const VIEWERS_PER_DOCUMENT: usize = 10;
/// More than the 1,000 changes whose versions a node keeps in memory.
const LATER_WRITES: usize = 1_200;
const IMPORTERS: usize = 4;
const CALLS_PER_S: usize = 200;
const LOAD_TIMEOUT: Duration = Duration::from_hours(2);

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    let largest = args.millions.iter().max().context("`--millions` is empty")?;
    let budget = format!("--memory-budget-mib {}", 4_096.max(largest * 100));
    let node = Node::new(&args.portcullis, &format!("--node-id 1 {budget}"))?;
    let mut running = node.start(&[])?;
    node.init().await?;
    let client = client(&node.endpoint, Duration::from_mins(1))?;
    write_schema(&client, SCHEMA).await?;
    node.run("role create reader --permission document#view")?;
    node.run("grant user:guest reader document:welcome")?;
    node.run("lock add group:suspended#member --reason benchmark")?;
    let import = Load::new(vec![client.clone()], |client, nth| {
        let rows = (nth * ROWS_PER_WRITE..(nth + 1) * ROWS_PER_WRITE).map(row).collect();
        async move { cluster::write(&client, Touch, rows).await }
    });
    let mut size = 0;
    for millions in &args.millions {
        let calls = args.scaled(millions * 1_000_000).saturating_sub(size).div_ceil(ROWS_PER_WRITE);
        ensure!(calls > 0, "`--millions` must be in rising order");
        import.send(IMPORTERS, calls).await?;
        size += calls * ROWS_PER_WRITE;
        // A start replays the write buffer, whose contents would otherwise depend on where the import happened to end.
        tokio::time::sleep(SHRINKS_AFTER).await;
        let mut add = |name: &str, amount| report.add(Row::amount(&format!("{name}, {millions} million"), amount));
        add("Table files for each relationship", (node.state_bytes()? as f64 / size as f64, "bytes"));
        let names = ["A past check", "A later page of a lookup", "Narrowing the schema"];
        for (name, took) in names.into_iter().zip(operations(&client).await?) {
            add(name, (took.as_secs_f64() * 1e3, "ms"));
        }
        drop(running);
        let begun = Instant::now();
        running = node.start(&[])?;
        process::until("the restarted node", async || decides(&node).await).await?;
        add("Restart until the first decision", (begun.elapsed().as_secs_f64(), "s"));
        until_loaded(&node).await?;
        add("Restart until all is loaded", (begun.elapsed().as_secs_f64(), "s"));
        add("Peak memory of that start", (running.observed().memory_mib("VmHWM")?, "MiB"));
        add("Memory after that start", (running.observed().memory_mib("VmRSS")?, "MiB"));
        let (_empty, address) = Process::listening(&args.portcullis, "empty-service").await?;
        let (ours, empty) = (load(&node.endpoint, size, true)?, load(&address, size, false)?);
        let rounds = args.schedule().compare(&ours, &empty, CALLERS).await?;
        report.add(Row::rates(&format!("`Check`, UUIDs, {millions} million"), rounds, checks::EMPTY));
    }
    let joiner = Node::new(&args.portcullis, &format!("--node-id 2 --join {} {budget}", node.endpoint))?;
    let (took, peak_mib) = join(&joiner, &client, size).await?;
    report.add(Row::amount(&format!("Joining under checks and writes, {largest} million"), (took.as_secs_f64(), "s")));
    report.add(Row::amount(&format!("Peak memory of that node, {largest} million"), (peak_mib, "MiB")));
    Ok(())
}

fn user(nth: usize) -> String {
    let team = nth / (DOCUMENTS_PER_USER * VIEWERS_PER_DOCUMENT);
    format!("user:{}", uuid(usize::MAX - team * VIEWERS_PER_DOCUMENT - nth % VIEWERS_PER_DOCUMENT))
}

fn document(nth: usize) -> String {
    format!("document:{}", uuid(nth / VIEWERS_PER_DOCUMENT))
}

fn row(nth: usize) -> String {
    format!("{}#viewer@{}", document(nth), user(nth))
}

fn question(nth: usize) -> v1::CheckRequest {
    let resource = document(nth);
    let item = v1::CheckItem { subject: user(nth), permission: "view".to_owned(), resource, context: String::new() };
    v1::CheckRequest { item: Some(item), ..<_>::default() }
}

fn client(endpoint: &str, timeout: Duration) -> Result<Client> {
    Ok(Client::new(Options { timeout, ..Options::new([endpoint]) })?)
}

async fn allows(client: &Client, request: v1::CheckRequest) -> Result<()> {
    ensure!(client.check(request).await?.decision() == v1::Decision::Allow, "wrong decision");
    Ok(())
}

/// Each attempt has a new client, which has no backoff.
async fn decides(node: &Node) -> Result<()> {
    allows(&client(&node.endpoint, Duration::from_millis(50))?, question(0)).await
}

/// Checks relationships all over the tenant.
fn load(endpoint: &str, size: usize, verifies: bool) -> Result<Load> {
    Ok(Load::new(connections(|| client(endpoint, Duration::from_mins(1)))?, move |client, nth| async move {
        let request = question(nth.wrapping_mul(2_654_435_761) % size);
        if verifies { allows(&client, request).await } else { Ok(client.check(request).await.map(drop)?) }
    }))
}

async fn write_schema(client: &Client, schema: &str) -> Result<()> {
    Ok(client.write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..<_>::default() }).await.map(drop)?)
}

fn writes(client: &Client) -> Load {
    Load::new(vec![client.clone()], |client, _| async move {
        let member = format!("group:busy#member@user:{}", rand::random::<u64>());
        cluster::write(&client, Touch, vec![member]).await
    })
}

/// Returns the token of the next page.
async fn page(client: &Client, page_token: String) -> Result<String> {
    let (permission, resource_type) = ("view".to_owned(), "document".to_owned());
    let request = v1::LookupResourcesRequest {
        subject: user(0),
        permission,
        resource_type,
        page_size: 10,
        page_token,
        ..<_>::default()
    };
    let mut results = AuthorizationClient::new(client.channel()).lookup_resources(request).await?.into_inner();
    let mut next = String::new();
    while let Some(message) = results.message().await? {
        next = message.next_page_token;
    }
    ensure!(!next.is_empty(), "the lookup has no further page");
    Ok(next)
}

async fn timed<T>(operation: impl Future<Output = Result<T>>) -> Result<Duration> {
    let begun = Instant::now();
    operation.await.map(|_| begun.elapsed())
}

/// Returns the median times of a past check, a later page and a narrower schema.
async fn operations(client: &Client) -> Result<[Duration; 3]> {
    let mut times: [Vec<Duration>; 3] = <_>::default();
    for nth in 0..3 {
        let schema = v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..<_>::default() };
        let token = client.write_schema(schema).await?.position.context("the write has no position")?.token;
        // A lookup of the very revision would share what the past check has prepared.
        writes(client).send(1, 1).await?;
        let next = page(client, String::new()).await?;
        writes(client).send(CALLERS, LATER_WRITES).await?;
        let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::AtExact(token)) });
        times[0].push(timed(allows(client, v1::CheckRequest { consistency, ..question(nth) })).await?);
        times[1].push(timed(page(client, next)).await?);
        times[2].push(timed(write_schema(client, &SCHEMA.replace(" | group#member", ""))).await?);
    }
    write_schema(client, SCHEMA).await?;
    Ok(times.map(|mut times| percentile(&mut times, 50)))
}

async fn until_loaded(node: &Node) -> Result<()> {
    let (begun, client) = (Instant::now(), client(&node.endpoint, Duration::from_secs(5))?);
    while decides(node).await.is_err()
        || client.status(<_>::default()).await?.loading.is_some_and(|loading| !loading.nodes.is_empty())
    {
        ensure!(begun.elapsed() < LOAD_TIMEOUT, "the node has not loaded its data");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Returns the time until the node has loaded, and its peak memory.
async fn join(node: &Node, leader: &Client, size: usize) -> Result<(Duration, f64)> {
    let (begun, running, has_ended) = (Instant::now(), node.start(&[])?, Cell::new(false));
    let checks = Load::new(vec![client(&node.endpoint, Duration::from_millis(100))?], move |client, nth| async move {
        // Until it has caught up, the node may refuse, but it must not deny.
        let answer = client.check(question(nth % size)).await;
        ensure!(answer.ok().is_none_or(|answer| answer.decision() == v1::Decision::Allow), "wrong decision");
        Ok(())
    });
    let loaded = async {
        until_loaded(node).await?;
        has_ended.set(true);
        anyhow::Ok(begun.elapsed())
    };
    let writes = writes(leader);
    let (took, ..) =
        tokio::try_join!(loaded, checks.pace(CALLS_PER_S, &has_ended), writes.pace(CALLS_PER_S, &has_ended))?;
    Ok((took, running.observed().memory_mib("VmHWM")?))
}
