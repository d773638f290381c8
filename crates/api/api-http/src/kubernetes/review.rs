//! Maps a `SubjectAccessReview` to checks, with the groups and the scopes as contextual relationships.
//!
//! Unknown fields are ignored, because each release of Kubernetes may add some.

use std::sync::Arc;

use portcullis_model::{
    Context, Contextual, Object, ObjectKey, PARENT, PermissionName, RelationName, Relationship, Subject, TypeName,
};
use portcullis_service::{Alternatives, CheckQuery, Reach, error};
use serde_json::Value;

use super::reach::{ALL, ResourceRequest};
use crate::body;
use crate::failure::Failure;

const VERSIONS: [&str; 2] = ["authorization.k8s.io/v1", "authorization.k8s.io/v1beta1"];
/// The types whose subresource `proxy` takes a scheme and a port in the name.
const PROXIED: [&str; 3] = ["k8s/core/nodes", "k8s/core/pods", "k8s/core/services"];
/// The permission for a verb that cannot be one. Only a role with every permission of a type is expected to have it.
const OTHER_VERB: &str = "other";
/// The ID for a user whose name is empty or too long, so that no stored data can mention it. Its groups still count.
const UNNAMED_USER: &str = "system:unnamed";
const ANONYMOUS_USER: &str = "system:anonymous";
const ANONYMOUS_GROUP: &str = "system:unauthenticated";
const VALID: &str = "INVARIANT: the name matches the grammar";

pub(super) struct Review {
    /// The `apiVersion`, which the response must repeat.
    pub(super) version: &'static str,
    pub(super) checks: Alternatives,
}

/// The objects that a request concerns, from the cluster inwards. Each is the parent of the next.
struct Scopes(Vec<Object>);

impl Review {
    pub(super) fn parse(cluster: &str, is_strict: bool, text: &[u8]) -> Result<Self, Failure> {
        body::check_nesting(text)?;
        let review: Value = serde_json::from_slice(body::json_text(text))
            .map_err(|problem| error::invalid("body", &problem.to_string()))?;
        let Some(version) = VERSIONS.into_iter().find(|version| review["apiVersion"] == *version) else {
            return Err(error::invalid("apiVersion", &format!("send `{}`", VERSIONS.join("` or `"))).into());
        };
        if review["kind"] != "SubjectAccessReview" {
            return Err(error::invalid("kind", "send `SubjectAccessReview`").into());
        }
        let user = object("user", string(&review, "/spec/user")?).or_else(|| object("user", UNNAMED_USER));
        let subject = Subject::Object(user.expect(VALID));
        let mut scopes = Scopes::of_cluster(cluster)?;
        let is_given = |name: &str| review["spec"][name].is_object();
        let mut reach = None::<Arc<dyn Reach>>;
        let (verb, main, fallback) = match (is_given("resourceAttributes"), is_given("nonResourceAttributes")) {
            (true, false) => {
                let request = resource_request(cluster, &review)?;
                let (main, fallback) = scopes.add_resource(&request);
                reach = Some(Arc::new(request));
                (string(&review, "/spec/resourceAttributes/verb")?, main, fallback)
            }
            (false, true) => {
                let path = string(&review, "/spec/nonResourceAttributes/path")?.trim_start_matches('/');
                let url = scopes.add("k8s/url", &[&format!("{cluster}/{path}"), cluster]);
                (string(&review, "/spec/nonResourceAttributes/verb")?, url.expect(VALID), None)
            }
            _ => {
                let problem = "give exactly one of `resourceAttributes` and `nonResourceAttributes`";
                return Err(error::invalid("spec", problem).into());
            }
        };
        let permission = identifier(verb).and_then(|verb| PermissionName::new(&verb).ok());
        let permission = permission.unwrap_or_else(|| PermissionName::new(OTHER_VERB).expect(VALID));
        let member = RelationName::new("member").expect(VALID);
        let member_of = |resource| Relationship { resource, relation: member.clone(), subject: subject.clone() };
        let groups = groups(&review)?;
        let is_anonymous = review["spec"]["user"] == ANONYMOUS_USER
            || groups.iter().any(|group| group.key.as_str() == ANONYMOUS_GROUP);
        let contextual = Contextual::derived(groups.into_iter().map(member_of).chain(scopes.parents()));
        let query = |resource| CheckQuery {
            subject: subject.clone(),
            permission: permission.clone(),
            resource,
            context: Context::default(),
            contextual: contextual.clone(),
        };
        let checks = Alternatives { main: query(main), fallback: fallback.map(query), reach, is_anonymous, is_strict };
        Ok(Self { version, checks })
    }
}

