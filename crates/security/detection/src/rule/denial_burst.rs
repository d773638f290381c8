use portcullis_model::{Alert, AlertRule};

use super::{SUBJECTS_MAX, Who, often};
use crate::event::Denial;
use crate::limit::{Count, Limit};
use crate::lru::TenantLruMap;

/// Detects repeated denials of one subject on any resources, which suggest a misconfigured program or an attack.
#[derive(Debug)]
pub(crate) struct DenialBurst {
    limit: Limit,
    denied: TenantLruMap<Count>,
}

impl DenialBurst {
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
        let Denial { at, tenant, subject, .. } = denial;
        let count = self.denied.of((tenant.clone(), subject.clone()), |evicted| evicted.is_in_window(self.limit, *at));
        let times = count.add(self.limit, *at, 1)?;
        Some(often(AlertRule::DenialBurst, subject, times))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::seen::denial;

    #[test]
    fn each_subject_is_counted_separately() {
        let mut rule = DenialBurst::new("3/1m".parse().unwrap());
        for (at, subject, expected) in [
            (0, "user:eve", None),
            (1, "user:bob", None),
            (2, "user:eve", None),
            (3, "user:bob", None),
            (59_999, "user:eve", Some(3)),
            (60_001, "user:bob", None),
        ] {
            let alert = rule.see(&denial(at, subject, "document:plan"));
            assert_eq!(alert.map(|alert| alert.times), expected, "{subject} at {at}");
        }
    }
}
