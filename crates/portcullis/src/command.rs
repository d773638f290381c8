//! The command line and the client commands, one file per resource.

pub(crate) mod access_review;
mod all_shards;
mod all_tenants;
pub(crate) mod audit;
mod authority;
pub(crate) mod backup;
mod bootstrap_files;
pub(crate) mod broker;
pub(crate) mod check;
pub(crate) mod cluster;
mod configuration;
mod coverage;
pub(crate) mod deactivation;
pub(crate) mod decisions;
pub(crate) mod entitlement;
pub(crate) mod exec;
pub(crate) mod external;
mod finding;
mod force_new;
pub(crate) mod grants;
pub(crate) mod id;
mod identity_file;
mod import;
mod join_token;
pub(crate) mod key;
mod leader_preference;
mod lease_config;
pub(crate) mod lock;
mod lookup;
mod losses;
mod new_cluster;
pub(crate) mod node;
pub(crate) mod offboard;
mod openfga;
pub(crate) mod own_grant;
mod pages;
mod point_in_time;
mod prepare_tls;
mod recover;
mod recovery_goal;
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
pub(crate) mod shard;
mod skip_entry;
pub(crate) mod sod;
pub(crate) mod sync;
mod table;
pub(crate) mod target;
pub(crate) mod tenant;
mod tenant_copy;
pub(crate) mod transmitter;
mod undo;
mod update_plan;
mod validate;
mod validation_file;
pub(crate) mod verify;
mod warnings;
mod watch;
pub(crate) mod webhook;
pub(crate) mod who;
mod witness;
mod yaml;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{Parser, Subcommand};
use portcullis_cli::values::{self, now};
use portcullis_cli::{Global, connect};
use portcullis_client::{Client, Kind, v1};
use portcullis_dev::demo;
use portcullis_model::{ConsistencyToken, GroupId, Revision};
use portcullis_node::ROOT_GROUP;
use portcullis_service::spreadsheet::{duration_text, request_state_text};
use portcullis_wire::wire_timestamp;

use crate::args::{Ack, AsOf, Check, Consistency, Grant, Lookup, Mode, Revoke, Watch, Write};

