//! The groups whose members a report cannot know, because a check takes them from a token.

use std::collections::BTreeSet;

use portcullis_model::{RelationName, Subject, TenantId, TypeName};

use crate::Service;

/// Begins the types of the resources of the Kubernetes webhook, whose requests list the groups of their user.
const KUBERNETES: &str = "k8s/";

/// The resource and the permission of the row that stands for a subject's access through the groups in its tokens.
pub(crate) const ANY: &str = "*";

impl Service {
    /// Returns whether the groups in its tokens may give a subject access to resources of these types.
    pub(crate) fn has_token_groups(
        &self,
        tenant: &TenantId,
        subject: &Subject,
        types: impl IntoIterator<Item = String>,
    ) -> bool {
        let Subject::Object(subject) = subject else { return false };
        let mut types = types.into_iter().filter_map(|name| name.parse().ok());
        types.any(|resource_type| !self.token_groups(tenant, &resource_type, Some(&subject.object_type)).is_empty())
    }

    /// Returns the kinds of userset that a token may put a subject in, for a check on a resource of a type. `subject_type` limits
    /// the subjects.
    pub(crate) fn token_groups(
        &self,
        tenant: &TenantId,
        resource_type: &TypeName,
        subject_type: Option<&TypeName>,
    ) -> BTreeSet<(TypeName, RelationName)> {
        let mut types = if *tenant == TenantId::system() { &self.callers } else { &self.gateway_users }.group_types();
        if resource_type.as_str().starts_with(KUBERNETES) {
            types.extend("user".parse().ok().zip("group".parse().ok()));
        }
        types.retain(|(subject, _)| subject_type.is_none_or(|sought| sought == subject));
        types.into_iter().filter_map(|(_, group)| Some((group, "member".parse().ok()?))).collect()
    }
}
