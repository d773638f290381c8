//! Finds the locked objects that a request touches although they are not its scopes: the other names of its object,
//! the collections that contain it, and the objects that it lists or deletes.

use portcullis_model::escape_id;
use portcullis_service::{Contact, Reach};

/// The type whose permissions apply to every resource, like `*` in a Kubernetes role.
pub(super) const ALL: &str = "k8s/all";

const NAMESPACES: &str = "k8s/core/namespaces";
/// Two API groups serve the same events.
const EVENTS: [&str; 2] = ["k8s/core/events", "k8s/events_k8s_io/events"];
/// The built-in types, or whole API groups, whose objects are in no namespace. A review does not distinguish a list of
/// those from a list across all namespaces, so any other type is assumed to have namespaces.
const CLUSTER_SCOPED: [&str; 19] = [
    "k8s/admissionregistration_k8s_io",
    "k8s/apiextensions_k8s_io",
    "k8s/apiregistration_k8s_io",
    "k8s/certificates_k8s_io/certificatesigningrequests",
    NAMESPACES,
    "k8s/core/nodes",
    "k8s/core/persistentvolumes",
    "k8s/flowcontrol_apiserver_k8s_io",
    "k8s/metrics_k8s_io/nodes",
    "k8s/networking_k8s_io/ingressclasses",
    "k8s/networking_k8s_io/servicecidrs",
    "k8s/node_k8s_io/runtimeclasses",
    "k8s/rbac_authorization_k8s_io/clusterrolebindings",
    "k8s/rbac_authorization_k8s_io/clusterroles",
    "k8s/scheduling_k8s_io/priorityclasses",
    "k8s/storage_k8s_io/csidrivers",
    "k8s/storage_k8s_io/csinodes",
    "k8s/storage_k8s_io/storageclasses",
    "k8s/storage_k8s_io/volumeattachments",
];

/// The attributes of a request for a resource.
#[derive(Debug)]
pub(super) struct ResourceRequest {
    pub(super) verb: String,
    /// The type, if it can be named.
    pub(super) kind: Option<String>,
    /// The subresource as an identifier, which is empty if it cannot be named.
    pub(super) subresource: Option<String>,
    pub(super) cluster: String,
    pub(super) namespace: String,
    pub(super) name: String,
    /// The name without the scheme and the port of a proxy request.
    pub(super) proxied: Option<String>,
}

impl Reach for ResourceRequest {
    fn contact(&self, object: &str) -> Option<Contact> {
        let (kind, id) = object.split_once(':').filter(|(kind, _)| kind.starts_with("k8s/"))?;
        let location = id.strip_prefix(&self.cluster)?.strip_prefix('/')?;
        let (kind, (namespace, name)) = match kind {
            "k8s/cluster" | "k8s/url" => return None,
            "k8s/namespace" => (ALL, (location, "")),
            _ => (kind, location.split_once('/')?),
        };
        let is_own_name = |name: &str| escape_id(self.proxied.as_ref().unwrap_or(&self.name)) == name;
        let is_of_namespace = self.kind.as_deref() == Some(NAMESPACES);
        // The API server puts a Namespace into itself, and deletes everything in it along with it.
        let own_namespace = escape_id(if is_of_namespace { &self.name } else { &self.namespace });
        let is_inside = !namespace.is_empty() && namespace == own_namespace;
        let is_in_every_namespace = namespace.is_empty() && name.is_empty() && !is_cluster_scoped(kind);
        if is_of_namespace && (is_inside || is_in_every_namespace) && self.verb == "delete" {
            return Some(Contact::Direct);
        }
        if !self.is_of(kind) {
            return None;
        }
        // Without a name, the lock is on a collection. Without a namespace too, it is on that of the whole cluster.
        let is_in_scope =
            is_inside || (namespace.is_empty() && (name.is_empty() || own_namespace.is_empty() || is_of_namespace));
        let is_named = name.is_empty() || is_own_name(name);
        if is_in_scope && is_named {
            return Some(Contact::Direct);
        }
        let spans_namespaces =
            own_namespace.is_empty() && (kind != ALL || !self.kind.as_deref().is_some_and(is_cluster_scoped));
        match self.verb.as_str() {
            "deletecollection" if is_in_scope => Some(Contact::Direct),
            "list" | "watch" if (is_in_scope || spans_namespaces) && (is_named || self.name.is_empty()) => {
                Some(Contact::Listed)
            }
            _ => None,
        }
    }
}

impl ResourceRequest {
    /// Returns whether a type covers the request's resource or subresource.
    fn is_of(&self, kind: &str) -> bool {
        let covers = |own: &str| match kind.strip_prefix(own) {
            Some(rest) => {
                rest.is_empty() || (self.subresource.as_deref()).is_some_and(|own| rest.strip_prefix('/') == Some(own))
            }
            None => false,
        };
        let own = self.kind.as_deref();
        kind == ALL
            || own.is_some_and(|own| if EVENTS.contains(&own) { EVENTS.into_iter().any(covers) } else { covers(own) })
    }
}

fn is_cluster_scoped(kind: &str) -> bool {
    let is_listed = |kind: &str| CLUSTER_SCOPED.contains(&kind);
    is_listed(kind) || kind.rsplit_once('/').is_some_and(|(group, _)| is_listed(group))
}
