//! Every method of the gRPC APIs beside a long command. `tests/long-commands.txt` lists those that may wait.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use prost::Message;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::{Fixture, Layout, SLOW};
use crate::callers::key_of;
use crate::fields::Table;
use crate::methods::Method;

/// The beginnings of the names of the methods that remove access.
const REMOVES: [&str; 13] = [
    "Revoke",
    "Delete",
    "Drop",
    "Relinquish",
    "Retract",
    "Deactivate",
    "Offboard",
    "Block",
    "Complete",
    "CreateLock",
    "SetNotBefore",
    "ReplaceSubjects",
    "WriteRelationships",
];
/// The beginnings of the names of other methods that write.
const WRITES: [&str; 21] = [
    "Create",
    "Update",
    "Edit",
    "Write",
    "Set",
    "Import",
    "Load",
    "BulkImport",
    "Acquire",
    "Renew",
    "Keep",
    "Consume",
    "Review",
    "Approve",
    "Withdraw",
    "Cancel",
    "Decide",
    "Reactivate",
    "Rotate",
    "ReportTarget",
    "Redeliver",
];

struct Call {
    method: Method,
    request: Value,
}

impl Call {
    fn begins_with(&self, verbs: &[&str]) -> bool {
        verbs.iter().any(|verb| self.method.name().split('/').next_back().is_some_and(|name| name.starts_with(verb)))
    }

    fn removes(&self) -> bool {
        self.begins_with(&REMOVES) && !self.begins_with(&["DeleteShard"])
    }

    fn writes(&self) -> bool {
        self.removes() || self.begins_with(&WRITES)
    }
}

/// The methods under each heading of the list.
struct Listed(BTreeMap<String, BTreeSet<String>>);

impl Listed {
    fn read() -> Result<Self> {
        let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/long-commands.txt"))?;
        let mut listed = BTreeMap::<String, BTreeSet<String>>::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (kind, names) = line.split_once(": ").with_context(|| format!("malformed: {line}"))?;
            listed.entry(kind.to_owned()).or_default().extend(names.split(' ').map(str::to_owned));
        }
        Ok(Self(listed))
    }

    fn has(&self, kind: &str, call: &Call) -> bool {
        self.0[kind].contains(call.method.name())
    }

    fn may_wait(&self, layout: Layout, tenant: &str, call: &Call) -> bool {
        (tenant == "system" && self.has("waits in system", call))
            || self.has("waits", call)
            || self.has("logged", call)
            || (layout == Layout::Shard && self.has("confirmed", call))
    }
}

fn methods(api: Vec<Method>) -> BTreeMap<String, Method> {
    // A call that is answered only at its deadline has waited too.
    let patient = |mut method: Method| {
        method.timeout = Some(2 * WAIT_TIMEOUT);
        (method.name().to_owned(), method)
    };
    api.into_iter().map(patient).collect()
}

impl Fixture {
    async fn call(&self, node: u64, tenant: &str, Call { method, request }: &Call) -> Result<Result<Vec<u8>, Status>> {
        let request: Value =
            serde_json::from_str(&request.to_string().replace("\"default\"", &format!("\"{tenant}\"")))?;
        let message = DynamicMessage::deserialize(method.input.clone().context("no descriptor")?, request)?;
        method.call(self.cluster.client(node), &self.key, tenant, Some(&message)).await
    }

    /// Gives a tenant the records of a table, and returns a call of each method: first those of the table, in its order.
    async fn prepare(&self, tenant: &str, file: &str, api: Vec<Method>) -> Result<Vec<Call>> {
        let key = key_of(self.cluster.client(1), "user:ann").await?.api_key.context("there is no key")?;
        let table = Table::read(file, &key.id)?;
        for (name, request, _) in table.setup.into_iter().filter(|(.., is_by_ann)| !is_by_ann) {
            let method = methods(Method::native()).remove(&name).context(name)?;
            let done = self.call(1, tenant, &Call { method, request }).await?;
            // `system` has a fixed schema.
            ensure!(done.is_ok() || tenant == "system", "{done:?}");
        }
        let mut api = methods(api);
        let listed = table
            .methods
            .into_iter()
            .filter_map(|(name, request, _)| Some(Call { method: api.remove(&name)?, request }));
        let mut calls: Vec<Call> = listed.collect();
        calls.extend(api.into_values().map(|method| Call { method, request: json!({}) }));
        Ok(calls)
    }

