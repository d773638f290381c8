//! Builds and sends webhook events: the envelope, the event id and the signing secret.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use http::StatusCode;
use portcullis_machine::Change;
use portcullis_machine::event::{About, event};
use portcullis_model::GroupId;
use portcullis_model::{
    Actor, ClusterId, EventPlace, GrantConstraints, Reason, Revision, TenantId, Timestamp, Webhook, WebhookUrl, limit,
};
use portcullis_node::{Node, ROOT_GROUP};
use portcullis_pki::ClusterKey;
use portcullis_pki::tls::Credentials;
use portcullis_webhook::Allowed;
use portcullis_webhook::Secrets;
use portcullis_webhook::send::{Message, SendError, Sender};
use portcullis_wire::{self as wire, v1};
use serde_json::json;

use super::object::object;
use super::slack;
use crate::grants::Derived;

const TYPE: &str = "portcullis";
const TEST: &str = "webhook.test";

#[derive(Clone)]
pub struct Webhooks {
    sender: Sender,
    attempts_max: u32,
    console_url: Option<Arc<str>>,
}

/// The decrypted secret of a webhook, which determines the format of its events.
pub enum Destination {
    /// `CloudEvents` that are signed with these secrets.
    Signed(Secrets),
    /// Slack messages to this URL.
    Slack(WebhookUrl),
}

impl Webhooks {
    /// Additionally permits the `allowed` destinations, and gives up on an event after `attempts_max` attempts (at
    /// least one). Connections go through `proxy` if there is one.
    pub fn new(allowed: Allowed, proxy: Option<portcullis_webhook::Proxy>, attempts_max: u32) -> Self {
        Self { sender: Sender::with_proxy(allowed, proxy), attempts_max, console_url: None }
    }

    /// Makes events about access requests link to the console at this address, which lacks the final `/ui/`.
    pub fn linking_to(self, console_url: Option<&str>) -> Self {
        Self { console_url: console_url.map(Arc::from), ..self }
    }
}

impl Default for Webhooks {
    fn default() -> Self {
        Self::new(Allowed::default(), None, limit::WEBHOOK_ATTEMPTS)
    }
}

#[derive(Clone)]
pub struct EventSender {
    node: Weak<Node>,
    shard: GroupId,
    webhooks: Webhooks,
    credentials: Option<Credentials>,
}

/// An event before it is serialized.
struct OutgoingEvent<'a> {
    tenant: &'a TenantId,
    shard: GroupId,
    id: String,
    kind: &'a str,
    at: Timestamp,
    actor: &'a Actor,
    reason: Option<&'a Reason>,
    revision: Revision,
    object: Option<v1::event_data::Object>,
}

impl EventSender {
    pub(crate) fn console_url(&self) -> Option<&str> {
        self.webhooks.console_url.as_deref()
    }

    /// Creates a sender. `credentials` hold the cluster key, with which webhook secrets are encrypted.
    pub fn new(node: &Arc<Node>, webhooks: Webhooks, credentials: Option<Credentials>) -> Self {
        Self { node: Arc::downgrade(node), shard: node.group_id(), webhooks, credentials }
    }

    pub(crate) fn sender(&self) -> &Sender {
        &self.webhooks.sender
    }

    pub fn attempts_max(&self) -> u32 {
        self.webhooks.attempts_max.max(1)
    }

    /// Encrypts a secret, so that it is never stored in plaintext in the log or the state.
    pub(crate) fn seal(&self, cluster: ClusterId, secret: &[u8]) -> Vec<u8> {
        self.key(cluster).seal(cluster, secret)
    }

    /// Decrypts a webhook's secret. Returns `None` if it was encrypted with a different key.
    pub fn open(&self, cluster: ClusterId, webhook: &Webhook) -> Option<Destination> {
        let secret = self.key(cluster).open(cluster, &webhook.sealed_secret).ok()?;
        slack::url(webhook, &secret)
            .map(Destination::Slack)
            .or_else(|| Secrets::from_bytes(secret).map(Destination::Signed))
    }

    fn key(&self, cluster: ClusterId) -> ClusterKey {
        ClusterKey::of(self.credentials.as_ref(), cluster)
    }

    pub async fn deliver(
        &self,
        (tenant, webhook): (&TenantId, &Webhook),
        secret: &Destination,
        cluster: ClusterId,
        change: &Change,
        effect: u32,
        terms: Option<&GrantConstraints>,
    ) -> Result<(), SendError> {
        let event = event(change, effect).expect("INVARIANT: only events are queued for delivery");
        let mut object = object(&event.about, terms);
        if let (About::Grant(grant), v1::event_data::Object::Grant(shown), Some(node)) =
            (&event.about, &mut object, self.node.upgrade())
        {
            let derived = Derived::of_change(&node, event.tenant, change.revision, std::slice::from_ref(*grant)).await;
            **shown = derived.add_to(grant, std::mem::take(&mut **shown));
        }
        let own = (self.shard, EventPlace { revision: change.revision, effect });
        let (shard, place) = event.carried.map_or(own, |it| (it.shard, it.place));
        let letter = OutgoingEvent {
            tenant,
            shard,
            id: id(cluster, shard, place),
            kind: event.kind.name(),
            at: event.carried.map_or(change.at, |it| it.at),
            actor: event.carried.map_or(&change.actor, |it| &it.actor),
            reason: event.carried.map_or(&change.reason, |it| &it.reason).as_ref(),
            revision: place.revision,
            object: Some(object),
        };
        self.send(webhook, secret, letter).await
    }

