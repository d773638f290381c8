//! Generates the table in `docs/reference/metrics.md`, and keeps the hand-written text above it.
//!
//! Types and labels come from a running leader. For a metric that it does not show, they come from the macro that records it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

use anyhow::Context;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::requests::{question, role};
use portcullis_tests::{Cluster, wait};

use super::{compare, sources};
use crate::doc_walkthroughs::Page;

const TABLE_HEADING: &str = "\n## All metrics\n";
/// The metrics that a healthy cluster does not show, and whose labels are not arguments of a macro.
const IRREGULAR: [(&str, &str, &[&str]); 3] = [
    ("portcullis_alarm", "gauge", &["group", "alarm"]),
    ("portcullis_lease_stalls_total", "counter", &["group", "holder"]),
    ("portcullis_replication_alarm", "gauge", &["group", "alarm", "node"]),
];

/// A metric's Prometheus type and the names of its labels.
struct Shape<'a> {
    kind: &'a str,
    labels: BTreeSet<&'a str>,
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_reference_is_current() -> anyhow::Result<()> {
    let code = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates"))?;
    let help = include_str!("../../../../crates/runtime/server/src/metric_help.txt");
    let cluster = Cluster::start(3).await?;
    let mut table = Ok(String::new());
    let leader = cluster.leader().await?;
    cluster.client(leader).create_role(role("viewer", ["document#view"])).await?;
    cluster.client(leader).check(question("user:ann", "view", "document:plan")).await?;
    // Some metrics, such as a peer's round-trip time, appear only after their first measurement.
    let complete = wait::until_true("every metric to be known", WAIT_TIMEOUT, async || {
        let scraped = cluster.node(cluster.leader().await?).http("/metrics").await?.1;
        table = render(&scraped, &code, help);
        Ok(table.is_ok())
    })
    .await;
    let table = table?;
    complete?;
    cluster.finish()?;

    let page = Page::read("docs/reference/metrics.md")?.text;
    let (head, _) = page.split_once(TABLE_HEADING).context("the page lacks the heading of its table")?;
    let introduction = head.splitn(4, '\n').last().unwrap_or_default();
    let source = "a node's `/metrics` and the source, except for the text above [the table](#all-metrics)";
    compare("metrics.md", "Metrics reference", source, &format!("{introduction}{TABLE_HEADING}\n{table}"))
}

fn render(scraped: &str, code: &str, help: &str) -> anyhow::Result<String> {
    // A node uses the first description of a name.
    let served = scraped.lines().filter_map(|line| line.strip_prefix("# HELP "));
    let descriptions: BTreeMap<&str, &str> =
        help.lines().rev().chain(served).filter_map(|line| line.split_once(' ')).collect();
    let is_name = |word: &&str| {
        word.strip_prefix("portcullis_").is_some_and(|rest| {
            // `portcullis_parent` and `portcullis_kept` are names in models, and the others in metadata.
            !["", "parent", "kept", "agent_user", "only_if"].contains(&rest)
                && rest.bytes().all(|byte| matches!(byte, b'_' | b'a'..=b'z' | b'0'..=b'9'))
        })
    };
    let shown = scraped.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let names: BTreeSet<&str> =
        code.split('"').filter(is_name).chain(shown).chain(descriptions.keys().copied()).collect();

    let mut table = "| Metric | Type | Labels | Description |\n|---|---|---|---|\n".to_owned();
    for name in names {
        let description = descriptions.get(name).with_context(|| format!("metric_help.txt lacks `{name}`"))?;
        let shape = observed(scraped, name).or_else(|| declared(code, name));
        let Shape { kind, labels } =
            shape.with_context(|| format!("the leader does not show `{name}`, and no macro names it"))?;
        let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
        writeln!(table, "| `{name}` | {kind} | {} | {description} |", labels.join(", "))?;
    }
    Ok(table)
}

fn observed<'a>(scraped: &'a str, name: &str) -> Option<Shape<'a>> {
    let kind = scraped.lines().find_map(|line| line.strip_prefix("# TYPE ")?.strip_prefix(name)?.strip_prefix(' '))?;
    // Only the count of a distribution has no label for a bucket or a quantile.
    let suffix = if matches!(kind, "histogram" | "summary") { "_count" } else { "" };
    let mut samples = scraped.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(suffix));
    let sample = samples.find(|rest| rest.starts_with(['{', ' ']))?;
    let labels = sample.split('"').step_by(2).filter_map(|part| part.trim_start_matches(['{', ',']).strip_suffix('='));
    Some(Shape { kind, labels: labels.collect() })
}

fn declared<'a>(code: &'a str, name: &str) -> Option<Shape<'a>> {
    if let Some((_, kind, labels)) = IRREGULAR.into_iter().find(|(irregular, ..)| *irregular == name) {
        return Some(Shape { kind, labels: labels.iter().copied().collect() });
    }
    // The recorder has no buckets, so it exports histograms as summaries.
    [("counter", "counter"), ("gauge", "gauge"), ("histogram", "summary")].into_iter().find_map(|(recorder, kind)| {
        let (_, rest) = code.split_once(&format!("{recorder}!(\"{name}\""))?;
        let mut depth = 1;
        let (arguments, _) = rest.split_once(|character: char| {
            depth += i32::from(character == '(') - i32::from(character == ')');
            depth == 0
        })?;
        let mut labels: BTreeSet<&str> =
            arguments.split("\" =>").filter_map(|part| Some(part.rsplit_once(", \"")?.1)).collect();
        // These are the labels from `replicas::labels`.
        if arguments.contains("labels") {
            labels.insert("group");
        }
        Some(Shape { kind, labels })
    })
}
