//! Alarms about certificates that the node cannot renew itself.

use portcullis_model::Timestamp;

use super::health::Alarm;

const HOUR_MS: i64 = 60 * 60 * 1_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Leaves time to distribute a new CA to all clients.
const AUTHORITY_LEFT_MS_MIN: i64 = 90 * DAY_MS;
const SERVING_LEFT_MS_MIN: i64 = 7 * DAY_MS;

/// The validity of the certificates that only an operator can replace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CertificateTimes {
    /// When the signing CA expires.
    pub authority_ends: Option<Timestamp>,
    /// When the certificate of `tls-cert-file` becomes valid, and when it expires.
    pub serving: Option<(Timestamp, Timestamp)>,
}

impl CertificateTimes {
    pub(super) fn alarms(self, now: Timestamp) -> impl Iterator<Item = Alarm> {
        let authority = self.authority_ends.map(|ends| ends.0.saturating_sub(now.0));
        let authority = authority.filter(|left_ms| *left_ms < AUTHORITY_LEFT_MS_MIN);
        let serving = self.serving.and_then(|(begins, ends)| {
            // Automatic issuers renew a short-lived certificate when a third of its lifetime remains.
            let left_ms_min = SERVING_LEFT_MS_MIN.min(ends.0.saturating_sub(begins.0) / 5);
            Some(ends.0.saturating_sub(now.0)).filter(|left_ms| *left_ms < left_ms_min)
        });
        let authority = authority.map(|left_ms| Alarm::AuthorityEnds { days: left_ms.div_euclid(DAY_MS) });
        let serving = serving.map(|left_ms| Alarm::ServingCertificateEnds { hours: left_ms.div_euclid(HOUR_MS) });
        authority.into_iter().chain(serving)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_precede_expiry() {
        let day = |days: i64| Timestamp(days * DAY_MS);
        let alarms = |authority_ends, serving_ends, now| {
            let serving = Some((day(0), day(serving_ends)));
            CertificateTimes { authority_ends: Some(day(authority_ends)), serving }.alarms(day(now)).collect::<Vec<_>>()
        };
        assert_eq!(alarms(173, 90, 83), []);
        assert_eq!(
            alarms(173, 90, 84),
            [Alarm::AuthorityEnds { days: 89 }, Alarm::ServingCertificateEnds { hours: 144 }]
        );
        assert_eq!(alarms(999, 10, 8), [], "a short-lived certificate that is not yet overdue");
        assert_eq!(alarms(999, 10, 11), [Alarm::ServingCertificateEnds { hours: -24 }]);
    }
}
