//! Reloads settings on SIGHUP, and the operator's certificate whenever its files change.
//!
//! INVARIANT: a reload reads and checks every file before it changes anything.

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use portcullis_pki::tls::{Credentials, ServingCertificate};
use portcullis_server::{Running, Serving};
use portcullis_settings::secret::Secret;
use portcullis_settings::{Flags, Settings};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::serving_certificate::{self, check_rereadable};
use crate::{callers, logging};

/// How often the files of the operator's certificate are read.
const POLL_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Reloader {
    hangup: Signal,
    flags: Flags,
    /// The settings in effect.
    settings: Settings,
    names: watch::Sender<Vec<String>>,
    /// Why the certificate files were last rejected, so that each problem is logged once.
    problem: Option<String>,
}

impl Reloader {
    /// From now on SIGHUP does not end the process. A signal that arrives before [`Reloader::run`] is handled then.
    pub(super) fn new(flags: Flags, settings: &Settings) -> anyhow::Result<Self> {
        let hangup = signal(SignalKind::hangup())?;
        let names = watch::Sender::new(settings.tls_name.value.clone());
        Ok(Self { hangup, flags, settings: settings.clone(), names, problem: None })
    }

    /// Loads the operator's certificate, and returns the current and future values of `tls-name`.
    pub(super) fn start_tls(&self, credentials: &Credentials) -> anyhow::Result<watch::Receiver<Vec<String>>> {
        credentials.set_serving_certificate(serving_certificate::read(&self.settings)?);
        Ok(self.names.subscribe())
    }

    /// Never returns.
    pub(super) async fn run(mut self, running: &Running, serving: &Serving) -> String {
        portcullis_server::set_reload_successful(true);
        loop {
            let is_signalled = tokio::select! {
                _ = self.hangup.recv() => true,
                () = tokio::time::sleep(POLL_EVERY), if self.settings.tls_cert_file.value.is_some() => false,
            };
            if !is_signalled {
                self.refresh_certificate(serving);
                continue;
            }
            let reloaded = self.reload(running, serving);
            portcullis_server::set_reload_successful(reloaded.is_ok());
            match reloaded {
                Ok(()) => tracing::info!("reloaded the settings"),
                Err(why) => tracing::error!(why = format!("{why:#}"), "cannot reload, so the previous settings remain"),
            }
        }
    }

    fn reload(&mut self, running: &Running, serving: &Serving) -> anyhow::Result<()> {
        self.flags.config_file().as_deref().map(check_rereadable).transpose().context("config")?;
        let desired = Settings::read(self.flags.clone())?;
        super::check(&desired)?;
        let next = Settings {
            log_level: desired.log_level.clone(),
            callers_file: desired.callers_file.clone(),
            tls_name: desired.tls_name.clone(),
            tls_cert_file: desired.tls_cert_file.clone(),
            tls_key_file: desired.tls_key_file.clone(),
            ..self.settings.clone()
        };
        super::check(&next)?;
        let need_restart = differences(&next, &desired)?;
        let certificate = replacement(&next, serving)?;
        next.callers_file.value.as_deref().map(check_rereadable).transpose().context("callers-file")?;
        next.gateway_users_file.value.as_deref().map(check_rereadable).transpose().context(callers::GATEWAY_USERS)?;
        let users = callers::trusted_by_gateways(&next)?.map(|trusted| serving.gateway_users.prepare_reload(&trusted));
        let replace_users = users.transpose().context(callers::GATEWAY_USERS)?;
        // The last step that a file can fail.
        if let Some(trusted) = callers::trusted(&next)? {
            running.reload_callers(serving, &trusted).context("callers-file")?;
        }
        if let Some(replace) = replace_users {
            replace();
        }
        install(certificate, serving);
        self.names.send_replace(next.tls_name.value.clone());
        if !need_restart.is_empty() {
            tracing::warn!(
                settings = need_restart.join(","),
                "these changed settings take effect only after a restart"
            );
        }
        if next.log_level.value != self.settings.log_level.value {
            logging::set_level(&next.log_level.value);
        }
        self.settings = next;
        Ok(())
    }

    fn refresh_certificate(&mut self, serving: &Serving) {
        match replacement(&self.settings, serving) {
            Ok(certificate) => {
                self.problem = None;
                install(certificate, serving);
            }
            Err(why) => {
                let why = format!("{why:#}");
                if self.problem.as_ref() != Some(&why) {
                    // Not an error, because the two files may be replaced one after the other.
                    tracing::warn!(why, "cannot load the changed certificate, so the previous one remains");
                }
                self.problem = Some(why);
            }
        }
    }
}

/// Returns the certificate that the settings name. An expired one does not replace another.
fn replacement(settings: &Settings, serving: &Serving) -> anyhow::Result<Option<ServingCertificate>> {
    let read = serving_certificate::read(settings)?;
    let current = serving.credentials.as_ref().and_then(Credentials::serving_certificate);
    let is_expired = read.as_ref().is_some_and(|read| read.validity().ends <= SystemTime::now());
    ensure!(!is_expired || read == current, "tls-cert-file: the certificate has expired: give a valid one");
    Ok(read)
}

fn install(certificate: Option<ServingCertificate>, serving: &Serving) {
    if let Some(credentials) = serving.credentials.as_ref().filter(|own| own.serving_certificate() != certificate) {
        credentials.set_serving_certificate(certificate);
        tracing::info!("replaced the certificate for clients");
    }
}

/// Returns the names of the settings whose values differ.
fn differences(old: &Settings, new: &Settings) -> anyhow::Result<Vec<String>> {
    let values = |settings: &Settings| {
        let mut values = serde_json::to_value(settings)?;
        // Secrets are serialized as a placeholder.
        for (name, secret) in [("authzed-key", &settings.authzed_key), ("webhook-proxy", &settings.webhook_proxy)] {
            values[name]["value"] = secret.value.as_ref().map(Secret::reveal).into();
        }
        anyhow::Ok(values)
    };
    let old = values(old)?;
    let new = values(new)?;
    let names = old.as_object().into_iter().flat_map(serde_json::Map::keys);
    Ok(names.filter(|name| old[name.as_str()]["value"] != new[name.as_str()]["value"]).cloned().collect())
}
