//! `portcullis deactivation`.

use clap::Subcommand;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::Object;

use super::grants::time;
use super::pages::all_pages;
use super::write_options;
use super::{all_tenants, coverage};
use crate::args::{AsOf, Write};

/// `portcullis deactivation`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Deny all access by a subject without deleting anything; returns once no node can still allow it.
    Add {
        /// Subject, such as `user:eve`.
        subject: Object,
        #[command(flatten)]
        write: Write,
    },
    /// List deactivated subjects.
    List {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Show a subject's deactivation.
    Get {
        /// Subject, such as `user:eve`.
        subject: Object,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Reactivate a subject; its remaining grants and relationships apply again, as do wildcards.
    Remove {
        /// Subject, such as `user:eve`.
        subject: Object,
        /// Reactivate the subject in every tenant in which it is deactivated.
        #[arg(long)]
        all_tenants: bool,
        #[command(flatten)]
        write: Write,
    },
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Add { subject, write } => {
            let options = Some(write_options(write));
            let request = v1::DeactivateSubjectRequest { tenant, subject: subject.to_string(), options };
            let answer = client.deactivate_subject(request).await?;
            output::one(output, &answer.deactivation.unwrap_or_default(), |_| format!("{subject} is deactivated"));
            coverage::report(client, coverage::of_subject(&subject)).await;
        }
        Command::List { as_of } => {
            let consistency = super::as_of(client, &as_of).await?;
            let request = v1::ListDeactivationsRequest { tenant, consistency, ..Default::default() };
            let all = all_pages!(client.list_deactivations(request).deactivations)?;
            output::many(output, &all, &["subject", "since", "by", "reason"], |one| fields(one).into());
        }
        Command::Get { subject, as_of } => {
            let consistency = super::as_of(client, &as_of).await?;
            let request = v1::GetDeactivationRequest { tenant, subject: subject.to_string(), consistency };
            let answer = client.get_deactivation(request).await?;
            output::one(output, &answer.deactivation.unwrap_or_default(), |one| {
                let [subject, since, by, reason] = fields(one);
                let reason = if reason.is_empty() { reason } else { format!(": {}", output::inline(&reason)) };
                format!("{subject} is deactivated since {since} by {by}{reason}")
            });
        }
        Command::Remove { subject, all_tenants, write } => {
            let options = Some(write_options(write));
            let request = v1::ReactivateSubjectRequest { tenant, subject: subject.to_string(), options };
            if all_tenants {
                return reactivate_everywhere(client, output, request).await;
            }
            let answer = client.reactivate_subject(request).await?;
            output::one(output, &answer, |_| format!("{subject} is reactivated"));
        }
    }
    Ok(())
}

async fn reactivate_everywhere(
    client: &Client,
    output: Output,
    request: v1::ReactivateSubjectRequest,
) -> anyhow::Result<()> {
    let reactivate = async |tenant: &str| client.for_tenant(tenant).reactivate_subject(request.clone()).await.map(drop);
    let (rows, failed) = all_tenants::remove(client, &request.subject, "DEACTIVATION_NOT_FOUND", reactivate).await?;
    output::rows(output, &["tenant", "reactivated"], &rows);
    failed.finish()?;
    anyhow::ensure!(!rows.is_empty(), "`{}` is not deactivated in any tenant", request.subject);
    Ok(())
}

fn fields(deactivation: &v1::Deactivation) -> [String; 4] {
    let since = deactivation.deactivated_at.as_ref().map_or_default(time);
    let by = deactivation.deactivated_by.as_ref().map_or_default(|actor| actor.caller.clone());
    [deactivation.subject.clone(), since, by, deactivation.reason.clone()]
}
