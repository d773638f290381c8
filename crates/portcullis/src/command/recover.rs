//! `portcullis cluster recover`.
//!
//! Regains administrative access to a cluster whose data is intact.
//!
//! 1. The operator runs the command on a stopped voter. It writes a recovery request and prints a new API key.
//! 2. The operator repeats it with `--key-file` on other voters, and starts them.
//! 3. The subject becomes an administrator once a majority of voters have started with the same request.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use portcullis_cli::{Output, output};
use portcullis_identity::api_key::{ApiKey, RANDOM_BYTES};
use portcullis_model::Object;
use portcullis_node::Recovery;
use serde_json::json;

/// `portcullis cluster recover`.
#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// Data folder of the node, which must be stopped.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Subject to make administrator.
    #[arg(long, value_name = "SUBJECT")]
    admin: Object,
    /// File with the API key printed on the first node; by default a new key is generated and printed once.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

/// Writes a recovery request, which the node submits when it starts.
pub(crate) fn run(output: Output, recover: &Recover) -> anyhow::Result<()> {
    let Recover { data_dir, admin, key_file } = recover;
    ensure!(
        data_dir.join("log").is_dir(),
        "`{}` is not a node's data folder: specify the one that `serve` uses",
        data_dir.display()
    );
    let key = match key_file {
        None => {
            let mut random = [0; RANDOM_BYTES];
            rand::fill(&mut random[..]);
            ApiKey::generate(random)
        }
        Some(path) => {
            let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX)
                .with_context(|| format!("cannot read `{}`", path.display()))?;
            ApiKey::parse(text.trim()).with_context(|| path.display().to_string())?
        }
    };
    let written = Recovery { admin: admin.clone(), key: key.object() }.write(data_dir);
    written.with_context(|| format!("cannot write to `{}`", data_dir.display()))?;
    eprintln!("{admin} becomes an administrator once a majority of voters have started with this recovery request");
    let new_key = key_file.is_none().then(|| key.reveal());
    if output == Output::Json {
        output::line(json!({ "admin": admin.to_string(), "apiKey": new_key }));
    } else if let Some(new_key) = new_key {
        output::line(new_key);
    }
    Ok(())
}
