//! `portcullis apply`: makes a tenant match configuration files.
//!
//! The change is one write, which carries the digest of the configuration that it was planned against. A dry run makes it on a local
//! copy of the tenant.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use portcullis_cli::{Global, output, values};
use portcullis_client::{Client, Kind, v1};
use portcullis_machine::Command;
use portcullis_machine::import::Record;
use portcullis_model::limit;
use portcullis_wire as wire;
use sha2::{Digest, Sha256};

use super::access::{Comparison, Universe};
use super::load::Loader;
use super::report::{Report, differences};
use super::sandbox::Sandbox;
use super::{Configuration, Stored, change, stepwise};
use crate::args::Annotations;
use crate::command::request::may_be_unknown_method;
use crate::command::route;
use crate::command::tenant_copy::{TenantCopy, check_quotas};
use crate::command::warnings::{Change, Remote};

/// How often the configuration is read while others change it.
const READS_MAX: usize = 10;
/// How often a change is planned while others change the configuration.
const ATTEMPTS_MAX: usize = 10;
const DIGEST_BYTES: usize = 16;
const UNCHANGED: &str = "nothing was written";

/// `portcullis apply`.
#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// YAML file, folder of such files, or `-` for standard input; repeatable.
    #[arg(short, long = "file", value_name = "FILE|DIR", required = true)]
    files: Vec<PathBuf>,
    /// Print the changes, and who would gain or lose access, without writing.
    #[arg(long)]
    dry_run: bool,
    /// Also delete the roles, entitlements, separations and route rules that the files lack, unless they are `unmanaged`.
    #[arg(long)]
    prune: bool,
    /// Write only if the tenant and the files are as they were in the dry run that printed this digest.
    #[arg(long, value_name = "DIGEST", value_parser = parse_digest)]
    expect: Option<String>,
    #[command(flatten)]
    annotations: Annotations,
}

pub(crate) async fn run(client: &Client, global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    let mut loader = Loader::default();
    flags.files.iter().try_for_each(|path| loader.add_path(path)).context(UNCHANGED)?;
    let declared = loader.finish();
    let Flags { dry_run, prune, expect, annotations, .. } = flags;
    let wanted = Wanted { declared, dry_run, prune, expect, options: annotations.into() };
    let mut attempts = 1;
    loop {
        match Box::pin(attempt(client, global, &wanted, attempts == 1)).await {
            // Without `--expect`, nobody has reviewed the plan that became stale.
            Err(error) if wanted.expect.is_none() && attempts < ATTEMPTS_MAX && is_stale(&error) => attempts += 1,
            outcome => return outcome,
        }
    }
}

/// What the files and the flags ask for.
struct Wanted {
    declared: Configuration,
    dry_run: bool,
    prune: bool,
    expect: Option<String>,
    options: v1::WriteOptions,
}

fn is_stale(error: &anyhow::Error) -> bool {
    error.downcast_ref::<portcullis_client::Error>().is_some_and(|error| error.reason() == "CONFIGURATION_CHANGED")
}

