//! Configures caller authentication from the settings of `serve`.

use std::path::Path;

use anyhow::{Context, bail};
use portcullis_server::{Callers, Trusted};

use crate::settings::Settings;

/// Returns the authentication configuration.
pub(crate) fn get(settings: &Settings) -> anyhow::Result<Callers> {
    let file = settings.callers_file.value.as_deref();
    if !settings.tls.value || settings.insecure.value {
        if file.is_some() {
            bail!(
                "callers-file: callers are not authenticated without `--tls` or with `--insecure`: remove the \
                 setting, or enable authentication"
            );
        }
        return Ok(Callers::unauthenticated());
    }
    if settings.authzed_key.value.is_some() {
        bail!("authzed-key: each caller authenticates with its own API key (`key create`): remove the setting");
    }
    let trusted = file.map(read).transpose()?.unwrap_or_default();
    Callers::authenticated(&trusted).context("callers-file")
}

fn read(path: &Path) -> anyhow::Result<Trusted> {
    let text = std::fs::read_to_string(path);
    let text = text.with_context(|| format!("callers-file: cannot read `{}`", path.display()))?;
    toml::from_str(&text).with_context(|| format!("callers-file: `{}`", path.display()))
}
