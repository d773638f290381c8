//! Checks that a move changes nothing that a caller can read: every read is made before and after one, and the answers are compared.

use std::rc::Rc;

use portcullis_machine::Effect;
use serde_json::{Value, json};

use super::api::{METHODS, Method};
use super::call::{Call, Reply, text};
use super::features::{SHARD, TENANT};
use super::workload::Workload;

/// The number of requests that are drawn for each method.
const DRAWS: usize = 2;
const POLL_MS: u64 = 200;
const POLLS_MAX: usize = 150;
/// Parts of the names of the methods that read the history, which stays behind.
const OF_HISTORY: [&str; 2] = ["ReadChanges", "Past"];
/// The fields that a move changes, because they hold a position, the time or the cost of the call, a tuple's time in the
/// history, or hints about the other tenants of the shard.
const CHANGED_FIELDS: [&str; 6] = ["position", "evaluation", "version", "visited", "timestamp", "near_misses"];

impl Workload<'_> {
    /// No other client may be running.
    pub(super) async fn compare_reads_across_move(self) {
        self.await_move().await;
        let first = self.session.borrow().archive.len();
        let methods = METHODS.iter().filter(|method| is_compared(method));
        let reads: Vec<Call> =
            methods.flat_map(|method| [method; DRAWS]).map(|method| self.draw_read(method)).collect();
        let mut before = Vec::new();
        for read in &reads {
            before.push(self.call(read.clone(), None).await);
        }
        let mut has_moved = false;
        for shard in [SHARD, "root"] {
            has_moved = has_moved
                || !self.by_root("MoveTenant", json!({"id": TENANT, "shard": shard})).await.reply().message()["move"]
                    .is_null();
        }
        if !has_moved || self.await_move().await != "MOVE_STATE_DONE" {
            return;
        }
        let mut differences = Vec::new();
        for before in before {
            let after = self.call(before.call.clone(), None).await;
            let (old, new) =
                (comparable(before.call.method, before.reply()), comparable(after.call.method, after.reply()));
            // A rate limit depends on the calls just before, and each replica counts its own.
            let is_limited = [before.reply(), after.reply()].iter().any(|reply| reply.reason() == "QUOTA_EXCEEDED");
            if old != new && !is_limited && !before.reply().is_cut && !before.reply().is_unavailable() {
                differences.push((before.call.method, format!("{} was {old}, and is {new}", before.call)));
            }
        }
        // Something may have expired meanwhile, which the leader records soon after.
        self.pause(5 * POLL_MS).await;
        let session = &mut *self.session.borrow_mut();
        let changes =
            |effect: &Effect| effect.describe().tenant.is_some_and(|it| it.as_str() == TENANT && effect.moves_with(it));
        if session.archive[first..].iter().any(|(_, record)| record.change.effects.iter().any(changes)) {
            return;
        }
        session.coverage.count("check", "ReadsAcrossMove");
        for (method, difference) in differences {
            session.found("a move changes no read", &method.path, difference);
        }
    }

    /// Returns the state in which the tenant's last move has ended or is stuck.
    async fn await_move(self) -> String {
        let mut state = String::new();
        for _ in 0..POLLS_MAX {
            let asked = self.by_root("GetTenantMove", json!({"id": TENANT})).await;
            let last = &asked.reply().message()["move"];
            text(&last["state"]).clone_into(&mut state);
            if matches!(&*state, "" | "MOVE_STATE_DONE" | "MOVE_STATE_CANCELLED")
                || text(&last["obstacle"]).contains("blocks")
            {
                break;
            }
            self.pause(POLL_MS).await;
        }
        state
    }

    /// Draws a read of the tenant's present state by the administrator.
    fn draw_read(self, method: &'static Method) -> Call {
        let session = &mut *self.session.borrow_mut();
        let mut request = session.draw(method, TENANT).request();
        if let Some(fields) = request.as_object_mut() {
            fields
                .retain(|name, _| !["consistency", "cursor", "token", "period"].iter().any(|part| name.contains(part)));
        }
        Call {
            method,
            caller: Rc::clone(&session.callers.root),
            on_behalf_of: None,
            tenant: TENANT.to_owned(),
            request,
        }
    }
}

fn is_compared(method: &Method) -> bool {
    (method.has_tenant || method.name() == "ExportTenant")
        && !method.is_write
        && method.service() != "Audit"
        && !method.name().contains("Watch")
        // Its order follows the layout in memory.
        && method.name() != "ListAccessChanges"
        && !OF_HISTORY.iter().any(|part| method.name().contains(part))
}

fn comparable(method: &Method, reply: &Reply) -> Value {
    let mut messages = Value::from(reply.messages.clone());
    remove_positions(method, &mut messages);
    json!([reply.reason(), messages])
}

fn remove_positions(method: &Method, value: &mut Value) {
    if let Value::Object(fields) = value {
        // Only the history tells why a request was cancelled.
        if fields.get("request").is_some_and(|request| request["state"] == "STATE_CANCELLED") {
            fields.remove("obstacle");
        }
        // Only the history tells what a role has gained.
        fields.remove("gained");
        // A check names any one of the grants that allow it.
        if fields.contains_key("decision") && fields.contains_key("grant_id") {
            fields["grant_id"] = "any".into();
        }
        // The version of a role or a grant stays, except that a move ends every fencing token.
        let is_token =
            fields.get("id").is_some_and(|id| text(id).starts_with(portcullis_machine::fencing::ROLE_PREFIX));
        let keeps_version = matches!(method.service(), "Roles" | "Grants") && !is_token;
        fields.retain(|name, _| {
            let is_revision = name.ends_with("revision") && !(keeps_version && name == "modified_revision");
            !(is_revision
                || name.ends_with("token")
                || name.ends_with("cursor")
                || CHANGED_FIELDS.contains(&name.as_str()))
        });
        fields.values_mut().for_each(|field| remove_positions(method, field));
    }
    value.as_array_mut().into_iter().flatten().for_each(|item| remove_positions(method, item));
}
