//! Configures caller authentication from the settings of `serve`.

use std::path::Path;

use anyhow::{Context, bail};
use portcullis_server::{Callers, Trusted};
use portcullis_settings::Settings;

pub(crate) const GATEWAY_USERS: &str = "gateway-users-file";

pub(crate) fn get(settings: &Settings) -> anyhow::Result<Callers> {
    match trusted(settings)? {
        Some(trusted) => Callers::authenticated(&trusted).context("callers-file"),
        None => Ok(Callers::unauthenticated()),
    }
}

/// Fails as [`get`] would, without contacting an issuer.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    trusted_by_gateways(settings)?.map_or(Ok(()), |trusted| trusted.check().context(GATEWAY_USERS))?;
    trusted(settings)?.map_or(Ok(()), |trusted| trusted.check().context("callers-file"))
}

/// Returns the authentication configuration for the users of gateways.
pub(crate) fn gateway_users(settings: &Settings, callers: &Callers) -> anyhow::Result<Callers> {
    let own = trusted_by_gateways(settings)?.map(|trusted| callers.for_gateway_users(&trusted).context(GATEWAY_USERS));
    own.unwrap_or_else(|| Ok(callers.clone()))
}

/// Returns `None` if the users of gateways have no file of their own.
pub(crate) fn trusted_by_gateways(settings: &Settings) -> anyhow::Result<Option<Trusted>> {
    settings.gateway_users_file.value.as_deref().map(|path| read(GATEWAY_USERS, path)).transpose()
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
    Ok(Some(file.map(|path| read("callers-file", path)).transpose()?.unwrap_or_default()))
}

fn read(setting: &str, path: &Path) -> anyhow::Result<Trusted> {
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
    let text = text.with_context(|| format!("{setting}: cannot read `{}`", path.display()))?;
    portcullis_input::toml(&text).with_context(|| format!("{setting}: `{}`", path.display()))
}
