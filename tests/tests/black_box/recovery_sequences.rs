//! Seeded sequences of writes, backups, rollbacks, damage and recoveries.
//!
//! After each step, a restore of the location denies everyone whose revocation was archived, or else it fails or warns.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::fleet::Fleet;
use crate::recovery::{ARCHIVED, copy, files, found, is_allowed, must, until_restorable};

const USERS: [&str; 8] = ["u0", "u1", "u2", "u3", "u4", "u5", "u6", "u7"];
/// The number of seeds, unless the variable `RECOVERY_SEEDS` gives another.
const SEEDS: u64 = 2;

#[derive(Clone, Copy, Debug)]
enum RecoveryEvent {
    BackUp,
    RollBack,
    Lose,
    Damage,
    ChangeKey,
    Restore,
    ForceNew,
}

struct Sequence {
    fleet: Fleet,
    rng: StdRng,
    flags: String,
    /// The users whose revocation was archived.
    revoked: BTreeSet<&'static str>,
    /// The steps so far, and what they did to files. A seed does not tell that, because timing decides which files exist.
    taken: Vec<String>,
}

impl Sequence {
    /// Revokes a user at the running cluster, stops it, takes the step, and runs a cluster again.
    async fn take(&mut self, step: RecoveryEvent, user: &'static str) -> anyhow::Result<()> {
        until_restorable(&self.fleet).await?;
        if let RecoveryEvent::RollBack | RecoveryEvent::ForceNew = step {
            self.fleet.kill('a')?;
            copy(&self.fleet, "DIR/a", "DIR/earlier")?;
            self.fleet.start('a', 1, &self.flags)?;
        }
        self.fleet.until_done(1, &format!("revoke {user}")).await?;
        until_restorable(&self.fleet).await?;
        self.revoked.insert(user);
        if let RecoveryEvent::BackUp = step {
            must(&self.fleet, 1, "backup create DIR/backups").await?;
        }
        self.fleet.kill('a')?;
        self.apply(step).await?;
        self.judge().await?;
        self.fleet.start('a', 1, &self.flags)?;
        self.denies_revoked(1).await?;
        if let RecoveryEvent::Damage = step {
            // The leader does not verify a backup that an operator made.
            must(&self.fleet, 1, "backup create DIR/backups").await?;
        }
        until_restorable(&self.fleet).await
    }

    async fn apply(&mut self, step: RecoveryEvent) -> anyhow::Result<()> {
        let mut all = self.files()?;
        // A node that is killed while it writes leaves a file that nothing reads, and that may be empty.
        all.retain(|path| !path.to_string_lossy().contains(".portcullis-partial-"));
        let file = all.choose(&mut self.rng).context("the location is empty")?;
        match step {
            RecoveryEvent::BackUp => return Ok(()),
            RecoveryEvent::Lose => {
                self.taken.push(format!("  deleted {}", file.display()));
                return Ok(fs::remove_file(file)?);
            }
            RecoveryEvent::Damage => {
                let mut bytes = fs::read(file)?;
                // Most kinds of damage are in the first bytes.
                let within = if self.rng.random() { bytes.len() } else { bytes.len().min(64) };
                let bit = self.rng.random_range(0..8);
                let at = self.rng.random_range(0..within);
                bytes[at] ^= 1 << bit;
                self.taken.push(format!("  flipped bit {bit} of byte {at} of {} in {}", bytes.len(), file.display()));
                return Ok(fs::write(file, bytes)?);
            }
            RecoveryEvent::ChangeKey => {
                self.flags = format!("{ARCHIVED} --backup-recipient {}", self.new_key().await?);
                return Ok(());
            }
            RecoveryEvent::ForceNew => {
                self.put_back()?;
                let force =
                    "cluster force-new --data-dir DIR/a --confirm-others-stopped --identity-file DIR/identities";
                return must(&self.fleet, 1, force).await.map(drop);
            }
            RecoveryEvent::RollBack => {
                self.put_back()?;
                self.fleet.start('a', 1, &self.flags)?;
                self.fleet.until_done(1, "revoke u0").await?;
                wait::until_true("the alarm", WAIT_TIMEOUT, async || {
                    Ok(self.fleet.run(1, "backup status").await?.stderr.contains("BACKUP_FAILED"))
                })
                .await?;
            }
            RecoveryEvent::Restore => {}
        }
        self.fleet.wipe('a')?;
        let restore = "backup restore DIR/backups --identity-file DIR/identities --data-dir DIR/a --node-id 1";
        must(&self.fleet, 1, &format!("{restore} --stop-at-damage")).await.map(drop)
    }

