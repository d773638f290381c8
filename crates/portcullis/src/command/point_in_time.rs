//! The use of the change archive by `backup restore` and `backup verify`.

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use portcullis_backup::archive::{Archive, Chain, Later, Listed, Reapplied, ReplayError, Target};
use portcullis_backup::{Identities, Manifest, Store, catalog};
use portcullis_model::Revision;
use portcullis_node::Rebuild;
use serde_json::{Value, json};

use crate::args::Output;
use crate::{output, values};

/// Where the archive is.
#[derive(Args, Debug)]
pub(crate) struct ArchiveFlags {
    /// The cluster's `backup-to` location, which holds its change archive. By default, the location of the backup.
    #[arg(long, value_name = "FOLDER|s3://…")]
    archive: Option<String>,
    /// Use only the backup, and ignore the archived changes after it.
    #[arg(long, conflicts_with = "archive")]
    no_archive: bool,
}

/// How much of the archive a restore replays.
#[derive(Args, Debug)]
pub(crate) struct ReplayFlags {
    #[command(flatten)]
    location: ArchiveFlags,
    /// Restore the state at this revision or time, and not at the end of the archive.
    #[arg(long, value_name = "REVISION|TIME", value_parser = target, conflicts_with = "no_archive")]
    to: Option<Target>,
    /// With `--to`: the later changes that removed access to apply again. Without a choice, they are only listed.
    #[arg(long, value_name = "all|none|REVISION,...", requires = "to")]
    reapply: Option<Choice>,
    /// With `--reapply all`: the changes to leave out.
    #[arg(long, value_name = "REVISION,...", value_delimiter = ',', requires = "reapply")]
    except: Vec<u64>,
    /// If the archive has a gap or a damaged segment, use the part before it. Later revocations are lost.
    #[arg(long, conflicts_with = "no_archive")]
    stop_at_damage: bool,
}

#[derive(Clone, Debug)]
enum Choice {
    All,
    These(BTreeSet<Revision>),
}

/// A replayed archive, and what remains to be reapplied.
#[derive(Default)]
pub(super) struct Replay {
    /// The archive's location and last revision, if there is one.
    archive: Option<(String, Revision)>,
    later: Option<Later>,
    chosen: BTreeSet<Revision>,
    skipped: BTreeSet<Revision>,
    reapplied: Reapplied,
}

/// The number of removals that a table shows for one change.
const SHOWN_MAX: usize = 5;

impl FromStr for Choice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "all" => Ok(Self::All),
            "none" => Ok(Self::These(BTreeSet::new())),
            _ => {
                let revisions: Result<_, _> = text.split(',').map(|one| one.trim().parse().map(Revision)).collect();
                revisions.map(Self::These).map_err(|_| "give `all`, `none`, or revisions such as `17,23`".to_owned())
            }
        }
    }
}

fn target(text: &str) -> Result<Target, String> {
    text.parse().map(|revision| Target::Revision(Revision(revision))).or_else(|_| values::time(text).map(Target::Time))
}

impl ArchiveFlags {
    /// Finds the archive that continues a backup in `store`, and returns its location.
    fn open(
        &self,
        store: &Store,
        backup: &Manifest,
        identities: &Identities,
    ) -> anyhow::Result<Option<(String, Chain)>> {
        if self.no_archive {
            return Ok(None);
        }
        let store = self.archive.as_deref().map(Store::open).transpose()?.unwrap_or_else(|| store.clone());
        let archive = Archive::new(store, backup.cluster);
        let chain = archive.chain(backup.revision, identities);
        match chain.context("cannot look for the change archive (`--no-archive` uses only the backup)")? {
            None if self.archive.is_some() => {
                bail!(
                    "`{}` does not exist: give `--archive` the `backup-to` location of the cluster",
                    archive.location()
                )
            }
            chain => Ok(chain.map(|chain| (archive.location(), chain))),
        }
    }

    /// Reads the archive that continues a backup to its end, and returns facts about it.
    pub(super) fn verify(
        &self,
        store: &Store,
        backup: &Manifest,
        identities: &Identities,
    ) -> anyhow::Result<Vec<(&'static str, serde_json::Value)>> {
        let Some((location, chain)) = self.open(store, backup, identities)? else {
            return Ok(vec![("archive", if self.no_archive { "ignored" } else { "none" }.into())]);
        };
        let (changes, time) = chain.verify().context("the backup is intact, but its change archive is not")?;
        Ok(vec![
            ("archive", location.into()),
            ("archived changes", changes.into()),
            ("archive revision", chain.end().0.into()),
            ("archived until", time.unwrap_or(backup.changed_at).to_string().into()),
        ])
    }
}

