//! Reads the JSON of an audit record, which is all that a tenant's auditor gets. Its form never changes for an existing command.

use std::str::FromStr;

use anyhow::Context;
use portcullis_client::v1;
use portcullis_machine::Command;
use portcullis_machine::command::Update;
use portcullis_model::Tuple;
use portcullis_storage::state::described_command;
use serde_json::Value;

pub(super) struct Record {
    pub(super) revision: u64,
    pub(super) command: String,
    pub(super) json: Value,
}

impl Record {
    pub(super) fn parse(record: &v1::AuditRecord) -> anyhow::Result<Self> {
        let json = portcullis_audit::record::parse(&record.json)?;
        let revision = json["revision"].as_u64().context("an audit record has no revision")?;
        let command = text(&json["command"]).to_owned();
        Ok(Self { revision, command, json })
    }

    pub(super) fn is_refused(&self) -> bool {
        !self.json["refusal"].is_null()
    }

    pub(super) fn changes(&self) -> &[Value] {
        self.json["changes"].as_array().map_or_default(Vec::as_slice)
    }

    /// Returns the command, unless it ran in another tenant.
    pub(super) fn request(&self) -> anyhow::Result<Option<Command>> {
        let described = Some(&self.json["request"]).filter(|request| !request.is_null());
        described.map(described_command).transpose().with_context(|| {
            format!("cannot read the `{}` at revision {}: upgrade this program", self.command, self.revision)
        })
    }
}

/// Returns the update that gives a changed relationship its value on one `side`: `before` or `after`.
pub(super) fn update_to(change: &Value, side: &str) -> anyhow::Result<Update> {
    if !change[side].is_null() {
        return Ok(Update::touch(parse(&change[side])?));
    }
    let tuple: Tuple = parse(change.get("removed").unwrap_or(&change["after"]))?;
    Ok(Update::Delete(tuple.relationship))
}

/// Reads the subject, role and scope of a filter or a grant.
pub(super) fn grant_filter(value: &Value) -> v1::GrantFilter {
    let [subject, role, scope] = ["subject", "role", "scope"].map(|field| text(&value[field]).to_owned());
    v1::GrantFilter { subject, role, scope, ..Default::default() }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn parse<T: FromStr>(value: &Value) -> anyhow::Result<T> {
    text(value).parse().ok().with_context(|| format!("cannot read {value} in the audit log: upgrade this program"))
}
