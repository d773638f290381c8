//! The wire form of the record that an event is about.

use portcullis_machine::event::About;
use portcullis_model::GrantConstraints;
use portcullis_wire as wire;
use portcullis_wire::v1::event_data;

/// Converts the object to its wire form. `terms` are the constraints of a grant.
pub(super) fn object(about: &About<'_>, terms: Option<&GrantConstraints>) -> event_data::Object {
    match about {
        About::Grant(grant) => event_data::Object::Grant(Box::new(wire::wire_grant_under(grant, terms))),
        About::Role(role, elevated_only) => event_data::Object::Role(wire::wire_role(role, *elevated_only)),
        About::RoleDeleted(role) => event_data::Object::RoleDeleted(role.to_string()),
        About::Schema(schema) => event_data::Object::Schema(schema.text.clone()),
        About::Request(request) => event_data::Object::Request(Box::new(wire::wire_access_request(request))),
        About::Lock(lock) => event_data::Object::Lock(wire::wire_lock(lock)),
        About::LockDeleted(lock) => event_data::Object::LockDeleted(lock.to_string()),
        About::Deactivation(deactivation) => event_data::Object::Lock(wire::deactivation_as_lock(deactivation)),
        About::Reactivated(subject) => event_data::Object::LockDeleted(wire::deactivation_lock_id(subject)),
        About::Alert(alert) => event_data::Object::Alert(wire::wire_alert(alert)),
    }
}
