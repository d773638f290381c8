//! Prints benchmark results as tables or JSON.

use portcullis_cli::{Output, output};

use super::Report;
use super::dataset::Parts;
use super::drive::Measured;
use super::elevation::{Elevated, Listed, Took};
use super::evaluate::Evaluated;
use super::neighbour::{FloodResult, Impact};

pub(super) fn report(output: Output, report: &Report, reference: &str) -> anyhow::Result<()> {
    match output {
        Output::Json => output::line(serde_json::to_string(report)?),
        Output::Table | Output::Csv => {
            let mut table = table();
            table.set_header(["", "PER SECOND", "P50 µs", "P99 µs", "P99.9 µs", "SERVER CPU µs", "ERRORS"]);
            table.add_row(row("measured", &report.measured));
            table.add_row(row("reference", &report.reference));
            output::line(table.trim_fmt());
            output::line(format_args!("ratio to the reference: {:.3}", report.ratio_to_reference));
            output::line(format_args!("the reference is {reference}"));
            output::line(made_of(&report.dataset));
            if report.per_call > 1 {
                output::line(format_args!(
                    "each call carried {} items; the rate counts items, and the other figures are per call",
                    report.per_call
                ));
            }
        }
    }
    Ok(())
}

pub(super) fn evaluated(output: Output, evaluated: &Evaluated) -> anyhow::Result<()> {
    match output {
        Output::Json => output::line(serde_json::to_string(evaluated)?),
        Output::Table | Output::Csv => {
            let mut table = table();
            for (name, value) in [
                ("relationships", evaluated.relationships.to_string()),
                ("checks per second of one thread", format!("{:.0}", evaluated.rate)),
                ("one check after another, mean ns", format!("{:.0}", evaluated.mean_ns)),
                ("one check after another, p50 ns", evaluated.sequential_p50_ns.to_string()),
                ("among other work, p50 ns", evaluated.p50_ns.to_string()),
                ("among other work, p99 ns", evaluated.p99_ns.to_string()),
                ("among other work, p99.9 ns", evaluated.p999_ns.to_string()),
                ("tuples visited", format!("{:.1}", evaluated.visited)),
                ("bytes per relationship, memory", format!("{:.1}", evaluated.bytes_per_relationship_memory)),
                ("the same as the node estimates it", format!("{:.1}", evaluated.bytes_per_relationship_estimate)),
                ("bytes per relationship, disk", format!("{:.1}", evaluated.bytes_per_relationship_disk)),
                ("loaded into memory per second", format!("{:.0}", evaluated.loaded_rate)),
                ("applied per second", format!("{:.0}", evaluated.applied_rate)),
                ("loaded at a start per second", format!("{:.0}", evaluated.started_rate)),
                ("from the disk, checks per second of one thread", format!("{:.0}", evaluated.disk.rate)),
                ("from the disk among other work, p50 ns", evaluated.disk.p50_ns.to_string()),
                ("from the disk among other work, p99 ns", evaluated.disk.p99_ns.to_string()),
            ] {
                table.add_row([name.to_owned(), value]);
            }
            output::line(table.trim_fmt());
            output::line(made_of(&evaluated.dataset));
        }
    }
    Ok(())
}

pub(super) fn beside(output: Output, all: &[FloodResult]) -> anyhow::Result<()> {
    match output {
        Output::Json => output::line(serde_json::to_string(all)?),
        Output::Table | Output::Csv => {
            let mut table = table();
            let apart = all.iter().any(|beside| beside.checks.elsewhere.is_some());
            let elsewhere: &[&str] = if apart { &["P99 IT ELSEWHERE µs", "RATIO TO THAT"] } else { &[] };
            let header = ["FLOOD", "PER SECOND", "", "P50 µs", "P99 µs", "P99 BESIDE IT µs", "RATIO", "ERRORS"];
            table.set_header(header.iter().chain(elsewhere));
            for FloodResult { flood, flood_rate, checks, writes } in all {
                for (what, noticed) in [("checks", checks), ("writes", writes)] {
                    let Impact { quiet, elsewhere, flooded, ratio, ratio_to_elsewhere } = noticed;
                    let apart = elsewhere.as_ref().map(|elsewhere| elsewhere.p99_us.to_string());
                    let ratio_to_that = ratio_to_elsewhere.map(|ratio| format!("{ratio:.2}"));
                    let row = [
                        (*flood).to_owned(),
                        format!("{flood_rate:.0}"),
                        what.to_owned(),
                        quiet.p50_us.to_string(),
                        quiet.p99_us.to_string(),
                        flooded.p99_us.to_string(),
                        format!("{ratio:.2}"),
                        (quiet.errors + flooded.errors).to_string(),
                    ];
                    table.add_row(row.into_iter().chain(apart).chain(ratio_to_that));
                }
            }
            output::line(table.trim_fmt());
        }
    }
    Ok(())
}

pub(super) fn elevated(output: Output, elevated: &Elevated) -> anyhow::Result<()> {
    match output {
        Output::Json => output::line(serde_json::to_string(elevated)?),
        Output::Table | Output::Csv => {
            let entitlements = elevated.entitlements;
            let requests = elevated.open_requests;
            output::line(format_args!("{entitlements} entitlements, {requests} open requests"));
            let mut lists = table();
            lists.set_header(["LIST", "PER SECOND", "P50 µs", "P99 µs", "P99.9 µs", "SERVER CPU µs", "ERRORS"]);
            for Listed { list, measured } in &elevated.lists {
                lists.add_row(row(list, measured));
            }
            output::line(lists.trim_fmt());
            let mut usable = table();
            usable.set_header(["UNTIL IT ALLOWS", "P50 µs", "P99 µs"]);
            let compared = &elevated.compared;
            for (name, Took { p50_us, p99_us }) in [("grant", &compared.grant), ("request", &compared.request)] {
                usable.add_row([name.to_owned(), p50_us.to_string(), p99_us.to_string()]);
            }
            output::line(usable.trim_fmt());
            output::line(format_args!("ratio of request to grant: {:.2}", compared.request_to_grant));
            let mut windows = table();
            windows.set_header(["A GRANT OF 2 s AT", "FIRST ALLOW ms", "LAST ALLOW ms", "USABLE ms"]);
            for one in &elevated.windows {
                let times = [one.first_allow_ms, one.last_allow_ms, one.usable_ms].map(|ms| format!("{ms:.1}"));
                windows.add_row([one.endpoint.clone()].into_iter().chain(times));
            }
            output::line(windows.trim_fmt());
        }
    }
    Ok(())
}

fn made_of(dataset: &Parts) -> String {
    let parts: Vec<String> = dataset.iter().map(|(name, count)| format!("{count} {name}")).collect();
    format!("world: {}", parts.join(", "))
}

pub(super) fn table() -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table
}

fn row(name: &str, measured: &Measured) -> [String; 7] {
    let cpu = measured.server_cpu_us.map_or("-".to_owned(), |cpu| format!("{cpu:.0}"));
    [
        name.to_owned(),
        format!("{:.0}", measured.rate),
        measured.p50_us.to_string(),
        measured.p99_us.to_string(),
        measured.p999_us.to_string(),
        cpu,
        measured.errors.to_string(),
    ]
}
