//! Selects the relationships that match a filter, at a cost that follows the result.
//!
//! Relationships are stored in two orders, by resource and by subject, and a [`Scan`] of either skips the ranges that
//! cannot match. Results are in resource order:
//!
//! * A filter that names a resource ID scans by resource.
//! * One that names a subject ID scans by subject. Its rows with one relation and resource type are in resource order,
//!   so only the start of each such run is read.
//! * Any other filter scans by resource, and by subject at the same pace if it has a subject type. If both miss too
//!   often, the in-memory index supplies the resources that have a match.
//!
//! INVARIANT: the strategy never affects the result, because commands depend on it and nodes differ in what they hold
//! in memory.

mod floors;
mod scan;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use portcullis_model::{SubjectFilter, TenantId, Tuple, TupleFilter};

pub(super) use floors::ScanFloors;
pub(super) use scan::Order;
use scan::{Scan, ScanOutcome};

use super::cursor::{Seekable, after_all};
use super::reads::StoreError;
use super::row_cache::RowCache;
use super::tables::relationships::{TUPLE, place, qualifier};
use crate::resident::TenantIndex;

/// The number of misses after which a scan considers another strategy.
const MISSES_MAX: usize = 1_000;
/// With more frequent matches, the scan would visit nearly the same keys if the in-memory index guided it.
const MISSES_PER_MATCH_MAX: usize = 4;
/// The number of objects that the in-memory index examines in the time of one miss on disk.
const OBJECTS_PER_MISS: usize = 32;
/// The maximum number of matches that are collected in one order to be returned in the other.
const REORDERED_MAX: usize = 100_000;

/// A query for the first matching relationships of a tenant.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    pub(super) rows: &'a dyn Seekable,
    pub(super) tenant: &'a TenantId,
    pub(super) filter: &'a TupleFilter,
    /// A further condition on the matches.
    pub(super) predicate: &'a dyn Fn(&Tuple) -> bool,
    /// Whether `predicate` ignores the IDs of the resource and the subject.
    pub(super) ignores_ids: bool,
    /// Returns the tenant's in-memory index as of the same revision as `rows`, if there is one.
    pub(super) index: &'a dyn Fn() -> Option<Arc<TenantIndex>>,
    /// Receives the matches, which a deletion would otherwise read again one by one.
    pub(super) cache: Option<&'a RowCache>,
}

/// The first matches that a scan by subject has found so far, by their position in resource order.
type Best = BTreeMap<Vec<u8>, Tuple>;

