//! Configures caller authentication from the settings of `serve`.

use std::path::Path;

use anyhow::{Context, bail};
use portcullis_server::{Callers, Trusted};

use crate::settings::Settings;

/// Returns the authentication configuration.
pub(crate) fn get(settings: &Settings) -> anyhow::Result<Callers> {
    match trusted(settings)? {
        Some(trusted) => Callers::authenticated(&trusted).context("callers-file"),
        None => Ok(Callers::unauthenticated()),
    }
}

/// Fails as [`get`] would, without contacting an issuer.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    trusted(settings)?.map_or(Ok(()), |trusted| trusted.check().context("callers-file"))
}

/// Returns `None` if callers are not authenticated.
pub(crate) fn trusted(settings: &Settings) -> anyhow::Result<Option<Trusted>> {
    let file = settings.callers_file.value.as_deref();
    if !settings.tls.value || settings.insecure.value {
        if file.is_some() {
            bail!(
                "callers-file: callers are not authenticated without `--tls` or with `--insecure`: remove the \
                 setting, or enable authentication"
            );
        }
        return Ok(None);
    }
    if settings.authzed_key.value.is_some() {
        bail!("authzed-key: each caller authenticates with its own API key (`key create`): remove the setting");
    }
    Ok(Some(file.map(read).transpose()?.unwrap_or_default()))
}

fn read(path: &Path) -> anyhow::Result<Trusted> {
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
    let text = text.with_context(|| format!("callers-file: cannot read `{}`", path.display()))?;
    toml::from_str(&text).with_context(|| format!("callers-file: `{}`", path.display()))
}