/// A strongly consistent, distributed authorization store.
#[derive(Debug, Parser)]
#[command(name = "portcullis", version, propagate_version = true, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten, next_help_heading = "Global options")]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show revocations on a temporary cluster: they take effect on every node, even while nodes fail.
    Demo(demo::Flags),
    /// Run a local cluster for development; Ctrl-C stops it.
    Dev(portcullis_dev::Flags),
    /// Run a node.
    Serve(portcullis_settings::Flags),
    /// Manage the cluster.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Manage shards: Raft groups that keep their tenants on some of the nodes.
    #[command(subcommand)]
    Shard(shard::Command),
    /// Inspect a node on this machine; needs no credential and no majority.
    #[command(subcommand)]
    Node(node::Command),
    /// Check whether a node is ready; needs no credential. Exit status: 0 ready, 1 not ready or unreachable, 2 error.
    Health(crate::health::Flags),
    /// Manage tenants.
    #[command(subcommand)]
    Tenant(tenant::Command),
    /// Manage roles.
    #[command(subcommand)]
    Role(role::Command),
    /// Grant a role to a subject on an object and its descendants; prints the grant's id.
    Grant(Grant),
    /// List, show and import grants.
    #[command(subcommand)]
    Grants(grants::Command),
    /// Manage entitlements: who may request a role, for how long, and who must approve.
    #[command(subcommand)]
    Entitlement(entitlement::Command),
    /// Manage separation-of-duty rules: they limit the roles that a subject may hold together.
    #[command(subcommand)]
    Sod(sod::Command),
    /// Manage external subjects, their sponsors and their contract end dates.
    #[command(subcommand)]
    External(external::Command),
    /// Request a role under an entitlement, and manage access requests.
    #[command(subcommand)]
    Request(request::Command),
    /// Approve or deny an access request.
    #[command(subcommand)]
    Review(request::Review),
    /// Extend a requested grant, measured from the current time.
    Renew(own_grant::Renew),
    /// Keep a grant that you hold from lapsing, if its entitlement has `--keep-alive`.
    Keepalive(own_grant::OwnGrant),
    /// End a grant that you hold.
    Relinquish(own_grant::OwnGrant),
    /// Consume one use of a grant; the grant ends after its last use.
    Consume(own_grant::OwnGrant),
    /// Run a command under a requested role: wait for approval, keep the grant alive, then relinquish it. Exit status: the
    /// command's, or 125 if the grant was not obtained or was lost.
    Exec(Box<exec::Flags>),
    /// Stop the command of an `exec` that has died.
    #[command(hide = true)]
    ExecGuard,
    /// Mirror grants to PostgreSQL, Kubernetes and AWS; Ctrl-C stops it and leaves the access in place.
    Broker(broker::Flags),
    /// Keep relationships in step with a table in PostgreSQL.
    #[command(subcommand)]
    Sync(sync::Command),
    /// Copy a store from an OpenFGA server.
    #[command(subcommand)]
    Openfga(openfga::Command),
    /// Inspect the outside systems to which brokers mirror grants.
    #[command(subcommand)]
    Target(target::Command),
    /// Print AWS credentials for a grant that you hold: use it as `credential_process`.
    AwsCredentials(broker::AwsCredentials),
    /// Manage periodic reviews of whether grants are still needed.
    #[command(subcommand)]
    AccessReview(access_review::Command),
    /// Revoke grants by id or by filter; returns once no node can still allow the access.
    Revoke(Revoke),
    /// Reverse one change to a tenant's relationships or grants. Access that was removed later stays removed.
    /// Exit status: 0 done, 1 a dry run found changes, 2 error.
    Undo(undo::Flags),
    /// Manage locks on subjects and objects; a lock overrides all grants and relationships until it expires or is
    /// removed.
    #[command(subcommand)]
    Lock(lock::Command),
    /// End all access of a subject that leaves: deactivate it, and end its grants, relationships, requests, approvals and
    /// rights. A cluster administrator also ends its API keys and tokens. Prints what it ended, and is safe to repeat.
    Offboard(offboard::Offboard),
    /// Manage deactivated subjects; a deactivation denies all access by its subject until it is removed.
    #[command(subcommand)]
    Deactivation(deactivation::Command),
    /// Let an identity provider manage users and groups through SCIM.
    #[command(subcommand)]
    Scim(scim::Command),
    /// Manage Shared Signals transmitters, whose security events end access.
    #[command(subcommand)]
    Transmitter(transmitter::Command),
    /// Manage subjects' risk scores, which conditions read as `subject_risk`.
    #[command(subcommand)]
    Risk(risk::Command),
    /// Manage route rules, which map the requests at a gateway to permissions.
    #[command(subcommand)]
    Route(route::Command),
    /// Manage the schema: object types, relations and permissions.
    #[command(subcommand)]
    Schema(schema::Command),
    /// Make a tenant's configuration match YAML files: its schema, roles, entitlements, separations and route rules. Exit status:
    /// 0 done, 1 a dry run found changes, 2 error.
    Apply(configuration::apply::Flags),
    /// Write a tenant's configuration as the files that `apply` reads.
    ConfigExport(configuration::export::Flags),
    /// Manage relationships between subjects and objects.
    #[command(subcommand)]
    Relationship(relationship::Command),
    /// Check whether a subject has a permission on an object. Exit status: 0 allow, 1 deny, 2 error, 3 conditional.
    Check(Check),
    /// Look up permitted resources, subjects or permissions.
    #[command(subcommand)]
    Lookup(Lookup),
    /// Show who had a permission, when, and by which path.
    Who(who::Who),
    /// Report on standing, requested, unused and orphaned access.
    #[command(subcommand)]
    Report(report::Command),
    /// Stream committed changes: relationships, grants, roles, locks and the schema; Ctrl-C stops it.
    Watch(Watch),
    /// Query, export and verify the audit log.
    #[command(subcommand)]
    Audit(audit::Command),
    /// Manage webhooks, which deliver change events to HTTP endpoints.
    #[command(subcommand)]
    Webhook(webhook::Command),
    /// Run validation files without a server: schema, roles, relationships, grants, assertions and expected relations.
    Validate {
        /// Validation files in SpiceDB's format, schema files, configuration files, or folders to search; `-` is standard input.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        #[command(flatten)]
        strictness: warnings::Strictness,
    },
    /// Benchmark a running cluster against a baseline measured in the same run.
    Bench(portcullis_benchmark::Flags),
    /// Test revocations on a running cluster while you inject faults. Exit status: 0 no stale answer, 1 a stale answer, 2 too
    /// little was observed.
    Verify(verify::Flags),
    /// Serve a no-op service, which `bench` uses as its baseline.
    #[command(hide = true)]
    EmptyService,
    /// Print the effective settings of `serve` and the source of each; fails on values that `serve` refuses.
    Config(portcullis_settings::Flags),
    /// Print a shell completion script: `portcullis completion bash > /etc/bash_completion.d/portcullis`.
    Completion {
        /// Shell to generate the script for.
        shell: clap_complete::Shell,
    },
    /// Write a man page for every command.
    Man {
        /// Output folder, such as `~/.local/share/man/man1`; created if necessary.
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Print the version, the commit and the supported cluster versions.
    Version,
    /// Manage API keys.
    #[command(subcommand)]
    Key(key::Command),
    /// Invalidate a caller's certificates and tokens issued before a given time.
    #[command(subcommand)]
    NotBefore(key::NotBefore),
    /// Print the caller's identity: its subject, authentication method and permissions on the tenant.
    Whoami,
    /// Convert between names, such as an identity provider's, and object ids.
    #[command(subcommand)]
    Id(id::Command),
    /// Create, verify and restore backups.
    #[command(subcommand)]
    Backup(backup::Command),
}

