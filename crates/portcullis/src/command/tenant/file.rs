//! The frame of a tenant export: a header line, a line for each record, and a trailer with counts and a checksum.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};

use anyhow::{Context as _, bail, ensure};
use portcullis_audit::tree::hex;
use portcullis_machine::import::RecordKind;
use portcullis_model::TenantId;
use portcullis_server::{RECORD_BYTES_MAX, parse_record};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const FORMAT: &str = "portcullis-tenant";
const VERSION: u64 = 1;

/// Where and when an export was made. This is all that differs between two exports of the same content.
pub(super) struct Header {
    pub(super) tenant: TenantId,
    pub(super) revision: u64,
    pub(super) exported_at: String,
}

/// The counts and the checksum of the records so far.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) counts: BTreeMap<String, u64>,
    digest: Sha256,
}

/// Reads an export, and verifies it as it goes.
pub(super) struct Reader<'a> {
    lines: Box<dyn Iterator<Item = std::io::Result<(u64, String)>> + Send + 'a>,
    last_kind: Option<RecordKind>,
    is_finished: bool,
    pub(super) header: Header,
    pub(super) summary: Summary,
}

impl Header {
    pub(super) fn write(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let Self { tenant, revision, exported_at } = self;
        let check = self.check();
        writeln!(
            out,
            r#"{{"format":"{FORMAT}","version":{VERSION},"tenant":"{tenant}","revision":{revision},"exported_at":"{exported_at}","check":"{check}"}}"#
        )
    }

    fn parse(line: &str) -> anyhow::Result<Self> {
        let header: Value = serde_json::from_str(line).unwrap_or_default();
        ensure!(header["format"] == FORMAT, "this is not a tenant export: give a file that `tenant export` wrote");
        let version =
            header["version"].as_u64().context("the header is damaged, because it has no version: export again")?;
        ensure!(
            version == VERSION,
            "the export has version {version}, and this program reads version {VERSION}: upgrade it"
        );
        let fields = || {
            let tenant = header["tenant"].as_str()?.parse().ok()?;
            let revision = header["revision"].as_u64()?;
            Some(Self { tenant, revision, exported_at: header["exported_at"].as_str()?.to_owned() })
        };
        let is_intact =
            |read: &Self| header["check"] == read.check() && header.as_object().is_some_and(|all| all.len() == 6);
        fields()
            .filter(is_intact)
            .context("the header is damaged or was edited: export again, and rename with `--name`")
    }

    fn check(&self) -> String {
        hex(&Sha256::digest(format!("{} {} {}", self.tenant, self.revision, self.exported_at))[..8])
    }
}

impl Summary {
    pub(super) fn add(&mut self, kind: &str, line: &str) {
        match self.counts.get_mut(kind) {
            Some(count) => *count += 1,
            None => drop(self.counts.insert(kind.to_owned(), 1)),
        }
        self.digest.update(line);
        self.digest.update("\n");
    }

    pub(super) fn records(&self) -> u64 {
        self.counts.values().sum()
    }

    pub(super) fn checksum(&self) -> [u8; 32] {
        self.digest.clone().finalize().into()
    }

    pub(super) fn trailer(&self) -> String {
        let records = self.records();
        let counts = json!(self.counts);
        let checksum = hex(&self.checksum());
        format!(r#"{{"end":true,"records":{records},"counts":{counts},"sha256":"{checksum}"}}"#)
    }

    /// Describes the counts, as in `3 records (grant: 2, role: 1)`.
    pub(super) fn describe(&self) -> String {
        let counts: Vec<String> = self.counts.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        if counts.is_empty() {
            "0 records".to_owned()
        } else {
            format!("{} records ({})", self.records(), counts.join(", "))
        }
    }
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: impl BufRead + Send + 'a) -> anyhow::Result<Self> {
        let lines = portcullis_input::lines_up_to(text, RECORD_BYTES_MAX + 1);
        let mut lines = Box::new(lines.filter(|line| !line.as_ref().is_ok_and(|(_, line)| line.trim().is_empty())));
        let (_, first) = lines.next().context("the file is empty: give a file that `tenant export` wrote")??;
        Ok(Self {
            header: Header::parse(&first)?,
            lines,
            last_kind: None,
            is_finished: false,
            summary: Summary::default(),
        })
    }

    /// Returns the next record, or `None` once the trailer has been verified.
    pub(super) fn record(&mut self) -> anyhow::Result<Option<(RecordKind, String)>> {
        if self.is_finished {
            return Ok(None);
        }
        let (number, line) =
            self.lines.next().context("the export is truncated, because it has no trailer: export again")??;
        let line = line.trim();
        let kind = match parse_record(line) {
            Ok(record) => record.kind(),
            Err(problem) => match serde_json::from_str::<Value>(line) {
                Ok(trailer) if trailer["end"] == true => return self.finish(&trailer).map(|()| None),
                Err(_) if self.lines.next().is_none() => {
                    bail!("the export is truncated in line {number}: export again")
                }
                Ok(_) | Err(_) => bail!("line {number}: {problem}"),
            },
        };
        let name = kind.name();
        ensure!(
            self.last_kind <= Some(kind),
            "line {number}: the {name} is out of order: keep the order of the export"
        );
        self.last_kind = Some(kind);
        self.summary.add(name, line);
        Ok(Some((kind, line.to_owned())))
    }

    fn finish(&mut self, trailer: &Value) -> anyhow::Result<()> {
        let expected = self.summary.trailer();
        ensure!(
            serde_json::from_str::<Value>(&expected)? == *trailer,
            "the counts or the checksum do not match the records, so the export is damaged: export again; if you edited it \
             on purpose, replace its last line with {expected}"
        );
        if let Some((number, _)) = self.lines.next().transpose()? {
            bail!("line {number} follows the trailer: give one export in a file");
        }
        self.is_finished = true;
        Ok(())
    }
}
