//! Compares the methods that each built-in role may call, in its own tenant and in another, with a table.
//!
//! A new method fails the test until it has a row. To update the table, copy the test's output.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use portcullis_client::{Client, v1};
use portcullis_model::BuiltInRole;
use portcullis_tests::Cluster;
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};
use tonic::Code;

use crate::callers::{key_of, right};
use crate::methods::Method;

const TABLE: &str = include_str!("../../rights.txt");
/// The tenant on which the roles are granted, and another tenant.
const TENANTS: [&str; 2] = ["mine", "other"];

/// Returns a message with only the tenant set.
fn about(tenant: &str, message: MessageDescriptor) -> DynamicMessage {
    let mut message = DynamicMessage::new(message);
    if message.get_field_by_name("tenant").is_some() {
        message.set_field_by_name("tenant", Value::String(tenant.to_owned()));
    }
    message
}

/// Returns whether a caller is authorized to call a method, regardless of the result.
async fn may_call(client: &Client, key: &str, method: &Method, tenant: &str) -> anyhow::Result<bool> {
    let message = method.input.clone().map(|input| about(tenant, input));
    let response = method.call(client, key, tenant, message.as_ref()).await?;
    Ok(!response.is_err_and(|status| status.code() == Code::PermissionDenied))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_roles_that_may_call_each_method_match_the_table() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    for id in TENANTS {
        root.create_tenant(v1::CreateTenantRequest { id: id.to_owned(), ..Default::default() }).await?;
    }
    let mut keys = BTreeMap::new();
    for role in BuiltInRole::ALL.map(|role| role.id().to_string()) {
        for (over, name) in [(TENANTS[0], format!("user:{role}")), ("system", format!("user:system-{role}"))] {
            root.create_grant(right(&name, &role, over)).await?;
            keys.insert((role.clone(), over), key_of(root, &name).await?.key);
        }
    }
    let mut table = String::new();
    for method in Method::all() {
        write!(table, "{:<40}", method.name())?;
        for role in BuiltInRole::ALL.map(|role| role.id().to_string()) {
            let (own, all) = (&keys[&(role.clone(), TENANTS[0])], &keys[&(role.clone(), "system")]);
            let mut may = String::new();
            for (key, tenant, letter) in [(own, TENANTS[0], 'm'), (own, TENANTS[1], 'o'), (all, TENANTS[0], 's')] {
                may.push(if may_call(root, key, &method, tenant).await? { letter } else { '-' });
            }
            write!(table, " {role}:{may}")?;
        }
        table.push('\n');
    }
    let expected = TABLE.lines().filter(|line| !line.starts_with('#'));
    assert!(table.lines().eq(expected), "the permissions differ from the table:\n{table}");
    cluster.finish()
}