impl Scopes {
    fn of_cluster(cluster: &str) -> Result<Self, Failure> {
        let is_name = cluster.len() <= 63 && cluster.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        if is_name && let Some(root) = object("k8s/cluster", cluster) {
            return Ok(Self(vec![root]));
        }
        let problem = format!("`{cluster:.70}` is not a cluster name: use up to 63 letters, digits and `- _ .`");
        Err(error::invalid("cluster", &problem).into())
    }

    /// Adds the scopes of a resource request. Returns the resource, and the object of the type [`ALL`] below it. If the
    /// resource's type cannot be named, that object takes its place.
    fn add_resource(&mut self, request: &ResourceRequest) -> (Object, Option<Object>) {
        let ResourceRequest { kind, subresource, cluster, namespace, name, proxied, .. } = request;
        if !namespace.is_empty() {
            self.add("k8s/namespace", &[&format!("{cluster}/{namespace}")]);
        }
        // An object whose ID would be too long is judged like its collection.
        let collection = format!("{cluster}/{namespace}/");
        let names: [&str; 3] = [&format!("{collection}{name}"), &collection, cluster];
        if let (Some(kind), Some(target)) = (kind, proxied) {
            let target = format!("{collection}{target}");
            self.add(kind, &[&target]);
            self.add(&format!("{kind}/proxy"), &[&target]);
        }
        let mut resource = kind.as_ref().and_then(|kind| self.add(kind, &names));
        if let Some(part) = subresource {
            resource = match kind {
                Some(kind) if !part.is_empty() => self.add(&format!("{kind}/{part}"), &names),
                _ => None,
            };
        }
        let any = self.add(ALL, &names).expect(VALID);
        match resource {
            Some(resource) => (resource, Some(any)),
            None => (any, None),
        }
    }

    /// Adds an object under the first of the names that fits into an ID. Returns `None` if that is impossible.
    fn add(&mut self, kind: &str, names: &[&str]) -> Option<Object> {
        let added = names.iter().find_map(|name| object(kind, name))?;
        self.0.push(added.clone());
        Some(added)
    }

    fn parents(&self) -> impl Iterator<Item = Relationship> {
        let relation = RelationName::new(PARENT).expect(VALID);
        self.0.windows(2).map(move |pair| Relationship {
            resource: pair[1].clone(),
            relation: relation.clone(),
            subject: Subject::Object(pair[0].clone()),
        })
    }
}

fn resource_request(cluster: &str, review: &Value) -> Result<ResourceRequest, Failure> {
    let attribute = |name| string(review, &format!("/spec/resourceAttributes/{name}"));
    let namespace = attribute("namespace")?;
    let name = attribute("name")?;
    let subresource = attribute("subresource")?;
    if namespace.contains('/') {
        return Err(error::invalid("spec.resourceAttributes.namespace", "a namespace cannot contain `/`").into());
    }
    let group = match attribute("group")? {
        "" => Some("core".to_owned()),
        "core" => None,
        group => identifier(group),
    };
    let kind = group.zip(identifier(attribute("resource")?)).map(|(group, kind)| format!("k8s/{group}/{kind}"));
    let proxied = if subresource == "proxy" { kind.as_ref().and_then(|kind| proxied(kind, name)) } else { None };
    Ok(ResourceRequest {
        verb: attribute("verb")?.to_owned(),
        kind,
        subresource: (!subresource.is_empty()).then(|| identifier(subresource).unwrap_or_default()),
        cluster: cluster.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        proxied: proxied.map(str::to_owned),
    })
}

/// Returns the object in the name of a proxy request, if that has the form `NAME:PORT` or `SCHEME:NAME:PORT`. The API server
/// authorizes the name as the client wrote it, and splits it only afterwards.
fn proxied<'a>(kind: &str, name: &'a str) -> Option<&'a str> {
    let (target, _port) = name.rsplit_once(':')?;
    let target = target.split_once(':').map_or(target, |(_scheme, target)| target);
    (PROXIED.contains(&kind) && !target.is_empty()).then_some(target)
}

/// Returns the groups, without those that no stored data can mention. Version `v1beta1` calls the field `group`.
fn groups(review: &Value) -> Result<Vec<Object>, Failure> {
    let mut groups = Vec::new();
    for field in ["groups", "group"] {
        let invalid = |problem: &str| error::invalid(&format!("spec.{field}"), problem);
        let names = match &review["spec"][field] {
            Value::Null => continue,
            Value::Array(names) => names,
            _ => return Err(invalid("give a list of strings").into()),
        };
        // A group that is left out might be locked.
        if groups.len() + names.len() > Contextual::GROUPS_MAX {
            let problem = format!("the user is in more than {} groups: send fewer", Contextual::GROUPS_MAX);
            return Err(invalid(&problem).into());
        }
        for name in names {
            groups.extend(object("group", name.as_str().ok_or_else(|| invalid("give a list of strings"))?));
        }
    }
    Ok(groups)
}

