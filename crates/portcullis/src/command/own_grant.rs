//! Commands for the holder of a grant: `portcullis renew`, `keepalive`, `relinquish` and `consume`.

use std::time::Duration;

use clap::Args;
use portcullis_cli::values::duration;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::GrantId;

use super::grants::{state, time, wire_duration};
use super::write_options;
use crate::args::Write;

/// A grant id and write options.
#[derive(Args, Debug)]
pub(crate) struct OwnGrant {
    /// Grant id.
    grant: GrantId,
    #[command(flatten)]
    write: Write,
}

/// `portcullis renew`.
#[derive(Args, Debug)]
pub(crate) struct Renew {
    #[command(flatten)]
    own_grant: OwnGrant,
    /// New duration, measured from now; by default the longest allowed.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration)]
    duration: Option<Duration>,
}

pub(crate) async fn renew(client: &Client, output: Output, Renew { own_grant, duration }: Renew) -> anyhow::Result<()> {
    // A retry finds the end where its first attempt moved it.
    let may_be_retry = own_grant.write.idempotency_key.is_some();
    let (tenant, id, options) = parts(own_grant);
    let duration = duration.map(wire_duration).transpose()?;
    // Only the warning needs this, and a caller may renew a grant that it cannot read.
    let read = v1::GetGrantRequest { tenant: tenant.clone(), id: id.clone(), consistency: None };
    let end = |grant: &v1::Grant| grant.agreed_end.or(grant.end);
    let earlier_end = client.get_grant(read).await.ok().and_then(|answer| end(&answer.grant?));
    let answer = client.renew_grant(v1::RenewGrantRequest { tenant, id, options, duration }).await?;
    match &answer.request {
        None => {
            let is_unchanged = earlier_end.is_some() && answer.grant.as_ref().and_then(end) == earlier_end;
            print(output, answer.grant);
            if is_unchanged && !may_be_retry {
                output::warnings(&[
                    "the end did not move: a renewal counts from now, and never shortens a grant".to_owned()
                ]);
            }
        }
        Some(request) => output::one(output, request, |request| {
            let until = answer.grant.as_ref().and_then(|grant| grant.end.as_ref()).map_or_default(time);
            format!(
                "{} PENDING: the renewal needs approval, and without it {} ends at {until}",
                request.id, request.renews
            )
        }),
    }
    Ok(())
}

pub(crate) async fn keep_alive(client: &Client, output: Output, own_grant: OwnGrant) -> anyhow::Result<()> {
    let (tenant, id, options) = parts(own_grant);
    print(output, client.keep_grant_alive(v1::KeepGrantAliveRequest { tenant, id, options }).await?.grant);
    Ok(())
}

pub(crate) async fn relinquish(client: &Client, output: Output, own_grant: OwnGrant) -> anyhow::Result<()> {
    let (tenant, id, options) = parts(own_grant);
    print(output, client.relinquish_grant(v1::RelinquishGrantRequest { tenant, id, options }).await?.grant);
    Ok(())
}

/// Consumes one use of a grant.
pub(crate) async fn consume(client: &Client, output: Output, own_grant: OwnGrant) -> anyhow::Result<()> {
    let (tenant, id, options) = parts(own_grant);
    print(output, client.consume_grant(v1::ConsumeGrantRequest { tenant, id, options }).await?.grant);
    Ok(())
}

fn parts(own_grant: OwnGrant) -> (String, String, Option<v1::WriteOptions>) {
    (String::new(), own_grant.grant.to_string(), Some(write_options(own_grant.write)))
}

fn print(output: Output, grant: Option<v1::Grant>) {
    output::one(output, &grant.unwrap_or_default(), |grant| {
        let until = match &grant.end {
            Some(end) if state(grant) == "ACTIVE" || state(grant) == "SCHEDULED" => format!(" until {}", time(end)),
            _ => String::new(),
        };
        let uses = grant.uses_left.map_or_default(|left| format!(", uses left: {left}"));
        format!("{} {}{until}{uses}", grant.id, state(grant))
    });
}