/// Runs a client command.
pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<ExitCode> {
    let output = global.output;
    let command = match command {
        Command::Schema(command) if command.is_local() => {
            schema::run_locally(output, command)?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Cluster(cluster::Command::Recover(recover)) => {
            recover::run(output, &recover)?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Cluster(cluster::Command::BootstrapFiles { folder }) => {
            return bootstrap_files::run(output, &folder).map(|()| ExitCode::SUCCESS);
        }
        Command::Cluster(cluster::Command::ForceNew(flags)) => return force_new::run(output, flags).await,
        Command::Cluster(cluster::Command::SkipEntry(flags)) => return skip_entry::run(output, flags).await,
        Command::Audit(audit::Command::Verify(verify)) => return audit::verify(output, &verify),
        Command::Audit(audit::Command::Decisions(decisions::Command::Local(command))) => {
            return decisions::run(output, &command);
        }
        Command::Audit(audit::Command::Replay { decisions }) => return replay::run(global, &decisions).await,
        Command::Audit(audit::Command::Witness(flags)) => return witness::run(global, flags).await,
        Command::Backup(command) => return backup::run(global, command).await,
        Command::Node(command) => return node::run(output, &command).await.map(|()| ExitCode::SUCCESS),
        Command::Id(command) => return id::run(output, command).map(|()| ExitCode::SUCCESS),
        Command::Validate { files, strictness } => return validate::run(output, &files, strictness, now()),
        command => command,
    };
    let is_slow = matches!(&command, Command::Shard(command) if command.is_slow())
        || matches!(command, Command::Relationship(relationship::Command::Reconcile(_)) | Command::Undo(_))
        || matches!(command, Command::Cluster(cluster::Command::RemoveNode { .. }));
    let timeout = if is_slow && !global.has_timeout_flag { shard::CHANGE_TIMEOUT } else { global.timeout };
    let global = &Global { timeout, ..global.clone() };
    let client = connect::client(&global.endpoint, global)?;
    verify_endpoints(&client).await?;
    let client = match command {
        // An uninitialised node would answer these itself, and `init` would create a second cluster there.
        Command::Cluster(cluster::Command::Init { .. } | cluster::Command::Status { .. })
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
        Command::Shard(command) => shard::run(&client, output, command).await?,
        Command::Tenant(command) => tenant::run(&client, global, command).await?,
        Command::Role(command) => role::run(&client, output, command).await?,
        Command::Grant(grant) => grants::create(&client, output, grant).await?,
        Command::Grants(command) => grants::run(&client, global, command).await?,
        Command::Revoke(revoke) => grants::revoke(&client, output, revoke).await?,
        Command::Undo(flags) => return Box::pin(undo::run(&client, global, flags)).await,
        Command::Entitlement(command) => entitlement::run(&client, output, command).await?,
        Command::External(command) => external::run(&client, output, command).await?,
        Command::Sod(command) => sod::run(&client, output, command).await?,
        Command::Request(command) => return request::run(&client, output, command).await,
        Command::Review(review) => request::review(&client, output, review).await?,
        Command::Openfga(command) => return Box::pin(openfga::run(&client, global, command)).await,
        Command::Renew(renew) => own_grant::renew(&client, output, renew).await?,
        Command::Keepalive(grant) => own_grant::keep_alive(&client, output, grant).await?,
        Command::Relinquish(grant) => own_grant::relinquish(&client, output, grant).await?,
        Command::Consume(grant) => own_grant::consume(&client, output, grant).await?,
        Command::AccessReview(command) => access_review::run(&client, output, command).await?,
        Command::Lock(command) => lock::run(&client, output, command).await?,
        Command::Offboard(command) => offboard::run(&client, global, command).await?,
        Command::Deactivation(command) => deactivation::run(&client, output, command).await?,
        Command::Scim(command) => scim::run(&client, output, command).await?,
        Command::Transmitter(command) => transmitter::run(&client, output, command).await?,
        Command::Risk(command) => risk::run(&client, output, command).await?,
        Command::Route(command) => return route::run(&client, output, command).await,
        Command::Schema(command) => schema::run(&client, output, command).await?,
        Command::Apply(flags) => return configuration::apply::run(&client, global, flags).await,
        Command::ConfigExport(flags) => configuration::export::run(&client, global, flags).await?,
        Command::Relationship(command) => return relationship::run(&client, global, command).await,
        Command::Check(check) => return check::run(&client, output, check).await,
        Command::Lookup(lookup) => lookup::run(&client, output, lookup).await?,
        Command::Who(who) => who::run(&client, output, who).await?,
        Command::Report(command) => report::run(&client, output, command).await?,
        Command::Watch(watch) => watch::run(&client, output, watch).await?,
        Command::Target(command) => target::run(&client, output, command).await?,
        Command::Webhook(command) => webhook::run(&client, output, command).await?,
        Command::Audit(audit::Command::Decisions(decisions::Command::List(flags))) => {
            return decisions::list::run(&client, output, flags).await;
        }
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
        | Command::Sync(_)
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

fn write_options(write: Write) -> v1::WriteOptions {
    v1::WriteOptions {
        reason: write.reason.unwrap_or_default(),
        idempotency_key: write.idempotency_key.unwrap_or_default(),
        preconditions: write.only_if.iter().map(portcullis_client::only_if).collect(),
        metadata: write.metadata.unwrap_or_default(),
        ack: match write.ack {
            Ack::Everywhere => v1::Ack::Everywhere,
            Ack::Quorum => v1::Ack::Quorum,
        }
        .into(),
    }
}

async fn consistency(client: &Client, given: Consistency) -> anyhow::Result<Option<v1::Consistency>> {
    use v1::consistency::Mode as Wire;
    if given.at.is_some() {
        return as_of(client, &AsOf { at: given.at }).await;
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
async fn as_of(client: &Client, given: &AsOf) -> anyhow::Result<Option<v1::Consistency>> {
    use v1::consistency::Mode as Wire;
    let Some(at) = given.at.as_ref().filter(|at| !at.eq_ignore_ascii_case("now")) else { return Ok(None) };
    let mode = if at.parse::<u64>().is_ok() || at.parse::<ConsistencyToken>().is_ok() {
        Wire::AtExact(token(client, at).await?.to_string())
    } else {
        Wire::AtExactTime(wire_timestamp(values::time(at).map_err(|cause| invalid_history_point(at, &cause))?))
    };
    Ok(Some(v1::Consistency { mode: Some(mode) }))
}

fn invalid_history_point(given: &str, cause: &anyhow::Error) -> anyhow::Error {
    anyhow!(
        "`{given}` is not a point in history: use a revision, a consistency token from an earlier response, \
         or a time; {cause}"
    )
}

/// Parses a consistency token, or a revision number in the shard of the client's tenant.
async fn token(client: &Client, given: &str) -> anyhow::Result<ConsistencyToken> {
    Ok(match given.parse::<u64>() {
        Ok(revision) => {
            values::warn_of_unix_time(revision, "a revision");
            ConsistencyToken { group: tenant_group(client).await?.unwrap_or(ROOT_GROUP), revision: Revision(revision) }
        }
        Err(_) => given.parse()?,
    })
}

/// Returns the Raft group of the client's tenant, or `None` if the node refuses, which the command's own call then reports.
async fn tenant_group(client: &Client) -> anyhow::Result<Option<GroupId>> {
    // Unlike most reads, this one needs no right.
    let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::MinimizeLatency(true)) });
    let request = v1::ListEntitlementsRequest { consistency, page_size: 1, ..Default::default() };
    match client.list_entitlements(request).await {
        Ok(page) => Ok(page
            .position
            .and_then(|position| position.token.parse().ok())
            .map(|token: ConsistencyToken| token.group)),
        Err(error) if error.kind() == Kind::Unavailable => Err(error.into()),
        Err(_) => Ok(None),
    }
}

fn revision(position: Option<&v1::Position>) -> String {
    position.map_or("-".to_owned(), |position| position.revision.to_string())
}
