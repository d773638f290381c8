//! The address of the console, for links in webhook events.

use portcullis_node::Config;
use portcullis_settings::Settings;

/// Returns the setting, or else the origin of this node's HTTP listener if it has a console and its port is known.
pub(super) fn get(settings: &Settings, config: &Config, is_secure: bool) -> Option<String> {
    let listen = settings.http_listen.value;
    let own = match config.client.rsplit_once(':') {
        Some((advertised, _)) if !listen.ip().is_loopback() => format!("{advertised}:{}", listen.port()),
        Some(_) | None => listen.to_string(),
    };
    let scheme = if is_secure { "https" } else { "http" };
    let is_served = !settings.no_console.value && listen.port() != 0;
    settings.console_url.value.clone().or_else(|| is_served.then(|| format!("{scheme}://{own}")))
}
