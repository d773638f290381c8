//! `portcullis offboard`.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};

use anyhow::Context;
use clap::Args;
use portcullis_cli::{Global, output};
use portcullis_client::v1::OffboardedKind;
use portcullis_client::{Client, Error, v1};
use portcullis_model::{Object, Relationship};
use portcullis_schema::{Definition, Member, compile};

use super::all_tenants::{self, SYSTEM};
use super::warnings::or_unknown;
use super::{coverage, write_options};
use crate::args::Write;

/// `portcullis offboard`.
#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct Offboard {
    /// Subject, such as `user:eve`.
    subject: Object,
    /// Offboard the subject from every tenant, including `system`, which blocks all its calls.
    #[arg(long)]
    all_tenants: bool,
    /// Print what would end, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Leave the subject's API keys, tokens and certificates valid, because it stays in other tenants.
    #[arg(long, conflicts_with = "all_tenants")]
    keep_credentials: bool,
    /// Keep the links that carry bans and locks while cluster version 13 is active. Later versions always keep them.
    #[arg(long, hide = true)]
    keep_links: bool,
    #[command(flatten)]
    write: Write,
}

/// The rows to print: a tenant, a kind and an id. A repeated call may report an item again.
#[derive(Default)]
struct Ended {
    rows: Vec<Vec<String>>,
    seen: HashSet<Vec<String>>,
}

/// Runs the command. What was ended is printed even if a later step fails.
pub(crate) async fn run(client: &Client, global: &Global, offboard: Offboard) -> anyhow::Result<()> {
    let Offboard { subject, all_tenants, dry_run, keep_credentials, keep_links, write } = offboard;
    let subject = subject.to_string();
    let options = Some(write_options(write));
    let request =
        v1::OffboardSubjectRequest { tenant: String::new(), subject, dry_run, keep_credentials, keep_links, options };
    let ended = RefCell::new(Ended::default());
    let result = if all_tenants {
        everywhere(client, request, &ended).await
    } else {
        from_tenant(client, &global.tenant, request, &ended).await.map_err(anyhow::Error::new)
    };
    let mut ended = ended.into_inner();
    if all_tenants {
        all_tenants::sort(&mut ended.rows);
    }
    if ended.rows.is_empty() {
        let is_of_shard =
            |error: &anyhow::Error| error.downcast_ref().is_some_and(|it: &Error| it.reason().starts_with("SHARD_"));
        if !dry_run && result.as_ref().is_err_and(is_of_shard) {
            return result.context("the offboarding may be partly done, and is safe to repeat");
        }
        return result;
    }
    output::rows(global.output, &["tenant", "kind", "id"], &ended.rows);
    // Keys belong to no tenant, so they do not show that the right one was given.
    if result.is_ok() && ended.rows.iter().all(|row| ["deactivation", "tokens", "key"].contains(&row[1].as_str())) {
        warn_about_nothing_ended(client, &ended, all_tenants).await;
    }
    if dry_run {
        eprintln!("dry run: nothing was changed");
        return result;
    }
    result.context("the offboarding is incomplete, and is safe to repeat")
}

async fn everywhere(
    client: &Client,
    request: v1::OffboardSubjectRequest,
    ended: &RefCell<Ended>,
) -> anyhow::Result<()> {
    // This is where the last administrator and the caller itself are refused. A shard that has not confirmed the write must not
    // keep the subject in the tenants of the others.
    let is_fatal = |error: &Error| error.reason() != "SHARD_UNCONFIRMED";
    let offboard = async |tenant: &str| {
        let request = v1::OffboardSubjectRequest { keep_credentials: tenant != SYSTEM, ..request.clone() };
        from_tenant(client, tenant, request, ended).await
    };
    all_tenants::write(client, is_fatal, offboard).await?.finish()
}

async fn from_tenant(
    client: &Client,
    tenant: &str,
    mut request: v1::OffboardSubjectRequest,
    ended: &RefCell<Ended>,
) -> Result<(), Error> {
    tenant.clone_into(&mut request.tenant);
    loop {
        let response = client.offboard_subject(request.clone()).await?;
        ended.borrow_mut().add([&response.tenant, "deactivation", &request.subject]);
        for item in &response.items {
            ended.borrow_mut().add([&item.tenant, kind(item), &item.id]);
        }
        if !request.keep_credentials && !response.credentials_ended {
            eprintln!(
                "warning: any API keys and tokens of `{}` stay valid, because ending them needs `administer` and \
                 `escalate` on `tenant:system`",
                request.subject
            );
        }
        if response.more && request.dry_run {
            eprintln!("warning: tenant `{}` has more items than are listed", response.tenant);
        }
        if !response.more || request.dry_run {
            return Ok(());
        }
        request.keep_credentials = true;
        // The first call may have ended the access that a guard tests.
        let options = request.options.get_or_insert_default();
        options.idempotency_key.clear();
        options.preconditions.clear();
    }
}