    pub(super) async fn test(
        &self,
        tenant: &TenantId,
        webhook: &Webhook,
        secret: &Destination,
        actor: &Actor,
        unique_key: &str,
        revision: Revision,
    ) -> (String, Result<(), SendError>) {
        let id = format!("test-{unique_key}");
        let at = self.now();
        let letter = OutgoingEvent {
            tenant,
            shard: self.shard,
            id: id.clone(),
            kind: TEST,
            at,
            actor,
            reason: None,
            revision,
            object: None,
        };
        (id, self.send(webhook, secret, letter).await)
    }

    async fn send(&self, webhook: &Webhook, secret: &Destination, letter: OutgoingEvent<'_>) -> Result<(), SendError> {
        let link = self.webhooks.console_url.as_deref().and_then(|console| letter.link(console));
        let secret = match secret {
            Destination::Signed(secret) => secret,
            Destination::Slack(url) => {
                return self
                    .sender()
                    .post_json(url, slack::message(letter.kind, &letter.data(), link.as_deref()))
                    .await;
            }
        };
        let id = letter.id.clone();
        let message = Message { id, timestamp_s: self.now().0.div_euclid(1_000), body: letter.body(link.as_deref()) };
        let reply = self.sender().send(&webhook.url, message, secret).await?;
        if webhook.confirms && reply.status == StatusCode::ACCEPTED {
            Err(SendError::Unfinished(reply))
        } else {
            Ok(())
        }
    }

    fn now(&self) -> Timestamp {
        self.node.upgrade().map_or(Timestamp(0), |node| node.wall().reading)
    }
}

/// Returns an event's id, which is the same for every attempt and on every node.
pub(super) fn id(cluster: ClusterId, shard: GroupId, place: EventPlace) -> String {
    // Shards have the same revisions, and a receiver would drop one's event as a duplicate of another's.
    let shard = if shard == ROOT_GROUP { String::new() } else { format!(".{shard}") };
    format!("{cluster}{shard}-{}-{}", place.revision, place.effect)
}

impl OutgoingEvent<'_> {
    /// Serializes the event as JSON. If it is too large, the object is omitted; the receiver can fetch it separately.
    fn body(mut self, link: Option<&str>) -> Bytes {
        let whole = self.json(link);
        if whole.len() <= limit::WEBHOOK_BODY_BYTES_MAX {
            return whole;
        }
        self.object = None;
        self.json(link)
    }

    /// Returns the console's page for the event's access request, if it has one.
    fn link(&self, console: &str) -> Option<String> {
        let Some(v1::event_data::Object::Request(request)) = &self.object else { return None };
        let fields = [("id", request.id.as_str()), ("tenant", self.tenant.as_str())];
        Some(format!(
            "{console}/ui/approvals/request?{}",
            form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
        ))
    }

    fn data(&self) -> v1::EventData {
        v1::EventData {
            tenant: self.tenant.to_string(),
            actor: Some(wire::wire_actor(self.actor)),
            reason: self.reason.map_or_default(ToString::to_string),
            position: Some(wire::position(self.shard, self.revision)),
            object_omitted: self.object.is_none() && self.kind != TEST,
            object: self.object.clone(),
        }
    }

    fn json(&self, link: Option<&str>) -> Bytes {
        let mut event = json!({
            "specversion": "1.0",
            "id": self.id,
            "source": format!("/tenants/{}", self.tenant),
            "type": format!("{TYPE}.{}", self.kind),
            "time": self.at.to_string(),
            "datacontenttype": "application/json",
            "data": wire::json::to_json(&self.data()).expect("INVARIANT: model timestamps are representable in JSON"),
        });
        if let Some(link) = link {
            event["consoleurl"] = link.into();
        }
        event.to_string().into()
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::Verified;
    use serde_json::Value;

    use super::*;

    fn body(object: v1::event_data::Object) -> Value {
        let actor = Actor { caller: "user:admin".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed };
        let (tenant, reason) = ("acme".parse().unwrap(), "an audit".parse().unwrap());
        let letter = OutgoingEvent {
            tenant: &tenant,
            shard: ROOT_GROUP,
            id: id(ClusterId([1; 16]), ROOT_GROUP, EventPlace { revision: Revision(7), effect: 2 }),
            kind: "role.deleted",
            at: "2026-11-01T12:00:00Z".parse().unwrap(),
            actor: &actor,
            reason: Some(&reason),
            revision: Revision(7),
            object: Some(object),
        };
        serde_json::from_slice(&letter.body(None)).unwrap()
    }

    #[test]
    fn an_event_is_a_cloud_event_with_actor_and_reason() {
        let event = body(v1::event_data::Object::RoleDeleted("viewer".to_owned()));
        for (field, expected) in [
            ("specversion", "1.0"),
            ("id", "01010101010101010101010101010101-7-2"),
            ("source", "/tenants/acme"),
            ("type", "portcullis.role.deleted"),
            ("time", "2026-11-01T12:00:00Z"),
        ] {
            assert_eq!(event[field], expected, "{event}");
        }
        let data = &event["data"];
        assert_eq!((&data["roleDeleted"], &data["reason"]), (&"viewer".into(), &"an audit".into()), "{event}");
        assert_eq!(data["actor"]["caller"], "user:admin");
        assert_eq!((&data["position"]["revision"], &data["objectOmitted"]), (&7.into(), &false.into()));
    }

    #[test]
    fn an_oversized_object_is_omitted() {
        let event = body(v1::event_data::Object::Schema("x".repeat(limit::WEBHOOK_BODY_BYTES_MAX)));
        assert_eq!((&event["data"]["objectOmitted"], &event["data"]["schema"]), (&true.into(), &Value::Null));
    }
}
