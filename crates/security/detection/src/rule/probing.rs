use std::collections::VecDeque;

use portcullis_model::{Alert, AlertRule, Object, Timestamp};

use super::{SUBJECTS_MAX, Who, often};
use crate::event::Denial;
use crate::limit::Limit;
use crate::lru::TenantLruMap;

/// Detects denials of one subject on many distinct objects, even at a low rate, which suggest a search for accessible
/// ones.
#[derive(Debug)]
pub(crate) struct Probing {
    limit: Limit,
    /// The distinct objects, ordered by their latest denial.
    denied: TenantLruMap<VecDeque<(Timestamp, Object)>>,
}

impl Probing {
    pub(crate) fn new(limit: Limit) -> Self {
        Self { limit, denied: TenantLruMap::new(SUBJECTS_MAX) }
    }

    pub(crate) fn forget(&mut self, is_gone: &dyn Fn(&Who) -> bool) {
        self.denied.forget(is_gone);
    }

    pub(crate) fn take_evicted(&mut self) -> u64 {
        self.denied.take_evicted()
    }

    pub(crate) fn see(&mut self, denial: &Denial) -> Option<Alert> {
        let Denial { at, tenant, subject, resource } = denial;
        let denied = self.denied.of((tenant.clone(), subject.clone()), |evicted| {
            evicted.back().is_some_and(|(then, _)| self.limit.covers(*then, *at))
        });
        denied.retain(|(then, object)| self.limit.covers(*then, *at) && object != resource);
        denied.push_back((*at, resource.clone()));
        let objects = denied.len() as u64;
        (objects >= self.limit.count).then(|| {
            denied.clear();
            often(AlertRule::Probing, subject, objects)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::seen::denial;

    #[test]
    fn the_same_object_is_counted_once() {
        let mut rule = Probing::new("3/1m".parse().unwrap());
        for (at, resource, expected) in [
            (0, "document:a", None),
            (1, "document:b", None),
            (2, "document:b", None),
            (59_999, "document:b", None),
            // The first denial has left the window.
            (60_000, "document:c", None),
            (60_001, "folder:a", Some(3)),
            (60_002, "folder:b", None),
        ] {
            let alert = rule.see(&denial(at, "user:eve", resource));
            assert_eq!(alert.map(|alert| alert.times), expected, "{resource} at {at}");
        }
    }
}
