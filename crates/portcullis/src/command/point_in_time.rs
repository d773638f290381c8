//! The use of the change archive by `backup restore` and `backup verify`.
//!
//! A restore to an earlier point also undoes the revocations after it, so the operator must decide which of them to keep.
//!
//! 1. `open` finds the archive and checks `--to` against the backup, before the slow load.
//! 2. `replay` applies the changes up to `--to`, and lists the later ones that removed access.
//! 3. `check_newest` looks for signs of changes that neither the backup nor the archive has.
//! 4. `reapply` applies the chosen removals, once the state has its new identity.
//!
//! INVARIANT: if any removal is listed, nothing is restored without `--reapply`.

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use portcullis_backup::archive::{self, Archive, Chain, Later, Listed, Reapplied, ReplayError, Target};
use portcullis_backup::source::{self, Source};
use portcullis_backup::{Identities, Manifest, ReadError, Receipt, Store, StoreError, catalog};
use portcullis_cli::{Output, output, values};
use portcullis_model::Revision;
use portcullis_node::{Contents, Rebuild};
use portcullis_storage::state::Continuity;
use serde_json::{Value, json};

use super::losses::{Choices, Kind, Loss};

/// Where the archive is, and whether it must be whole.
#[derive(Args, Debug, Default)]
pub(crate) struct ArchiveFlags {
    /// The cluster's `backup-to` location, which holds its change archive. By default, the location of the backup.
    #[arg(long, value_name = "FOLDER|s3://…")]
    archive: Option<String>,
    /// Use only the backup, and ignore the archived changes after it.
    #[arg(long, conflicts_with = "archive")]
    no_archive: bool,
    /// If a backup is damaged, use an older one, and if the archive has a gap or damage, use the part before it. Later revocations are lost.
    #[arg(long, conflicts_with = "no_archive")]
    stop_at_damage: bool,
}

/// How much of the archive a restore replays.
#[derive(Args, Debug, Default)]
pub(crate) struct ReplayFlags {
    #[command(flatten)]
    location: ArchiveFlags,
    /// Restore the state at this revision or time, and not at the end of the archive.
    #[arg(long, value_name = "REVISION|TIME", value_parser = target, conflicts_with = "no_archive")]
    to: Option<Target>,
    /// With `--to`: which later removals of access to repeat. By default, they are only listed.
    #[arg(long, value_name = "all|none|REVISION,...", requires = "to")]
    reapply: Option<Choice>,
    /// With `--reapply all`: the changes to leave out.
    #[arg(long, value_name = "REVISION,...", value_delimiter = ',', requires = "reapply")]
    except: Vec<u64>,
    /// With `--to`: lose the changes, revocations included, of the tenants that moved to the restored shard later.
    #[arg(long, requires = "to")]
    without_later_arrivals: bool,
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
    pub(super) archive: Option<(String, Revision)>,
    /// The number of changes that were replayed.
    changes: u64,
    later: Option<Later>,
    chosen: BTreeSet<Revision>,
    skipped: BTreeSet<Revision>,
    excepted: BTreeSet<Revision>,
    reapplied: Reapplied,
    /// The losses that the location and the archive show by themselves.
    pub(super) losses: Vec<Loss>,
}

/// The number of removals that a table shows for one change.
const SHOWN_MAX: usize = 5;

impl FromStr for Choice {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        match text {
            "all" => Ok(Self::All),
            "none" => Ok(Self::These(BTreeSet::new())),
            _ => {
                let revisions: Result<_, _> = text.split(',').map(|one| one.trim().parse().map(Revision)).collect();
                revisions.map(Self::These).map_err(|_| anyhow!("give `all`, `none`, or revisions such as `17,23`"))
            }
        }
    }
}

fn target(text: &str) -> anyhow::Result<Target> {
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
}

impl From<ArchiveFlags> for ReplayFlags {
    fn from(location: ArchiveFlags) -> Self {
        Self { location, ..Self::default() }
    }
}

impl ReplayFlags {
    pub(super) fn has_target(&self) -> bool {
        self.to.is_some()
    }

