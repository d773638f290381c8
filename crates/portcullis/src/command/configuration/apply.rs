//! `portcullis apply`: makes a tenant match configuration files.
//!
//! The writes are first tried on a local copy of the tenant, so that a mistake in the files changes nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use futures::TryStreamExt;
use portcullis_cli::{Global, output, values};
use portcullis_client::{Client, v1};
use portcullis_machine::import::{Record, RecordKind};
use portcullis_model::{Actor, EntitlementId, Revision, RoleId, Verified};
use portcullis_server::parse_record;
use portcullis_wire as wire;

use super::access::{Comparison, Universe};
use super::load::Loader;
use super::plan::{self, Write};
use super::report::{Report, differences};
use super::sandbox::Sandbox;
use super::{Configuration, Entitlement, Separation, Stored};
use crate::args::Annotations;
use crate::command::route;

/// The most relationships, live grants and restrictions of a tenant that are copied.
const COPIED_MAX: usize = 200_000;

/// `portcullis apply`.
#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// YAML file, folder of such files, or `-` for standard input; repeatable.
    #[arg(short, long = "file", value_name = "FILE|DIR", required = true)]
    files: Vec<PathBuf>,
    /// Print the changes, and who would gain or lose access, without writing.
    #[arg(long)]
    dry_run: bool,
    /// Also delete the roles, entitlements, separations and route rules that the files lack.
    #[arg(long)]
    prune: bool,
    #[command(flatten)]
    annotations: Annotations,
}

pub(crate) async fn run(client: &Client, global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    const UNCHANGED: &str = "nothing was written";
    let mut loader = Loader::default();
    flags.files.iter().try_for_each(|path| loader.add_path(path)).context(UNCHANGED)?;
    let declared = loader.finish();
    let stored = Stored::read(client, global).await?;
    let old = &stored.configuration;
    let new = plan::target(old, declared.clone(), flags.prune);
    warn(&new, &plan::target(&new, declared, true))?;
    let changes = differences(old, &new)?;
    let mut report = Report { tenant: stored.tenant.to_string(), dry_run: flags.dry_run, changes, access: None };
    if report.changes.is_empty() {
        report.print(global.output)?;
        return Ok(ExitCode::SUCCESS);
    }
    let (records, is_whole) = copy(client, &stored).await?;
    let universe = flags.dry_run.then(|| Universe::new(&records, [old, &new]));
    let now = values::now();
    let mut sandbox = Sandbox::new(records, now)?;
    let before = sandbox.snapshot()?;
    // A dry run is often made by another caller than the one who will apply the files.
    if !flags.dry_run {
        sandbox.actor = caller(client).await?;
    }
    let writes = plan::rehearse(&mut sandbox, old, &new).context(UNCHANGED)?;
    if let Some(universe) = universe {
        let too_large = format!("the tenant has more than {COPIED_MAX} relationships, grants and restrictions");
        report.access = Some(if is_whole {
            universe.compare([&before, &*sandbox.snapshot()?], now)
        } else {
            Comparison { incomplete: Some(too_large), ..Comparison::default() }
        });
        report.print(global.output)?;
        return Ok(ExitCode::from(output::DIFFERS));
    }
    drop(sandbox);
    let mut sender = Sender { client, options: flags.annotations.into(), role_revisions: stored.role_revisions };
    for (done, write) in writes.iter().enumerate() {
        sender.send(write.clone()).await.with_context(|| match &writes[..done] {
            [] => format!("cannot {write}"),
            [.., last] => format!(
                "cannot {write}; {done} of {} writes were made, up to \"{last}\", and running `apply` again does the rest",
                writes.len()
            ),
        })?;
    }
    report.print(global.output)?;
    Ok(ExitCode::SUCCESS)
}

async fn caller(client: &Client) -> anyhow::Result<Actor> {
    let actor = client.who_am_i(v1::WhoAmIRequest::default()).await?.actor.unwrap_or_default();
    // The state machine treats every kind of authentication alike.
    let verified = if actor.verified == Verified::Assumed.to_string() { Verified::Assumed } else { Verified::Token };
    Ok(Actor {
        caller: actor.caller.parse()?,
        on_behalf_of: wire::optional("on_behalf_of", &actor.on_behalf_of)?,
        verified,
    })
}

/// Warns of likely mistakes in `new`, and of its items that `pruned` lacks.
fn warn(new: &Configuration, pruned: &Configuration) -> anyhow::Result<()> {
    let schema = new.schema.as_ref().and_then(|text| portcullis_schema::compile(text).ok());
    if let Some(schema) = &schema {
        new.warn_about_roles(schema);
    }
    route::warn_about_all(&new.routes.values().cloned().collect::<Vec<_>>(), schema.as_ref());
    let kept: Vec<String> = differences(new, pruned)?.iter().map(|one| format!("{} `{}`", one.kind, one.id)).collect();
    if !kept.is_empty() {
        eprintln!("note: not in the files, and kept without `--prune`: {}", kept.join(", "));
    }
    Ok(())
}