/// Returns the string at a JSON pointer. Kubernetes omits empty ones.
fn string<'a>(review: &'a Value, pointer: &str) -> Result<&'a str, Failure> {
    match review.pointer(pointer) {
        None | Some(Value::Null) => Ok(""),
        Some(Value::String(text)) => Ok(text),
        Some(_) => Err(error::invalid(&pointer[1..].replace('/', "."), "give a string").into()),
    }
}

fn object(kind: &str, name: &str) -> Option<Object> {
    Some(Object { object_type: TypeName::new(kind).ok()?, key: ObjectKey::escape(name).ok()? })
}

/// Spells a DNS name as an identifier: `.` becomes `_`, and `-` becomes `__`. Different names stay different, because
/// in a DNS name a dot is never next to a dot or a hyphen. Returns `None` for any other text.
fn identifier(name: &str) -> Option<String> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    };
    name.split('.').all(is_label).then(|| name.replace('-', "__").replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(spec: &Value) -> Result<Alternatives, String> {
        let review = json!({"apiVersion": VERSIONS[0], "kind": "SubjectAccessReview", "spec": spec});
        let parsed = Review::parse("prod", true, review.to_string().as_bytes());
        parsed.map(|review| review.checks).map_err(|failure| failure.message().to_owned())
    }

    #[test]
    fn attributes_map_to_a_permission_and_a_resource() {
        for (attributes, expected) in [
            (json!({"verb": "list", "resource": "secrets"}), "list k8s/core/secrets:prod//"),
            (json!({"verb": "get", "resource": "nodes", "name": "n 1"}), "get k8s/core/nodes:prod//n%201"),
            (
                json!({"verb": "create", "resource": "pods", "subresource": "exec", "namespace": "a", "name": "b"}),
                "create k8s/core/pods/exec:prod/a/b",
            ),
            (
                json!({"verb": "get", "group": "cert-manager.io", "resource": "issuers", "namespace": "a"}),
                "get k8s/cert__manager_io/issuers:prod/a/",
            ),
            (
                json!({"verb": "get", "resource": "pods", "namespace": "a", "name": "b".repeat(2_000)}),
                "get k8s/core/pods:prod/a/",
            ),
            (json!({"verb": "*", "group": "*", "resource": "*"}), "other k8s/all:prod//"),
            // None of these may pass for another type.
            (json!({"verb": "get", "group": "core", "resource": "secrets"}), "get k8s/all:prod//"),
            (json!({"verb": "get", "group": "a..b", "resource": "c"}), "get k8s/all:prod//"),
            (json!({"verb": "get", "resource": "pods/exec"}), "get k8s/all:prod//"),
            (json!({"verb": "get", "resource": "pods", "subresource": "Exec"}), "get k8s/all:prod//"),
        ] {
            let main = parse(&json!({"user": "ann", "resourceAttributes": attributes})).unwrap().main;
            assert_eq!(format!("{} {}", main.permission, main.resource), expected);
        }
    }

    #[test]
    fn groups_and_scopes_become_relationships() {
        let attributes =
            json!({"verb": "get", "resource": "pods", "subresource": "log", "namespace": "a", "name": "b"});
        let checks = parse(&json!({"user": "ann", "groups": ["On Call", ""], "resourceAttributes": attributes}));
        let all: Vec<_> = checks.unwrap().main.contextual.as_slice().iter().map(ToString::to_string).collect();
        let expected = [
            "group:On%20Call#member@user:ann",
            "k8s/all:prod/a/b#parent@k8s/core/pods/log:prod/a/b",
            "k8s/core/pods:prod/a/b#parent@k8s/namespace:prod/a",
            "k8s/core/pods/log:prod/a/b#parent@k8s/core/pods:prod/a/b",
            "k8s/namespace:prod/a#parent@k8s/cluster:prod",
        ];
        assert_eq!(all, expected);
    }

    #[test]
    fn a_proxy_request_with_a_port_is_below_its_object() {
        for (resource, name, is_below) in [
            ("pods", "db:8080", true),
            ("services", "https:db:", true),
            ("nodes", "https:db:10250", true),
            ("pods", "db:other:80", false),
            ("secrets", "db:8080", false),
        ] {
            let attributes = json!({"verb": "get", "resource": resource, "subresource": "proxy", "name": name});
            let main = parse(&json!({"user": "ann", "resourceAttributes": attributes})).unwrap().main;
            let parents = main.contextual.as_slice().iter().map(|one| one.subject.to_string());
            let found = parents.filter(|parent| parent.ends_with(":prod//db")).count();
            assert_eq!(found, if is_below { 2 } else { 0 }, "{resource} {name}");
            assert_eq!(main.resource.to_string(), format!("k8s/core/{resource}/proxy:prod//{name}"));
        }
    }

    #[test]
    fn a_lock_reaches_every_request_that_touches_its_object() {
        use portcullis_service::Contact::{Direct, Listed};
        // A request is `VERB GROUP/RESOURCE/SUBRESOURCE NAMESPACE/NAME`.
        for (lock, request, expected) in [
            ("core/namespaces:prod//a", "delete /namespaces/ a/a", Some(Direct)),
            ("core/namespaces:prod//a", "update /namespaces/finalize a/a", Some(Direct)),
            ("core/namespaces/status:prod//a", "update /namespaces/status a/a", Some(Direct)),
            ("core/namespaces/status:prod//a", "update /namespaces/ a/a", None),
            ("core/namespaces:prod/a/a", "list /namespaces/ /", Some(Listed)),
            ("core/namespaces:prod//a", "get /namespaces/ b/b", None),
            ("core/namespaces:test//a", "get /namespaces/ a/a", None),
            ("namespace:prod/a", "delete /namespaces/ /a", Some(Direct)),
            ("namespace:prod/a", "list /secrets/ /", Some(Listed)),
            ("namespace:prod/a", "list /nodes/ /", None),
            ("namespace:prod/a", "list /secrets/ b/", None),
            ("core/secrets:prod/a/db", "deletecollection /secrets/ a/", Some(Direct)),
            ("core/secrets:prod/a/db", "delete /namespaces/ a/a", Some(Direct)),
            ("core/secrets:prod/a/db", "get /namespaces/ a/a", None),
            ("core/secrets:prod/a/db", "deletecollection /secrets/ b/", None),
            ("core/secrets:prod/a/db", "deletecollection /pods/ a/", None),
            ("core/secrets:prod/a/db", "create /secrets/ a/", None),
            ("core/secrets:prod/a/db", "watch /secrets/ a/", Some(Listed)),
            ("core/secrets:prod/a/db", "list /secrets/ /db", Some(Listed)),
            ("core/secrets:prod/a/db", "list /secrets/ a/other", None),
            ("core/secrets:prod/a/", "get /secrets/ a/db", Some(Direct)),
            ("core/secrets:prod//", "get /secrets/ a/db", Some(Direct)),
            ("core/secrets:prod//", "delete /namespaces/ a/a", Some(Direct)),
            ("core/nodes:prod//", "delete /namespaces/ a/a", None),
            ("core/pods/exec:prod/a/", "create /pods/exec a/web", Some(Direct)),
            ("core/pods/exec:prod/a/", "get /pods/log a/web", None),
            ("core/nodes:prod//n%201", "deletecollection /nodes/ /", Some(Direct)),
            ("all:prod/a/db", "get /secrets/ a/db", Some(Direct)),
            ("all:prod/a/db", "get /pods/proxy a/db:80", Some(Direct)),
            ("all:prod/a/db", "list /nodes/ /", None),
            ("core/events:prod/a/e", "delete events.k8s.io/events/ a/e", Some(Direct)),
            ("events_k8s_io/events:prod/a/e", "get /events/ a/e", Some(Direct)),
            ("url:prod/a/b", "delete /namespaces/ a/a", None),
        ] {
            let [verb, group, resource, subresource, namespace, name] =
                request.split([' ', '/']).collect::<Vec<_>>().try_into().unwrap();
            let attributes = json!({"verb": verb, "group": group, "resource": resource, "subresource": subresource,
                "namespace": namespace, "name": name});
            let reach = parse(&json!({"user": "ann", "resourceAttributes": attributes})).unwrap().reach.unwrap();
            assert_eq!(reach.contact(&format!("k8s/{lock}")), expected, "{lock}: {request}");
        }
    }

    #[test]
    fn a_malformed_review_names_its_field() {
        for (spec, field) in [
            (json!({"user": "ann"}), "spec"),
            (json!({"resourceAttributes": {}, "nonResourceAttributes": {}}), "spec"),
            (json!({"user": 1, "resourceAttributes": {}}), "spec.user"),
            (json!({"groups": "a", "resourceAttributes": {}}), "spec.groups"),
            (json!({"group": vec!["a"; 1_001], "resourceAttributes": {}}), "spec.group"),
            (json!({"resourceAttributes": {"namespace": "a/b"}}), "spec.resourceAttributes.namespace"),
        ] {
            let message = parse(&spec).unwrap_err();
            assert!(message.starts_with(&format!("{field}: ")), "{message}");
        }
    }
}