    /// Returns the names of the backups that can be restored, best first: the given file, or those that are not after `--to`.
    pub(super) fn backups(&self, source: &Source) -> Vec<String> {
        let backups = match source {
            Source::File(_, name) => return vec![name.clone()],
            Source::Location(_, backups) => backups,
        };
        let is_before = |backup: &&catalog::Listed| match self.to {
            None => true,
            Some(Target::Revision(revision)) => backup.revision <= revision,
            // A name has whole seconds.
            Some(Target::Time(time)) => backup.created_at.plus_ms(1_000) <= time,
        };
        let suitable: Vec<_> = backups.iter().rev().filter(is_before).collect();
        let chosen = if suitable.is_empty() { Vec::from_iter(backups.first()) } else { suitable };
        chosen.into_iter().map(|backup| backup.name.clone()).collect()
    }

    /// Decides whether a backup that cannot be loaded is passed over for an older one.
    pub(super) fn pass_over(&self, error: anyhow::Error) -> anyhow::Result<()> {
        if !error.downcast_ref::<ReadError>().is_some_and(source::may_be_damage) {
            return Err(error);
        }
        if !self.location.stop_at_damage {
            bail!("{error:#}\n`--stop-at-damage` restores an older backup, and the archive after it");
        }
        eprintln!("warning: trying an older backup: {error:#}");
        Ok(())
    }

