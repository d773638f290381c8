//! Builds request messages from strings, for tests.

use portcullis_client::v1;

/// Builds a check request.
pub fn question(subject: &str, permission: &str, resource: &str) -> v1::CheckRequest {
    let item = v1::CheckItem {
        subject: subject.to_owned(),
        permission: permission.to_owned(),
        resource: resource.to_owned(),
        context: String::new(),
    };
    v1::CheckRequest { item: Some(item), ..v1::CheckRequest::default() }
}

/// Builds a check request with `minimize_latency` consistency.
pub fn check_minimize_latency(subject: &str, permission: &str, resource: &str) -> v1::CheckRequest {
    let mode = Some(v1::consistency::Mode::MinimizeLatency(true));
    v1::CheckRequest { consistency: Some(v1::Consistency { mode }), ..question(subject, permission, resource) }
}

/// Builds a request to create a role with permissions such as `document#view`.
pub fn role<'a>(id: &str, permissions: impl IntoIterator<Item = &'a str>) -> v1::CreateRoleRequest {
    let permissions = permissions.into_iter().map(str::to_owned).collect();
    v1::CreateRoleRequest { id: id.to_owned(), permissions, ..v1::CreateRoleRequest::default() }
}

/// Replaces the permissions of a role.
pub fn edit_role<'a>(id: &str, permissions: impl IntoIterator<Item = &'a str>) -> v1::EditRoleRequest {
    v1::EditRoleRequest {
        id: id.to_owned(),
        update_mask: Some(portcullis_client::FieldMask { paths: vec!["permissions".to_owned()] }),
        permissions: permissions.into_iter().map(str::to_owned).collect(),
        ..v1::EditRoleRequest::default()
    }
}

/// Builds a request to create a grant without an expiry. If `id` is empty, the cluster generates one.
pub fn grant(id: &str, subject: &str, role: &str, scope: &str) -> v1::CreateGrantRequest {
    v1::CreateGrantRequest {
        id: id.to_owned(),
        subject: subject.to_owned(),
        role: role.to_owned(),
        scope: scope.to_owned(),
        ..v1::CreateGrantRequest::default()
    }
}

/// Builds a request to revoke one grant.
pub fn revoke(id: &str) -> v1::RevokeGrantsRequest {
    v1::RevokeGrantsRequest { ids: vec![id.to_owned()], ..v1::RevokeGrantsRequest::default() }
}

/// Builds a request to create a lock without an expiry. If `id` is empty, the cluster generates one.
pub fn lock(id: &str, target: &str) -> v1::CreateLockRequest {
    v1::CreateLockRequest { id: id.to_owned(), target: target.to_owned(), ..v1::CreateLockRequest::default() }
}

/// Builds a request to delete a lock.
pub fn unlock(id: &str) -> v1::DeleteLockRequest {
    v1::DeleteLockRequest { id: id.to_owned(), ..v1::DeleteLockRequest::default() }
}

/// Builds write options with an idempotency key.
pub fn idempotency_key(key: &str) -> Option<v1::WriteOptions> {
    Some(v1::WriteOptions { idempotency_key: key.to_owned(), ..v1::WriteOptions::default() })
}