impl ReplayFlags {
    /// Returns the backup to restore: the given file, or the newest one in a folder that is not after `--to`.
    pub(super) fn backup(&self, source: &str) -> anyhow::Result<(Store, String)> {
        let (store, newest) = catalog::resolve(source)?;
        let Some(to) = self.to.filter(|_| !source.ends_with(&newest)) else { return Ok((store, newest)) };
        let is_before = |backup: &catalog::Listed| match to {
            Target::Revision(revision) => backup.revision <= revision,
            // A name has whole seconds.
            Target::Time(time) => backup.created_at.plus_ms(1_000) <= time,
        };
        let backups = catalog::list(&store)?;
        let suitable = backups.iter().filter(|backup| is_before(backup)).max_by_key(|backup| backup.revision);
        let oldest = backups.iter().min_by_key(|backup| backup.revision);
        Ok((store, suitable.or(oldest).map_or(newest, |backup| backup.name.clone())))
    }

    /// Finds the archive and checks the flags against it, before the backup is loaded.
    pub(super) fn open(
        &self,
        store: &Store,
        backup: &Manifest,
        identities: &Identities,
    ) -> anyhow::Result<Option<(String, Chain)>> {
        if !self.except.is_empty() && !matches!(self.reapply, Some(Choice::All)) {
            bail!("`--except` needs `--reapply all`");
        }
        let is_too_early = |to| match to {
            Target::Revision(revision) => revision < backup.revision,
            Target::Time(time) => time < backup.changed_at,
        };
        if self.to.is_some_and(is_too_early) {
            let Manifest { revision, changed_at, .. } = backup;
            bail!(
                "`--to` is before this backup, which ends at revision {revision} and {changed_at}: choose an older one from `backup list`"
            );
        }
        let Some((location, mut chain)) = self.location.open(store, backup, identities)? else {
            if self.to.is_some() || self.stop_at_damage {
                bail!(
                    "`{store}` has no change archive of cluster {}: give its location with `--archive`",
                    backup.cluster
                );
            }
            return Ok(None);
        };
        if self.stop_at_damage
            && let Some(damage) = chain.cut_at_damage()?
        {
            eprintln!("warning: the changes after revision {} are lost: {:#}", chain.end(), anyhow::Error::new(damage));
        }
        Ok(Some((location, chain)))
    }

    /// Replays the archive onto the loaded backup. With `--to`, lists the later removals, and fails unless the operator
    /// has chosen among them.
    pub(super) fn replay(
        &self,
        output: Output,
        archive: Option<(String, Chain)>,
        rebuild: &mut Rebuild,
    ) -> anyhow::Result<Replay> {
        let Some((location, chain)) = archive else { return Ok(Replay::default()) };
        let end = chain.end();
        let later = chain.replay(rebuild.store(), self.to).map_err(|error| match error {
            ReplayError::Archive(_) => anyhow!(
                "{:#}\n`--stop-at-damage` restores the changes before a gap or damage",
                anyhow::Error::new(error)
            ),
            error => error.into(),
        })?;
        let changed_at = rebuild.contents()?.changed_at;
        let is_too_late = |to| match to {
            Target::Revision(revision) => revision > end,
            Target::Time(time) => time > changed_at,
        };
        if later.is_none() && self.to.is_some_and(is_too_late) {
            bail!(
                "`--to` is after the archive, which ends at revision {end} and {changed_at}: omit it to restore everything"
            );
        }
        let mut listed = BTreeSet::new();
        if let Some(later) = &later {
            later.list(rebuild.store(), &mut |change| {
                listed.insert(change.revision);
                show(output, &change, self.is_chosen(change.revision));
            })?;
        }
        self.check_choice(&listed)?;
        let (chosen, skipped) = listed.into_iter().partition(|revision| self.is_chosen(*revision) == Some(true));
        Ok(Replay { archive: Some((location, end)), later, chosen, skipped, reapplied: Reapplied::default() })
    }

    fn is_chosen(&self, revision: Revision) -> Option<bool> {
        self.reapply.as_ref().map(|choice| match choice {
            Choice::All => !self.except.contains(&revision.0),
            Choice::These(revisions) => revisions.contains(&revision),
        })
    }