    /// Compares the replayed state with what else the location tells of. Fails if the operator did not name a file and has not
    /// accepted a loss.
    pub(super) fn check_newest(
        &self,
        source: &Source,
        replay: &mut Replay,
        rebuild: &mut Rebuild,
        identities: &Identities,
    ) -> anyhow::Result<()> {
        let store = self.location.archive.as_deref().map(Store::open).transpose()?;
        let store = store.as_ref().unwrap_or(source.store());
        let is_file = matches!(source, Source::File(..));
        let Contents { series: cluster, last, .. } = rebuild.contents()?;
        let reader = rebuild.store().reader();
        let mut archived = Vec::new();
        let mut doubts = || {
            let mut doubts = Vec::new();
            if Receipt::is_forked(store, cluster)? {
                doubts.push(format!(
                    "cluster {cluster} has made changes that `{store}` lacks, after a data folder was put back"
                ));
            }
            if let Some(receipt) = Receipt::read(store, cluster)? {
                match reader.continuity(&receipt.audit)? {
                    Continuity::Continues => {}
                    // A backup may have been completed since the location was listed.
                    Continuity::Behind
                        if self.to.is_some()
                            || (!self.backups(source).contains(&receipt.name) && store.exists(&receipt.name)?) => {}
                    Continuity::Behind => {
                        doubts.push(format!("the scheduled backup `{}` had later changes", receipt.name));
                    }
                    Continuity::Forked => {
                        doubts.push(format!("the scheduled backup `{}` has another history", receipt.name));
                    }
                }
                if receipt.archive.revision.0 > 0 && replay.archive.is_none() && !self.location.no_archive {
                    doubts.push(format!("cluster {cluster} had a change archive in `{store}`, which is missing"));
                }
            } else if Receipt::exists(store, cluster)? {
                eprintln!(
                    "warning: the receipt in `{store}` is damaged, so a lost backup or archive would go unnoticed"
                );
            }
            if is_file {
                let newer = catalog::list_of(store, cluster)?.pop().filter(|newest| newest.revision > last);
                if let Some(newer) = newer
                    && self.to.is_none()
                    && replay.archive.is_none()
                {
                    doubts.push(format!("`{}` is newer", store.locate(&newer.name)));
                }
                for successor in source::successors(store, cluster, identities)? {
                    let text =
                        format!("cluster {cluster} has a successor, {successor}, whose changes are in `{store}` too");
                    // Naming a file chooses among the backups, but not against an archive.
                    if Archive::new(store.clone(), successor).end()?.0 > 0 {
                        archived.push(text);
                    } else {
                        doubts.push(text);
                    }
                }
            }
            anyhow::Ok(doubts)
        };
        // Credentials for one file need not reach the others, but an outage must not hide another cluster's archive.
        let excuse = |error: anyhow::Error| {
            let is_outage = error.downcast_ref().is_some_and(StoreError::is_outage);
            if is_file && (!is_outage || self.location.no_archive) { Ok(format!("{error:#}")) } else { Err(error) }
        };
        let mut doubts = doubts().or_else(|error| excuse(error).map(|doubt| vec![doubt]))?;
        if let Some(doubt) = doubts.first()
            && !is_file
            && !self.location.stop_at_damage
        {
            bail!(
                "{doubt}: to lose those changes, revocations included, give `--stop-at-damage` or name a file from `backup list`"
            );
        }
        if let Some(succession) = reader.lineage()?.successions().last() {
            let previous = succession.previous;
            match Archive::new(store.clone(), previous).changed_at() {
                Ok(at) => archived.extend(at.filter(|at| *at > source::restored_at(succession)).map(|at| {
                    format!("cluster {previous} made changes until {at}, after cluster {cluster} was restored from it")
                })),
                Err(error) => doubts.push(excuse(error.into())?),
            }
        }
        if !self.location.no_archive {
            replay.losses.extend(archived.drain(..).map(|text| Kind::OtherHistory.loss(text)));
        }
        for doubt in doubts.into_iter().chain(archived) {
            eprintln!("warning: later revocations may be missing: {doubt}");
        }
        Ok(())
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
            if self.to.is_some() {
                bail!(
                    "`{store}` has no change archive of cluster {}: give its location with `--archive`",
                    backup.cluster
                );
            }
            return Ok(None);
        };
        if self.location.stop_at_damage
            && let Some(damage) = chain.cut_at_damage()?
        {
            eprintln!("warning: any changes after revision {} are lost: {:#}", chain.end(), anyhow::Error::new(damage));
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
        let (changes, later) = chain.replay(rebuild.store(), self.to).map_err(|error| match error {
            ReplayError::Archive(joint @ archive::Error::Joint(_)) => anyhow::Error::new(joint),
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
        let mut losses = Vec::new();
        if let Some(later) = &later {
            if !self.without_later_arrivals {
                losses.extend(later.arrivals()?.iter().map(|tenant| {
                    Kind::MovedTenants.loss(format!(
                        "tenant `{tenant}` moved to this shard after `--to`, and loses its data or its later revocations"
                    ))
                }));
            }
            rebuild.reviewed_upto(end);
            later.list(rebuild.store(), &mut |change| {
                listed.insert(change.revision);
                show(output, &change, self.is_chosen(change.revision));
            })?;
        }
        self.check_choice(&listed)?;
        let (chosen, skipped) = listed.into_iter().partition(|revision| self.is_chosen(*revision) == Some(true));
        let excepted = self.except.iter().copied().map(Revision).collect();
        Ok(Replay {
            archive: Some((location, end)),
            changes,
            later,
            chosen,
            skipped,
            excepted,
            losses,
            reapplied: Reapplied::default(),
        })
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
        let at = at.to_string();
        let tenant = tenant.to_string();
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
    /// Describes the archive for `backup verify`.
    pub(super) fn facts(&self, flags: &ReplayFlags, state: &Contents) -> Vec<(&'static str, Value)> {
        let Some((location, end)) = &self.archive else {
            return vec![("archive", if flags.location.no_archive { "ignored" } else { "none" }.into())];
        };
        vec![
            ("archive", location.as_str().into()),
            ("archived changes", self.changes.into()),
            ("archive revision", end.0.into()),
            ("archived until", state.changed_at.to_string().into()),
        ]
    }

    /// Returns `None` unless the state is of an earlier point.
    pub(super) fn choices(&self) -> Option<Choices<'_>> {
        let Self { later, chosen, skipped, excepted, reapplied, .. } = self;
        Some(Choices { later: later.as_ref()?, chosen, skipped, excepted, unmatched: &reapplied.unmatched })
    }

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
            ReplayError::Reapply(revision, _) => anyhow!(
                "{:#}\nnothing was restored: leave it out with `--except {revision}` and repeat it on the restored cluster, or, if it \
                 relies on a change that you skipped, choose that too",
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
            json!({
                "location": location,
                "revision": end.0,
                "reapplied": numbers(&self.chosen),
                "skipped": numbers(&self.skipped),
                "erasures": self.reapplied.erasures,
            })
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
