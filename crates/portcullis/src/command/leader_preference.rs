//! `portcullis cluster leader-preference`.

use clap::Subcommand;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::Region;
use portcullis_wire::FieldMask;
use portcullis_wire::json::to_json;

use super::write_options;
use crate::args::Write;

/// `portcullis cluster leader-preference`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the preferred regions.
    Get,
    /// Keep the leader in the first of these regions that has a healthy voter.
    Set {
        /// Regions, in order of preference.
        #[arg(value_name = "REGION,…", value_delimiter = ',', required = true)]
        regions: Vec<Region>,
        #[command(flatten)]
        write: Write,
    },
    /// Clear the preference, so that the leader stays where it is elected.
    Clear {
        #[command(flatten)]
        write: Write,
    },
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let mask = Some(FieldMask { paths: vec!["leader_regions".to_owned()] });
    let (regions, write) = match command {
        Command::Get => {
            let answer =
                client.get_lease_config(v1::GetLeaseConfigRequest { consistency: None, read_mask: mask }).await?;
            if output == Output::Json {
                let position = to_json(&answer.position.unwrap_or_default())?;
                output::line(serde_json::json!({ "regions": answer.leader_regions, "position": position }));
            } else {
                output::one(output, &answer, |answer| describe(&answer.leader_regions));
            }
            return Ok(());
        }
        Command::Set { regions, write } => (regions.iter().map(ToString::to_string).collect(), write),
        Command::Clear { write } => (Vec::new(), write),
    };
    let request = v1::SetLeaseConfigRequest {
        leader_regions: regions.clone(),
        update_mask: mask,
        options: Some(write_options(write)),
        ..Default::default()
    };
    output::one(output, &client.set_lease_config(request).await?, |_| describe(&regions));
    // The preference is already stored, so a failed status request only loses the warning.
    if let Ok(status) = client.status(v1::StatusRequest {}).await {
        let has_voter = |region: &String| {
            status.nodes.iter().any(|node| node.region == *region && node.role() != v1::NodeRole::Learner)
        };
        for region in regions.iter().filter(|region| !has_voter(region)) {
            eprintln!("warning: region `{region}` has no voter, so it is skipped until it has one");
        }
    }
    Ok(())
}

fn describe(regions: &[String]) -> String {
    if regions.is_empty() {
        "no leader preference".to_owned()
    } else {
        format!("leader preference: {}", regions.join(", "))
    }
}
