//! Parses an access list that a spreadsheet saved as CSV.

use anyhow::{Context, anyhow, ensure};
use portcullis_cli::values::{self, Deadline};
use portcullis_model::parse::{self, TimeDefaults};
use portcullis_model::{GrantId, Label, Object, Reason, RoleId, Subject, Timestamp, TypeName, Window, limit};

use crate::command::table::{self, Layout};

const HEADERS: &[&[&str]] = &[
    &["subject", "user", "who", "principal", "grantee"],
    &["role"],
    &["scope", "resource", "object"],
    &["start", "from", "startdate", "validfrom"],
    &["end", "until", "enddate", "validuntil", "expires", "expiresat", "expiry", "expiration"],
    &["duration", "for"],
    &["id", "grantid"],
    &["reason"],
    &["session"],
    &["tags", "tag"],
];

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

/// Parses all rows below the header.
pub(super) fn parse(text: &str, options: &Options) -> anyhow::Result<Vec<Row>> {
    let layout = Layout { columns: HEADERS, required: ["subject", "role", "scope"], ignored: &options.ignored_columns };
    let table = layout.find(text).context(
        "there is no header: add a row with the columns `subject`, `role` and `scope`, separated by `,`, `;`, `|` or tabs",
    )?;
    let mut rows = Vec::new();
    table.read(|cells| row(cells, options).map(|row| rows.push(row)))?;
    Ok(rows)
}

fn row(cells: &table::Row<'_>, options: &Options) -> anyhow::Result<Row> {
    ensure!(
        !cells.stops_before("end") && !cells.stops_before("duration"),
        "the file stops before this row's end column, and may be truncated: if the grant is permanent, add a line break"
    );
    let read_time = |name| cells.cell(name).map(|text| time(text, options.times)).transpose();
    let subject = cells.subject(options.subject_type.as_ref())?.parse()?;
    let start = read_time("start")?;
    let end = read_time("end")?;
    Window::new(start, end)?;
    let duration = cells.cell("duration").map(values::duration).transpose()?;
    ensure!(end.is_none() || duration.is_none(), "there is both an end and a duration: keep one");
    let tags = cells.cell("tags").unwrap_or_default().split([',', ';', ' ', '\n']).filter(|tag| !tag.is_empty());
    let tags: Vec<Label> = tags.map(str::parse).collect::<Result<_, _>>()?;
    ensure!(tags.len() <= limit::TAGS_MAX, "there are {} tags: keep at most {}", tags.len(), limit::TAGS_MAX);
    Ok(Row {
        line: cells.line,
        subject,
        role: cells.required("role")?.parse()?,
        scope: cells.required("scope")?.parse()?,
        start,
        end: end.map(Deadline::At).or(duration.map(Deadline::After)),
        id: cells.cell("id").map(str::parse).transpose()?,
        reason: cells.cell("reason").map(str::parse).transpose()?,
        session: cells.cell("session").map(str::parse).transpose()?,
        tags,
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
