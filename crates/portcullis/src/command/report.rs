//! `portcullis report`: reports for access governance.
//!
//! Reports are assembled on the client from ordinary API calls. All calls read the same revision, so each report is
//! consistent.

mod access;
mod orphans;
mod snapshot;
mod unused;

use std::time::Duration;

use clap::{Args, Subcommand};
use portcullis_client::{Client, v1};
use portcullis_model::{Object, Subject};

use super::grants::{self, state, time};
use crate::args::{AsOf, Output, duration};
use crate::output;
use snapshot::TenantSnapshot;

/// `portcullis report`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List standing access: grants that have no expiry and did not come from an access request.
    Standing {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List active and scheduled grants that came from access requests.
    Elevated {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List roles that no subject holds or may request, and entitlements without requests; in the `system` tenant, list
    /// unused API keys.
    Unused {
        /// Minimum time without use.
        #[arg(long = "for", value_name = "DURATION", value_parser = duration, default_value = "90d")]
        period: Duration,
    },
    /// List orphaned records, such as grants to empty groups and entitlements without enough approvers.
    Orphans {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List all permissions of a subject, or all subjects with access to a resource.
    Access(Access),
}

/// `portcullis report access`.
#[derive(Args, Debug)]
pub(crate) struct Access {
    /// Subject to report on.
    #[arg(long, required_unless_present = "resource", conflicts_with = "resource")]
    subject: Option<Subject>,
    /// Resource to report on.
    #[arg(long)]
    resource: Option<Object>,
    #[command(flatten)]
    as_of: AsOf,
}

/// Builds and prints a report for a tenant.
pub(crate) async fn run(client: &Client, output: Output, (tenant, command): (&str, Command)) -> anyhow::Result<()> {
    match command {
        Command::Standing { as_of } => {
            let mut grants = TenantSnapshot::at(client, &as_of).await?.grants().await?;
            grants.retain(|grant| grant.entitlement.is_empty() && grant.end.is_none());
            grants::report(output, &grants);
        }
        Command::Elevated { as_of } => {
            let mut grants = TenantSnapshot::at(client, &as_of).await?.grants().await?;
            grants.retain(|grant| !grant.entitlement.is_empty());
            elevated(output, &grants);
        }
        Command::Unused { period } => unused::run(client, output, (tenant, period)).await?,
        Command::Orphans { as_of } => orphans::run(&TenantSnapshot::at(client, &as_of).await?, output).await?,
        Command::Access(Access { subject, resource, as_of }) => {
            let then = TenantSnapshot::at(client, &as_of).await?;
            match (subject, resource) {
                (Some(subject), _) => access::of_subject(&then, output, &subject).await?,
                (None, Some(resource)) => access::to_resource(&then, output, &resource).await?,
                (None, None) => unreachable!("INVARIANT: clap requires one of the two"),
            }
        }
    }
    Ok(())
}

fn elevated(output: Output, grants: &[v1::Grant]) {
    let columns = ["id", "role", "subject", "scope", "entitlement", "since", "end", "state", "reason"];
    output::many(output, grants, &columns, |grant| {
        let at = |moment: Option<&portcullis_wire::Timestamp>| moment.map_or("-".to_owned(), time);
        vec![
            grant.id.clone(),
            grant.role.clone(),
            grant.subject.clone(),
            grant.scope.clone(),
            grant.entitlement.clone(),
            at(grant.granted_at.as_ref()),
            at(grant.end.as_ref()),
            state(grant).to_owned(),
            grant.reason.clone(),
        ]
    });
}
