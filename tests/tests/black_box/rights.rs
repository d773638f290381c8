//! What each role lets its holder call, as a table: every method of the interface, every built-in role, and another tenant.
//!
//! A method that is new is missed in the table until it has its line. To change the table, copy what the test prints.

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
/// The tenant over which the roles are held, and the one over which they are not.
const TENANTS: [&str; 2] = ["mine", "other"];

/// A message about a tenant, with nothing else in it.
fn about(tenant: &str, message: MessageDescriptor) -> DynamicMessage {
    let mut message = DynamicMessage::new(message);
    if message.get_field_by_name("tenant").is_some() {
        message.set_field_by_name("tenant", Value::String(tenant.to_owned()));
    }
    message
}

/// Whether a caller may call a method, whatever comes of it.
async fn may_call(client: &Client, key: &str, method: &Method, tenant: &str) -> anyhow::Result<bool> {
    let message = method.input.clone().map(|input| about(tenant, input));
    let told = method.call(client, key, tenant, message.as_ref()).await?;
    Ok(!told.is_err_and(|status| status.code() == Code::PermissionDenied))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_is_for_the_roles_that_the_table_says() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    for id in TENANTS {
        root.create_tenant(v1::CreateTenantRequest { id: id.to_owned(), options: None }).await?;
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
    assert!(table.lines().eq(expected), "the methods are for others than the table says:\n{table}");
    cluster.finish()
}