    /// Creates an OpenFGA store, and returns a call of each method, with the reads first.
    async fn prepare_store(&self) -> Result<Vec<Call>> {
        let key = json!({"user": "user:ann", "relation": "reader", "object": "doc:a"});
        let metadata = json!({"relations": {"reader": {"directly_related_user_types": [{"type": "user"}]}}});
        let mut values = json!({
            "name": "docs", "schema_version": "1.1", "type": "doc", "relation": "reader", "user": "user:ann",
            "type_definitions": [{"type": "user"}, {"type": "doc", "relations": {"reader": {"this": {}}}, "metadata": metadata}],
            "writes": {"tuple_keys": [{"user": "user:bob", "relation": "reader", "object": "doc:b"}]}, "tuple_key": key, "checks": [{"tuple_key": key, "correlation_id": "a"}],
            "object": {"type": "doc", "id": "a"}, "user_filters": [{"type": "user"}],
        });
        let call = |method: Method, values: &Value| {
            let fields = method.input.iter().flat_map(|input| input.fields().collect::<Vec<_>>());
            let mut request: Value =
                fields.filter_map(|it| Some((it.name().to_owned(), values.get(it.name())?.clone()))).collect();
            if method.name().ends_with("/Expand") {
                request["tuple_key"] = json!({"relation": "reader", "object": "doc:a"});
            }
            Call { method, request }
        };
        for (name, fields) in
            [("CreateStore", ["store_id"; 2]), ("WriteAuthorizationModel", ["id", "authorization_model_id"])]
        {
            let method = methods(Method::openfga()).remove(&format!("OpenFGAService/{name}")).context(name)?;
            // Both responses begin with the id.
            let id = String::decode(&self.call(1, "", &call(method, &values)).await??[..])?;
            for field in fields {
                values[field] = json!(id);
            }
        }
        let mut calls: Vec<Call> =
            methods(Method::openfga()).into_values().map(|method| call(method, &values)).collect();
        // OpenFGA does not implement it either.
        calls.retain(|call| !call.method.name().ends_with("/UpdateStore"));
        calls.sort_by_key(|call| (call.writes(), call.removes()));
        Ok(calls)
    }

    /// Returns what is wrong with the answer to a call, if anything. A refusal is an answer too.
    async fn fault(&self, node: u64, tenant: &str, call: &Call) -> Result<Option<String>> {
        let name = call.method.name();
        let Ok(answer) = tokio::time::timeout(WAIT_TIMEOUT, self.call(node, tenant, call)).await else {
            return Ok(Some(format!("{name} waits in `{tenant}`")));
        };
        let is_failure = |status: &Status| {
            matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted)
        };
        Ok(answer?.err().filter(is_failure).map(|status| format!("{name} fails in `{tenant}`: {}", status.message())))
    }

    /// Names the removals that neither reach the log nor are refused.
    async fn unlogged(&self, tenant: &str, removals: Vec<&Call>) -> Result<Vec<String>> {
        let mut faults = Vec::new();
        for call in removals {
            let logged = tokio::time::timeout(WAIT_TIMEOUT, self.until_logged(self.call(1, tenant, call))).await;
            if !matches!(logged, Ok(Ok(()))) {
                faults.push(format!("{} does not reach the log in `{tenant}`", call.method.name()));
            }
        }
        Ok(faults)
    }

    /// Makes the calls that must be answered, at each node in turn. After each write, a subject that it does not affect is checked.
    async fn faults(&self, tenant: &str, calls: impl Iterator<Item = &Call>) -> Result<Vec<String>> {
        let mut faults = Vec::new();
        let method = methods(Method::native()).remove("Authorization/Check").context("there is no Check")?;
        let item = json!({"subject": "user:cat", "permission": "read", "resource": "doc:g"});
        let check = Call { method, request: json!({"item": item}) };
        let checked = if tenant == "acme" { tenant } else { self.tenant };
        for (node, call) in super::NODES.into_iter().cycle().zip(calls) {
            faults.extend(self.fault(node, tenant, call).await?);
            if call.writes()
                && let Some(fault) = self.fault(node % 3 + 1, checked, &check).await?
            {
                faults.push(format!("after {} in `{tenant}`, {fault}", call.method.name()));
                break;
            }
        }
        Ok(faults)
    }
}

