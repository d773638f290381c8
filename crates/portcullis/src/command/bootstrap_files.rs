//! `portcullis cluster bootstrap-files`.

use std::fs::{DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, ensure};
use portcullis_cli::{Output, output};
use portcullis_identity::api_key::{ApiKey, RANDOM_BYTES};
use portcullis_pki::authority;
use serde_json::json;

/// Writes the files from which a cluster forms itself. Never overwrites one.
pub(crate) fn run(output: Output, folder: &Path) -> anyhow::Result<()> {
    let mut random = [0; RANDOM_BYTES];
    rand::fill(&mut random[..]);
    let (certificate, private) = authority::generate_pem(SystemTime::now())?;
    let files = [
        ("secret", format!("{:032x}{:032x}\n", rand::random::<u128>(), rand::random::<u128>())),
        ("admin.key", ApiKey::generate(random).reveal() + "\n"),
        ("authority.pem", format!("{certificate}{private}")),
        ("ca.crt", certificate),
    ];
    for path in files.iter().map(|(name, _)| folder.join(name)) {
        ensure!(
            path.symlink_metadata().is_err(),
            "`{}` exists, and a cluster may use it: choose another folder",
            path.display()
        );
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.with_context(|| format!("cannot create `{}`", folder.display()))?;
    for (name, text) in &files {
        let path = folder.join(name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
        written.with_context(|| format!("cannot write `{}`", path.display()))?;
    }
    eprintln!("wrote secret, admin.key, authority.pem and ca.crt to `{}`; only ca.crt is public", folder.display());
    if output == Output::Json {
        let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
        output::line(json!({ "folder": folder.to_string_lossy(), "files": names }));
    }
    Ok(())
}
