//! Makes every call at a host of its shard, at a node of the root and at a node that hosts nothing, while all is well, while the
//! shard is down and while the root is down. The answer is that for a tenant of the root, or an error that says what was done.
//!
//! The requests are those of `tests/fields.txt`, which must have one for each method.

use std::collections::BTreeMap;

use anyhow::Context;
use futures::future::try_join_all;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tonic_types::StatusExt;

use super::{HOST, ROOT, Sharded, id_of};
use crate::callers::key_of;
use crate::fields::Table;
use crate::methods::Method;

const IDLE: u64 = 3;
const PLACES: [u64; 3] = [HOST, ROOT, IDLE];
/// They take a tenant, and read the whole log of its shard.
const OF_THE_LOG: [&str; 2] = ["Audit/ReadRecords", "Audit/ListRefusedCalls"];
/// The methods without a tenant that change nothing begin with one of these.
const READS: [&str; 5] = ["Get", "List", "Read", "Prove", "Locate"];
/// The commands for a tenant, in an order in which each succeeds.
const COMMANDS: [&str; 21] = [
    "role create viewer --permission document#view",
    "role list",
    "grant user:alice viewer document:plan --id g",
    "grants list",
    "grants get g",
    "check user:alice view document:plan",
    "lookup resources user:alice view document",
    "who --could view document:plan",
    "relationship create group:eng#member@user:bob",
    "relationship export",
    "lock add user:bob --id l --reason none",
    "lock list",
    "lock remove l",
    "deactivation add user:bob",
    "deactivation list",
    "deactivation remove user:bob",
    "report orphans",
    "webhook list",
    "config-export",
    "whoami",
    "revoke g",
];

struct Sweep {
    sharded: Sharded,
    ann: String,
    methods: BTreeMap<String, Method>,
    tables: [Table; 2],
}

/// A method, and the outline of its answer.
type Answers = Vec<(String, Value)>;

impl Sweep {
    async fn start() -> anyhow::Result<Self> {
        let sharded = Sharded::start(1, 1, &["--webhook-allow", "127.0.0.0/8"]).await?;
        let ann = key_of(sharded.cluster.client(ROOT), "user:ann").await?;
        let tables = [Table::read("fields.txt", id_of(&ann))?, Table::read("fields-authzed.txt", id_of(&ann))?];
        let methods = Method::native().into_iter().chain(Method::authzed());
        let methods = methods.map(|method| (method.name().to_owned(), method)).collect();
        Ok(Self { sharded, ann: ann.key, methods, tables })
    }

    /// Creates a tenant for each table, and fills it.
    async fn prepare(&self, name: &str, shard: &str) -> anyhow::Result<()> {
        for (index, table) in self.tables.iter().enumerate() {
            let tenant = format!("{name}-{index}");
            self.sharded.must(ROOT, &format!("tenant create {tenant} --shard {shard}")).await?;
            for (method, request, is_by_ann) in &table.setup {
                let key = if *is_by_ann { &self.ann } else { &self.sharded.admin };
                let answer = self.call(ROOT, key, &tenant, method, request).await?;
                assert!(answer.get("error").is_none(), "{method} in {tenant}: {answer}");
            }
        }
        Ok(())
    }

    /// Returns the calls that go to a tenant's shard, or else the reads that do not, each with the index of its table.
    fn calls(&self, of_tenant: bool) -> impl Iterator<Item = (usize, &str, &Value)> {
        let all = self.tables.iter().enumerate().flat_map(|(index, table)| {
            table.methods.iter().map(move |(method, request, _)| (index, method.as_str(), request))
        });
        all.filter(move |(index, method, _)| {
            let input = self.methods[*method].input.as_ref();
            let has_tenant = *index > 0 || input.is_some_and(|input| input.get_field_by_name("tenant").is_some());
            let is_read = READS.iter().any(|verb| method.contains(&format!("/{verb}")));
            if has_tenant && !OF_THE_LOG.contains(method) { of_tenant } else { !of_tenant && is_read }
        })
    }