async fn attempt(client: &Client, global: &Global, wanted: &Wanted, is_first: bool) -> anyhow::Result<ExitCode> {
    let (stored, expected_digest) = read(client, global).await?;
    let old = &stored.configuration;
    let new = change::target(old, wanted.declared.clone(), wanted.prune);
    if is_first {
        warn(client, &new, &change::target(&new, wanted.declared.clone(), true)).await?;
    }
    let changes = differences(old, &new)?;
    let tenant = stored.tenant.to_string();
    let mut report = Report { tenant, dry_run: wanted.dry_run, changes, digest: None, access: None };
    if report.changes.is_empty() {
        report.print(global.output)?;
        return Ok(ExitCode::SUCCESS);
    }
    report.digest = expected_digest.as_deref().map(|stored| reviewed(stored, &report)).transpose()?;
    match (&wanted.expect, &report.digest) {
        (Some(_), None) => bail!("{UNCHANGED}: `--expect` needs cluster version 11: upgrade every node"),
        (Some(given), Some(digest)) if given != digest => bail!(
            "{UNCHANGED}: the tenant, the files or `--prune` differ from the dry run that printed `{given}`: review a new dry run"
        ),
        _ => {}
    }
    let is_atomic = expected_digest.is_some();
    let request = v1::ApplyConfigurationRequest { expected_digest, ..change::request(old, &new) };
    if is_atomic {
        let bytes = portcullis_service::size::of_item(&request);
        let max = limit::MESSAGE_BYTES_MAX;
        ensure!(bytes < max, "{UNCHANGED}: the change has {bytes} bytes, and the limit is {max}: apply it in parts");
    } else {
        eprintln!(
            "warning: before cluster version 11, `apply` makes separate writes, other callers see the states between them, \
             and a dry run has no digest"
        );
    }

    if wanted.dry_run {
        report.access = Some(compare(client, &stored, &new, is_atomic).await?);
        report.print(global.output)?;
        let command = Command::ApplyConfiguration(Box::new(portcullis_service::configuration_command(&request)?));
        check_quotas(client, global, 0, || Ok(command)).await?;
        return Ok(ExitCode::from(output::DIFFERS));
    }
    let options = wanted.options.clone();
    if is_atomic {
        let applied =
            client.apply_configuration(v1::ApplyConfigurationRequest { options: Some(options), ..request }).await;
        let applied = applied.map_err(|error| {
            let outcome = if is_refusal(&error) { UNCHANGED } else { "all of the change was written, or none of it" };
            anyhow::Error::from(error).context(outcome)
        });
        output::warnings(&applied?.warnings);
    } else {
        let sandbox = Sandbox::named(&stored.tenant, copy(client, &stored).await?.records, values::now())?;
        stepwise::apply(client, sandbox, &stored, &new, options).await?;
    }
    report.print(global.output)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns whether the cluster has certainly not applied a write.
fn is_refusal(error: &portcullis_client::Error) -> bool {
    !matches!(error.kind(), Kind::Unavailable | Kind::Internal)
}

/// Reads the configuration, with its digest if the cluster can change it in one write.
async fn read(client: &Client, global: &Global) -> anyhow::Result<(Stored, Option<String>)> {
    let digest = async || match client.get_configuration_digest(v1::GetConfigurationDigestRequest::default()).await {
        Ok(answer) => Ok(answer.can_apply.then_some(answer.digest)),
        Err(error) if may_be_unknown_method(&error) => Ok(None),
        Err(error) => Err(error),
    };
    let mut before = digest().await?;
    for _ in 0..READS_MAX {
        let stored = Stored::read(client, global).await?;
        let after = digest().await?;
        if after == before {
            return Ok((stored, after));
        }
        before = after;
    }
    bail!("{UNCHANGED}: the configuration kept changing while it was read: try again")
}

/// Returns the digest that a dry run prints. It stands for the stored configuration and for the changes.
fn reviewed(stored: &str, report: &Report) -> anyhow::Result<String> {
    let digest = Sha256::digest(serde_json::to_vec(&(&report.tenant, stored, &report.changes))?);
    Ok(wire::page_token(Some(&digest[..DIGEST_BYTES])))
}

fn parse_digest(text: &str) -> Result<String, &'static str> {
    let is_digest = text.len() == 2 * DIGEST_BYTES && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_digest.then(|| text.to_ascii_lowercase()).ok_or("give the digest that `apply --dry-run` printed")
}

/// Makes the change on a copy of the tenant, and compares who has access. A dry run is often made by another caller than the one who
/// will apply the files, so it has none.
async fn compare(client: &Client, stored: &Stored, new: &Configuration, is_atomic: bool) -> anyhow::Result<Comparison> {
    let old = &stored.configuration;
    let copy = copy(client, stored).await?;
    let has_older_models = copy.models().count() > 1;
    let TenantCopy { records, is_whole } = copy;
    let universe = Universe::new(&records, [old, new]);
    let now = values::now();
    let mut sandbox = Sandbox::named(&stored.tenant, records, now)?;
    let before = sandbox.snapshot()?;
    if is_atomic {
        change::rehearse(&mut sandbox, old, new)
    } else {
        stepwise::rehearse(&mut sandbox, old, new).map(drop)
    }
    .context(UNCHANGED)?;
    let mut comparison =
        if is_whole { universe.compare([&before, &*sandbox.snapshot()?], now) } else { Comparison::too_large() };
    for (is_left_out, what) in [
        (old.entitlements != new.entitlements, "what can be requested under the changed entitlements"),
        (old.routes != new.routes, "which requests the changed route rules let pass"),
        (old.schema != new.schema, "access through contextual relationships, such as the groups in a token"),
        (has_older_models, "checks that are pinned to an older model"),
    ] {
        if is_left_out {
            comparison.not_compared.push(what);
        }
    }
    Ok(comparison)
}

/// Warns of likely mistakes in `new`, and of its items that `pruned` lacks.
async fn warn(client: &Client, new: &Configuration, pruned: &Configuration) -> anyhow::Result<()> {
    let schema = new.schema.as_ref().and_then(|text| portcullis_schema::compile(text).ok());
    if let Some(schema) = &schema {
        output::warnings(&new.warnings(schema).about(&Remote(client), Change::Configuration).await);
    }
    route::warn_about_all(&new.routes.values().cloned().collect::<Vec<_>>(), schema.as_ref());
    let kept: Vec<String> = differences(new, pruned)?.iter().map(|one| format!("{} `{}`", one.kind, one.id)).collect();
    if !kept.is_empty() {
        eprintln!("note: not in the files, and kept without `--prune`: {}", kept.join(", "));
    }
    Ok(())
}

/// Copies the tenant, with the route rules that the change was planned against.
async fn copy(client: &Client, stored: &Stored) -> anyhow::Result<TenantCopy> {
    let mut copy = TenantCopy::read(client, &stored.tenant).await?;
    copy.records.retain(|record| !matches!(record, Record::Route(_)));
    copy.records.extend(stored.configuration.routes.values().map(|route| Record::Route(Box::new(route.clone()))));
    copy.records.sort_by_key(Record::kind);
    Ok(copy)
}
