//! Access that begins with the passing of time, or once a restriction is lifted. A comparison of checks cannot see it.

use portcullis_eval::Snapshot;
use portcullis_schema::Schema;

use super::TenantIndex;

impl TenantIndex {
    /// Names the kinds of access that the tenant may give later, and that no check shows now.
    pub fn latent_access(&self) -> Vec<String> {
        let has_expiring_bans = |schema: &Schema| {
            schema.stored_relations().any(|(of, name, relation)| {
                relation.subjects.iter().any(|subject| subject.expiration) && schema.takes_away(of, name.as_str())
            })
        };
        let kinds = [
            (self.usage.grants > self.grants(), "access through scheduled grants"),
            (self.has_locks(), "access that a lock or a deactivation denies now"),
            (self.schemas().any(has_expiring_bans), "access that an expiring ban denies now"),
        ];
        kinds.into_iter().filter(|(is_present, _)| *is_present).map(|(_, kind)| kind.to_owned()).collect()
    }
}