    async fn in_turn(&self, node: u64, name: &str) -> anyhow::Result<Answers> {
        let mut answers = Vec::new();
        for (index, method, request) in self.calls(true) {
            let answer = self.call(node, &self.sharded.admin, &format!("{name}-{index}"), method, request).await?;
            answers.push((method.to_owned(), answer));
        }
        Ok(answers)
    }

    /// Makes the calls at the same time, because each may take its whole deadline.
    async fn at_once(&self, node: u64, name: &str, of_tenant: bool) -> anyhow::Result<Answers> {
        try_join_all(self.calls(of_tenant).map(async |(index, method, request)| {
            let tenant = if of_tenant { format!("{name}-{index}") } else { String::new() };
            Ok((method.to_owned(), self.call(node, &self.sharded.admin, &tenant, method, request).await?))
        }))
        .await
    }

    async fn call(&self, node: u64, key: &str, tenant: &str, name: &str, request: &Value) -> anyhow::Result<Value> {
        let method = &self.methods[name];
        let (input, output) = method.input.clone().zip(method.output.clone()).context("it has no descriptors")?;
        let message = DynamicMessage::deserialize(input, request)?;
        Ok(match method.call(self.sharded.cluster.client(node), key, tenant, Some(&message)).await? {
            Ok(bytes) => {
                let response = serde_json::to_value(DynamicMessage::decode(output, &bytes[..])?)?;
                // A stream of checks reports errors in its messages.
                response.get("errorReason").map_or_else(|| outline(&response), |reason| json!({ "error": reason }))
            }
            Err(status) => json!({ "error": status.get_details_error_info().map(|info| info.reason) }),
        })
    }
}

/// Returns a response without the values that differ between tenants: ids, tokens, times and revisions.
fn outline(value: &Value) -> Value {
    let is_constant =
        |text: &str| text.contains('_') && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    match value {
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(name, _)| !["position", "evaluation"].contains(&name.as_str()));
            kept.map(|(name, value)| (name.clone(), outline(value))).collect()
        }
        Value::Array(items) => items.iter().map(outline).collect(),
        Value::String(text) if !is_constant(text) => Value::Null,
        Value::String(_) | Value::Number(_) | Value::Bool(_) | Value::Null => value.clone(),
    }
}

