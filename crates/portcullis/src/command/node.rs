//! `portcullis node`: inspects a node on this machine, without a credential or a majority.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use portcullis_cli::{Output, output};
use portcullis_server::monitoring::local::{self, Query};
use serde_json::{Map, Value};

/// `portcullis node`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the node's readiness, role, log position and alarms.
    Status(Folder),
    /// Print the node's metrics in the Prometheus text format, except those of tenants.
    Metrics(Folder),
}

/// Selects the node.
#[derive(Args, Debug)]
pub(crate) struct Folder {
    /// Data folder of the running node. Run the command as the node's user or as root.
    #[arg(long, value_name = "DIR", env = "PORTCULLIS_DATA_DIR")]
    data_dir: PathBuf,
}

pub(crate) async fn run(output: Output, command: &Command) -> anyhow::Result<()> {
    match (command, output) {
        (Command::Metrics(folder), _) => output::line(folder.query(Query::Metrics).await?.trim_end()),
        (Command::Status(folder), Output::Json) => output::line(folder.query(Query::Status).await?.trim_end()),
        (Command::Status(folder), Output::Table | Output::Csv) => {
            let status = folder.query(Query::Status).await?;
            let status: Map<String, Value> =
                serde_json::from_str(&status).context("the node's reply is not a status")?;
            let rows: Vec<Vec<String>> = if output == Output::Csv {
                // Programs read the CSV form, so it keeps one row for each field.
                status.iter().map(|(field, value)| vec![field.clone(), text(value)]).collect()
            } else {
                status.iter().flat_map(|(field, value)| rows(field, value)).collect()
            };
            output::rows(output, &["field", "value"], &rows);
        }
    }
    Ok(())
}

impl Folder {
    async fn query(&self, query: Query) -> anyhow::Result<String> {
        let folder = self.data_dir.display();
        local::query(&self.data_dir, query).await.map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => {
                anyhow!(
                    "`{folder}` holds no node's data: specify the folder that `serve` uses; a node that still waits to \
                     form or join a cluster has none yet, and its log says why"
                )
            }
            ErrorKind::ConnectionRefused => anyhow!(
                "no node is serving from `{folder}`: start it or wait until it has started; if it runs in a container, run \
                 this command there"
            ),
            ErrorKind::PermissionDenied | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                anyhow!("cannot query the node in `{folder}` ({error}): run this command as the node's user or as root")
            }
            _ => anyhow!("cannot query the node in `{folder}`: {error}"),
        })
    }
}

/// Returns a row for each alarm, and for each field of a shard, such as `shards.root.term`.
fn rows(field: &str, value: &Value) -> Vec<Vec<String>> {
    match value {
        Value::Array(items) if !items.iter().all(Value::is_number) => {
            items.iter().flat_map(|item| rows(field, item)).collect()
        }
        Value::Object(fields) => {
            let prefix = fields.get("name").map_or(field.to_owned(), |name| format!("{field}.{}", text(name)));
            let others = fields.iter().filter(|(key, _)| *key != "name");
            others.flat_map(|(key, value)| rows(&format!("{prefix}.{key}"), value)).collect()
        }
        _ => vec![vec![field.to_owned(), text(value)]],
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => {
            items.iter().map(text).collect::<Vec<_>>().join(if items[0].is_string() { "\n" } else { "," })
        }
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_alarm_and_each_field_of_a_shard_has_a_row() {
        let shards = serde_json::json!([{"name": "eu", "alarms": ["A: a", "B: b"], "voters": [1, 2]}]);
        let expected = [["shards.eu.alarms", "A: a"], ["shards.eu.alarms", "B: b"], ["shards.eu.voters", "1,2"]];
        assert_eq!(super::rows("shards", &shards), expected);
    }
}
