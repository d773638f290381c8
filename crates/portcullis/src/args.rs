//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Args, Parser, Subcommand, ValueEnum};
use portcullis_cli::Global;
use portcullis_cli::values::{self, duration};
use portcullis_dev::demo;
use portcullis_model::{
    Label, Object, PermissionPattern, RoleId, Subject, Timestamp, Tuple, TupleError, TupleFilter, TypeName,
};

use crate::command::{
    access_review, audit, cluster, deactivation, entitlement, external, grants, held, key, lock, offboard,
    relationship, report, request, risk, role, route, schema, scim, sod, tenant, transmitter, webhook, who,
};

/// A strongly consistent, distributed authorization store.
#[derive(Debug, Parser)]
#[command(name = "portcullis", version, propagate_version = true, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten, next_help_heading = "Global options")]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// Options shared by all write commands.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Write {
    /// Reason for the change, stored in the change record.
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Key that identifies the write, so that a retry is not applied twice.
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    /// Metadata delivered to watchers with the change: a JSON object, or `@FILE`.
    #[arg(long, value_name = "JSON", value_parser = values::json)]
    pub metadata: Option<String>,
    /// Acknowledgement level to wait for.
    #[arg(long, value_name = "WHEN", default_value = "everywhere")]
    pub ack: Ack,
}

/// The acknowledgement level of a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Ack {
    /// No node can still serve the state from before the write.
    #[default]
    Everywhere,
    /// A majority has stored the write; nodes may still deny the access that it adds. Only for additive writes.
    Quorum,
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
    /// Inspect a node on this machine; needs no credential and no majority.
    #[command(subcommand)]
    Node(crate::command::node::Command),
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
    Renew(held::Renew),
    /// Send a keepalive for a grant that you hold.
    Keepalive(held::Held),
    /// Relinquish a grant that you hold.
    Relinquish(held::Held),
    /// Consume one use of a grant; the grant ends after its last use.
    Consume(held::Held),
    /// Run a command under a requested role: wait for approval, keep the grant alive, then relinquish it. Exit status: the
    /// command's, or 125 if the grant was not obtained or was lost.
    Exec(Box<crate::command::exec::Flags>),
    /// Stop the command of an `exec` that has died.
    #[command(hide = true)]
    ExecGuard,
    /// Mirror grants to Postgres, Kubernetes and AWS; Ctrl-C stops it and leaves the access in place.
    Broker(crate::command::broker::Flags),
    /// Inspect the outside systems to which brokers mirror grants.
    #[command(subcommand)]
    Target(crate::command::target::Command),
    /// Print AWS credentials for a grant that you hold: use it as `credential_process`.
    AwsCredentials(crate::command::broker::AwsCredentials),
    /// Manage periodic reviews of whether grants are still needed.
    #[command(subcommand)]
    AccessReview(access_review::Command),
    /// Revoke grants by id or by filter; returns once no node can still allow the access.
    Revoke(Revoke),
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
    /// Run validation files without a server: schema, relationships, assertions and expected relations.
    Validate {
        /// Validation files in SpiceDB's format, or schema files; `-` is standard input.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
    /// Benchmark a running cluster against a baseline measured in the same run.
    Bench(portcullis_benchmark::Flags),
    /// Test revocations on a running cluster while you inject faults. Exit status: 0 no stale answer, 1 a stale answer, 2 too
    /// little was observed.
    Verify(crate::command::verify::Flags),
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
    Id(crate::command::id::Command),
    /// Create, verify and restore backups.
    #[command(subcommand)]
    Backup(crate::command::backup::Command),
}

/// `portcullis grant`.
#[derive(Args, Debug)]
pub(crate) struct Grant {
    /// Subject that receives the role, such as `user:alice`, `group:eng#member` or `user:*`.
    pub subject: Subject,
    /// Role to grant.
    pub role: RoleId,
    /// Object to grant the role on, such as `folder:q3`.
    pub scope: Object,
    /// Duration of the grant.
    #[arg(
        long = "for",
        value_name = "DURATION",
        value_parser = duration,
        allow_hyphen_values = true,
        conflicts_with = "until"
    )]
    pub duration: Option<Duration>,
    /// Expiry time.
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    pub until: Option<Timestamp>,
    /// Start time.
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    pub from: Option<Timestamp>,
    /// Id of the grant; generated by default.
    #[arg(long, value_name = "ID")]
    pub id: Option<String>,
    /// Session that the grant belongs to.
    #[arg(long)]
    pub session: Option<Label>,
    /// Tag for grouping grants; repeatable.
    #[arg(long = "tag", value_name = "TAG")]
    pub tags: Vec<Label>,
    #[command(flatten)]
    pub write: Write,
}

