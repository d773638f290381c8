//! Reads the operator's certificate for clients.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use portcullis_pki::tls::ServingCertificate;
use portcullis_settings::Settings;

/// Returns the certificate of `tls-cert-file` and `tls-key-file`, or `None` if they are not set.
pub(super) fn read(settings: &Settings) -> anyhow::Result<Option<ServingCertificate>> {
    let (chain, key) = match (&settings.tls_cert_file.value, &settings.tls_key_file.value) {
        (None, None) => return Ok(None),
        (Some(chain), Some(key)) if settings.tls.value => (chain, key),
        (Some(_), Some(_)) => bail!("tls-cert-file: the node serves no certificate without TLS: add `--tls`"),
        (Some(_), None) | (None, Some(_)) => bail!("`tls-cert-file` and `tls-key-file` need each other: set both"),
    };
    let parsed = ServingCertificate::parse(&text(chain).context("tls-cert-file")?, &text(key).context("tls-key-file")?);
    parsed
        .map(Some)
        .with_context(|| format!("tls-cert-file `{}` with tls-key-file `{}`", chain.display(), key.display()))
}

fn text(path: &Path) -> anyhow::Result<String> {
    check_rereadable(path)?;
    portcullis_input::read_file(path, portcullis_input::SMALL_BYTES_MAX)
        .with_context(|| format!("cannot read `{}`", path.display()))
}

/// Refuses a pipe. A second read would block, or return nothing, which is a valid configuration.
pub(super) fn check_rereadable(path: &Path) -> anyhow::Result<()> {
    let is_pipe = portcullis_input::is_stdin(path) || std::fs::metadata(path).is_ok_and(|file| !file.is_file());
    ensure!(!is_pipe, "`{}` cannot be read again: give a regular file", path.display());
    Ok(())
}
