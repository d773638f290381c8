//! CSV for auditors, which is safe to open in a spreadsheet.

use crate::Leaf;

/// The columns of [`leaf_cells`].
pub const LEAF_HEADER: [&str; 8] =
    ["index", "time", "tenant", "caller", "on behalf of", "command", "changes", "reason"];

/// Encodes rows of equal length. Each ends with a line break.
pub fn encode<Row: IntoIterator<Item: AsRef<str>>>(rows: impl IntoIterator<Item = Row>) -> String {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in rows {
        let cells = row.into_iter().map(|cell| escape_formula(cell.as_ref()));
        writer.write_record(cells).expect("INVARIANT: rows are as long as their header");
    }
    let written = writer.into_inner().expect("INVARIANT: writing to memory cannot fail");
    String::from_utf8(written).expect("INVARIANT: the cells are UTF-8")
}

pub fn leaf_cells(leaf: &Leaf) -> [String; 8] {
    let Leaf { index, time, tenant, caller, on_behalf_of, command, changed, reason, .. } = leaf.clone();
    let named = leaf.changes.join("; ");
    let changes = match (leaf.refused, changed.saturating_sub(leaf.changes.len() as u64)) {
        (true, _) => "refused".to_owned(),
        (false, 0) => named,
        (false, more) => format!("{named}; and {more} more"),
    };
    let [on_behalf_of, reason] = [on_behalf_of, reason].map(Option::unwrap_or_default);
    [index.to_string(), time, tenant, caller, on_behalf_of, command, changes, reason]
}

/// Escapes a cell that a spreadsheet would evaluate as a formula. Reasons are written by requesters and opened by
/// reviewers.
fn escape_formula(cell: &str) -> String {
    let is_formula = cell.len() > 1 && cell.starts_with(['=', '+', '-', '@', '\t', '\r']);
    if is_formula { format!("'{cell}") } else { cell.to_owned() }
}