/// `portcullis revoke`.
#[derive(Args, Debug)]
pub(crate) struct Revoke {
    /// Ids of the grants to revoke.
    #[arg(value_name = "GRANT_ID", required_unless_present_any = ["subject", "role", "scope", "session", "tag"])]
    pub ids: Vec<String>,
    /// Subject to match.
    #[arg(long, conflicts_with = "ids")]
    pub subject: Option<Subject>,
    /// Role to match.
    #[arg(long, conflicts_with = "ids")]
    pub role: Option<RoleId>,
    /// Scope to match.
    #[arg(long, conflicts_with = "ids")]
    pub scope: Option<Object>,
    /// Session to match.
    #[arg(long, conflicts_with = "ids")]
    pub session: Option<Label>,
    /// Tag to match.
    #[arg(long, conflicts_with = "ids")]
    pub tag: Option<Label>,
    /// Also wait until brokers have removed the grants from their targets.
    #[arg(long)]
    pub wait_targets: bool,
    /// Longest wait for the targets; by default one minute.
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "wait_targets")]
    pub target_timeout: Option<Duration>,
    #[command(flatten)]
    pub write: Write,
}

/// `portcullis check`.
#[derive(Args, Debug)]
pub(crate) struct Check {
    /// Subject, such as `user:alice`.
    pub subject: Subject,
    /// Permission, such as `view`.
    pub permission: String,
    /// Resource, such as `document:plan`.
    pub resource: Object,
    /// Caveat context, such as `{"ip": "10.0.0.1"}`, or `@FILE`.
    #[arg(long, value_name = "JSON", value_parser = values::json)]
    pub context: Option<String>,
    /// Relationship that holds for this call only, such as `group:eng#member@user:alice`; repeatable.
    #[arg(long, value_name = "RELATIONSHIP")]
    pub with: Vec<String>,
    #[command(flatten)]
    pub consistency: Consistency,
    /// Explanation of the decision in the output.
    #[arg(long)]
    pub explain: bool,
    /// Output of the decision and of each later change, until interrupted. Fails if no node confirms the decision in time.
    #[arg(long, conflicts_with_all = ["explain", "consistency", "token", "at", "with"])]
    pub follow: bool,
    /// Time between confirmations of the decision for `--follow`, from 100ms to 60s. Defaults to 5s.
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "follow")]
    pub heartbeat: Option<std::time::Duration>,
}

/// The consistency options of a read.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Consistency {
    /// Consistency mode.
    #[arg(id = "consistency", long, value_name = "MODE", default_value = "linearizable")]
    // Beside a lookup's cursor, the default depends on whether that is historical.
    #[arg(default_value_if("cursor", clap::builder::ArgPredicate::IsPresent, None))]
    pub mode: Option<Mode>,
    /// Consistency token for `at-least-as-fresh`.
    #[arg(long, value_name = "TOKEN", required_if_eq("consistency", "at-least-as-fresh"))]
    pub token: Option<String>,
    /// Point in retained history to read at: a revision, a consistency token, or a time such as `2026-12-01T09:00:00Z` or `2h ago`.
    #[arg(long, value_name = "REVISION|TIME", conflicts_with_all = ["consistency", "token"])]
    pub at: Option<String>,
}

/// The point in history at which a list or a record is read.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct AsOf {
    /// Point in retained history to read at: a revision, a consistency token, or a time such as `2026-12-01T09:00:00Z` or `2h ago`.
    #[arg(long, value_name = "REVISION|TIME")]
    pub at: Option<String>,
}

/// A consistency mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// Reflects every write acknowledged by any node.
    #[default]
    #[value(alias = "linearizable")]
    Linearizable,
    /// Like `linearizable`, but denies immediately if a pending write could change the decision.
    #[value(alias = "fail_closed")]
    FailClosed,
    /// At least as fresh as the given consistency token.
    #[value(alias = "at_least_as_fresh")]
    AtLeastAsFresh,
    /// The node's local state, reported with its age.
    #[value(alias = "minimize_latency")]
    MinimizeLatency,
}

