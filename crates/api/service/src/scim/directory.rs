//! A snapshot of a tenant's users and groups.

use portcullis_machine::idp::{Entry, Kind, Lookup, Refusal, ScimSettings};
use portcullis_model::{Label, Subject, TenantId, limit};
use portcullis_node::LatestReader;
use portcullis_scim::{Document, ErrorType, Projection, Reference, Resource};

use super::{ScimResponse, label, naming, protocol_kind};
use crate::identity_providers::refused;
use crate::{Error, reason};

/// The maximum size of a response, in bytes. It holds a group of a million members.
const RESPONSE_BYTES_MAX: usize = 64 * 1_024 * 1_024;
/// The size of a member in a response, in bytes.
const MEMBER_BYTES: usize = 60;

/// The users and groups of a tenant in which SCIM is enabled. Every method blocks on disk I/O.
pub(super) struct Directory<'a> {
    pub(super) rows: &'a LatestReader,
    pub(super) tenant: &'a TenantId,
    pub(super) settings: ScimSettings,
}

impl<'a> Directory<'a> {
    pub(super) fn new(rows: &'a LatestReader, tenant: &'a TenantId) -> Result<Self, Error> {
        let settings = rows.scim_settings(tenant)?.ok_or_else(|| refused(Refusal::ScimDisabled(tenant.clone())))?;
        Ok(Self { rows, tenant, settings })
    }

    pub(super) fn get(&self, kind: Kind, id: &str, projection: &Projection, base: &str) -> Result<ScimResponse, Error> {
        let mut body = String::new();
        let location = self.write(&self.require(kind, id)?, projection, base, &mut body)?;
        Ok(ScimResponse { location: Some(location), body: Some(body) })
    }

    pub(super) fn entry(&self, kind: Kind, id: &str) -> Result<Option<Entry>, Error> {
        Ok(label(id).map_or(Ok(None), |id| self.rows.scim_entry(self.tenant, kind, &id))?)
    }

    pub(super) fn require(&self, kind: Kind, id: &str) -> Result<Entry, Error> {
        self.entry(kind, id)?.ok_or_else(|| {
            let message = format!("the {kind} `{id:.100}` does not exist: list them to find its id");
            reason::SCIM_RESOURCE_NOT_FOUND.error(message)
        })
    }

    pub(super) fn member(&self, id: &str) -> Result<Option<Entry>, Error> {
        self.entry(Kind::User, id)?.map_or_else(|| self.entry(Kind::Group, id), |user| Ok(Some(user)))
    }

    /// Returns the ID of the one entry that a unique lookup finds.
    pub(super) fn id(&self, kind: Kind, lookup: &Lookup) -> Result<Option<Label>, Error> {
        Ok(self.rows.scim_ids(self.tenant, kind, lookup)?.pop())
    }

    /// Visits the provisioned members of a group. Subjects that SCIM did not add are skipped.
    pub(super) fn members(
        &self,
        group: &Entry,
        visit: &mut dyn FnMut(Kind, Label, Subject) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(relation) = &group.relation else { return Ok(()) };
        let mut after = None;
        loop {
            let page =
                self.rows.scim_members(self.tenant, &group.object, relation, after.as_deref(), limit::PAGE_DEFAULT)?;
            for subject in page.items {
                if let Some((kind, id)) = self.identify(&subject)? {
                    visit(kind, id, subject)?;
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns the provisioned groups that contain a group, and that were created with another type or relation than it.
    pub(super) fn parents_of_other_form(&self, group: &Entry) -> Result<Vec<Entry>, Error> {
        let member = group.subject();
        let mut parents = Vec::new();
        let mut after: Option<Vec<u8>> = None;
        loop {
            let page = self.rows.scim_usersets(self.tenant, &member, after.as_deref(), limit::PAGE_DEFAULT)?;
            for userset in page.items {
                parents.extend(self.group(&userset)?.filter(|parent| {
                    parent.object.object_type != group.object.object_type || parent.relation != group.relation
                }));
            }
            after = page.next;
            if after.is_none() {
                return Ok(parents);
            }
        }
    }

    fn identify(&self, subject: &Subject) -> Result<Option<(Kind, Label)>, Error> {
        Ok(match subject {
            Subject::Object(object) => self.id(Kind::User, &Lookup::Object(object.clone()))?.map(|id| (Kind::User, id)),
            Subject::Userset { .. } => self.group(subject)?.map(|group| (Kind::Group, group.id)),
            Subject::Wildcard(_) => None,
        })
    }

    fn group(&self, userset: &Subject) -> Result<Option<Entry>, Error> {
        let Subject::Userset { object, .. } = userset else { return Ok(None) };
        let Some(id) = self.id(Kind::Group, &Lookup::Object(object.clone()))? else { return Ok(None) };
        Ok(self.rows.scim_entry(self.tenant, Kind::Group, &id)?.filter(|group| group.subject() == *userset))
    }

    /// Returns an entry as a resource, and a user's groups only if they are wanted.
    pub(super) fn resource(&self, entry: &Entry, with_groups: bool) -> Result<Resource, Error> {
        let mut groups = Vec::new();
        if with_groups && entry.kind() == Kind::User {
            let group_type = naming::object_type(&self.settings, Kind::Group)?;
            let relation = &self.settings.relation;
            for object in self.rows.scim_parents(self.tenant, &entry.subject(), &group_type, relation)? {
                let group = self.group(&Subject::Userset { object, relation: relation.clone() })?;
                groups.extend(group.map(|group| (group.id.to_string(), document(&group).name().to_owned())));
            }
        }
        let id = entry.id.to_string();
        let subject = entry.subject().to_string();
        Ok(Resource {
            id,
            subject,
            document: document(entry),
            created: entry.created_at,
            modified: entry.modified_at,
            groups,
        })
    }

    /// Appends an entry's JSON, and returns its URL.
    pub(super) fn write(
        &self,
        entry: &Entry,
        projection: &Projection,
        base: &str,
        out: &mut String,
    ) -> Result<String, Error> {
        let kind = protocol_kind(entry.kind());
        let resource = self.resource(entry, projection.returns(kind, "groups"))?;
        let mut members: Vec<Reference> = Vec::new();
        check_size(out.len())?;
        if projection.returns(kind, "members") {
            self.members(entry, &mut |kind, id, _| {
                members.push((protocol_kind(kind), id.to_string()));
                check_size(out.len() + members.len() * MEMBER_BYTES)
            })?;
        }
        resource.write(base, projection, &members, out);
        Ok(resource.location(base))
    }
}

/// Returns an entry's attributes. A deletion or a restore changes its state without them.
pub(super) fn document(entry: &Entry) -> Document {
    let text = entry.profile.as_ref().map_or("{}", |profile| &profile.attributes);
    let mut document = Document::stored(protocol_kind(entry.kind()), text);
    if document.active().is_some() {
        document.set_active(entry.is_active);
    }
    document
}

fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > RESPONSE_BYTES_MAX {
        let remedy = "add `excludedAttributes=members`, or lower `count`";
        return Err(ErrorType::TooMany
            .with(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes: {remedy}"))
            .into());
    }
    Ok(())
}
