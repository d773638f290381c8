//! Parses an access list that a spreadsheet saved as CSV.

use anyhow::{Context, anyhow, bail, ensure};
use portcullis_cli::values::{self, Deadline};
use portcullis_model::parse::{self, TimeDefaults};
use portcullis_model::{GrantId, Label, Object, Reason, RoleId, Subject, Timestamp, TypeName, Window, limit};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// Number of lines within which the header must be.
const HEADER_LINES_MAX: usize = 50;

/// The headers of each column, in lower case and without spaces or punctuation.
const HEADERS: [(Column, &[&str]); 10] = [
    (Column::Subject, &["subject", "user", "who", "principal", "grantee"]),
    (Column::Role, &["role"]),
    (Column::Scope, &["scope", "resource", "object"]),
    (Column::Start, &["start", "from", "startdate", "validfrom"]),
    (Column::End, &["end", "until", "enddate", "validuntil", "expires", "expiresat", "expiry", "expiration"]),
    (Column::Duration, &["duration", "for"]),
    (Column::Id, &["id", "grantid"]),
    (Column::Reason, &["reason"]),
    (Column::Session, &["session"]),
    (Column::Tags, &["tags", "tag"]),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    Subject,
    Role,
    Scope,
    Start,
    End,
    Duration,
    Id,
    Reason,
    Session,
    Tags,
    Ignored,
    Unnamed,
}

/// How to read what the file leaves open.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub(super) ignored_columns: Vec<String>,
    pub(super) subject_type: Option<TypeName>,
    pub(super) times: TimeDefaults,
}

/// One grant of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) line: usize,
    pub(super) subject: Subject,
    pub(super) role: RoleId,
    pub(super) scope: Object,
    pub(super) start: Option<Timestamp>,
    pub(super) end: Option<Deadline>,
    pub(super) id: Option<GrantId>,
    pub(super) reason: Option<Reason>,
    pub(super) session: Option<Label>,
    pub(super) tags: Vec<Label>,
}

/// Parses all rows below the header. Empty rows, comments and repeated headers are skipped.
pub(super) fn parse(text: &str, options: &Options) -> anyhow::Result<Vec<Row>> {
    let (mut line, table, separator) = find_header(text, options)?;
    let mut reader = reader(table, separator);
    let mut record = csv::StringRecord::new();
    let mut header = None;
    let mut rows = Vec::new();
    let mut consumed = 0;
    while reader.read_record(&mut record)? {
        let end = usize::try_from(reader.position().byte())?;
        let raw = table[consumed..end].trim_start_matches('\n');
        line += end - consumed - raw.len();
        let first_line = line;
        line += raw.matches('\n').count();
        consumed = end;
        // The parser would take all later rows as the text of one cell.
        if record.iter().any(|cell| cell.contains('\n')) && raw.matches('"').count() % 2 == 1 {
            bail!("line {first_line}: a quotation mark is not closed");
        }
        let cells: Vec<&str> = record.iter().map(str::trim).collect();
        let filled: Vec<&str> = cells.iter().copied().filter(|cell| !cell.is_empty()).collect();
        if filled.is_empty() || matches!(filled[..], [only] if only.starts_with('#')) {
            continue;
        }
        if header.is_none() || is_header(cells.iter().copied(), options) {
            header = Some(columns(&cells, options).with_context(|| format!("line {first_line}"))?);
        } else if let Some(columns) = &header {
            let lacks_end =
                columns.iter().skip(cells.len()).any(|column| matches!(column, Column::End | Column::Duration));
            ensure!(
                !lacks_end || raw.ends_with('\n'),
                "line {first_line}: the file stops before this row's end column, and may be truncated: if the grant is \
                 permanent, add a line break"
            );
            rows.push(row(first_line, columns, &cells, options).with_context(|| format!("line {first_line}"))?);
        }
    }
    Ok(rows)
}

fn reader(text: &str, separator: u8) -> csv::Reader<&[u8]> {
    csv::ReaderBuilder::new().has_headers(false).flexible(true).delimiter(separator).from_reader(text.as_bytes())
}