/// `portcullis lookup`.
#[derive(Debug, Subcommand)]
pub(crate) enum Lookup {
    /// List the objects of a type on which a subject has a permission.
    Resources {
        /// Subject, such as `user:alice`.
        subject: Subject,
        /// Permission, such as `view`.
        permission: String,
        /// Type of the objects to list.
        #[arg(value_name = "TYPE")]
        object_type: TypeName,
        /// List only this object and its descendants by the relation `parent`, such as `folder:q3`.
        #[arg(long, value_name = "OBJECT")]
        within: Option<Object>,
        #[command(flatten)]
        part: LookupOptions,
    },
    /// List the subjects of a type that have a permission on an object.
    Subjects {
        /// Permission, such as `view`.
        permission: String,
        /// Resource, such as `document:plan`.
        resource: Object,
        /// Type of the subjects to list: `user`, or `group#member` for usersets.
        subject_type: String,
        #[command(flatten)]
        part: LookupOptions,
    },
    /// List a subject's permissions on an object.
    Permissions {
        /// Subject, such as `user:alice`.
        subject: Subject,
        /// Resource, such as `document:plan`.
        resource: Object,
        /// Caveat context, such as `{"ip": "10.0.0.1"}`, or `@FILE`.
        #[arg(long, value_name = "JSON", value_parser = values::json)]
        context: Option<String>,
        /// Relationship that holds for this call only, such as `group:eng#member@user:alice`; repeatable.
        #[arg(long, value_name = "RELATIONSHIP")]
        with: Vec<String>,
        #[command(flatten)]
        consistency: Consistency,
    },
}

/// The context, pagination and consistency options of a lookup.
#[derive(Args, Debug)]
pub(crate) struct LookupOptions {
    /// Caveat context, such as `{"ip": "10.0.0.1"}`, or `@FILE`.
    #[arg(long, value_name = "JSON", value_parser = values::json)]
    pub context: Option<String>,
    /// Relationship that holds for this call only, such as `group:eng#member@user:alice`; repeatable.
    #[arg(long, value_name = "RELATIONSHIP")]
    pub with: Vec<String>,
    /// Maximum number of results; the cursor for the next page is printed to standard error.
    #[arg(long, value_name = "N", value_parser = values::positive)]
    pub limit: Option<std::num::NonZeroU32>,
    /// Fail if the schema lacks a type or the subject's relation.
    #[arg(long)]
    pub strict: bool,
    /// Cursor to resume after; access that has ended since is left out, unless the lookup began with `--at`.
    #[arg(long, value_name = "CURSOR")]
    pub cursor: Option<String>,
    #[command(flatten)]
    pub consistency: Consistency,
}

/// `portcullis watch`.
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Retained revision or consistency token to start after; by default the watch starts at the current revision.
    #[arg(long, value_name = "TOKEN")]
    pub since: Option<String>,
    /// Object type to filter relationship and grant changes by; repeatable.
    #[arg(long = "type", value_name = "TYPE")]
    pub types: Vec<TypeName>,
    /// Kind of change to include; repeatable.
    #[arg(long = "kind", value_name = "KIND")]
    pub kinds: Vec<ChangeKind>,
    /// Filter for relationship changes, as `type[:id][#relation][@subject]`; repeatable.
    #[arg(long = "relationship", value_name = "FILTER", value_parser = filter)]
    pub relationships: Vec<TupleFilter>,
}

/// A kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ChangeKind {
    /// Relationships written or deleted.
    Relationship,
    /// Grants created, started, ended or revoked.
    Grant,
    /// Roles created, updated or deleted.
    Role,
    /// Schema writes.
    Schema,
    /// Access requests created, reviewed or ended.
    Request,
    /// Locks created, removed or expired.
    Lock,
    /// Risk scores set or removed.
    RiskScore,
}

/// The permissions and inherited roles of a role.
#[derive(Args, Clone, Debug)]
pub(crate) struct RoleContents {
    /// Permission, such as `document#view` or `document#*`; repeatable.
    #[arg(long = "permission", value_name = "TYPE#PERMISSION", num_args = 1..)]
    pub permissions: Vec<PermissionPattern>,
    /// Role to inherit permissions from; repeatable.
    #[arg(long, value_name = "ROLE", num_args = 1..)]
    pub inherits: Vec<RoleId>,
}

/// Parses a relationship, including its caveat and expiry.
pub(crate) fn tuple(text: &str) -> anyhow::Result<Tuple> {
    text.parse().map_err(|error: TupleError| match std::error::Error::source(&error) {
        Some(source) => anyhow!("{error}: {source}"),
        None => anyhow!("{error}"),
    })
}

/// Parses a filter over relationships, `type[:id][#relation][@subject]`.
pub(crate) fn filter(text: &str) -> anyhow::Result<TupleFilter> {
    // Dots are legal in an id, so reading them as a prefix could delete more than was meant.
    if text.split(['#', '@']).any(|part| part.ends_with("...")) {
        bail!("`...` is ambiguous: write `doc:plan*` for a prefix, `#*` for any relation, or `@user:**` for any user");
    }
    text.parse().map_err(|error: portcullis_model::NameError| anyhow!("{error}"))
}
