//! `portcullis offboard`.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};

use anyhow::Context;
use clap::Args;
use portcullis_cli::{Global, output};
use portcullis_client::v1::OffboardedKind;
use portcullis_client::{Client, Error, v1};
use portcullis_model::{Object, Relationship};
use portcullis_schema::{Definition, Member, compile, is_restricting_link};

use super::all_tenants::{self, SYSTEM};
use super::pages::all_pages;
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
    /// Keep, and list, the links through which a ban, or a later lock on the subject, reaches others, such as `project:apollo#parent@org:acme`.
    #[arg(long)]
    keep_links: bool,
    #[command(flatten)]
    write: Write,
}

/// The rows to print: a tenant, a kind and an id. A repeated call may report an item again.
#[derive(Default)]
struct Ended {
    rows: Vec<Vec<String>>,
    seen: HashSet<Vec<String>>,
    has_kept: bool,
    keeps_links: bool,
}

/// Runs the command. What was ended is printed even if a later step fails.
pub(crate) async fn run(client: &Client, global: &Global, offboard: Offboard) -> anyhow::Result<()> {
    let Offboard { subject, all_tenants, dry_run, keep_credentials, keep_links, write } = offboard;
    let subject = subject.to_string();
    let options = Some(write_options(write));
    let request =
        v1::OffboardSubjectRequest { tenant: String::new(), subject, dry_run, keep_credentials, keep_links, options };
    let ended = RefCell::new(Ended { keeps_links: keep_links, ..Ended::default() });
    let result = if all_tenants {
        everywhere(client, global, request, &ended).await
    } else {
        from_tenant(client, global, &global.tenant, request, &ended).await.map_err(anyhow::Error::new)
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
    if result.is_ok()
        && !ended.has_kept
        && ended.rows.iter().all(|row| ["deactivation", "tokens", "key"].contains(&row[1].as_str()))
    {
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
    global: &Global,
    request: v1::OffboardSubjectRequest,
    ended: &RefCell<Ended>,
) -> anyhow::Result<()> {
    // This is where the last administrator and the caller itself are refused. A shard that has not confirmed the write must not
    // keep the subject in the tenants of the others.
    let is_fatal = |error: &Error| error.reason() != "SHARD_UNCONFIRMED";
    let offboard = async |tenant: &str| {
        let request = v1::OffboardSubjectRequest { keep_credentials: tenant != SYSTEM, ..request.clone() };
        from_tenant(client, global, tenant, request, ended).await
    };
    all_tenants::write(client, is_fatal, offboard).await?.finish()
}

async fn from_tenant(
    client: &Client,
    global: &Global,
    tenant: &str,
    mut request: v1::OffboardSubjectRequest,
    ended: &RefCell<Ended>,
) -> Result<(), Error> {
    tenant.clone_into(&mut request.tenant);
    let mut has_warned = request.keep_links;
    loop {
        let response = client.offboard_subject(request.clone()).await?;
        has_warned = has_warned || warn_about_links(client, global, &request, &response).await;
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
        if !response.more {
            report_kept(client, &request, &response, ended).await;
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

/// Warns of the deleted links that carried a restriction to others, and returns whether there were any.
async fn warn_about_links(
    client: &Client,
    global: &Global,
    request: &v1::OffboardSubjectRequest,
    response: &v1::OffboardSubjectResponse,
) -> bool {
    let deleted = response.items.iter().filter(|item| item.kind() == OffboardedKind::Relationship);
    let mut links: Vec<Relationship> = deleted.filter_map(|item| item.id.parse().ok()).collect();
    if links.is_empty() {
        return false;
    }
    let mut global = global.clone();
    global.tenant.clone_from(&response.tenant);
    let schemas =
        super::schema::all_stored(&client.for_tenant(&response.tenant), &global).await.unwrap_or_else(|error| {
            output::warnings(&[format!("cannot tell whether a deleted link carried a ban: {error:#}")]);
            Vec::new()
        });
    links.retain(|link| is_restricting_link(&schemas, link));
    let Some(example) = links.first() else { return false };
    let (verb, remedy) = if request.dry_run {
        ("would be", "pass --keep-links to keep them")
    } else {
        (
            "were",
            "write them again with the caveats and expirations that `audit show` prints, and pass --keep-links next time",
        )
    };
    output::warnings(&[format!(
        "links such as `{example}` {verb} deleted in tenant `{}`. Without them, neither a ban through `{}` nor a \
         later lock on it reaches others, so they may gain or keep access: {remedy}",
        response.tenant, request.subject
    )]);
    true
}

/// The response cannot name the relationships that were kept. The offboarding has succeeded, so a failed read only warns.
async fn report_kept(
    client: &Client,
    request: &v1::OffboardSubjectRequest,
    response: &v1::OffboardSubjectResponse,
    ended: &RefCell<Ended>,
) {
    let filter = Some(v1::RelationshipFilter { subject: request.subject.clone(), ..Default::default() });
    let read =
        v1::ReadRelationshipsRequest { tenant: request.tenant.clone(), filter, page_size: 1_000, ..Default::default() };
    let mut kept: Vec<String> =
        or_unknown(all_pages!(client.read_relationships(read).relationships), "relationships were kept");
    // A dry run has left the relationships that it lists. Those lack their caveats.
    let listed: HashSet<&str> = response.items.iter().map(|item| item.id.as_str()).collect();
    kept.retain(|stored| stored.split('[').next().is_some_and(|plain| !listed.contains(plain)));
    let Some(example) = kept.first() else { return };
    let mut ended = ended.borrow_mut();
    ended.has_kept = true;
    if ended.keeps_links {
        for link in &kept {
            ended.add([&response.tenant, "kept", link]);
        }
    } else {
        eprintln!(
            "warning: relationships such as `{example}` remain in tenant `{}`, because a lock applies through them. Offboarding \
             does not close what the subject contains: delete those objects before you remove the lock",
            response.tenant
        );
    }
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
        OffboardedKind::Request => "request",
        OffboardedKind::Approval => "approval",
        OffboardedKind::ApiKey => "key",
        OffboardedKind::Tokens => "tokens",
        OffboardedKind::Unspecified => "unknown",
    }
}
