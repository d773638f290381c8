//! Creates clients from the global options.

use std::path::Path;
use std::sync::OnceLock;

use anyhow::Context;
use portcullis_client::{Certificate, Client, Credential, Options, TrustBundle};

use crate::global::Global;

pub fn client(endpoints: &[String], global: &Global) -> anyhow::Result<Client> {
    client_with(options(endpoints, global)?, global)
}

/// Creates a client from [`options`] that the caller has adjusted.
pub fn client_with(options: Options, global: &Global) -> anyhow::Result<Client> {
    let client = match global.tls_server_name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => Client::with_server_name(options, name).context("--tls-server-name")?,
        None => Client::new(options)?,
    };
    Ok(if global.has_timeout_flag { client.with_removal_timeout(global.timeout) } else { client })
}

/// Converts the global options, reading the files that they name.
pub fn options(endpoints: &[String], global: &Global) -> anyhow::Result<Options> {
    let mut options = Options::new(endpoints.iter().cloned());
    options.tenant.clone_from(&global.tenant);
    options.run_as.clone_from(&global.run_as);
    options.timeout = global.timeout;
    options.trust = read(global.ca_file.as_deref(), "--ca-file")?.map(TrustBundle::Authorities);
    options.credential = credential(global)?;
    let chain = read(global.certificate_file.as_deref(), "--certificate-file")?;
    let private_key = read(global.certificate_key_file.as_deref(), "--certificate-key-file")?;
    options.certificate = chain.zip(private_key).map(|(chain, private_key)| Certificate { chain, private_key });
    Ok(options)
}

/// Returns the command's credential. A key file takes precedence over the environment.
pub fn credential(global: &Global) -> anyhow::Result<Option<Credential>> {
    Ok(credential_text(global)?.map(Credential::new))
}

/// Like [`credential`], as the text that is sent.
pub fn credential_text(global: &Global) -> anyhow::Result<Option<String>> {
    let named = read(global.api_key_file.as_deref(), "--api-key-file")?;
    let given = named.or_else(|| std::env::var("PORTCULLIS_API_KEY").ok());
    Ok(given.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
}

/// Reads the small file that `flag` names. `-` is standard input.
pub fn read(path: Option<&Path>, flag: &'static str) -> anyhow::Result<Option<String>> {
    // A command may create several clients, but standard input can be read only once.
    static STDIN: OnceLock<(&str, String)> = OnceLock::new();
    let Some(path) = path else { return Ok(None) };
    if let Some((_, text)) = STDIN.get().filter(|(read_for, _)| *read_for == flag) {
        return Ok(Some(text.clone()));
    }
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
    let text = text.with_context(|| format!("{flag}: cannot read `{}`", path.display()))?;
    if portcullis_input::is_stdin(path) {
        STDIN.get_or_init(|| (flag, text.clone()));
    }
    Ok(Some(text))
}