/// Returns the number of the header's line, the text from that line on, and the separator.
fn find_header<'t>(text: &'t str, options: &Options) -> anyhow::Result<(usize, &'t str, u8)> {
    let mut offset = 0;
    for (index, line) in text.split_inclusive('\n').take(HEADER_LINES_MAX).enumerate() {
        for separator in SEPARATORS {
            let cells = reader(line, separator).into_records().next().transpose()?;
            if cells.is_some_and(|cells| is_header(cells.iter(), options)) {
                return Ok((index + 1, &text[offset..], separator));
            }
        }
        offset += line.len();
    }
    bail!(
        "there is no header: add a row with the columns `subject`, `role` and `scope`, separated by `,`, `;`, `|` or tabs"
    )
}

fn is_header<'c>(cells: impl Iterator<Item = &'c str>, options: &Options) -> bool {
    let found: Vec<Column> = cells.filter_map(|cell| column(cell, options)).collect();
    [Column::Subject, Column::Role, Column::Scope].iter().all(|required| found.contains(required))
}

fn column(header: &str, options: &Options) -> Option<Column> {
    let plain = |name: &str| name.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "");
    let name = plain(header);
    if header.trim().is_empty() {
        Some(Column::Unnamed)
    } else if options.ignored_columns.iter().any(|ignored| plain(ignored) == name) {
        Some(Column::Ignored)
    } else {
        HEADERS.iter().find(|(_, names)| names.contains(&name.as_str())).map(|(column, _)| *column)
    }
}

/// Refuses an unknown column, which could be a misspelt end and so make every grant permanent.
fn columns(headers: &[&str], options: &Options) -> anyhow::Result<Vec<Column>> {
    let mut columns = Vec::new();
    for header in headers {
        let Some(column) = column(header, options) else {
            let known = HEADERS.map(|(_, names)| names[0]).join(", ");
            bail!(
                "the column `{header}` is unknown: rename it to one of {known}, or pass `--ignore-column '{header}'`"
            );
        };
        if columns.contains(&column) && !matches!(column, Column::Ignored | Column::Unnamed) {
            bail!("the column `{header}` means the same as an earlier one: remove one of them");
        }
        columns.push(column);
    }
    Ok(columns)
}

fn row(line: usize, columns: &[Column], cells: &[&str], options: &Options) -> anyhow::Result<Row> {
    let filled = || cells.iter().copied().enumerate().filter(|(_, cell)| !matches!(*cell, "" | "-"));
    let is_unnamed = |index: usize| columns.get(index).is_none_or(|column| *column == Column::Unnamed);
    if let Some((_, stray)) = filled().find(|(index, _)| is_unnamed(*index)) {
        bail!(
            "`{stray}` is in a column without a header: name the column, or quote a cell that contains the separator"
        );
    }
    let cell = |target: Column| filled().find(|(index, _)| columns[*index] == target).map(|(_, cell)| cell);
    let required = |target: Column, name: &str| cell(target).ok_or_else(|| anyhow!("the {name} is empty"));
    let read_time = |target: Column| cell(target).map(|text| time(text, options.times)).transpose();
    let subject = subject(required(Column::Subject, "subject")?, options)?;
    let start = read_time(Column::Start)?;
    let end = read_time(Column::End)?;
    Window::new(start, end)?;
    let duration = cell(Column::Duration).map(values::duration).transpose()?;
    ensure!(end.is_none() || duration.is_none(), "there is both an end and a duration: keep one");
    let tags = cell(Column::Tags).unwrap_or_default().split([',', ';', ' ', '\n']).filter(|tag| !tag.is_empty());
    let tags: Vec<Label> = tags.map(str::parse).collect::<Result<_, _>>()?;
    ensure!(tags.len() <= limit::TAGS_MAX, "there are {} tags: keep at most {}", tags.len(), limit::TAGS_MAX);
    Ok(Row {
        line,
        subject,
        role: required(Column::Role, "role")?.parse()?,
        scope: required(Column::Scope, "scope")?.parse()?,
        start,
        end: end.map(Deadline::At).or(duration.map(Deadline::After)),
        id: cell(Column::Id).map(str::parse).transpose()?,
        reason: cell(Column::Reason).map(str::parse).transpose()?,
        session: cell(Column::Session).map(str::parse).transpose()?,
        tags,
    })
}

fn subject(text: &str, options: &Options) -> anyhow::Result<Subject> {
    Ok(match &options.subject_type {
        _ if text.contains(':') => text.parse()?,
        // A bare `*` may be a placeholder, and would become every subject.
        Some(subject_type) if text != "*" => format!("{subject_type}:{text}").parse()?,
        _ => bail!("the subject `{text}` has no type: write `user:{text}`, or pass `--subject-type user`"),
    })
}

