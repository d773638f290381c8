//! Reads a table that a spreadsheet saved as CSV.

use anyhow::{Context, anyhow, bail};
use portcullis_model::TypeName;

const SEPARATORS: [u8; 4] = *b",;\t|";
/// Number of lines within which the header must be.
const HEADER_LINES_MAX: usize = 50;

/// The columns that a kind of table may have.
pub(super) struct Layout<'a> {
    /// The headers of each column, in lower case and without spaces or punctuation. The first is the column's name.
    pub(super) columns: &'static [&'static [&'static str]],
    /// The columns by which a header is recognized.
    pub(super) required: [&'static str; 3],
    pub(super) ignored: &'a [String],
}

/// A text in which a header was found.
pub(super) struct Table<'a> {
    layout: &'a Layout<'a>,
    /// The lines above the header.
    pub(super) above: &'a str,
    body: &'a str,
    separator: u8,
}

/// A row below a header.
pub(super) struct Row<'a> {
    pub(super) line: usize,
    /// Whether the file ends within the row, without a line break.
    is_unterminated: bool,
    columns: &'a [Column],
    cells: Vec<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    Named(&'static str),
    Ignored,
    Unnamed,
}

impl Layout<'_> {
    /// Looks for the header in the first lines.
    pub(super) fn find<'a>(&'a self, text: &'a str) -> Option<Table<'a>> {
        let mut offset = 0;
        for line in text.split_inclusive('\n').take(HEADER_LINES_MAX) {
            for separator in SEPARATORS {
                let cells = reader(line, separator).into_records().next().and_then(Result::ok);
                if cells.is_some_and(|cells| self.is_header(cells.iter())) {
                    let (above, body) = text.split_at(offset);
                    return Some(Table { layout: self, above, body, separator });
                }
            }
            offset += line.len();
        }
        None
    }

    fn is_header<'c>(&self, cells: impl Iterator<Item = &'c str>) -> bool {
        let found: Vec<Column> = cells.filter_map(|cell| self.column(cell)).collect();
        self.required.iter().all(|required| found.contains(&Column::Named(required)))
    }

    fn column(&self, header: &str) -> Option<Column> {
        let plain = |name: &str| name.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "");
        let name = plain(header);
        if header.trim().is_empty() {
            Some(Column::Unnamed)
        } else if self.ignored.iter().any(|ignored| plain(ignored) == name) {
            Some(Column::Ignored)
        } else {
            self.columns.iter().find(|names| names.contains(&name.as_str())).map(|names| Column::Named(names[0]))
        }
    }

    /// Refuses an unknown column, which could be a misspelt end and so make all access permanent.
    fn columns(&self, headers: &[&str]) -> anyhow::Result<Vec<Column>> {
        let mut columns = Vec::new();
        for header in headers {
            let Some(column) = self.column(header) else {
                let known = self.columns.iter().map(|names| names[0]).collect::<Vec<_>>().join(", ");
                bail!(
                    "the column `{header}` is unknown: rename it to one of {known}, or pass `--ignore-column '{header}'`"
                );
            };
            if columns.contains(&column) && matches!(column, Column::Named(_)) {
                bail!("the column `{header}` means the same as an earlier one: remove one of them");
            }
            columns.push(column);
        }
        Ok(columns)
    }
}

impl Table<'_> {
    /// Passes each row to `each`, and adds its line to any error. Empty rows, comments and repeated headers are skipped.
    pub(super) fn read(&self, mut each: impl FnMut(&Row<'_>) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut reader = reader(self.body, self.separator);
        let mut record = csv::StringRecord::new();
        let mut next_line = 1 + self.above.matches('\n').count();
        let mut columns = Vec::new();
        let mut consumed = 0;
        while reader.read_record(&mut record)? {
            let end = usize::try_from(reader.position().byte())?;
            let raw = self.body[consumed..end].trim_start_matches('\n');
            let line = next_line + (end - consumed - raw.len());
            next_line = line + raw.matches('\n').count();
            consumed = end;
            // The parser would take all later rows as the text of one cell.
            if record.iter().any(|cell| cell.contains('\n')) && raw.matches('"').count() % 2 == 1 {
                bail!("line {line}: a quotation mark is not closed");
            }
            let cells: Vec<&str> = record.iter().map(str::trim).collect();
            let filled: Vec<&str> = cells.iter().copied().filter(|cell| !cell.is_empty()).collect();
            if filled.is_empty() || matches!(filled[..], [only] if only.starts_with('#')) {
                continue;
            }
            if columns.is_empty() || self.layout.is_header(cells.iter().copied()) {
                columns = self.layout.columns(&cells).with_context(|| format!("line {line}"))?;
            } else {
                let row = Row { line, is_unterminated: !raw.ends_with('\n'), columns: &columns, cells };
                row.refuse_stray_cells().and_then(|()| each(&row)).with_context(|| format!("line {line}"))?;
            }
        }
        Ok(())
    }
}

impl Row<'_> {
    /// Returns a cell, unless it is empty.
    pub(super) fn cell(&self, name: &'static str) -> Option<&str> {
        self.filled().find(|(column, _)| *column == Column::Named(name)).map(|(_, cell)| cell)
    }

    pub(super) fn required(&self, name: &'static str) -> anyhow::Result<&str> {
        self.cell(name).ok_or_else(|| anyhow!("the {name} is empty"))
    }

    /// Returns the cell of the column `subject`. One without a type gets `default_type`.
    pub(super) fn subject(&self, default_type: Option<&TypeName>) -> anyhow::Result<String> {
        let text = self.required("subject")?;
        let name = text.split('[').next().unwrap_or_default();
        match default_type {
            _ if name.contains(':') => Ok(text.to_owned()),
            // A bare `*` may be a placeholder, and would become every subject.
            Some(subject_type) if name != "*" => Ok(format!("{subject_type}:{text}")),
            _ => bail!("the subject `{text}` has no type: write `user:{text}`, or pass `--subject-type user`"),
        }
    }

    /// Returns whether the file stops before a column of this row, as a truncated one would.
    pub(super) fn stops_before(&self, name: &'static str) -> bool {
        self.is_unterminated && self.columns.iter().skip(self.cells.len()).any(|column| *column == Column::Named(name))
    }

    fn refuse_stray_cells(&self) -> anyhow::Result<()> {
        match self.filled().find(|(column, _)| *column == Column::Unnamed) {
            Some((_, stray)) => bail!(
                "`{stray}` is in a column without a header: name the column, or quote a cell that contains the separator"
            ),
            None => Ok(()),
        }
    }

    fn filled(&self) -> impl Iterator<Item = (Column, &str)> {
        let columns = self.columns.iter().copied().chain(std::iter::repeat(Column::Unnamed));
        columns.zip(self.cells.iter().copied()).filter(|(_, cell)| !matches!(*cell, "" | "-"))
    }
}

fn reader(text: &str, separator: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new().has_headers(false).flexible(true).delimiter(separator).from_reader(text.as_bytes())
}
