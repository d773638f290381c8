//! Reads of deactivations.

use portcullis_model::{Deactivation, Object, TenantId};
use portcullis_storage::state::Page;

use crate::facets::Reads;
use crate::read::list::{Listed, Source};
use crate::read::view::ViewError;

impl Reads<'_> {
    pub fn deactivation(
        self,
        source: &Source,
        tenant: &TenantId,
        subject: &Object,
    ) -> Result<Listed<Option<Deactivation>>, ViewError> {
        source.read(|past| past.deactivation(tenant, subject), |present| present.deactivation(tenant, subject))
    }

    pub fn deactivations(
        self,
        source: &Source,
        tenant: &TenantId,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Listed<Page<Deactivation>>, ViewError> {
        source.read(|past| past.deactivations(tenant, after, max), |present| present.deactivations(tenant, after, max))
    }
}
