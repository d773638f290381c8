use std::io::Cursor;

use super::*;
use crate::chain::Chain;
use crate::entry::Answer;
use crate::entry::Recorded;
use crate::export::{Export, Format};

/// Builds a log in memory.
#[derive(Default)]
struct Writing {
    chain: Chain,
    segments: Vec<Vec<u8>>,
}

impl Writing {
    fn entry(&mut self, kind: Kind) {
        self.chain.append("2026-12-01T09:00:00Z".to_owned(), kind, self.segments.last_mut().unwrap());
    }

    fn begin(&mut self, is_after_kill: bool) {
        self.segments.push(Vec::new());
        let missing_since = is_after_kill.then(|| "2026-12-01T08:00:00Z".to_owned());
        self.entry(Kind::Begin { node: 1, previous: self.chain.describe(), missing_since, setup: None });
    }

    fn decisions(&mut self, count: u64) {
        for index in 0..count {
            let text = |text: &str| text.to_owned();
            self.entry(Kind::Decision(Box::new(Recorded {
                grants: Vec::new(),
                purpose: None,
                tenant: text("default"),
                subject: format!("user:u{index}"),
                permission: text("view"),
                resource: text("document:plan"),
                context: None,
                relationships: Vec::new(),
                model: None,
                decision: Answer::Deny,
                missing: Vec::new(),
                revision: 7,
                as_of: None,
                grant: None,
                access: None,
                locked: true,
                in_doubt: false,
                caller: text("service:web"),
                on_behalf_of: None,
                verified: text("assumed"),
            })));
        }
    }
}

/// Returns three segments, with entries 0 to 4, 5 to 7 and 8 to 11. The second has no seal.
fn log() -> Vec<Vec<u8>> {
    let mut log = Writing::default();
    log.begin(false);
    log.decisions(2);
    log.entry(Kind::Dropped { count: 3, since: None });
    log.entry(Kind::Seal {});
    log.begin(false);
    log.decisions(2);
    log.begin(true);
    log.decisions(2);
    log.entry(Kind::Seal {});
    log.segments
}

fn check<S: AsRef<[u8]>>(segments: &[S], end: End) -> Result<Intact, VerifyError> {
    let mut verifier = Verifier::default();
    segments.iter().try_for_each(|segment| verifier.read(segment.as_ref()))?;
    verifier.finish(end)
}

/// Returns the lines of a segment, with their newlines.
fn lines(segment: &[u8]) -> Vec<&[u8]> {
    segment.split_inclusive(|byte| *byte == b'\n').collect()
}

fn describe(found: Result<Intact, VerifyError>) -> String {
    found.unwrap_err().to_string()
}

#[test]
fn an_unmodified_log_is_intact() {
    let log = log();
    let whole = check(&log, End::Sealed).unwrap();
    let expected =
        Intact { from: 0, entries: 12, decisions: 6, dropped: 3, gaps: 1, sealed: true, hash: whole.hash.clone() };
    assert_eq!(whole, expected);
    assert_eq!(check(&[log.concat()], End::Sealed).unwrap(), expected, "as one file");
    // Retention removes the oldest segments.
    let later = check(&log[1..], End::Sealed).unwrap();
    assert_eq!((later.from, later.entries, later.hash), (5, 7, whole.hash));
    assert!(!check(&log[..2], End::Open).unwrap().sealed);
}

#[test]
fn every_flipped_byte_is_detected_and_located() {
    let (log, mut entry) = (log(), 0);
    for (index, segment) in log.iter().enumerate() {
        let mut line = 1;
        for at in 0..segment.len() {
            let mut changed = log.clone();
            changed[index][at] ^= 1 << (at % 8);
            let named = match check(&changed, End::Sealed).unwrap_err() {
                VerifyError::Malformed { entry, line }
                | VerifyError::Changed { entry, line }
                | VerifyError::Missing { entry, line, .. }
                | VerifyError::Outside { entry, line } => (entry, line),
                flaw => panic!("byte {at} of segment {index}: {flaw}"),
            };
            assert!(named.0 == entry || named.1 == line, "byte {at} of segment {index}: {named:?}");
            let is_end = u64::from(segment[at] == b'\n');
            (entry, line) = (entry + is_end, line + is_end);
        }
    }
}