/// Parses an absolute time. If an option would resolve it, the error names that option.
fn time(text: &str, defaults: TimeDefaults) -> anyhow::Result<Timestamp> {
    parse::time(text, defaults).map(Timestamp::from).map_err(|error| {
        let zoned = TimeDefaults { offset_s: Some(0), ..defaults };
        let is_read_in = |order| parse::time(text, TimeDefaults { order: Some(order), ..zoned }).is_ok();
        if parse::time(text, zoned).is_ok() {
            anyhow!("{error}; or pass `--utc-offset`")
        } else if defaults.order.is_none()
            && (is_read_in(parse::DateOrder::DayFirst) || is_read_in(parse::DateOrder::MonthFirst))
        {
            anyhow!("{error}; or pass `--date-order`")
        } else {
            error.into()
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, options: &Options) -> String {
        let show = |Row { line, subject, role, scope, end, .. }: Row| match end {
            Some(Deadline::At(end)) => format!("{line} {subject} {role} {scope} {end}"),
            _ => format!("{line} {subject} {role} {scope} {end:?}"),
        };
        match parse(text, options) {
            Ok(rows) => rows.into_iter().map(show).collect::<Vec<_>>().join("\n"),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn layouts_give_the_same_grant() {
        for text in [
            "subject,role,scope,end\n\n\nuser:kim,viewer,note:n,2090-01-02",
            "Access list, \"Q3;;;\n;;;\n Role ;SCOPE;End Date;User;\nviewer; note:n ;2 Jan 2090;user:kim;\n;;;;\n\n",
            "sep=\t\n\tWho\tRole\tResource\tExpires\tReason\n# staff\n\tuser:kim\tviewer\tnote:n\t2090/1/2\t\"a\nb\"\n",
            "subject|role|scope\n||\n\"Subject\"|role|scope|until\n\"user:kim\"|viewer|note:n|2090-01-02 00:00 UTC\n",
        ] {
            assert_eq!(read(text, &Options::default()), "4 user:kim viewer note:n 2090-01-02T00:00:00Z", "{text}");
        }
    }

    #[test]
    fn what_could_widen_a_grant_is_refused() {
        for (rest, expected) in [
            ("expries\n", "line 1: the column `expries` is unknown"),
            ("end\nuser:a,r,n:n", "line 2: the file stops before this row's end column"),
            ("end,until\n", "line 1: the column `until` means the same"),
            ("\nuser:a,r,n:n,2090-01-01", "line 2: `2090-01-01` is in a column without a header"),
            ("reason\nuser:a,r,n:n,\"two\nlines\"\n\nuser:b,,n:n", "line 5: the role is empty"),
            ("reason\nuser:a,r,n:n,\"open\nuser:b,r,n:n,x\n", "line 2: a quotation mark is not closed"),
            ("end\nuser:a,r,n:n,01/02/2090", "or pass `--date-order`"),
            ("end\nuser:a,r,n:n,2090-02-01 09:00", "or pass `--utc-offset`"),
            ("end\nuser:a,r,n:n,in 2h", "is not a valid time"),
            ("for\nuser:a,r,n:n,30M", "is ambiguous"),
            ("end,for\nuser:a,r,n:n,2090-01-01,1h", "both an end and a duration"),
            ("end\nkim,r,n:n,", "`--subject-type user`"),
        ] {
            let error = read(&format!("subject,role,scope,{rest}"), &Options::default());
            assert!(error.contains(expected), "{error}");
        }
        assert!(read("user:a,r,n:n", &Options::default()).starts_with("there is no header"));
    }

    #[test]
    fn options_resolve_what_the_file_leaves_open() {
        let options = Options {
            ignored_columns: vec!["full name".to_owned()],
            subject_type: Some("user".parse().unwrap()),
            times: TimeDefaults { order: Some(parse::DateOrder::DayFirst), offset_s: Some(3_600) },
        };
        let text = "Full Name;User;Role;Scope;End\nKim Lee;kim@x.org;viewer;note:n;01.02.2090 09:00";
        assert_eq!(read(text, &options), "2 user:kim@x.org viewer note:n 2090-02-01T08:00:00Z");
    }
}