    fn check_choice(&self, listed: &BTreeSet<Revision>) -> anyhow::Result<()> {
        let named: Vec<Revision> = match &self.reapply {
            None if listed.is_empty() => Vec::new(),
            None => bail!(
                "nothing was restored, because later changes removed access ({} listed): choose those to apply again with \
                 `--reapply all`, `--reapply all --except REVISION,...`, `--reapply REVISION,...` or `--reapply none`",
                listed.len()
            ),
            Some(Choice::All) => self.except.iter().copied().map(Revision).collect(),
            Some(Choice::These(revisions)) => revisions.iter().copied().collect(),
        };
        match named.into_iter().find(|revision| !listed.contains(revision)) {
            Some(unknown) => {
                bail!("revision {unknown} is not a later change that removed access: choose among those listed")
            }
            None => Ok(()),
        }
    }
}

fn show(output: Output, change: &Listed, is_chosen: Option<bool>) {
    let Listed { revision, at, tenant, caller, removals } = change;
    if output == Output::Json {
        let (at, tenant) = (at.to_string(), tenant.to_string());
        let change = json!({ "revision": revision.0, "time": at, "tenant": tenant, "caller": caller, "removals": removals, "chosen": is_chosen });
        return output::line(json!({ "laterChange": change }));
    }
    let choice = is_chosen.map_or("", |is_chosen| if is_chosen { ": reapply" } else { ": skip" });
    output::line(format!("revision {revision} at {at}, by {caller} in tenant {tenant}{choice}"));
    for removal in removals.iter().take(SHOWN_MAX) {
        output::line(format!("  {removal}"));
    }
    if removals.len() > SHOWN_MAX {
        output::line(format!("  and {} more, which `-o json` shows", removals.len() - SHOWN_MAX));
    }
}

impl Replay {
    /// Says for the audit record how the state was restored.
    pub(super) fn origin(&self) -> String {
        match (&self.archive, &self.later) {
            (None, _) => "restored from a backup".to_owned(),
            (Some(_), None) => "restored from a backup and the archive".to_owned(),
            (Some(_), Some(_)) => format!(
                "restored to an earlier point (later removals: {} reapplied, {} skipped) from a backup and the archive",
                self.chosen.len(),
                self.skipped.len()
            ),
        }
    }

    /// Reapplies the chosen changes and all erasures. The state must just have taken its new identity.
    pub(super) fn reapply(&mut self, rebuild: &mut Rebuild) -> anyhow::Result<()> {
        let Some(later) = &self.later else { return Ok(()) };
        self.reapplied = later.reapply(rebuild.store(), &self.chosen).map_err(|error| match error {
            ReplayError::Reapply(..) => anyhow!(
                "{:#}\nnothing was restored: also choose the earlier changes that it relies on, or leave it out and repeat it by hand",
                anyhow::Error::new(error)
            ),
            error => error.into(),
        })?;
        Ok(rebuild.store().publish()?)
    }

    /// Returns the result for `-o json`.
    pub(super) fn json(&self) -> Value {
        let numbers = |revisions: &BTreeSet<Revision>| revisions.iter().map(|revision| revision.0).collect::<Vec<_>>();
        self.archive.as_ref().map_or(Value::Null, |(location, end)| {
            let (chosen, skipped, erasures) = (numbers(&self.chosen), numbers(&self.skipped), self.reapplied.erasures);
            json!({ "location": location, "revision": end.0, "reapplied": chosen, "skipped": skipped, "erasures": erasures })
        })
    }

    /// Says what the restored state lacks.
    pub(super) fn text(&self) -> String {
        let repeat = "repeat later revocations before clients use the cluster";
        match (&self.archive, &self.later) {
            (None, _) => format!("no change archive was used, so later changes are missing: {repeat}"),
            (Some((location, _)), None) => {
                format!("that is the end of the archive `{location}`: if the cluster ran longer, {repeat}")
            }
            (Some((_, end)), Some(_)) => format!(
                "later changes that removed access, up to revision {end}: {} reapplied, {} without effect, {} skipped; erasures reapplied: {}",
                self.reapplied.changes,
                self.chosen.len() - self.reapplied.changes,
                self.skipped.len(),
                self.reapplied.erasures
            ),
        }
    }
}