async fn other_tenants_are_answered(layout: Layout, tenant: &str) -> Result<()> {
    let Some(fixture) = Fixture::start(layout, "zenith").await? else { return Ok(()) };
    let listed = Listed::read()?;
    let mut apis = vec![(tenant, fixture.prepare(tenant, "fields.txt", Method::native()).await?)];
    if tenant != "system" {
        let place = if layout == Layout::Shard { "--shard wide" } else { "" };
        fixture.run_in("default", 1, &format!("tenant create spice {place}")).await?;
        apis.push(("spice", fixture.prepare("spice", "fields-authzed.txt", Method::authzed()).await?));
        apis.push(("", fixture.prepare_store().await?));
    }
    fixture.hold().await?;
    let mut faults = Vec::new();
    for (tenant, calls) in &apis {
        let answered = || calls.iter().filter(|call| !listed.may_wait(layout, tenant, call));
        faults.extend(fixture.faults(tenant, answered().filter(|call| !call.writes())).await?);
        faults.extend(fixture.faults(tenant, answered().filter(|call| call.writes())).await?);
        let reads = answered().filter(|call| !call.writes() && !listed.has("waits after writes", call));
        faults.extend(fixture.faults(tenant, reads).await?.into_iter().map(|fault| format!("after writes, {fault}")));
    }
    for (tenant, calls) in &apis {
        let mut removals: Vec<_> =
            calls.iter().filter(|call| listed.may_wait(layout, tenant, call) && call.removes()).collect();
        // After a change of the cluster, even the refusal of an unknown shard waits.
        removals.sort_by_key(|call| call.method.name().starts_with("Cluster/"));
        ensure!(!removals.iter().any(|call| listed.has("waits", call)), "a removal must reach the log");
        faults.extend(fixture.unlogged(tenant, removals).await?);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    fixture.finish(&[]).await
}

async fn the_slow_tenant_removes_access_and_holds_up_no_other(layout: Layout) -> Result<()> {
    let Some(fixture) = Fixture::start(layout, "zenith").await? else { return Ok(()) };
    let listed = Listed::read()?;
    let mut calls = fixture.prepare(SLOW, "fields.txt", Method::native()).await?;
    let is_of_tenant =
        |call: &Call| call.method.input.as_ref().is_some_and(|it| it.get_field_by_name("tenant").is_some());
    calls.retain(|call| is_of_tenant(call) && !listed.has("logged", call));
    let (removals, others): (Vec<_>, Vec<_>) = calls.iter().partition(|call| call.removes());
    for call in others.iter().filter(|call| call.writes()) {
        drop(fixture.call(1, SLOW, call).await?);
    }
    fixture.hold().await?;
    let faults = fixture.unlogged(SLOW, removals).await?;
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(fixture.decisions("stays").await?, [portcullis_client::v1::Decision::Allow; 3]);
    let waiting = async {
        futures::future::join_all(others.iter().map(|call| fixture.call(2, SLOW, call))).await;
        std::future::pending::<()>().await;
    };
    let revoked = async {
        for user in ["ann", "leaver"] {
            fixture.assert_ends(user, fixture.run(3, &format!("revoke {user}"))).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! { revoked = revoked => revoked?, () = waiting => {} }
    fixture.finish(&["ann", "leaver"]).await
}

#[test]
fn the_list_names_only_methods() -> Result<()> {
    let all = methods([Method::native(), Method::authzed(), Method::openfga()].into_iter().flatten().collect());
    let unknown: Vec<_> = Listed::read()?.0.into_values().flatten().filter(|name| !all.contains_key(name)).collect();
    assert_eq!(unknown, [""; 0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn in_another_tenant() -> Result<()> {
    other_tenants_are_answered(Layout::Root, "acme").await
}

#[tokio::test(flavor = "multi_thread")]
async fn in_another_tenant_of_a_shard() -> Result<()> {
    other_tenants_are_answered(Layout::Shard, "acme").await
}

#[tokio::test(flavor = "multi_thread")]
async fn in_system() -> Result<()> {
    other_tenants_are_answered(Layout::Root, "system").await
}

#[tokio::test(flavor = "multi_thread")]
async fn in_the_slow_tenant() -> Result<()> {
    the_slow_tenant_removes_access_and_holds_up_no_other(Layout::Root).await
}

#[tokio::test(flavor = "multi_thread")]
async fn in_the_slow_tenant_of_a_shard() -> Result<()> {
    the_slow_tenant_removes_access_and_holds_up_no_other(Layout::Shard).await
}
