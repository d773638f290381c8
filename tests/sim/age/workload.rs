//! Sends the calls of `workload.txt`, whose opening comment describes its syntax.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use portcullis_sim::generator::{key_set, sign, token};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::cluster::{Cluster, LOOPBACK, TIMEOUT, settle};
use crate::counts::{Counts, Unit, Work};

/// The first write of a day in the compared months. It scans nothing but the idempotency records that it evicts.
pub(crate) const EVICTING_CALL: &str = r#"RiskScores/SetRiskScore {"subject":"user:ann","score":1,<key>}"#;
/// Evictions read ahead, so only one write in this many is sure to scan.
const EVICTING_CALLS: usize = 16;
const POLL_EVERY: Duration = Duration::from_millis(200);
const WAIT: Duration = Duration::from_secs(8);

pub(crate) struct Workload<'a> {
    cluster: &'a Cluster,
    variables: BTreeMap<&'static str, String>,
    days: u64,
    calls: u64,
}

/// Returns the lines of a section, without comments.
pub(crate) fn section(name: &str) -> impl Iterator<Item = &'static str> {
    let (_, rest) = include_str!("workload.txt")
        .split_once(&format!("\n[{name}]\n"))
        .expect("INVARIANT: the file has each section");
    rest.lines().take_while(|line| !line.starts_with('[')).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

impl<'a> Workload<'a> {
    /// Also starts the endpoint of the webhooks.
    pub(crate) async fn new(cluster: &'a Cluster) -> Result<Self> {
        let endpoint = TcpListener::bind(LOOPBACK).await?;
        let variables = [
            ("endpoint", format!("http://{}", endpoint.local_addr()?)),
            ("jwks", json!(key_set()).to_string()),
            ("nodes", json!((1..=cluster.nodes.len()).collect::<Vec<_>>()).to_string()),
            ("cursor", String::new()),
            ("cookie", String::new()),
        ];
        let routes = axum::Router::new().route("/events", axum::routing::post(async |_: String| ()));
        tokio::spawn(axum::serve(endpoint, routes).into_future());
        Ok(Self { cluster, variables: variables.into(), days: 0, calls: 0 })
    }

    pub(crate) fn begin_day(&mut self) {
        self.variables.extend([("yesterday", self.days.to_string()), ("today", (self.days + 1).to_string())]);
        self.days += 1;
        self.read_clock();
    }

    /// Sends the calls of a section, and counts the work of each.
    pub(crate) async fn run(&mut self, name: &str, counts: &mut Counts) -> Result<()> {
        self.variables.insert("n", format!("{:07}", self.calls));
        self.read_clock();
        for line in section(name) {
            if line == "WAIT" {
                settle(WAIT).await;
                continue;
            }
            self.run_line(line, counts).await.with_context(|| format!("`{line}` failed"))?;
        }
        Ok(())
    }

    async fn run_line(&mut self, line: &'static str, counts: &mut Counts) -> Result<()> {
        let (line, awaited) = line.split_once(" UNTIL ").unwrap_or((line, ""));
        let (call, capture) = line.split_once(" SET ").unwrap_or((line, ""));
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let request = self.request(call)?;
            settle(Duration::ZERO).await;
            let before = Work::of(&self.cluster.nodes);
            let response = self.send(&request).await?;
            if awaited.is_empty() {
                counts.add_work(call, &before, &Work::of(&self.cluster.nodes));
            }
            if let Some((name, marker)) = capture.split_once(' ') {
                let value = response.split_once(marker).and_then(|(_, rest)| rest.split(['"', ';']).next());
                self.variables.insert(name, value.unwrap_or_default().to_owned());
            }
            let status = response.split(' ').nth(1).unwrap_or_default();
            // A stream reports its error in its last line.
            let has_succeeded = status.starts_with(['2', '3']) && !response.contains("\n{\"error\"");
            if has_succeeded && response.contains(awaited) {
                return Ok(());
            }
            ensure!(!awaited.is_empty() && Instant::now() < deadline, "{response}");
            settle(POLL_EVERY).await;
        }
    }

    /// Counts the tombstones that the longest scan for evictions steps over.
    pub(crate) async fn evict(&mut self, counts: &mut Counts) -> Result<()> {
        let mut most = 0;
        for _ in 0..EVICTING_CALLS {
            let mut of_call = Counts::default();
            self.run_line(EVICTING_CALL, &mut of_call).await?;
            most = most.max(of_call.get(EVICTING_CALL, Unit::TombstonesSkipped));
            for unit in [Unit::RowsRead, Unit::Allocations] {
                counts.add(EVICTING_CALL, unit, of_call.get(EVICTING_CALL, unit));
            }
        }
        counts.add(EVICTING_CALL, Unit::TombstonesSkipped, most);
        Ok(())
    }

    fn read_clock(&mut self) {
        self.variables.insert("now", (self.cluster.now().0 / 1_000).to_string());
        self.variables.insert("later", self.cluster.now().plus_ms(3_600_000).to_string());
    }

    fn request(&mut self, call: &str) -> Result<String> {
        self.calls += 1;
        let key = format!(r#""options":{{"idempotencyKey":"k{}","reason":"routine"}}"#, self.calls);
        let mut call = call.replace("<key>", &key);
        for (name, value) in &self.variables {
            call = call.replace(&format!("<{name}>"), value);
        }
        let (user, call) = match call.split_once(' ') {
            Some(parts) if call.starts_with("user:") => parts,
            _ => ("user:root", call.as_str()),
        };
        let (verb, rest) = call.split_once(' ').context("the call has no body or path")?;
        let (target, body) = if verb.contains('/') {
            (format!("POST /portcullis.v1.{verb}"), rest)
        } else {
            let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
            (format!("{verb} {path}"), body)
        };
        let (kind, body) = if target.contains("/ssf/") {
            ("secevent+jwt", sign("secevent+jwt", &serde_json::from_str(body)?))
        } else {
            (if target.contains("/ui/") { "x-www-form-urlencoded" } else { "json" }, body.to_owned())
        };
        let bearer = token(user, self.variables["now"].parse::<i64>()? * 1_000);
        // A response of HTTP/1.0 needs no parser: it has no chunks, and ends with its connection.
        Ok(format!(
            "{target} HTTP/1.0\r\nhost: localhost\r\nauthorization: Bearer {bearer}\r\ncookie: {}\r\n\
             content-type: application/{kind}\r\ncontent-length: {}\r\n\r\n{body}",
            self.variables["cookie"],
            body.len()
        ))
    }

    async fn send(&self, request: &str) -> Result<String> {
        let exchange = async {
            let mut stream = TcpStream::connect(self.cluster.http_address()).await?;
            stream.write_all(request.as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            Ok(response)
        };
        tokio::time::timeout(TIMEOUT, exchange).await?
    }
}