impl Selection<'_> {
    /// Returns the first `max` matches whose key suffix in `order` is not less than `from`, in that order.
    pub(super) fn first(&self, order: Order, from: &[u8], max: usize) -> Result<Vec<Tuple>, StoreError> {
        match order {
            _ if max == 0 => Ok(Vec::new()),
            Order::Resource => self.by_resource(from, max),
            Order::Subject => self.by_subject(from, max),
        }
    }

    fn by_resource(&self, from: &[u8], max: usize) -> Result<Vec<Tuple>, StoreError> {
        // A resource ID already confines the scan to that resource, so the other order is not tried.
        let subject = if self.filter.resource_key.is_none() { self.filter.subject.as_ref() } else { None };
        let mut reversed = subject.map(|_| (self.scan(Order::Subject, &[]), Best::new()));
        // The rows of one subject are adjacent in subject order, and scattered over the whole tenant in resource order.
        if let (Some(SubjectFilter { which: Some(_), .. }), Some((scan, best))) = (subject, &mut reversed) {
            while self.gather(scan, best, from, max)? {}
            return Ok(std::mem::take(best).into_values().collect());
        }
        let mut scan = self.scan(Order::Resource, from);
        let mut found = Vec::new();
        let mut index = None;
        while self.collect(&mut scan, &mut found)? && found.len() < max {
            // Either order may be the cheap one, so both advance and the first to finish answers. Each match gives this
            // scan a lead of two steps, so the other does no work while at least half of the keys match.
            if let Some((other, best)) = &mut reversed
                && other.steps < scan.steps.saturating_sub(2 * found.len())
                && !self.gather(other, best, from, max)?
            {
                return Ok(std::mem::take(best).into_values().collect());
            }
            let misses = scan.steps - found.len();
            if misses < MISSES_MAX.max(MISSES_PER_MATCH_MAX * found.len()) || self.filter.resource_key.is_some() {
                continue;
            }
            let is_first = index.is_none();
            let index = index.get_or_insert_with(|| (self.index)().filter(|index| !index.is_spilled()));
            let predicate = self.ignores_ids.then_some(self.predicate);
            if is_first && index.as_ref().is_some_and(|index| !index.has_shape(self.filter, predicate)) {
                break;
            }
            // A search of the index visits every object, so it pays only once the misses have cost as much.
            if let Some(index) = index.as_ref().filter(|index| misses > index.objects_end() as usize / OBJECTS_PER_MISS)
            {
                self.collect_by_index(index, &mut scan, &mut found, max)?;
                break;
            }
        }
        Ok(found)
    }

    fn by_subject(&self, from: &[u8], max: usize) -> Result<Vec<Tuple>, StoreError> {
        let mut scan = self.scan(Order::Subject, from);
        let mut found = Vec::new();
        let mut may_reorder = self.filter.subject.as_ref().is_none_or(|subject| subject.which.is_none());
        while self.collect(&mut scan, &mut found)? && found.len() < max {
            // The matches are sparse in this order, so finding all of them by resource and sorting them may be cheaper.
            // That is tried once: if there are too many, this scan continues.
            if may_reorder && scan.steps - found.len() > MISSES_MAX {
                may_reorder = false;
                let mut all = self.by_resource(&[], REORDERED_MAX)?;
                if all.len() < REORDERED_MAX {
                    all.retain(|tuple| *Order::Subject.suffix(&tuple.relationship) >= *from);
                    all.sort_by_cached_key(|tuple| Order::Subject.suffix(&tuple.relationship));
                    all.truncate(max);
                    return Ok(all);
                }
            }
        }
        Ok(found)
    }

    /// Continues a scan by resource, visiting only the resources for which the in-memory index has a match.
    fn collect_by_index(
        &self,
        index: &TenantIndex,
        scan: &mut Scan<'_>,
        found: &mut Vec<Tuple>,
        max: usize,
    ) -> Result<(), StoreError> {
        let resources = index.resources_matching(self.filter, self.ignores_ids.then_some(self.predicate));
        // A page usually needs only the first few resources, so a heap is cheaper than sorting them all.
        let mut resources: BinaryHeap<_> = resources.into_iter().map(Reverse).collect();
        while let Some(Reverse((object_type, id))) = resources.pop() {
            let first = format!("{object_type}\0{id}\0").into_bytes();
            let end = after_all(&first);
            // The scan never moves back, so the resources that it has passed are not returned twice.
            scan.skip_to(first);
            while scan.is_before(&end) {
                if !self.collect(scan, found)? || found.len() == max {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Takes one step of a scan, and appends a match to `found`. Returns false at the end.
    fn collect(&self, scan: &mut Scan<'_>, found: &mut Vec<Tuple>) -> Result<bool, StoreError> {
        match scan.step()? {
            ScanOutcome::End => return Ok(false),
            ScanOutcome::Miss => {}
            ScanOutcome::Match => found.extend(self.tuple(scan)?),
        }
        Ok(true)
    }

    /// Takes one step of a scan by subject, and keeps the first `max` matches in resource order, starting at `from`.
    /// Returns false at the end.
    fn gather(&self, scan: &mut Scan<'_>, best: &mut Best, from: &[u8], max: usize) -> Result<bool, StoreError> {
        match scan.step()? {
            ScanOutcome::End => return Ok(false),
            ScanOutcome::Miss => return Ok(true),
            ScanOutcome::Match => {}
        }
        let relationship = scan.relationship()?;
        let position = place(&relationship).into_bytes();
        let object_type = &relationship.resource.object_type;
        let run = format!("{}\0{}\0{object_type}:", relationship.subject, relationship.relation).into_bytes();
        // A run is in resource order, so its rows before `from` can be skipped with one seek.
        if *position < *from {
            scan.skip_to(match from.strip_prefix(format!("{object_type}\0").as_bytes()) {
                Some(rest) => [&run, rest.split(|byte| *byte == 0).next().unwrap_or_default()].concat(),
                None => after_all(&run),
            });
        } else if best.len() == max && best.last_key_value().is_some_and(|(last, _)| position > *last) {
            // The rest of this run sorts later still, but another run may have earlier matches.
            scan.skip_to(after_all(&run));
        } else if let Some(tuple) = self.tuple(scan)? {
            best.insert(position, tuple);
            if best.len() > max {
                best.pop_last();
            }
        }
        Ok(true)
    }

    /// Returns the tuple at which a scan has found a match, if it exists and is wanted.
    fn tuple(&self, scan: &mut Scan<'_>) -> Result<Option<Tuple>, StoreError> {
        let relationship = scan.relationship()?;
        let order = scan.order;
        let Some(value) = scan.value()? else { return Ok(None) };
        if !self.filter.matches(&relationship) {
            return Ok(None);
        }
        let key = TUPLE.key(self.rows.key_space(), self.tenant, &relationship);
        let qualifier = match order {
            Order::Resource => {
                self.cache.inspect(|cache| cache.put(&key, Some(value)));
                qualifier(key.as_bytes(), value)?
            }
            // At an earlier revision, the index also lists the relationships that were created later.
            Order::Subject => match self.rows.row(&key)? {
                Some(value) => qualifier(key.as_bytes(), &value)?,
                None => return Ok(None),
            },
        };
        Ok(Some(Tuple { relationship, qualifier }).filter(self.predicate))
    }

    fn scan(&self, order: Order, from: &[u8]) -> Scan<'_> {
        Scan::new(self.rows, self.tenant, self.filter, order, from)
    }
}
