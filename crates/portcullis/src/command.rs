//! The client commands, one file per resource.

pub(crate) mod access_review;
mod all_tenants;
pub(crate) mod audit;
mod authority;
pub(crate) mod backup;
mod bootstrap_files;
pub(crate) mod broker;
mod bypass;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod deactivation;
pub(crate) mod decisions;
pub(crate) mod entitlement;
pub(crate) mod exec;
pub(crate) mod external;
mod force_new;
pub(crate) mod grants;
pub(crate) mod held;
pub(crate) mod id;
mod import;
mod join_token;
pub(crate) mod key;
mod leader_preference;
mod lease_config;
pub(crate) mod lock;
mod lookup;
mod new_cluster;
pub(crate) mod node;
pub(crate) mod offboard;
mod pages;
mod point_in_time;
mod prepare_tls;
mod recover;
pub(crate) mod relationship;
mod replay;
pub(crate) mod report;
pub(crate) mod request;
mod reset_time;
mod restore;
pub(crate) mod risk;
pub(crate) mod role;
pub(crate) mod route;
pub(crate) mod schema;
mod schema_file;
pub(crate) mod scim;
mod skip_entry;
pub(crate) mod sod;
pub(crate) mod target;
pub(crate) mod tenant;
pub(crate) mod transmitter;
mod validate;
mod validation_file;
pub(crate) mod verify;
mod watch;
pub(crate) mod webhook;
pub(crate) mod who;
mod witness;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use portcullis_cli::values::{self, now};
use portcullis_cli::{Global, connect};
use portcullis_client::{Client, v1};
use portcullis_model::{GroupId, Revision, Token};
use portcullis_wire::wire_timestamp;

use crate::args::{Ack, AsOf, Command, Consistency, Mode, Write};