    /// Restores a copy, with and without accepting damage.
    async fn judge(&mut self) -> anyhow::Result<()> {
        let restore = "backup restore DIR/backups --identity-file DIR/identities --data-dir DIR/r --node-id 1";
        let verified = self.fleet.run(1, "backup verify DIR/backups --identity-file DIR/identities").await?;
        let mut restored = self.fleet.run(1, restore).await?;
        ensure!(verified.status == restored.status, "{verified:?} {restored:?}");
        if restored.status != Some(0) {
            restored = self.fleet.run(1, &format!("{restore} --stop-at-damage")).await?;
            ensure!(restored.status != Some(0) || restored.stderr.contains("warning"), "{restored:?}");
            return if restored.status == Some(0) { self.fleet.wipe('r') } else { Ok(()) };
        }
        self.fleet.start('r', 2, "--node-id 1")?;
        self.denies_revoked(2).await.with_context(|| format!("{restored:?}"))?;
        self.fleet.wipe('r')
    }

    async fn denies_revoked(&self, host: u8) -> anyhow::Result<()> {
        for user in USERS {
            ensure!(is_allowed(&self.fleet, host, user).await? != self.revoked.contains(user), "{user} at {host}");
        }
        Ok(())
    }

    fn files(&self) -> anyhow::Result<Vec<PathBuf>> {
        files(Path::new(&self.fleet.expand("DIR/backups")))
    }

    fn describe(&self) -> String {
        format!("the steps:\n{}\nthe files: {:#?}\n{}", self.taken.join("\n"), self.files(), self.fleet.logs())
    }

    fn put_back(&mut self) -> anyhow::Result<()> {
        self.fleet.wipe('a')?;
        Ok(fs::rename(self.fleet.expand("DIR/earlier"), self.fleet.expand("DIR/a"))?)
    }

    /// Adds a key to the identity file, and returns its recipient.
    async fn new_key(&self) -> anyhow::Result<String> {
        let recipient = must(&self.fleet, 1, "backup keygen DIR/key").await?;
        let keys = ["DIR/identities", "DIR/key"].map(|path| self.fleet.read(path).unwrap_or_default());
        fs::write(self.fleet.expand("DIR/identities"), keys.concat())?;
        fs::remove_file(self.fleet.expand("DIR/key"))?;
        Ok(recipient)
    }
}

/// Each step of a sequence restores a backup and starts a cluster.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_sequence_brings_an_archived_revocation_back_unnoticed() -> anyhow::Result<()> {
        use RecoveryEvent::{BackUp, ChangeKey, Damage, ForceNew, Lose, Restore, RollBack};
        for seed in 1..=std::env::var("RECOVERY_SEEDS").map_or(Ok(SEEDS), |count| count.parse())? {
            let (fleet, rng) = (Fleet::new().await?, StdRng::seed_from_u64(seed));
            let mut sequence =
                Sequence { fleet, rng, flags: ARCHIVED.to_owned(), revoked: BTreeSet::new(), taken: Vec::new() };
            sequence.new_key().await?;
            found(&mut sequence.fleet, ARCHIVED, &USERS).await?;
            for user in &USERS[1..] {
                let step = *[BackUp, RollBack, Lose, Damage, Damage, ChangeKey, Restore, ForceNew]
                    .choose(&mut sequence.rng)
                    .unwrap();
                sequence.taken.push(format!("{step:?}"));
                let result = sequence.take(step, user).await;
                result.with_context(|| format!("seed {seed}: {}", sequence.describe()))?;
            }
        }
        Ok(())
    }
}