#[test]
fn truncation_is_detected() {
    let log = log();
    // A truncated last segment has no seal, but a log that is still being written may end anywhere.
    for bytes in 0..log[2].len() {
        let cut = [&log[0], &log[1], &log[2][..bytes]];
        assert!(check(&cut, End::Sealed).is_err(), "{bytes} bytes are left");
        assert!(check(&cut, End::Open).is_ok(), "{bytes} bytes are left");
    }
    // Truncating an earlier segment is always detected, whether or not it was sealed.
    for index in 0..2 {
        for bytes in 0..log[index].len() {
            let mut cut = log.clone();
            cut[index].truncate(bytes);
            if index == 0 && bytes == 0 {
                continue;
            }
            assert!(check(&cut, End::Open).is_err(), "{bytes} bytes of segment {index} are left");
        }
    }
    let first = lines(&log[0]);
    assert!(
        describe(check(&[first[..2].concat()], End::Sealed)).starts_with("the log ends before entry 2, without a seal")
    );
    assert_eq!(
        describe(check(&[first[..4].concat(), log[1].clone()], End::Open)),
        "entry 4 is missing: line 1 holds entry 5"
    );
}

#[test]
fn a_torn_line_from_a_killed_node_is_accepted() {
    let mut log = log();
    log[1].extend_from_slice(br#"{"entry":{"num"#);
    assert_eq!(check(&log, End::Sealed).unwrap().gaps, 1);
    log[0].extend_from_slice(br#"{"entry":{"num"#);
    assert!(
        describe(check(&log, End::Sealed)).starts_with("line 6, which should hold entry 5, is not a decision log line")
    );
}

#[test]
fn missing_repeated_reordered_or_spliced_entries_are_detected() {
    let log = log();
    let first = lines(&log[0]);
    let with =
        |order: &[usize]| check(&[order.iter().map(|index| first[*index]).collect::<Vec<_>>().concat()], End::Sealed);
    assert!(with(&[0, 1, 2, 3, 4]).is_ok());
    assert_eq!(describe(with(&[0, 1, 3, 4])), "entry 2 is missing: line 3 holds entry 3");
    assert_eq!(describe(with(&[0, 1, 1, 2, 3, 4])), "entry 2 is missing: line 3 holds entry 1");
    assert_eq!(describe(with(&[0, 2, 1, 3, 4])), "entry 1 is missing: line 2 holds entry 2");
    assert_eq!(describe(with(&[1, 2, 3, 4])), "entry 1, on line 1, is outside any segment");
    for order in [[0, 2, 1], [1, 0, 2], [2, 0, 1]] {
        assert!(check(&order.map(|index| &log[index]), End::Open).is_err(), "{order:?}");
    }
    assert!(check(&[&log[0], &log[2]], End::Open).is_err(), "a segment is missing");
    // The same entries, from a log with a different earlier history.
    let mut other = Writing::default();
    other.begin(false);
    other.entry(Kind::Dropped { count: 9, since: None });
    other.decisions(1);
    other.entry(Kind::Dropped { count: 3, since: None });
    other.entry(Kind::Seal {});
    let other = other.segments.concat();
    let spliced = [&first[..3], &lines(&other)[3..]].concat().concat();
    assert!(
        describe(check(&[spliced], End::Sealed))
            .starts_with("entry 3, on line 4, was changed or belongs to another log")
    );
    assert!(check(&[&other, &log[1]], End::Open).is_err(), "a segment of another log");
}

fn export(segments: &[Vec<u8>], format: Format) -> (String, Result<Intact, VerifyError>) {
    let mut export = Export::new(Vec::new(), format);
    for segment in segments {
        export.segment(Cursor::new(segment)).unwrap();
    }
    let (out, found) = export.finish("2026-12-01T10:00:00Z".to_owned()).unwrap();
    (String::from_utf8(out).unwrap(), found)
}

#[test]
fn an_export_contains_every_entry_and_ends_with_a_seal() {
    let log = log();
    let (whole, found) = export(&log, Format::Lines);
    assert_eq!((whole.into_bytes(), found.unwrap().entries), (log.concat(), 12));
    // The node is in the middle of writing a line.
    let mut open = log[..2].to_vec();
    open[1].extend_from_slice(b"{");
    let (copied, found) = export(&open, Format::Lines);
    assert!(found.unwrap().sealed);
    assert_eq!(check(&[copied], End::Sealed).unwrap().entries, 9);
    // Damaged entries are exported too, and the damage is reported.
    let damaged: Vec<Vec<u8>> = log
        .iter()
        .map(|segment| String::from_utf8(segment.clone()).unwrap().replace("u1", "u2").into_bytes())
        .collect();
    let (copied, found) = export(&damaged, Format::Lines);
    assert_eq!(copied.into_bytes(), damaged.concat());
    assert!(describe(found).starts_with("entry 2, on line 3, was changed"));
}

#[test]
fn an_entry_becomes_a_cloudevents_event() {
    let (events, found) = export(&log(), Format::CloudEvents);
    assert!(found.is_ok());
    let events: Vec<serde_json::Value> = events.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(events.len(), 12);
    for (field, expected) in [
        ("specversion", "1.0"),
        ("id", "1"),
        ("source", "/nodes/1/decisions"),
        ("type", "portcullis.decision-log.decision"),
        ("subject", "document:plan"),
        ("time", "2026-12-01T09:00:00Z"),
        ("datacontenttype", "application/json"),
    ] {
        assert_eq!(events[1][field], expected);
    }
    assert_eq!((&events[1]["data"]["decision"], &events[3]["data"]["count"]), (&"deny".into(), &3.into()));
}

#[test]
fn an_entry_becomes_an_otlp_record() {
    let (requests, found) = export(&log(), Format::Otlp);
    assert!(found.is_ok());
    let requests: Vec<serde_json::Value> = requests.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(requests.len(), 12);
    let record = |index: usize| &requests[index]["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0];
    let expected = serde_json::json!({
        "timeUnixNano": "1796115600000000000",
        "observedTimeUnixNano": "1796115600000000000",
        "severityNumber": 13,
        "severityText": "WARN",
        "eventName": "portcullis.decision",
        "body": {"stringValue": "user:u0 may not view document:plan"},
        "attributes": [
            {"key": "log.record.uid", "value": {"stringValue": "/nodes/1/decisions/1"}},
            {"key": "enduser.id", "value": {"stringValue": "user:u0"}},
            {"key": "portcullis.caller", "value": {"stringValue": "service:web"}},
            {"key": "portcullis.decision", "value": {"stringValue": "deny"}},
            {"key": "portcullis.locked", "value": {"boolValue": true}},
            {"key": "portcullis.permission", "value": {"stringValue": "view"}},
            {"key": "portcullis.resource", "value": {"stringValue": "document:plan"}},
            {"key": "portcullis.revision", "value": {"intValue": "7"}},
            {"key": "portcullis.tenant", "value": {"stringValue": "default"}},
            {"key": "portcullis.verified", "value": {"stringValue": "assumed"}},
        ],
    });
    assert_eq!(*record(1), expected);
    assert_eq!(record(3)["attributes"][1], serde_json::json!({"key": "portcullis.count", "value": {"intValue": "3"}}));
    assert_eq!(record(0)["severityText"], "INFO");
}

#[test]
fn an_entry_becomes_an_ocsf_event() {
    let (events, found) = export(&log(), Format::Ocsf);
    assert!(found.is_ok());
    let events: Vec<serde_json::Value> = events.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(events.len(), 12);
    let expected = serde_json::json!({
        "metadata": {
            "version": "1.3.0",
            "product": {"name": "Portcullis", "vendor_name": "Portcullis"},
            "uid": "/nodes/1/decisions/1",
            "sequence": 1,
            "log_name": "decisions",
            "tenant_uid": "default",
            "profiles": ["security_control"],
        },
        "time": 1_796_115_600_000_i64,
        "severity_id": 3,
        "message": "user:u0 may not view document:plan",
        "category_uid": 6,
        "class_uid": 6_003,
        "activity_id": 99,
        "activity_name": "view",
        "type_uid": 600_399,
        "action_id": 2,
        "disposition_id": 2,
        "actor": {"user": {"uid": "user:u0"}},
        "api": {"operation": "view", "service": {"name": "portcullis"}},
        "resources": [{"type": "document", "uid": "document:plan"}],
        "src_endpoint": {"svc_name": "service:web"},
        "unmapped": {"locked": true, "revision": 7, "verified": "assumed"},
    });
    assert_eq!(events[1], expected);
    assert_eq!((&events[3]["class_uid"], &events[3]["unmapped"]["count"]), (&0.into(), &3.into()));
}
