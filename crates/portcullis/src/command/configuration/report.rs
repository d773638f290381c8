//! Prints what `portcullis apply` changes.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_cli::{Output, output};
use serde::Serialize;
use similar::TextDiff;

use super::Configuration;
use super::access::{Access, Change, Comparison};
use super::format::{Document, Text};

/// The most changes of access that are printed as text.
const ACCESS_LINES_MAX: usize = 100;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) tenant: String,
    pub(super) dry_run: bool,
    pub(super) changes: Vec<Difference>,
    /// What `--expect` takes. Absent without changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) digest: Option<String>,
    /// Only in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) access: Option<Comparison>,
}

/// One item that differs between two configurations.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Difference {
    action: &'static str,
    pub(super) kind: &'static str,
    pub(super) id: String,
    /// The lines of the item, marked as in a unified diff.
    diff: String,
}

pub(super) fn differences(old: &Configuration, new: &Configuration) -> anyhow::Result<Vec<Difference>> {
    let (old, new) = (Document::from(old), Document::from(new));
    let mut found = Vec::from_iter(Difference::of("schema", String::new(), old.schema, new.schema));
    found.extend(of_items("role", &old.roles, &new.roles)?);
    found.extend(of_items("entitlement", &old.entitlements, &new.entitlements)?);
    found.extend(of_items("separation", &old.separations, &new.separations)?);
    found.extend(of_items("route", &old.routes, &new.routes)?);
    Ok(found)
}

fn of_items<K: Ord + ToString, V: Serialize>(
    kind: &'static str,
    old: &BTreeMap<Text<K>, V>,
    new: &BTreeMap<Text<K>, V>,
) -> anyhow::Result<Vec<Difference>> {
    let mut found = Vec::new();
    for id in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = [old, new].map(|items| items.get(id).map(serde_saphyr::to_string).transpose());
        found.extend(Difference::of(kind, id.0.to_string(), old?, new?));
    }
    Ok(found)
}

impl Difference {
    fn of(kind: &'static str, id: String, old: Option<String>, new: Option<String>) -> Option<Self> {
        let action = match (&old, &new) {
            _ if old == new => return None,
            (None, _) => "create",
            (_, None) => "delete",
            _ => "update",
        };
        let (old, new) = (old.unwrap_or_default(), new.unwrap_or_default());
        let diff = TextDiff::from_lines(&old, &new).unified_diff().missing_newline_hint(false).to_string();
        Some(Self { action, kind, id, diff })
    }
}

impl Report {
    pub(super) fn print(&self, output: Output) -> anyhow::Result<()> {
        match output {
            Output::Json => output::line(serde_json::to_string(self)?),
            Output::Table | Output::Csv => print_lines(output, &self.lines()),
        }
        Ok(())
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = difference_lines(&self.changes);
        lines.extend(self.access.iter().flat_map(access_lines));
        if self.dry_run {
            lines.extend(self.digest.iter().map(|digest| format!("digest: {digest}")));
        }
        let count = |action: &str| self.changes.iter().filter(|change| change.action == action).count();
        let (tenant, [created, updated, deleted]) = (&self.tenant, ["create", "update", "delete"].map(count));
        lines.push(match (self.changes.is_empty(), self.dry_run) {
            (true, _) => format!("tenant {tenant} matches the files"),
            (false, true) => {
                format!("tenant {tenant}: {created} to create, {updated} to update, {deleted} to delete; nothing was written")
            }
            (false, false) => format!("tenant {tenant}: {created} created, {updated} updated, {deleted} deleted"),
        });
        lines
    }
}

pub(super) fn difference_lines(changes: &[Difference]) -> Vec<String> {
    let mut lines = Vec::new();
    for Difference { action, kind, id, diff } in changes {
        lines.push(format!("{action} {kind} {id}").trim_end().to_owned());
        let shown = diff.lines().skip(1).map(|line| if line.starts_with("@@") { " ..." } else { line });
        lines.extend(shown.map(|line| format!("  {}", line.replace('\t', "    "))));
    }
    lines
}

pub(super) fn print_lines(output: Output, lines: &[String]) {
    match output {
        Output::Csv => lines.iter().for_each(|line| output::csv_row(&[line])),
        Output::Table | Output::Json => output::line(output::joined(lines)),
    }
}

pub(in crate::command) fn access_lines(
    Comparison { changes, conditional, incomplete, not_compared, .. }: &Comparison,
) -> Vec<String> {
    let (gains, losses): (Vec<&Change>, Vec<&Change>) = changes.iter().partition(|change| change.is_gain());
    let mut lines = vec![match incomplete {
        None => format!("access: {} gained, {} lost", gains.len(), losses.len()),
        Some(_) if changes.is_empty() => "access: unknown".to_owned(),
        Some(_) => format!("access: at least {} gained, at least {} lost", gains.len(), losses.len()),
    }];
    for (sign, changes) in [('+', gains), ('-', losses)] {
        for Change { subject, permission, resource, before, after } in changes.iter().take(ACCESS_LINES_MAX) {
            let note = match (before, after) {
                (_, Access::Error) => " (the check would fail)",
                (Access::Error, _) => " (the check fails now)",
                (Access::Allow, Access::Conditional) => " (becomes conditional)",
                (Access::Conditional, Access::Allow) => " (becomes unconditional)",
                (Access::Conditional, _) | (_, Access::Conditional) => " (conditional)",
                _ => "",
            };
            lines.push(format!("  {sign} {subject} {permission} {resource}{note}"));
        }
        let more = changes.len().saturating_sub(ACCESS_LINES_MAX);
        if more > 0 {
            lines.push(format!("  {sign} {more} more: `--output json` lists all"));
        }
    }
    if *conditional > 0 {
        lines.push(format!(
            "  {conditional} results depend on a caveat before and after, and may differ for some contexts"
        ));
    }
    lines.extend(not_compared.iter().map(|what| format!("  not compared: {what}")));
    lines.extend(incomplete.iter().map(|reason| format!("  the comparison is incomplete: {reason}")));
    lines
}
