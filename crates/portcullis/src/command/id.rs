//! `portcullis id`.

use clap::Subcommand;
use portcullis_cli::{Output, output};
use portcullis_model::ObjectKey;

/// `portcullis id`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the object id of each name, such as `Domain%20Users` for `Domain Users`.
    Escape {
        /// Names without a type, exactly as the identity provider spells them.
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// Print the name that each object id stands for.
    Unescape {
        /// Object ids, such as `Domain%20Users`.
        #[arg(value_name = "ID", required = true)]
        ids: Vec<ObjectKey>,
    },
}

/// Runs the command, which needs no cluster.
pub(crate) fn run(output: Output, command: Command) -> anyhow::Result<()> {
    let (ids, prints_names) = match command {
        Command::Escape { names } => {
            (names.iter().map(|name| ObjectKey::escape(name)).collect::<Result<Vec<_>, _>>()?, false)
        }
        Command::Unescape { ids } => (ids, true),
    };
    if output == Output::Csv {
        output::csv_row(&["name", "id"]);
    }
    for id in &ids {
        let name = id.unescape();
        match output {
            Output::Table => output::line(if prints_names { &*name } else { id.as_str() }),
            Output::Json => output::line(serde_json::json!({ "name": name, "id": id })),
            Output::Csv => output::csv_row(&[&*name, id.as_str()]),
        }
    }
    Ok(())
}
