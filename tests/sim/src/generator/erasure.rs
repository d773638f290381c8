//! Erases a subject that an episode has used, and then searches the rows and the responses for its name and its reasons.

use std::collections::BTreeSet;

use portcullis_machine::Effect;
use portcullis_machine::elevation::Put;
use portcullis_model::GroupId;
use portcullis_storage::state::ArchivedChange;
use serde_json::{Value, json};

use super::api::METHODS;
use super::call::text;
use super::features::{OTHER_TENANT, TENANT, pick};
use super::model::SYSTEM;
use super::restore::Image;
use super::workload::{Workload, until};

const RULE: &str = "nothing returns or stores an erased name or reason";
/// No other value contains the id.
const LEAVER: &str = "user:zebulon";
const ID: &str = "zebulon";
/// The number of drawn reads after the erasure.
const READS: usize = 30;

/// Returns a text to derive other values from. A derived name belongs to another subject, so an erasure rightly keeps it.
pub(super) fn without_leaver(text: &str) -> String {
    text.replace(ID, "bystander")
}

impl Workload<'_> {
    /// Makes calls that often name one subject, and erases it. The cluster must have one node.
    pub(super) async fn with_leaver(self, calls: impl Future) {
        let begun = self.by_root("Grants/ListGrants", json!({"tenant": TENANT})).await;
        let position = &begun.reply().message()["position"];
        let first = self.session.borrow().archive.len();
        self.session.borrow_mut().features.leaver = Some(LEAVER);
        calls.await;
        self.session.borrow_mut().features.leaver = None;
        let during = self.by_root("Grants/ListGrants", json!({"tenant": TENANT})).await;
        let then = json!({"at_exact": text(&during.reply().message()["position"]["token"])});
        let reads = [
            ("Watch/Watch", json!({"tenant": TENANT, "since": text(&position["token"])})),
            ("ReadRecords", json!({"revision": position["revision"].as_u64().unwrap_or(1), "whole": true})),
            ("ListRefusedCalls", json!({})),
            ("Grants/ListGrants", json!({"tenant": TENANT, "consistency": then})),
            (
                "Authorization/LookupSubjects",
                json!({"tenant": TENANT, "resource": "document:a", "permission": "view", "subject_type": "user", "consistency": then}),
            ),
            ("ExportTenant", json!({"id": TENANT})),
        ];
        // The first round fills the caches.
        for (method, request) in &reads {
            self.by_root(method, request.clone()).await;
        }
        if !self.erase().await {
            return;
        }
        let marks = marks(&self.session.borrow().archive[first..]);
        for (method, request) in reads {
            let flight = self.by_root(method, request).await;
            self.search(&marks, method, &Value::from(flight.reply().messages.clone()).to_string());
        }
        self.search_rows(&marks).await;
        let methods: Vec<_> = METHODS.iter().filter(|method| !method.is_write).collect();
        for _ in 0..READS {
            let (call, _) = self.draw(self.roll(|rng| pick(rng, &methods)));
            if !call.request.to_string().contains(ID) {
                let (method, flight) = (call.method, self.call(call, None).await);
                self.search(&marks, &method.path, &Value::from(flight.reply().messages.clone()).to_string());
            }
        }
    }

    /// Removes what keeps the subject in use, if need be with its tenants. Returns whether it is erased.
    async fn erase(self) -> bool {
        for tenant in [TENANT, OTHER_TENANT, SYSTEM] {
            let options = json!({"reason": format!("leaves {tenant}")});
            self.by_root("OffboardSubject", json!({"tenant": tenant, "subject": LEAVER, "options": options})).await;
        }
        for deleted in [&[][..], &[TENANT, OTHER_TENANT]] {
            for tenant in deleted {
                self.by_root("DeleteTenant", json!({"id": tenant})).await;
            }
            let mut request = json!({"subjects": ["user:unknown", LEAVER], "forget_not_before": true});
            loop {
                let step = self.by_root("EraseSubjects", request.clone()).await;
                match (&step.reply().error, step.reply().message().get("next_cursor")) {
                    (Some(_), _) => break,
                    (None, Some(cursor)) => request["cursor"] = cursor.clone(),
                    (None, None) => return true,
                }
            }
        }
        false
    }

    async fn search_rows(self, marks: &BTreeSet<String>) {
        let host = self.session.borrow().world.hosts[&1].clone();
        host.port.queues().wants_rows = true;
        until(&|| host.port.queues().rows.is_some()).await;
        let image = host.port.queues().rows.take().expect("INVARIANT: they were awaited");
        match image.and_then(|images| images.iter().map(Image::texts).collect::<anyhow::Result<Vec<_>>>()) {
            Ok(rows) => rows.iter().flatten().for_each(|row| self.search(marks, "a row", row)),
            Err(error) => self.session.borrow_mut().found(RULE, "a row", format!("cannot read the rows: {error:#}")),
        }
        self.session.borrow_mut().coverage.count("check", "Erasure");
    }

    fn search(self, marks: &BTreeSet<String>, place: &str, text: &str) {
        if let Some((mark, at)) = marks.iter().find_map(|mark| Some((mark, text.find(mark)?))) {
            let around = &text[text.floor_char_boundary(at.saturating_sub(200))..];
            let detail = format!("`{mark}` is in `{text:.60}`, at `{around:.300}`");
            self.session.borrow_mut().found(RULE, place, detail);
        }
    }
}

/// Returns the name, and the reasons that occur only in records and rows with that name. Debug output stands in for the product's
/// own knowledge of where names are.
fn marks(archive: &[(GroupId, ArchivedChange)]) -> BTreeSet<String> {
    let name = format!("`{ID}`");
    let (mut reasons, mut elsewhere) = (BTreeSet::new(), String::new());
    for (_, ArchivedChange { change, .. }) in archive {
        let effects = || change.effects.iter().filter(|effect| !matches!(effect, Effect::Forget { .. }));
        let record = format!("{:?}", (&change.actor, &change.command, &change.result, effects().collect::<Vec<_>>()));
        let reason = change.reason.as_ref().map_or_default(ToString::to_string);
        // The manual says that an erasure's own reason is kept.
        let is_erasure = effects().any(|effect| matches!(effect, Effect::EraseSubject { .. }));
        if record.contains(&name) && !is_erasure {
            reasons
                .extend(Some(reason).filter(|reason| reason.starts_with("reason ") || reason.starts_with("leaves ")));
        } else {
            elsewhere.push_str(&reason);
        }
        // An edited export may give the subject's grant, with its reason, to another subject.
        if let portcullis_machine::Command::ImportRecords(import) = &change.command {
            elsewhere.extend(import.records.iter().map(|it| format!("{it:?}")).filter(|it| !it.contains(&name)));
        }
        // The manual lists the reason of another subject's request, while its grant is live.
        let is_kept = |effect: &Effect| matches!(effect, Effect::Elevation { put: Put::Request(request), .. } if request.beneficiary.key.as_str() != ID);
        let rows = effects().map(|effect| (is_kept(effect), format!("{effect:?}")));
        elsewhere.extend(rows.filter(|(is_kept, row)| *is_kept || !row.contains(&name)).map(|(_, row)| row));
    }
    reasons.retain(|reason| !elsewhere.contains(reason));
    reasons.insert(ID.to_owned());
    reasons
}
