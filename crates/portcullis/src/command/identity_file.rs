//! The flag of the commands that decrypt a backup.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use portcullis_backup::Identities;
use portcullis_cli::connect;

#[derive(Args, Debug)]
pub(crate) struct IdentityFlag {
    /// The age identity file that decrypts the backup, as `backup keygen` or `age-keygen` writes it.
    #[arg(long, value_name = "FILE", env = "PORTCULLIS_BACKUP_IDENTITY_FILE")]
    identity_file: Option<PathBuf>,
}

impl IdentityFlag {
    /// Reads the identity file, if one is given.
    pub(crate) fn read(&self) -> anyhow::Result<Identities> {
        let Some(text) = connect::read(self.identity_file.as_deref(), "--identity-file")? else {
            return Ok(Identities::default());
        };
        Identities::parse(&text).context("--identity-file")
    }
}
