//! `portcullis apply`: makes a tenant match configuration files.
//!
//! The change is one write, which carries the digest of the configuration that it was planned against.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use portcullis_cli::{Global, output};
use portcullis_client::{Client, Kind, v1};
use portcullis_model::limit;
use portcullis_wire as wire;
use sha2::{Digest, Sha256};

use super::load::Loader;
use super::report::{Difference, Report, differences};
use super::{Comparison, Configuration, Stored, change, dry_run, rollout};
use crate::args::Annotations;
use crate::command::route;
use crate::command::warnings::{self, Change, Remote, SEARCH_FAILED, Strictness};

/// How often the configuration is read while others change it.
const READS_MAX: usize = 10;
/// How often a change is planned while others change the configuration.
const ATTEMPTS_MAX: usize = 10;
const DIGEST_BYTES: usize = 16;
pub(super) const UNCHANGED: &str = "nothing was written";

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
    /// Apply the files to every tenant, except `system` and OpenFGA stores. Stops at the first failure; repeat it to resume.
    #[arg(long)]
    all_tenants: bool,
    /// Like `--all-tenants`, for the tenants in this file, one on each line.
    #[arg(long, value_name = "FILE", conflicts_with = "all_tenants")]
    tenants_from: Option<PathBuf>,
    #[command(flatten)]
    strictness: Strictness,
    #[command(flatten)]
    annotations: Annotations,
}

pub(crate) async fn run(client: &Client, global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    let mut loader = Loader::default();
    flags.files.iter().try_for_each(|path| loader.add_path(path)).context(UNCHANGED)?;
    let declared = loader.finish();
    let Flags { dry_run, prune, expect, all_tenants, tenants_from, strictness, annotations, .. } = flags;
    let wanted = Wanted { declared, dry_run, prune, expect, strictness, options: annotations.into() };
    if all_tenants || tenants_from.is_some() {
        return Box::pin(rollout::run(client, global, &wanted, tenants_from.as_deref())).await;
    }
    let mut plan = Box::pin(Plan::read(client, global, &wanted)).await?;
    plan.warnings(client, &wanted).await.print();
    plan.print_notes(&wanted)?;
    strictness.check()?;
    let mut access = None;
    if let Some(digest) = plan.digest()? {
        wanted.check_expected(&digest)?;
        let (replanned, compared) = Box::pin(plan.run(client, global, &wanted, None)).await?;
        (plan, access) = (replanned.unwrap_or(plan), compared);
    }
    let digest = plan.digest()?;
    let differs = dry_run && !plan.changes.is_empty();
    Report { tenant: plan.stored.tenant.to_string(), dry_run, changes: plan.changes, digest, access }
        .print(global.output)?;
    Ok(if differs { ExitCode::from(output::DIFFERS) } else { ExitCode::SUCCESS })
}

/// What the files and the flags ask for.
pub(super) struct Wanted {
    declared: Configuration,
    pub(super) dry_run: bool,
    prune: bool,
    expect: Option<String>,
    pub(super) strictness: Strictness,
    options: v1::WriteOptions,
}

/// The change that makes one stored configuration match the files.
pub(super) struct Plan {
    pub(super) stored: Stored,
    pub(super) new: Configuration,
    pub(super) changes: Vec<Difference>,
    /// It has the digest of the stored configuration.
    pub(super) request: v1::ApplyConfigurationRequest,
}

/// The warnings about a plan.
#[derive(Default)]
pub(super) struct Mistakes {
    pub(super) stopping: Vec<String>,
    /// Those that the tenant had before, about things that the files do not declare. If they failed `--fail-on-warn`, a customer's
    /// mistyped role would veto every change.
    pub(super) tolerated: Vec<String>,
}

impl Mistakes {
    fn print(&self) {
        warnings::print_counted(&self.stopping);
        warnings::print_once(&self.tolerated);
    }
}

impl Wanted {
    /// Fails unless `--expect`, if given, is the digest of what would be written.
    pub(super) fn check_expected(&self, digest: &str) -> anyhow::Result<()> {
        if let Some(given) = &self.expect
            && given != digest
        {
            bail!(
                "{UNCHANGED}: the tenant, the files or `--prune` differ from the dry run that printed `{given}`: review a new dry run"
            );
        }
        Ok(())
    }

    pub(super) fn is_reviewed(&self) -> bool {
        self.expect.is_some()
    }
}

impl Plan {
    pub(super) async fn read(client: &Client, global: &Global, wanted: &Wanted) -> anyhow::Result<Self> {
        let (stored, digest) = read(client, global).await?;
        let old = &stored.configuration;
        let new = change::target(old, wanted.declared.clone(), wanted.prune);
        let changes = differences(old, &new)?;
        let request = v1::ApplyConfigurationRequest { expected_digest: Some(digest), ..change::request(old, &new) };
        let plan = Self { stored, new, changes, request };
        let (bytes, max) = (portcullis_service::size::of_item(&plan.request), limit::MESSAGE_BYTES_MAX);
        ensure!(bytes < max, "{UNCHANGED}: the change has {bytes} bytes, and the limit is {max}: apply it in parts");
        Ok(plan)
    }

