//! Finds what is due by a full scan.

use portcullis_model::{GrantState, Timestamp};

use super::Memory;
use crate::Due;
use crate::command::{DueEnd, DueLock, DueRelationship, DueStart};

impl Memory {
    /// Returns the grants, locks and relationships that are due. Access requests and reviews are left out.
    pub fn due(&self, start_by: Timestamp, end_by: Timestamp) -> Due {
        let mut due = Due::default();
        for (tenant, contents) in &self.tenants {
            for grant in contents.grants.values().filter(|grant| grant.state.is_live()) {
                let (id, version) = (&grant.id, grant.modified);
                if grant.state == GrantState::Scheduled && grant.window.start.is_some_and(|start| start <= start_by) {
                    let (subject, role, scope) = (grant.subject.clone(), grant.role.clone(), grant.scope.clone());
                    due.starts.push(DueStart { tenant: tenant.clone(), id: id.clone(), version, subject, role, scope });
                }
                if grant.window.end.is_some_and(|end| end <= end_by) {
                    due.ends.push(DueEnd { tenant: tenant.clone(), id: id.clone(), version });
                }
            }
            for lock in contents.locks.values().filter(|lock| lock.end.is_some_and(|end| end <= start_by)) {
                due.locks.push(DueLock { tenant: tenant.clone(), id: lock.id.clone(), version: lock.created });
            }
            for (relationship, qualifier) in &contents.relationships {
                if let Some(expires) = qualifier.expires.filter(|expires| *expires <= end_by) {
                    let relationship = relationship.clone();
                    due.relationships.push(DueRelationship { tenant: tenant.clone(), relationship, expires });
                }
            }
        }
        due
    }
}
