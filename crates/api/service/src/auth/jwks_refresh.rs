//! Refreshes the issuers' keys in the background, and reports keys that cannot be refreshed.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use portcullis_identity::jwt::{JwksRefresher, Trusted};
use portcullis_model::Timestamp;
use portcullis_node::{Alarm, IssuerAlarms};

use super::{Authentication, describe};

/// How often to check whether an issuer's keys are due for a refresh.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts one thread per issuer. Fetching blocks, and a slow issuer must not delay the withdrawal of another's keys.
pub(super) fn start(authentication: &Arc<Authentication>) {
    for trusted in authentication.tokens.trusted() {
        let owner = Arc::downgrade(authentication);
        let own = trusted.clone();
        let alarms = authentication.alarms.clone();
        if let Err(problem) =
            std::thread::Builder::new().name("issuer".to_owned()).spawn(move || run(&owner, &own, &alarms))
        {
            let issuer = &trusted.issuer.issuer;
            tracing::error!(%issuer, %problem, "cannot start the thread that fetches issuer keys");
            trusted.keys.clear();
            authentication.alarms.set(issuer, Some(Alarm::JwksUnavailable { issuer: issuer.to_string() }));
        }
    }
}

/// Runs until the owner is dropped.
fn run(owner: &Weak<Authentication>, trusted: &Trusted, alarms: &IssuerAlarms) {
    let issuer = &*trusted.issuer.issuer;
    let started = Instant::now();
    let mut refresher = JwksRefresher::new(trusted.clone())
        .inspect_err(|problem| {
            tracing::error!(issuer, why = describe(problem), "tokens from this issuer will be rejected");
        })
        .ok();
    // Keys that were inherited in a reload keep their age.
    let inherited = trusted.keys.fetched().map(|at| u64::try_from(now().0.saturating_sub(at.0)).unwrap_or_default());
    if let (Some(refresher), Some(_)) = (&mut refresher, inherited) {
        refresher.adopt_keys();
    }
    if refresher.is_none() {
        trusted.keys.clear();
    }
    loop {
        let elapsed = started.elapsed() + Duration::from_millis(inherited.unwrap_or_default());
        if let Some(refresher) = &mut refresher {
            refresh(refresher, elapsed);
        }
        let alarm = alarm(issuer, refresher.as_ref(), elapsed);
        let gauge = metrics::gauge!("portcullis_jwks_stale", "issuer" => issuer.to_owned());
        // If a reload kept the issuer, its new thread raises the alarm again.
        let is_replaced = owner.strong_count() == 0;
        let alarm = if is_replaced { None } else { alarm };
        gauge.set(f64::from(u8::from(alarm.is_some())));
        alarms.set(issuer, alarm);
        if is_replaced {
            return;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Fetches an issuer's keys if that is due, and logs what an operator has to correct.
fn refresh(refresher: &mut JwksRefresher, elapsed: Duration) {
    let Some(fetched) = refresher.step(elapsed, now()) else { return };
    let issuer = &refresher.trusted().issuer.issuer;
    match fetched {
        Ok(_) => {
            refresher.defects().iter().for_each(|why| tracing::warn!(%issuer, %why, "skipping an unusable issuer key"));
        }
        Err(problem) if refresher.is_stale(elapsed) => {
            tracing::error!(%issuer, why = describe(&problem), "JWKS_STALE: failed to fetch issuer keys");
        }
        Err(problem) => tracing::warn!(%issuer, why = describe(&problem), "failed to fetch issuer keys"),
    }
}

fn alarm(issuer: &str, refresher: Option<&JwksRefresher>, elapsed: Duration) -> Option<Alarm> {
    let issuer = issuer.to_owned();
    let Some(refresher) = refresher.filter(|refresher| !refresher.has_no_keys(elapsed)) else {
        return Some(Alarm::JwksUnavailable { issuer });
    };
    refresher.is_stale(elapsed).then(|| Alarm::JwksStale { issuer, minutes: refresher.age(elapsed).as_secs() / 60 })
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use portcullis_identity::jwt::{Issuers, Verifier};

    use super::*;

    #[test]
    fn an_alarm_lasts_while_the_keys_cannot_be_fetched() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let issuers = serde_json::json!([{
            "issuer": "https://a", "audiences": ["a"], "algorithms": ["EdDSA"], "subject": "user:{sub}",
            "jwks-file": file.path(), "jwks-max-age": "1h",
        }]);
        let issuers: Issuers = serde_json::from_value(issuers).unwrap();
        let mut refresher = JwksRefresher::new(Verifier::new(&issuers, 16).trusted()[0].clone()).unwrap();
        let good = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{}"}}]}}"#, "A".repeat(43));
        for (minute, content, expected) in [
            (0, "broken", "JWKS_UNAVAILABLE"),
            (1, good.as_str(), ""),
            (20, "broken", ""),
            (40, "broken", "JWKS_STALE"),
            (70, "broken", "JWKS_UNAVAILABLE"),
            (80, good.as_str(), ""),
        ] {
            std::fs::write(file.path(), content).unwrap();
            let elapsed = Duration::from_mins(minute);
            refresh(&mut refresher, elapsed);
            let raised = alarm("https://a", Some(&refresher), elapsed).map(|alarm| alarm.to_string());
            assert_eq!(raised.unwrap_or_default().split(':').next(), Some(expected), "{minute}");
        }
    }
}