/// Runs a client command.
pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<ExitCode> {
    let output = global.output;
    let command = match command {
        Command::Schema(command) if command.is_local() => {
            schema::run_locally(output, command)?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Cluster(cluster::Command::Recover(recover)) => {
            recover::run(&recover)?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Cluster(cluster::Command::BootstrapFiles { folder }) => {
            return bootstrap_files::run(&folder).map(|()| ExitCode::SUCCESS);
        }
        Command::Cluster(cluster::Command::ForceNew(flags)) => return force_new::run(output, flags).await,
        Command::Cluster(cluster::Command::SkipEntry(flags)) => return skip_entry::run(output, flags).await,
        Command::Audit(audit::Command::Verify(verify)) => return audit::verify(output, &verify),
        Command::Audit(audit::Command::Decisions(command)) => return decisions::run(output, &command),
        Command::Audit(audit::Command::Replay { decisions }) => return replay::run(global, &decisions).await,
        Command::Audit(audit::Command::Witness(flags)) => return witness::run(global, flags).await,
        Command::Backup(command) => return backup::run(global, command).await,
        Command::Node(command) => return node::run(output, &command).await.map(|()| ExitCode::SUCCESS),
        Command::Id(command) => return id::run(output, command).map(|()| ExitCode::SUCCESS),
        Command::Validate { files } => return validate::run(output, &files, now()),
        command => command,
    };
    let client = connect::client(&global.endpoint, global)?;
    verify_endpoints(&client).await?;
    let client = match command {
        // An uninitialised node would answer these itself, and `init` would create a second cluster there.
        Command::Cluster(cluster::Command::Init { .. } | cluster::Command::Status)
            if !client.unverified_endpoints().is_empty() =>
        {
            connect::client(&client.verified_endpoints().into_iter().map(str::to_owned).collect::<Vec<_>>(), global)?
        }
        _ => client,
    };
    run_with(client, global, command).await
}

async fn run_with(client: Client, global: &Global, command: Command) -> anyhow::Result<ExitCode> {
    let output = global.output;
    match command {
        Command::Cluster(command) => cluster::run(&client, output, command).await?,
        Command::Tenant(command) => tenant::run(&client, output, command).await?,
        Command::Role(command) => role::run(&client, output, command).await?,
        Command::Grant(grant) => grants::create(&client, output, grant).await?,
        Command::Grants(command) => grants::run(&client, output, command).await?,
        Command::Revoke(revoke) => grants::revoke(&client, output, revoke).await?,
        Command::Entitlement(command) => entitlement::run(&client, output, command).await?,
        Command::External(command) => external::run(&client, output, command).await?,
        Command::Sod(command) => sod::run(&client, output, command).await?,
        Command::Request(command) => return request::run(&client, output, command).await,
        Command::Review(review) => request::review(&client, output, review).await?,
        Command::Renew(renew) => held::renew(&client, output, renew).await?,
        Command::Keepalive(held) => held::keep_alive(&client, output, held).await?,
        Command::Relinquish(held) => held::relinquish(&client, output, held).await?,
        Command::Consume(held) => held::consume(&client, output, held).await?,
        Command::AccessReview(command) => access_review::run(&client, output, command).await?,
        Command::Lock(command) => lock::run(&client, output, command).await?,
        Command::Offboard(command) => offboard::run(&client, global, command).await?,
        Command::Deactivation(command) => deactivation::run(&client, output, command).await?,
        Command::Scim(command) => scim::run(&client, output, command).await?,
        Command::Transmitter(command) => transmitter::run(&client, output, command).await?,
        Command::Risk(command) => risk::run(&client, output, command).await?,
        Command::Route(command) => return route::run(&client, output, command).await,
        Command::Schema(command) => schema::run(&client, output, command).await?,
        Command::Relationship(command) => relationship::run(&client, output, command).await?,
        Command::Check(check) => return check::run(&client, output, check).await,
        Command::Lookup(lookup) => lookup::run(&client, output, lookup).await?,
        Command::Who(who) => who::run(&client, output, who).await?,
        Command::Report(command) => report::run(&client, output, command).await?,
        Command::Watch(watch) => watch::run(&client, output, watch).await?,
        Command::Target(command) => target::run(&client, output, command).await?,
        Command::Webhook(command) => webhook::run(&client, output, command).await?,
        Command::Audit(command) => audit::run(&client, global, command).await?,
        Command::Key(command) => key::run(&client, output, command).await?,
        Command::NotBefore(command) => key::set_not_before(&client, output, command).await?,
        Command::Whoami => key::who_am_i(&client, output).await?,
        Command::Demo(_)
        | Command::Dev(_)
        | Command::Backup(_)
        | Command::Id(_)
        | Command::Node(_)
        | Command::Health(_)
        | Command::Man { .. }
        | Command::Serve(_)
        | Command::Config(_)
        | Command::Bench(_)
        | Command::EmptyService
        | Command::Exec(_)
        | Command::ExecGuard
        | Command::Broker(_)
        | Command::AwsCredentials(_)
        | Command::Completion { .. }
        | Command::Validate { .. }
        | Command::Verify(_)
        | Command::Version => {
            unreachable!("INVARIANT: these commands need no client")
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn verify_endpoints(client: &Client) -> anyhow::Result<()> {
    client.verify_endpoints().await?;
    for endpoint in client.unverified_endpoints() {
        eprintln!(
            "warning: `{endpoint}` did not report its cluster; the command goes to the cluster of the other endpoints"
        );
    }
    Ok(())
}

/// Converts the write flags to wire format.
fn write_options(write: Write) -> v1::WriteOptions {
    v1::WriteOptions {
        reason: write.reason.unwrap_or_default(),
        idempotency_key: write.idempotency_key.unwrap_or_default(),
        preconditions: Vec::new(),
        metadata: write.metadata.unwrap_or_default(),
        ack: match write.ack {
            Ack::Everywhere => v1::Ack::Everywhere,
            Ack::Quorum => v1::Ack::Quorum,
        }
        .into(),
    }
}

/// Converts the consistency flags to wire format.
fn consistency(given: Consistency) -> anyhow::Result<Option<v1::Consistency>> {
    use v1::consistency::Mode as Wire;
    if given.at.is_some() {
        return as_of(&AsOf { at: given.at });
    }
    let Some(mode) = given.mode else { return Ok(None) };
    let mode = match mode {
        Mode::Linearizable => Wire::Linearizable(true),
        Mode::AtLeastAsFresh => Wire::AtLeastAsFresh(given.token.unwrap_or_default()),
        Mode::MinimizeLatency => Wire::MinimizeLatency(true),
        Mode::FailClosed => Wire::FailClosed(true),
    };
    Ok(Some(v1::Consistency { mode: Some(mode) }))
}

/// Converts `--at` to wire format. `None` reads the current state.
fn as_of(given: &AsOf) -> anyhow::Result<Option<v1::Consistency>> {
    use v1::consistency::Mode as Wire;
    let Some(at) = given.at.as_ref().filter(|at| !at.eq_ignore_ascii_case("now")) else { return Ok(None) };
    let mode = match token(at) {
        Ok(token) => Wire::AtExact(token.to_string()),
        Err(_) => Wire::AtExactTime(wire_timestamp(values::time(at).map_err(|cause| not_a_moment(at, &cause))?)),
    };
    Ok(Some(v1::Consistency { mode: Some(mode) }))
}

fn not_a_moment(given: &str, cause: &anyhow::Error) -> anyhow::Error {
    anyhow!(
        "`{given}` is not a point in history: use a revision, a consistency token from an earlier response, \
         or a time; {cause}"
    )
}

/// Parses a revision number or a consistency token.
fn token(given: &str) -> anyhow::Result<Token> {
    Ok(match given.parse::<u64>() {
        Ok(revision) => {
            values::warn_of_unix_time(revision, "a revision");
            Token { group: GroupId::FIRST, revision: Revision(revision) }
        }
        Err(_) => given.parse()?,
    })
}

/// Formats a duration for display.
fn duration_text(duration: &portcullis_wire::Duration) -> String {
    match Duration::try_from(*duration) {
        Ok(duration) => humantime::format_duration(duration).to_string(),
        Err(_) => format!("{} s", duration.seconds),
    }
}

/// Formats a position's revision for display.
fn revision(position: Option<&v1::Position>) -> String {
    position.map_or("-".to_owned(), |position| position.revision.to_string())
}
