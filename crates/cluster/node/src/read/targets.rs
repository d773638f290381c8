//! Reads of the targets of brokers.

use portcullis_machine::elevation::{Mirror, Target};
use portcullis_model::{Grant, GrantId, Label, TenantId};
use portcullis_storage::state::Page;

use crate::facets::Reads;
use crate::read::list::Source;
use crate::read::view::ViewError;

impl Reads<'_> {
    /// Returns a tenant's targets, ordered by id.
    pub fn targets(self, source: &Source, tenant: &TenantId) -> Result<Vec<Target>, ViewError> {
        Ok(source.read(|past| past.targets(tenant), |present| present.targets(tenant))?.found)
    }

    /// Returns the progress of a grant in a target; `None` if it is not there.
    pub fn mirror(
        self,
        source: &Source,
        tenant: &TenantId,
        target: &Label,
        grant: &GrantId,
    ) -> Result<Option<Mirror>, ViewError> {
        let read =
            source.read(|past| past.mirror(tenant, target, grant), |present| present.mirror(tenant, target, grant));
        Ok(read?.found)
    }

    /// Lists the grants that may be present in a target, ordered by id.
    pub fn mirrored_grants(
        self,
        source: &Source,
        tenant: &TenantId,
        target: &Label,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Grant>, ViewError> {
        let read = source.read(
            |past| past.mirrors(tenant, target, after, max),
            |present| present.mirrors(tenant, target, after, max),
        );
        let Page { items: mirrors, next } = read?.found;
        let mut items = Vec::new();
        for mirror in mirrors {
            items.extend(self.grant(source, tenant, &mirror.grant)?.found);
        }
        Ok(Page { items, next })
    }
}
