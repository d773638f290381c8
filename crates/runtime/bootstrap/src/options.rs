//! Validates the `bootstrap-*` settings.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use portcullis_model::Object;
use portcullis_pki::tls::BootstrapTls;
use portcullis_settings::Settings;

use crate::advertise::{self, Host};
use crate::discovery::{ADDRESSES_MAX, Discovery};

const PORT: u16 = 8623;
const ADMIN: &str = "user:root";

/// Refuses invalid values and combinations. Reads no file.
pub fn check(settings: &Settings) -> anyhow::Result<()> {
    let Some(expected) = settings.bootstrap_expect.value else {
        let given = [
            ("peers", !settings.bootstrap_peers.value.is_empty()),
            ("listen", settings.bootstrap_listen.value.is_some()),
            ("secret-file", settings.bootstrap_secret_file.value.is_some()),
            ("admin", settings.bootstrap_admin.value.is_some()),
            ("admin-key-file", settings.bootstrap_admin_key_file.value.is_some()),
            ("join-only", settings.bootstrap_join_only.value),
            ("replace-after-s", !settings.bootstrap_replace_after_s.is_default()),
        ];
        if let Some((name, _)) = given.into_iter().find(|(_, is_given)| *is_given) {
            bail!("bootstrap-{name} has no effect on its own: add `--bootstrap-expect N`, or remove it");
        }
        return Ok(());
    };
    ensure!(
        (1..=ADDRESSES_MAX).contains(&(expected as usize)),
        "bootstrap-expect: `{expected}` is not a number of voters: use 1 to {ADDRESSES_MAX}, usually 3 or 5"
    );
    ensure!(settings.tls.value, "bootstrap-expect: only a secured cluster forms itself: add `--tls`");
    ensure!(
        !settings.insecure.value,
        "bootstrap-expect: a cluster that forms itself authenticates its callers: remove `--insecure`"
    );
    ensure!(
        settings.join.value.is_empty() && settings.join_token_file.value.is_none(),
        "bootstrap-expect: the node finds its cluster through `bootstrap-peers`: remove `--join` and `--join-token-file`"
    );
    ensure!(!peers(settings)?.is_empty(), "bootstrap-expect: name the nodes with `--bootstrap-peers NAME,...`");
    ensure!(
        settings.bootstrap_secret_file.value.is_some(),
        "bootstrap-expect: give `--bootstrap-secret-file FILE`; `cluster bootstrap-files DIR` creates one"
    );
    ensure!(
        settings.bootstrap_admin_key_file.value.is_some() || settings.bootstrap_join_only.value,
        "bootstrap-expect: a new cluster needs its first API key: give `--bootstrap-admin-key-file FILE`, which `cluster \
         bootstrap-files DIR` creates, or `--bootstrap-join-only`"
    );
    ensure!(
        settings.bootstrap_replace_after_s.value > 0,
        "bootstrap-replace-after-s: `0` is not allowed, because one late reply would remove a voter: use at least 1"
    );
    admin(settings)?;
    listen_address(settings).map(drop)
}

/// Refuses a data folder without credentials that cannot become a new node.
pub(super) fn check_empty(settings: &Settings, data_dir: &Path) -> anyhow::Result<()> {
    ensure!(
        !data_dir.join("log").exists(),
        "the data folder `{}` has a log but no TLS credentials: start it without the bootstrap settings, or move it aside so that \
         the node joins under a new id",
        data_dir.display()
    );
    ensure!(
        settings.node_id.value.is_none(),
        "node-id: with `bootstrap-expect` the cluster assigns the id of an empty node: remove `--node-id`"
    );
    // Every admission uses up an id, so a node that could not store its credentials must not ask for one.
    let written = std::fs::create_dir_all(data_dir).and_then(|()| tempfile::tempfile_in(data_dir));
    written.map(drop).with_context(|| format!("cannot write to the data folder `{}`", data_dir.display()))
}

pub(super) fn discovery(settings: &Settings, expected: u32) -> anyhow::Result<Discovery> {
    let path = settings.bootstrap_secret_file.value.as_deref().context("there is no `bootstrap-secret-file`")?;
    let secured = BootstrapTls::derive(read("bootstrap-secret-file", path)?.trim());
    let secured = secured.with_context(|| format!("bootstrap-secret-file: `{}`", path.display()))?;
    Ok(Discovery { peers: peers(settings)?, port: listen_address(settings)?.port(), expected, secured })
}

pub(super) fn listen_address(settings: &Settings) -> anyhow::Result<SocketAddr> {
    let Some(text) = &settings.bootstrap_listen.value else {
        return Ok(SocketAddr::new(settings.peer_listen.value.ip(), PORT));
    };
    let address = text.parse::<SocketAddr>().ok().filter(|address| address.port() > 0);
    address.with_context(|| format!("bootstrap-listen: `{text}` is not an address: use one such as `0.0.0.0:{PORT}`"))
}

pub(super) fn admin(settings: &Settings) -> anyhow::Result<Object> {
    settings.bootstrap_admin.value.as_deref().unwrap_or(ADMIN).parse().context("bootstrap-admin")
}

/// Returns whether a listener has an address such as 0.0.0.0, and no advertised host.
pub(super) fn lacks_host(settings: &Settings) -> anyhow::Result<bool> {
    let (client, peer) = advertise::hosts(settings)?;
    Ok(client.is_none() && settings.listen.value.ip().is_unspecified()
        || peer.is_none() && settings.peer_listen.value.ip().is_unspecified())
}

pub(super) fn read(setting: &str, path: &Path) -> anyhow::Result<String> {
    portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX)
        .with_context(|| format!("{setting}: cannot read `{}`", path.display()))
}

fn peers(settings: &Settings) -> anyhow::Result<Vec<Host>> {
    settings.bootstrap_peers.value.iter().map(|name| name.trim().parse().context("bootstrap-peers")).collect()
}
