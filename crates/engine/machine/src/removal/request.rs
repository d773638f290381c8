//! The grants and relationships that a command asks to remove, derived from its declaration.

use portcullis_model::{Label, Object, TenantId, TupleFilter};

use crate::command::declaration::Intent;
use crate::command::{Links, of_resource};
use crate::{Command, Touch};

/// What a command asks to remove besides its [updates](Command::updates), whether or not it finds anything.
#[derive(Debug)]
pub struct Request<'a> {
    pub selected: Vec<Touch>,
    pub force: Force,
    /// The most items that the command removes.
    pub max: Option<u64>,
    /// The session and the tag that a selected grant must also have.
    pub labels: [Option<&'a Label>; 2],
    /// The object whose links the command leaves to the restrictions that pass through them.
    pub object: Option<(&'a Object, Links)>,
}

/// How certainly a command removes an item that it selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Force {
    /// It depends on more than the command says.
    Possible,
    /// It does if the command's own rules accept the caller.
    IfAccepted,
    Certain,
}

impl Command {
    pub fn request(&self, tenant: &TenantId) -> Request<'_> {
        let none = Request { selected: Vec::new(), force: Force::Possible, max: None, labels: [None; 2], object: None };
        let all = |force| Request { selected: self.write_set(tenant).may_remove, force, ..none };
        match self.declaration().intent {
            Intent::Ignored | Intent::Writes | Intent::Removes => none,
            Intent::MayEnd => all(Force::Possible),
            Intent::Provisions(group) => {
                let members = TupleFilter { relation: group.relation.clone(), ..of_resource(&group.object) };
                let selected = members.relation.is_some().then(|| Touch::Relationships(tenant.clone(), members));
                Request { selected: Vec::from_iter(selected), ..none }
            }
            Intent::Ends => all(Force::IfAccepted),
            Intent::EndsLabelled(it) => {
                Request { labels: [it.session.as_ref(), it.tag.as_ref()], ..all(Force::IfAccepted) }
            }
            Intent::RemovesAll => all(Force::Certain),
            Intent::RemovesUpTo(max) => Request { max: Some(max), ..all(Force::Certain) },
            Intent::RemovesObject(object, max, links) => {
                Request { max, object: Some((object, links)), ..all(Force::Certain) }
            }
        }
    }

    /// Returns whether the command is a removal, even if it finds nothing.
    pub(super) fn is_declared_removal(&self) -> bool {
        match self.declaration().intent {
            Intent::Ignored | Intent::Writes | Intent::MayEnd | Intent::Provisions(_) => false,
            Intent::Removes
            | Intent::Ends
            | Intent::EndsLabelled(_)
            | Intent::RemovesAll
            | Intent::RemovesUpTo(_)
            | Intent::RemovesObject(..) => true,
        }
    }
}