async fn warn_about_nothing_ended(client: &Client, ended: &Ended, all_tenants: bool) {
    let subject = &ended.rows[0][2];
    for row in ended.rows.iter().filter(|row| row[1] == "deactivation") {
        let tenant = &row[0];
        if let Some(example) = access_through(client, tenant, subject).await {
            eprintln!(
                "warning: `{subject}` had no access of its own, and what others have through it remains, such as {example} in \
                 tenant `{tenant}`: end that with `lock add` or `relationship delete-object`"
            );
            return;
        }
    }
    eprintln!("warning: `{subject}` had no grants, relationships or requests left: check its spelling and the tenant");
    let request = v1::GetCoverageRequest { skip_other_tenants: all_tenants, ..coverage::of_subject(subject) };
    coverage::report_near_misses(client, request).await;
}

/// Names a relationship or a grant on an object, or for its usersets. Offboarding leaves those. A read fails if the schema lacks the
/// type, which then has none.
async fn access_through(client: &Client, tenant: &str, object: &str) -> Option<String> {
    let client = client.for_tenant(tenant);
    let (object_type, id) = object.split_once(':')?;
    let question = "others have access through the subject";
    let schema = client.read_schema(v1::ReadSchemaRequest::default()).await.ok();
    let schema = schema.and_then(|read| compile(&read.schema).ok());
    let only_bans = |link: &Relationship| {
        schema.as_ref().is_some_and(|it| it.takes_away(&link.resource.object_type, link.relation.as_str()))
    };
    let gives =
        |stored: &&String| !stored.split('[').next().and_then(|it| it.parse().ok()).as_ref().is_some_and(only_bans);
    let usersets =
        v1::SubjectFilter { subject_type: object_type.to_owned(), subject_id: id.to_owned(), relation: None };
    for filter in [
        v1::RelationshipFilter { subject_filter: Some(usersets), ..Default::default() },
        v1::RelationshipFilter {
            resource_type: object_type.to_owned(),
            resource_id: id.to_owned(),
            ..Default::default()
        },
    ] {
        let request = v1::ReadRelationshipsRequest { filter: Some(filter), page_size: 1_000, ..Default::default() };
        if let Some(found) =
            or_unknown(client.read_relationships(request).await, question).relationships.iter().find(gives)
        {
            return Some(format!("`{found}`"));
        }
    }
    // Without a schema, only `member` can have a grant.
    let definition = schema.as_ref().and_then(|schema| schema.definition(&object_type.parse().ok()?));
    let names: BTreeSet<&str> =
        definition.into_iter().flat_map(Definition::members).map(Member::name).chain(["member"]).collect();
    let mut filters: Vec<_> = names
        .iter()
        .map(|name| v1::GrantFilter { subject: format!("{object}#{name}"), ..Default::default() })
        .collect();
    // In `system`, the grants on a subject are its API keys.
    if tenant != SYSTEM {
        filters.push(v1::GrantFilter { scope: object.to_owned(), ..Default::default() });
    }
    for filter in filters {
        let request =
            v1::ListGrantsRequest { filter: Some(filter), active_only: true, page_size: 1, ..Default::default() };
        if let Some(found) = or_unknown(client.list_grants(request).await, question).grants.first() {
            return Some(format!("the grant `{}`", found.id));
        }
    }
    None
}

impl Ended {
    fn add(&mut self, row: [&str; 3]) {
        let row = row.map(str::to_owned).to_vec();
        if self.seen.insert(row.clone()) {
            self.rows.push(row);
        }
    }
}

fn kind(item: &v1::OffboardedItem) -> &'static str {
    match item.kind() {
        OffboardedKind::Grant if item.tenant == SYSTEM => "right",
        OffboardedKind::Grant => "grant",
        OffboardedKind::Relationship => "relationship",
        OffboardedKind::Kept => "kept",
        OffboardedKind::Request => "request",
        OffboardedKind::Approval => "approval",
        OffboardedKind::ApiKey => "key",
        OffboardedKind::Tokens => "tokens",
        OffboardedKind::Unspecified => "unknown",
    }
}