    /// Returns the digest that a dry run prints. It stands for the stored configuration and for the changes.
    fn digest(&self) -> anyhow::Result<Option<String>> {
        let stored = self.request.expected_digest.as_ref().filter(|_| !self.changes.is_empty());
        stored.map(|stored| digest_of(&(self.stored.tenant.as_str(), stored, &self.changes))).transpose()
    }

    /// Returns the likely mistakes in the new configuration.
    pub(super) async fn warnings(&self, client: &Client, wanted: &Wanted) -> Mistakes {
        let [old, new] = [&self.stored.configuration, &self.new].map(Configuration::compiled_schema);
        let Some(schema) = &new else { return Mistakes::default() };
        let all = self.new.warnings(schema, old.as_ref()).about(&Remote(client), Change::Configuration).await;
        let Some(old) = old.as_ref().filter(|_| wanted.strictness.is_strict() && !all.is_empty()) else {
            return Mistakes { stopping: all, tolerated: Vec::new() };
        };
        let before = self.stored.configuration.warnings(old, None).about(&Remote(client), Change::Configuration).await;
        let mut stopping = wanted.declared.warnings(schema, Some(old)).finish();
        let (tolerated, added): (Vec<_>, Vec<_>) = (all.into_iter().filter(|warning| !stopping.contains(warning)))
            .partition(|warning| before.contains(warning) && !warning.starts_with(SEARCH_FAILED));
        stopping.splice(..0, added);
        Mistakes { stopping, tolerated }
    }

    /// Warns about route rules, and names the items that only `--prune` would delete.
    pub(super) fn print_notes(&self, wanted: &Wanted) -> anyhow::Result<()> {
        let new = &self.new;
        route::warn_about_all(&new.routes.values().cloned().collect::<Vec<_>>(), new.compiled_schema().as_ref());
        let pruned = differences(new, &change::target(new, wanted.declared.clone(), true))?;
        let kept: Vec<String> = pruned.iter().map(|one| format!("{} `{}`", one.kind, one.id)).collect();
        if !kept.is_empty() {
            eprintln!("note: not in the files, and kept without `--prune`: {}", kept.join(", "));
        }
        Ok(())
    }

    /// Makes the change, or compares access in a dry run. If the configuration has changed meanwhile, plans again, and returns the
    /// plan that was used instead.
    pub(super) async fn run(
        &self,
        client: &Client,
        global: &Global,
        wanted: &Wanted,
        time_limit: Option<Duration>,
    ) -> anyhow::Result<(Option<Self>, Option<Comparison>)> {
        let mut replanned: Option<Self> = None;
        let mut attempts = 1;
        loop {
            let plan = replanned.as_ref().unwrap_or(self);
            let done = if wanted.dry_run {
                Box::pin(dry_run::compare(client, plan, time_limit)).await.map(Some)
            } else {
                plan.write(client, wanted).await.map(|()| None)
            };
            match done {
                // Without `--expect`, nobody has reviewed the plan that became stale.
                Err(error) if !wanted.is_reviewed() && attempts < ATTEMPTS_MAX && is_stale(&error) => attempts += 1,
                done => return done.map(|access| (replanned, access)),
            }
            let plan = Box::pin(Self::read(client, global, wanted)).await?;
            // The other change may be the very role that a warning would have named.
            if wanted.strictness.is_strict() {
                plan.warnings(client, wanted).await.print();
                wanted.strictness.check()?;
            }
            replanned = Some(plan);
        }
    }

    async fn write(&self, client: &Client, wanted: &Wanted) -> anyhow::Result<()> {
        let options = wanted.options.clone();
        if self.changes.is_empty() {
            return Ok(());
        }
        let request = v1::ApplyConfigurationRequest { options: Some(options), ..self.request.clone() };
        let applied = client.apply_configuration(request).await.map_err(|error| {
            let outcome = if is_refusal(&error) { UNCHANGED } else { "all of the change was written, or none of it" };
            anyhow::Error::from(error).context(outcome)
        });
        warnings::print_once(&applied?.warnings);
        Ok(())
    }
}

fn is_stale(error: &anyhow::Error) -> bool {
    error.downcast_ref::<portcullis_client::Error>().is_some_and(|error| error.reason() == "CONFIGURATION_CHANGED")
}

/// Returns whether the cluster has certainly not applied a write.
fn is_refusal(error: &portcullis_client::Error) -> bool {
    !matches!(error.kind(), Kind::Unavailable | Kind::Internal)
}

/// Reads the configuration and its digest.
async fn read(client: &Client, global: &Global) -> anyhow::Result<(Stored, String)> {
    let digest = async || {
        client.get_configuration_digest(v1::GetConfigurationDigestRequest::default()).await.map(|answer| answer.digest)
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

pub(super) fn digest_of(reviewed: &impl serde::Serialize) -> anyhow::Result<String> {
    Ok(wire::page_token(Some(&Sha256::digest(serde_json::to_vec(reviewed)?)[..DIGEST_BYTES])))
}

fn parse_digest(text: &str) -> Result<String, &'static str> {
    let is_digest = text.len() == 2 * DIGEST_BYTES && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_digest.then(|| text.to_ascii_lowercase()).ok_or("give the digest that `apply --dry-run` printed")
}