fn differences(case: &str, answers: &Answers, expected: &Answers) -> Vec<String> {
    let differing = answers.iter().zip(expected).filter(|(found, expected)| found != expected);
    differing.map(|((method, found), (_, expected))| format!("{case}: {method}: {found}, not {expected}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_for_a_tenant_is_answered_alike_through_a_node_that_hosts_nothing() -> anyhow::Result<()> {
    let sweep = Sweep::start().await?;
    futures::try_join!(sweep.prepare("plain", "root"), sweep.prepare("placed", "eu"))?;
    let expected = sweep.in_turn(ROOT, "plain").await?;
    let faults = differences("forwarded", &sweep.in_turn(IDLE, "placed").await?, &expected);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    sweep.sharded.cluster.finish()
}

#[cfg(test)]
mod slow {
    use super::*;
    use crate::shell::assert_refused_in_time;

    fn unreachable() -> Value {
        json!({ "error": "SHARD_UNREACHABLE" })
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_call_is_answered_alike_at_every_place_or_says_what_it_did() -> anyhow::Result<()> {
        let mut sweep = Sweep::start().await?;
        sweep.prepare("plain", "root").await?;
        for name in ["at1", "at2", "at3", "rootless2", "rootless3"] {
            sweep.prepare(name, "eu").await?;
        }
        let expected = sweep.in_turn(ROOT, "plain").await?;
        let errors = |mut answers: Answers| {
            for (_, answer) in &mut answers {
                *answer = answer["error"].clone();
            }
            answers
        };
        let of_cluster = errors(sweep.at_once(ROOT, "", false).await?);
        let mut faults = Vec::new();
        for node in PLACES {
            let case = format!("at node {node}");
            faults.extend(differences(&case, &sweep.in_turn(node, &format!("at{node}")).await?, &expected));
            faults.extend(differences(&case, &errors(sweep.at_once(node, "", false).await?), &of_cluster));
        }

        sweep.sharded.cluster.kill(HOST)?;
        let refused: Answers = expected.iter().map(|(method, _)| (method.clone(), unreachable())).collect();
        for node in [ROOT, IDLE] {
            let case = format!("at node {node} without the shard");
            // A call on a connection that has just broken may have arrived.
            sweep.sharded.may_view(&sweep.sharded.admin, node, "alice").await?.unwrap_err();
            faults.extend(differences(&case, &sweep.at_once(node, "at1", true).await?, &refused));
            faults.extend(differences(&case, &errors(sweep.at_once(node, "", false).await?), &of_cluster));
        }

        sweep.sharded.cluster.restart(HOST).await?;
        sweep.sharded.cluster.kill(ROOT)?;
        let mut expected = expected;
        // It has deactivated the subject, which the documentation says.
        expected
            .iter_mut()
            .filter(|(method, _)| method.starts_with("Offboarding/OffboardSubject"))
            .for_each(|it| it.1 = unreachable());
        // The shard's node has been killed once, which is a gap in its decision log.
        for (_, answer) in expected.iter_mut().filter(|(method, _)| method == "Audit/ListDecisions") {
            answer["gaps"] = json!([{"cause": null, "description": null, "node": null, "since": null, "until": null}]);
        }
        for node in [HOST, IDLE] {
            let case = format!("at node {node} without the root");
            sweep.sharded.until_serves(node).await?;
            faults.extend(differences(&case, &sweep.in_turn(node, &format!("rootless{node}")).await?, &expected));
            let mut answers = errors(sweep.at_once(node, "", false).await?);
            for ((_, answer), (_, usual)) in answers.iter_mut().zip(&of_cluster) {
                if *answer == unreachable()["error"] {
                    answer.clone_from(usual);
                }
            }
            faults.extend(differences(&case, &answers, &of_cluster));
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
        sweep.sharded.cluster.finish()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_command_for_a_default_tenant_works_without_the_root_and_names_a_shard_that_is_down()
    -> anyhow::Result<()> {
        let mut sharded = Sharded::start(1, 1, &[]).await?;
        let mut keys = Vec::new();
        for tenant in ["at2", "at1", "at3", "rootless"] {
            sharded.must(ROOT, &format!("tenant create {tenant} --shard eu")).await?;
            keys.push(sharded.must(ROOT, &format!("key create user:root --default-tenant {tenant}")).await?);
        }
        let mut faults = Vec::new();
        let mut succeed = async |sharded: &Sharded, node: u64, key: &str| {
            for line in COMMANDS {
                let output = sharded.run_by(key.trim(), node, line).await?;
                if output.status != Some(0) {
                    faults.push(format!("`{line}` at node {node}: {output:?}"));
                }
            }
            anyhow::Ok(())
        };
        for (node, key) in PLACES.into_iter().zip(&keys) {
            succeed(&sharded, node, key).await?;
        }
        sharded.cluster.kill(ROOT)?;
        succeed(&sharded, HOST, &keys[3]).await?;
        assert!(faults.is_empty(), "{}", faults.join("\n"));

        sharded.cluster.restart(ROOT).await?;
        sharded.cluster.kill(HOST)?;
        for node in [ROOT, IDLE] {
            sharded.may_view(&sharded.admin, node, "alice").await?.unwrap_err();
            for line in COMMANDS {
                let run = async || sharded.run_by(keys[0].trim(), node, &format!("{line} --timeout 3s")).await;
                assert_refused_in_time(&["shard `eu` cannot be reached"], run).await?;
            }
        }
        sharded.cluster.finish()
    }
}
