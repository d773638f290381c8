//! The records about identity providers in a tenant export. They are validated as their requests would be.

use portcullis_machine::idp::{Alias, Entry, Kind, Owner, Ownership, ScimSettings, Transmitter};
use portcullis_machine::import::Record;
use portcullis_model::{RelationName, Revision};
use portcullis_scim::Document;

use super::json::{Fields, Reader, RecordError, Writer, objects, variants};
use crate::scim;
use crate::signals::receiver::Receiver;

variants! {
    Owner by "owner" { Caller: "caller", Scim: "scim", Copy: "copy", DeletedUser: "deleted_user" }
}

objects! {
    Ownership { subject: "subject"; flat owner };
    Alias { object: "object", user: "user" };
    ScimSettings { users: "user", groups: "group", relation: "relation" };
    Transmitter {
        id: "id", issuer: "issuer", audiences: "audiences", jwks_url: "jwks_url", jwks: "jwks", subject: "subject",
        rules: "rules", signature_only: "signature_only"
    } reset(modified);
}

pub(super) fn scim_settings(fields: &mut Reader) -> Result<Record, RecordError> {
    let settings = ScimSettings::read_fields(fields)?;
    scim::naming::check(&settings).map_err(RecordError::invalid)?;
    Ok(Record::ScimSettings(Box::new(settings)))
}

pub(super) fn transmitter(fields: &mut Reader) -> Result<Record, RecordError> {
    let transmitter = Transmitter::read_fields(fields)?;
    Receiver::new(&transmitter).map_err(RecordError::invalid)?;
    Ok(Record::Transmitter(Box::new(transmitter)))
}

impl Fields for Entry {
    fn write_fields(&self, out: &mut Writer<'_>) {
        out.field("id", &self.id);
        out.field("object", &self.object);
        out.field("relation", &self.relation);
        out.field("active", &self.is_active);
        out.field("attributes", &self.profile.as_ref().map(|profile| profile.attributes.clone()));
        out.field("created_at", &self.created_at);
        out.field("modified_at", &self.modified_at);
    }

    fn read_fields(fields: &mut Reader) -> Result<Self, RecordError> {
        let relation: Option<RelationName> = fields.field("relation")?;
        let is_active: bool = fields.field("active")?;
        let kind = scim::protocol_kind(if relation.is_some() { Kind::Group } else { Kind::User });
        if relation.is_some() && !is_active {
            return Err(RecordError::invalid("a group is always active").within("active"));
        }
        let parse = |text: String| {
            Document::parse(kind, text.as_bytes()).map_err(|why| RecordError::invalid(why).within("attributes"))
        };
        let parsed = fields.field::<Option<String>>("attributes")?.map(parse).transpose()?;
        Ok(Self {
            id: fields.field("id")?,
            object: fields.field("object")?,
            relation,
            profile: parsed.map(|(document, _)| scim::profile(&document)),
            is_active,
            created_at: fields.field("created_at")?,
            modified_at: fields.field("modified_at")?,
            modified: Revision(0),
        })
    }
}
