//! Portcullis as the system under test, where a lock or a deactivation ends an access and its grant stays.

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_client::{Client, Error, v1};

use super::portcullis::{self, VIEWER};
use super::{Change, NodeClient};
use crate::history::Outcome;
use crate::messages::{grant, may_view, revision};
use crate::outcome;
use crate::workload::revocation::Access;

/// A connection to one node.
pub struct Restricting(pub Client);

/// What ends an access.
#[derive(Clone, Copy)]
enum Restriction {
    SubjectLock,
    ObjectLock,
    Deactivation,
}

impl NodeClient for Restricting {
    fn set_up(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async move { Ok(portcullis::set_up(&self.0).await?) }.boxed()
    }

    fn prepare(&self, _access: Access) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn change(&self, access: Access, change: Change) -> BoxFuture<'_, Outcome> {
        async move { outcome::of_write(self.write(access, change).await.map(revision)) }.boxed()
    }

    fn check(&self, access: Access) -> BoxFuture<'_, Outcome> {
        let request = v1::CheckRequest { item: Some(may_view(&access.user(), &access.document())), ..<_>::default() };
        self.0.check(request).map(outcome::of_check).boxed()
    }

    fn way(&self, access: Access) -> &'static str {
        match Restriction::of(access) {
            Restriction::SubjectLock => "subject lock",
            Restriction::ObjectLock => "object lock",
            Restriction::Deactivation => "deactivation",
        }
    }
}

impl Restricting {
    async fn write(&self, access: Access, change: Change) -> Result<Option<v1::Position>, Error> {
        let (client, subject, document) = (&self.0, access.user(), access.document());
        let lock = |target| client.create_lock(v1::CreateLockRequest { target, ..<_>::default() });
        Ok(match (change, Restriction::of(access)) {
            (Change::Grant, _) => client.create_grant(grant(&access.id(), &subject, VIEWER, &document)).await?.position,
            (Change::Revoke, Restriction::SubjectLock) => lock(subject).await?.position,
            (Change::Revoke, Restriction::ObjectLock) => lock(document).await?.position,
            (Change::Revoke, Restriction::Deactivation) => {
                client.deactivate_subject(v1::DeactivateSubjectRequest { subject, ..<_>::default() }).await?.position
            }
        })
    }
}

impl Restriction {
    fn of(access: Access) -> Self {
        match access.key.0 % 3 {
            0 => Self::SubjectLock,
            1 => Self::ObjectLock,
            _ => Self::Deactivation,
        }
    }
}
