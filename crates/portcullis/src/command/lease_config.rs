//! `portcullis cluster lease-config`.

use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use portcullis_cli::values::duration;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};

use super::write_options;
use crate::args::Write;

/// `portcullis cluster lease-config`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the lease configuration.
    Get,
    /// Change the lease configuration; omitted settings are unchanged.
    Set(Box<Set>),
}

/// `portcullis cluster lease-config set`.
#[derive(Args, Debug)]
#[group(required = true, multiple = true, args = ["length", "renewal", "lag", "drift_ppm", "roster"])]
pub(crate) struct Set {
    /// Lease duration. Losing a node or the leader blocks writes for about this long.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    length: Option<Duration>,
    /// Renewal interval; at most half the lease duration.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    renewal: Option<Duration>,
    /// Time that a node may leave an entry unacknowledged before it stops receiving leases.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lag: Option<Duration>,
    /// Maximum clock drift between two machines, in parts per million.
    #[arg(long, value_name = "PPM")]
    drift_ppm: Option<u32>,
    /// Nodes that may hold leases: `all`, or a list of ids.
    #[arg(long, value_name = "all|ID,…", value_parser = roster)]
    roster: Option<v1::LeaseRoster>,
    #[command(flatten)]
    write: Write,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let config = match command {
        Command::Get => client.get_lease_config(v1::GetLeaseConfigRequest::default()).await?.config,
        Command::Set(set) => {
            let request = v1::SetLeaseConfigRequest {
                length: set.length.map(wire).transpose()?,
                renewal: set.renewal.map(wire).transpose()?,
                lag: set.lag.map(wire).transpose()?,
                drift_ppm: set.drift_ppm,
                roster: set.roster,
                options: Some(write_options(set.write)),
                ..Default::default()
            };
            client.set_lease_config(request).await?.config
        }
    };
    output::one(output, &config.ok_or_else(|| anyhow!("the response contains no configuration"))?, describe);
    Ok(())
}

fn wire(duration: Duration) -> anyhow::Result<portcullis_wire::Duration> {
    portcullis_wire::Duration::try_from(duration).map_err(|_| anyhow!("`{duration:?}` is too long"))
}

/// Parses `all` or a list of node ids.
fn roster(text: &str) -> anyhow::Result<v1::LeaseRoster> {
    if text == "all" {
        return Ok(v1::LeaseRoster { all: true, nodes: Vec::new() });
    }
    let id = |id: &str| id.parse().map_err(|_| anyhow!("`{id}` is not a node id: use `all`, or ids such as `1,2,3`"));
    Ok(v1::LeaseRoster { all: false, nodes: text.split(',').map(id).collect::<Result<_, _>>()? })
}

fn describe(config: &v1::LeaseConfig) -> String {
    let time = |time: Option<portcullis_wire::Duration>| {
        let time = time.and_then(|time| Duration::try_from(time).ok()).unwrap_or_default();
        humantime::format_duration(time).to_string()
    };
    let roster = match &config.roster {
        Some(roster) if !roster.all => {
            roster.nodes.iter().map(|node| format!("node {node}")).collect::<Vec<_>>().join(", ")
        }
        Some(_) | None => "all members".to_owned(),
    };
    let settled =
        if config.settled { "" } else { "\nlonger leases from the previous configuration may still be valid" };
    format!(
        "length   {}\nrenewal  {}\nlag      {}\ndrift    {} ppm\nroster   {roster}\nchanged  at revision {}{settled}",
        time(config.length),
        time(config.renewal),
        time(config.lag),
        config.drift_ppm,
        config.changed_at
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roster_is_all_or_ids() {
        assert_eq!(roster("all").unwrap(), v1::LeaseRoster { all: true, nodes: Vec::new() });
        assert_eq!(roster("3,1").unwrap(), v1::LeaseRoster { all: false, nodes: vec![3, 1] });
        let refused = roster("1,x").unwrap_err().to_string();
        assert_eq!(refused, "`x` is not a node id: use `all`, or ids such as `1,2,3`");
        assert!(roster("").is_err());
    }
}
