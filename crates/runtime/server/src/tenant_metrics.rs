//! Per-tenant metrics. The busiest tenants are labeled by name and the rest are summed, which bounds the cardinality.

use std::cmp::Reverse;
use std::fmt::Write;

use portcullis_model::TenantId;
use portcullis_node::Measured;

/// Maximum number of tenants with their own label.
const NAMED_MAX: usize = 20;
/// The label of all other tenants. It is not a valid tenant name.
const OTHERS: &str = "(other)";

/// A metric's name, its Prometheus type, and the function that returns its value.
type Metric = (&'static str, &'static str, fn(&Measured) -> u64);

const METRICS: [Metric; 6] = [
    ("portcullis_tenant_checks_total", "counter", |measured| measured.checks),
    ("portcullis_tenant_writes_total", "counter", |measured| measured.writes),
    ("portcullis_tenant_watchers", "gauge", |measured| measured.watchers),
    ("portcullis_tenant_grants", "gauge", |measured| measured.stored.grants),
    ("portcullis_tenant_relationships", "gauge", |measured| measured.stored.relationships),
    ("portcullis_tenant_storage_bytes", "gauge", |measured| measured.stored.bytes),
];

/// Renders the metrics in the Prometheus text format.
pub(crate) fn render(group: &str, mut tenants: Vec<(TenantId, Measured)>) -> String {
    tenants.sort_by_key(|(tenant, measured)| (Reverse(measured.checks + measured.writes), tenant.clone()));
    let (named, others) = tenants.split_at(tenants.len().min(NAMED_MAX));
    let mut text = String::new();
    let mut line = |arguments: std::fmt::Arguments<'_>| {
        writeln!(text, "{arguments}").expect("INVARIANT: writing to a string never fails");
    };
    for (name, kind, value) in METRICS {
        line(format_args!("# TYPE {name} {kind}"));
        for (tenant, measured) in named {
            line(format_args!("{name}{{group=\"{group}\",tenant=\"{tenant}\"}} {}", value(measured)));
        }
        if !others.is_empty() {
            let sum: u64 = others.iter().map(|(_, measured)| value(measured)).sum();
            line(format_args!("{name}{{group=\"{group}\",tenant=\"{OTHERS}\"}} {sum}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_busiest_tenants_get_their_own_label() {
        let tenant = |number: u64| {
            let measured = Measured { checks: number, writes: 1, watchers: 2, ..Measured::default() };
            (format!("t{number}").parse().unwrap(), measured)
        };
        let text = render("1", (0..100).map(tenant).collect());
        let checks: Vec<&str> =
            text.lines().filter(|line| line.starts_with("portcullis_tenant_checks_total{")).collect();
        assert_eq!(checks.len(), NAMED_MAX + 1);
        assert_eq!(checks[0], "portcullis_tenant_checks_total{group=\"1\",tenant=\"t99\"} 99");
        assert_eq!(checks[NAMED_MAX], "portcullis_tenant_checks_total{group=\"1\",tenant=\"(other)\"} 3160");
        assert!(text.contains("portcullis_tenant_watchers{group=\"1\",tenant=\"(other)\"} 160\n"), "{text}");
        assert!(OTHERS.parse::<TenantId>().is_err(), "the label must not be a valid tenant name");
        assert!(!render("1", (0..20).map(tenant).collect()).contains(OTHERS));
    }
}