/// Returns the records that access and the rules for configuration depend on, and whether they are all. Of a tenant that is too
/// large, only the configuration is returned.
async fn copy(client: &Client, stored: &Stored) -> anyhow::Result<(Vec<Record>, bool)> {
    let mut messages = client.export_tenant(v1::ExportTenantRequest { id: stored.tenant.to_string() }).await?;
    let mut records = Vec::new();
    let mut data = Vec::new();
    let mut is_whole = true;
    'export: while let Some(message) = messages.try_next().await? {
        for line in message.records {
            let record = parse_record(&line).context("cannot read the tenant: upgrade this program")?;
            match record.kind() {
                kind if kind <= RecordKind::Entitlement => records.push(record),
                kind if kind > RecordKind::Grant => break 'export,
                _ if matches!(&record, Record::Grant(one) if !one.grant.state.is_live()) => {}
                _ if data.len() < COPIED_MAX => data.push(record),
                _ => {
                    (data, is_whole) = (Vec::new(), false);
                    break 'export;
                }
            }
        }
    }
    records.extend(data);
    records.extend(stored.configuration.routes.values().map(|route| Record::Route(Box::new(route.clone()))));
    Ok((records, is_whole))
}

struct Sender<'a> {
    client: &'a Client,
    options: v1::WriteOptions,
    /// The revision at which each role was last seen.
    role_revisions: BTreeMap<RoleId, u64>,
}

impl Sender<'_> {
    async fn send(&mut self, write: Write) -> Result<(), portcullis_client::Error> {
        let (client, tenant, options) = (self.client, String::new(), Some(self.options.clone()));
        match write {
            Write::Schema(schema) => {
                client.write_schema(v1::WriteSchemaRequest { tenant, schema, options }).await.map(drop)
            }
            Write::CreateRole(id, role) => {
                let (id, permissions, inherits) = (id.to_string(), texts(&role.permissions), texts(&role.inherits));
                let elevated_only = role.elevated_only;
                let request = v1::CreateRoleRequest { tenant, id, permissions, inherits, options, elevated_only };
                client.create_role(request).await.map(drop)
            }
            Write::UpdateRole(role_id, role) => {
                let options = Some(self.if_unchanged(&role_id));
                let (id, permissions, inherits) =
                    (role_id.to_string(), texts(&role.permissions), texts(&role.inherits));
                let elevated_only = Some(role.elevated_only);
                let request = v1::UpdateRoleRequest { tenant, id, permissions, inherits, options, elevated_only };
                let written = client.update_role(request).await?.role.unwrap_or_default();
                self.role_revisions.insert(role_id, written.modified_revision);
                Ok(())
            }
            Write::DeleteRole(id) => {
                let options = Some(self.if_unchanged(&id));
                client.delete_role(v1::DeleteRoleRequest { tenant, id: id.to_string(), options }).await.map(drop)
            }
            Write::CreateEntitlement(id, new) => {
                let request =
                    v1::CreateEntitlementRequest { tenant, entitlement: Some(entitlement(id, *new)), options };
                client.create_entitlement(request).await.map(|answer| output::warnings(&answer.warnings))
            }
            Write::UpdateEntitlement(id, new) => {
                let request =
                    v1::UpdateEntitlementRequest { tenant, entitlement: Some(entitlement(id, *new)), options };
                client.update_entitlement(request).await.map(|answer| output::warnings(&answer.warnings))
            }
            Write::DeleteEntitlement(id) => {
                let request = v1::DeleteEntitlementRequest { tenant, id: id.to_string(), options };
                client.delete_entitlement(request).await.map(drop)
            }
            Write::CreateSeparation(id, Separation { roles, max, kind }) => {
                let new = portcullis_model::Separation { id, roles, most: max, kind, created: Revision(0) };
                let separation = Some(wire::wire_separation(&new));
                client.create_separation(v1::CreateSeparationRequest { tenant, separation, options }).await.map(drop)
            }
            Write::DeleteSeparation(id) => {
                let request = v1::DeleteSeparationRequest { tenant, id: id.to_string(), options };
                client.delete_separation(request).await.map(drop)
            }
            Write::Routes(put, delete) => {
                let routes = put.into_iter().map(wire::wire_route).collect();
                let request =
                    v1::WriteRoutesRequest { tenant, routes, delete_ids: texts(&delete), replace_all: false, options };
                client.write_routes(request).await.map(drop)
            }
        }
    }

    /// Returns options under which a write fails if another caller has changed the role since it was compared.
    fn if_unchanged(&self, id: &RoleId) -> v1::WriteOptions {
        let precondition = self.role_revisions.get(id).map(|&revision| v1::Precondition {
            target: Some(v1::precondition::Target::Role(id.to_string())),
            expectation: v1::precondition::Expectation::AtRevision.into(),
            revision,
        });
        v1::WriteOptions { preconditions: precondition.into_iter().collect(), ..self.options.clone() }
    }
}

fn entitlement(id: EntitlementId, Entitlement { policy, strict }: Entitlement) -> v1::Entitlement {
    let whole = portcullis_model::Entitlement { id, policy, created: Revision(0), modified: Revision(0) };
    v1::Entitlement { strict: Some(strict), ..wire::wire_entitlement(&whole) }
}

fn texts<'a, T: ToString + 'a>(items: impl IntoIterator<Item = &'a T>) -> Vec<String> {
    items.into_iter().map(ToString::to_string).collect()
}
