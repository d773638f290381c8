//! Reads the JSON of an audit record, which is all that a tenant's auditor gets. Its form never changes for an existing command.

use std::str::FromStr;

use anyhow::{Context, bail, ensure};
use portcullis_client::v1;
use portcullis_machine::Command;
use portcullis_machine::command::Update;
use portcullis_model::{Object, Subject, SubjectFilter, Tuple, TupleFilter};
use serde::Deserialize;
use serde_json::Value;

pub(super) struct Record {
    pub(super) revision: u64,
    pub(super) command: String,
    pub(super) json: Value,
}

/// What a command asked for, whether or not that changed anything.
pub(super) enum Intent {
    Update(Update),
    Delete(TupleFilter),
    /// The wider reading of an ambiguous filter.
    MayDelete(TupleFilter),
    Revoke(v1::GrantFilter),
    RevokeId(String),
    /// Removes whatever names the object.
    DeleteObject(Object),
    /// An identity provider wrote a group. The record has only the difference from the members at that time.
    Provision(TupleFilter),
    Deprovision(Object),
    /// Ends the subject's grants with its contract. Extending or removing the contract does not lengthen them again.
    Contract(Object),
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
        list(&self.json["changes"])
    }

    /// Returns whether the command never deletes a relationship through which a lock covers others.
    pub(super) fn keeps_lock_paths(&self) -> bool {
        matches!(self.command.as_str(), "OffboardSubject" | "DeleteObject")
    }

    /// Returns whether the command's limit, if it has one, would have let it remove `more` items too.
    pub(super) fn has_room_for(&self, more: usize) -> bool {
        let (_, request) = variant(&self.json["request"]);
        request["max"].as_u64().is_none_or(|max| (self.changes().len() + more) as u64 <= max)
    }

    pub(super) fn intents(&self) -> anyhow::Result<Vec<Intent>> {
        let (name, request) = variant(&self.json["request"]);
        let filter = &request["filter"];
        Ok(match name {
            "WriteRelationships" => updates(request)?,
            "WriteTuples" => updates(&request["write"])?,
            "ReplaceSubjects" => {
                let mut intents = updates(&request["kept"])?;
                intents.push(Intent::Delete(members(&request["resource"], &request["relation"])?));
                intents
            }
            "DeleteRelationships" | "DeleteTuples" => {
                // A subject's "any relation" and "no relation" are both written as null.
                let wide = tuple_filter(filter)?;
                let mut narrow = wide.clone();
                if let Some(subject) = &mut narrow.subject {
                    subject.relation.get_or_insert(None);
                }
                vec![Intent::Delete(narrow), Intent::MayDelete(wide)]
            }
            "DeleteObject" => vec![Intent::DeleteObject(parse(&request["object"])?)],
            "OffboardSubject" => {
                let subject: Subject = parse(&request["subject"])?;
                vec![
                    Intent::Delete(TupleFilter { subject: Some(SubjectFilter::from(&subject)), ..Default::default() }),
                    Intent::Revoke(v1::GrantFilter { subject: subject.to_string(), ..Default::default() }),
                ]
            }
            "RevokeByFilter" | "Revoke" => vec![Intent::Revoke(v1::GrantFilter {
                session: text(&request["session"]).to_owned(),
                tag: text(&request["tag"]).to_owned(),
                ..grant_filter(filter)
            })],
            "RevokeGrants" => ids(&request["ids"]),
            "DecideReview" if request["fate"] == "Revoke" => ids(&request["grants"]),
            "End" if request["how"] == "Relinquish" => vec![Intent::RevokeId(text(&request["grant"]).to_owned())],
            "Provision" if !request["relation"].is_null() => {
                vec![Intent::Provision(members(&request["object"], &request["relation"])?)]
            }
            "RegisterExternal" | "ChangeContract" if !request["until"].is_null() => {
                vec![Intent::Contract(parse(&request["subject"])?)]
            }
            "Deprovision" => vec![Intent::Deprovision(parse(&request["object"])?)],
            _ => {
                let command = self.command.as_str();
                ensure!(Command::names().contains(command), "the command `{command}` is unknown: upgrade this program");
                Vec::new()
            }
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

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the name and the data of an enum's value, without the variants that only wrap a command.
fn variant(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|fields| fields.iter().next()).map(|(name, data)| (name.as_str(), data)) {
        Some(("Annotated", data)) => variant(&data["command"]),
        Some(("Elevate" | "Idp", data)) => variant(data),
        Some(found) => found,
        None => ("", value),
    }
}

fn updates(write: &Value) -> anyhow::Result<Vec<Intent>> {
    let mut intents = Vec::new();
    for (name, tuple) in list(&write["updates"]).iter().map(variant) {
        intents.push(Intent::Update(match name {
            "Delete" => Update::Delete(parse(tuple)?),
            "Create" | "CreateQualified" | "CreateIfAbsent" | "Touch" | "TouchQualified" => {
                Update::touch(parse(tuple)?)
            }
            _ => bail!("the update `{name}` is unknown: upgrade this program"),
        }));
    }
    Ok(intents)
}

fn ids(ids: &Value) -> Vec<Intent> {
    list(ids).iter().map(|id| Intent::RevokeId(text(id).to_owned())).collect()
}

fn members(resource: &Value, relation: &Value) -> anyhow::Result<TupleFilter> {
    let Object { object_type, key } = parse(resource)?;
    let relation = Some(parse(relation)?);
    Ok(TupleFilter { resource_type: Some(object_type), resource_key: Some(key), relation, ..Default::default() })
}

fn tuple_filter(filter: &Value) -> anyhow::Result<TupleFilter> {
    let subject = &filter["subject"];
    let subject = if subject.is_null() {
        None
    } else if subject.is_string() {
        Some(SubjectFilter::from(&parse::<Subject>(subject)?))
    } else {
        Some(SubjectFilter {
            object_type: parse(&subject["objectType"])?,
            which: Deserialize::deserialize(&subject["which"])?,
            relation: Deserialize::deserialize(&subject["relation"])?,
        })
    };
    Ok(TupleFilter {
        resource_type: Deserialize::deserialize(&filter["resourceType"])?,
        resource_key: Deserialize::deserialize(&filter["resourceKey"])?,
        resource_prefix: Deserialize::deserialize(&filter["resourcePrefix"])?,
        relation: Deserialize::deserialize(&filter["relation"])?,
        subject,
    })
}
