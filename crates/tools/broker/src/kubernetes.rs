//! The Kubernetes target: each access is one `RoleBinding`, whose label marks its owner.

mod stalls;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, bail, ensure};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use portcullis_model::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use ureq::tls::{Certificate, ClientCert, PrivateKey};

use self::stalls::{Stalls, Turns};
use crate::access::{Access, Key, Mapping, Rule, access_hash};
use crate::https::{self, Https};
use crate::late_writes::LateWrites;
use crate::setting_file::{SecretFile, read_file};
use crate::target::{BATCH_TIME_MAX, Entry, Failure, Results, Target, one_by_one};

const GROUP: &str = "rbac.authorization.k8s.io";
const NAME_PREFIX: &str = "portcullis-";
const OWNER: &str = "portcullis/owner";
const GRANT: &str = "portcullis/grant";
const END: &str = "portcullis/end";
const USER: &str = "portcullis/user";
/// Tells a binding from the copies that some controllers make in other namespaces.
const NAMESPACE: &str = "portcullis/namespace";
const NEVER: &str = "never";
/// The characters of a role's name that are escaped in a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b':');
const PAGE_SIZE: usize = 500;
/// The prefix of the names of nodes, service accounts and the control plane.
const RESERVED: &str = "system:";

/// The settings under `[kubernetes.NAME]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Settings {
    server: String,
    ca_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    certificate_file: Option<PathBuf>,
    certificate_key_file: Option<PathBuf>,
    #[serde(default = "Mapping::default_users")]
    users: BTreeMap<String, String>,
    rules: Vec<RuleSettings>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RuleSettings {
    role: String,
    scope: String,
    namespace: String,
    cluster_role: Option<String>,
    namespace_role: Option<String>,
}

pub(crate) struct Kubernetes {
    owner: String,
    api: Https,
    token: Option<SecretFile>,
    /// The namespace and the UID of each binding that may exist. The UID is null until the binding has been seen.
    /// An entry ends with the deletion of its binding.
    bindings: BTreeMap<Key, (String, Value)>,
    /// The keys of the `bindings` that the cluster no longer wants.
    unwanted: BTreeSet<Key>,
    /// The last key that `delete_unwanted` tried.
    last_tried: Option<Key>,
    stalls: Stalls,
    late_writes: LateWrites,
    /// The paths of the roles that the broker may not read, and has warned about.
    unreadable_roles: BTreeSet<String>,
}

impl Kubernetes {
    pub(crate) fn new(tenant: &str, name: &str, settings: &Settings) -> anyhow::Result<(Mapping, Self)> {
        let rules = settings.rules.iter().map(rule).collect::<Result<_, _>>()?;
        let mut mapping = Mapping::new(tenant, name, Some(settings.users.clone()), rules)?;
        mapping.reserved_prefix = Some(RESERVED);
        let certificate = match (&settings.token_file, &settings.certificate_file, &settings.certificate_key_file) {
            (Some(_), None, None) => None,
            (None, Some(chain), Some(key)) => {
                let chain = https::certificates("certificate-file", chain)?;
                let chain: Vec<_> = chain.iter().map(|one| Certificate::from_der(one).to_owned()).collect();
                let key = PrivateKey::from_pem(read_file("certificate-key-file", key)?.as_bytes());
                Some(ClientCert::new_with_certs(&chain, key.context("certificate-key-file: give a PEM file")?))
            }
            _ => bail!("give either `token-file`, or `certificate-file` and `certificate-key-file`"),
        };
        let target = Self {
            owner: mapping.owner.clone(),
            api: Https::new("server", &settings.server, settings.ca_file.as_deref(), certificate)?,
            token: settings.token_file.as_deref().map(|path| SecretFile::new("token-file", path)).transpose()?,
            bindings: BTreeMap::new(),
            unwanted: BTreeSet::new(),
            last_tried: None,
            stalls: Stalls::default(),
            late_writes: LateWrites::default(),
            unreadable_roles: BTreeSet::new(),
        };
        Ok((mapping, target))
    }

    /// Calls the RBAC API. A status in `absent` yields `Value::Null`.
    fn call(&self, method: &str, path: &str, body: Option<&Value>, absent: &[u16]) -> Result<Value, Failure> {
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let mut headers = vec![("accept", "application/json"), ("content-type", content_type)];
        let bearer =
            self.token.as_ref().map(SecretFile::read).transpose()?.map(|token| format!("Bearer {}", token.trim()));
        headers.extend(bearer.as_deref().map(|bearer| ("authorization", bearer)));
        let body = body.map_or_default(Value::to_string);
        let (status, text) = self.api.send(method, &format!("/apis/{GROUP}/v1{path}"), &headers, &body)?;
        let answer = serde_json::from_str::<Value>(&text).unwrap_or_default();
        // A proxy's own error page says nothing about the binding.
        if absent.contains(&status) && answer["kind"] == "Status" {
            Ok(Value::Null)
        } else if (200..300).contains(&status) && answer["kind"].is_string() {
            Ok(answer)
        } else {
            Err(https::failure(status, answer["message"].as_str().unwrap_or("not a Kubernetes response")))
        }
    }

    /// Reads a page of bindings. Any other answer would pass for an empty one.
    fn page(&self, path: &str) -> Result<Value, Failure> {
        let page = self.call("GET", path, None, &[])?;
        if page["kind"] != "RoleBindingList" {
            return Err(Failure::Unavailable(format!(
                "the server answered a list of bindings with a {}",
                page["kind"]
            )));
        }
        Ok(page)
    }

    /// Returns the binding with this key's name, regardless of its owner, if it can give access. It needs no permission but `list`.
    fn find(&self, namespace: &str, key: &Key) -> Result<Option<Value>, Failure> {
        let name = format!("{NAME_PREFIX}{key}");
        let page = self.page(&format!("/namespaces/{namespace}/rolebindings?fieldSelector=metadata.name%3D{name}"))?;
        let mut items = page["items"].as_array().into_iter().flatten();
        Ok(items.find(|binding| binding["metadata"]["name"] == name.as_str() && !is_emptied(binding)).cloned())
    }

    /// Changes one binding. A status does not say how much is broken, so a failure is the whole target's only if a read fails too.
    fn isolate(
        &mut self,
        namespace: &str,
        key: &Key,
        change: impl FnOnce(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        self.stalls.admit(namespace, key, began)?;
        let result = match change(self) {
            Err(Failure::Unavailable(error)) if self.page("/rolebindings?limit=1").is_ok() => {
                Err(Failure::Uncertain(format!("namespace `{namespace}`: {error}")))
            }
            result => result,
        };
        self.stalls.note(namespace, key, began, &result);
        result
    }

    /// Remembers a binding if this broker created it and it can still give access.
    fn note(&mut self, binding: &Value) -> Option<(Key, Entry)> {
        let metadata = &binding["metadata"];
        let annotations = &metadata["annotations"];
        let name = metadata["name"].as_str()?;
        let namespace = metadata["namespace"].as_str()?;
        let key = Key::parse(name.strip_prefix(NAME_PREFIX)?)?;
        let is_own = metadata["labels"][OWNER] == self.owner.as_str() && annotations[NAMESPACE] == namespace;
        if !is_own || is_emptied(binding) {
            return None;
        }
        let user = annotations[USER].as_str().unwrap_or_default();
        let [kind, role] = ["kind", "name"].map(|field| binding["roleRef"][field].as_str().unwrap_or_default());
        let end = annotations[END].as_str().and_then(|end| end.parse::<Timestamp>().ok());
        // Annotations can be edited, and the key in the name cannot.
        let is_intact = !is_deleted(binding)
            && binding["subjects"] == subjects(user)
            && access_hash(user, &format!("{namespace}/{kind}/{role}")) == key.access_hash()
            && (end.is_some() || annotations[END] == NEVER);
        self.late_writes.note_seen(&key);
        self.bindings.insert(key.clone(), (namespace.to_owned(), metadata["uid"].clone()));
        Some((key, Entry { grant: annotations[GRANT].as_str().map(str::to_owned), end, is_intact }))
    }

    fn create(&mut self, access: &Access) -> Result<(), Failure> {
        let user = access.user.as_str();
        let [namespace, kind, role] = parts(access);
        self.require_role(access)?;
        let binding = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": "RoleBinding",
            "metadata": {
                "name": format!("{NAME_PREFIX}{}", access.key),
                "labels": { "app.kubernetes.io/managed-by": "portcullis", OWNER: self.owner },
                "annotations": { GRANT: access.grant, END: end(access), USER: user, NAMESPACE: namespace },
            },
            "roleRef": { "apiGroup": GROUP, "kind": kind, "name": role },
            "subjects": subjects(user),
        });
        // By default, the server keeps trying long after the broker has stopped waiting.
        let path = format!("/namespaces/{namespace}/rolebindings?timeout={}s", https::REQUEST_TIMEOUT.as_secs());
        let created = self.call("POST", &path, Some(&binding), &[]);
        self.late_writes.note(&access.key, &created);
        if !matches!(created, Err(Failure::Refused(_))) {
            let uid = created.as_ref().map_or(Value::Null, |created| created["metadata"]["uid"].clone());
            self.bindings.insert(access.key.clone(), (namespace.to_owned(), uid));
        }
        let is_intact = self.note(&created?).is_some_and(|(_, entry)| entry.is_intact);
        if is_intact { Ok(()) } else { Err(Failure::Unavailable("the server changed the new binding".to_owned())) }
    }

    /// Fails if the role is missing, because the server accepts a binding to it all the same.
    fn require_role(&mut self, access: &Access) -> Result<(), Failure> {
        let [namespace, kind, role] = parts(access);
        let name = percent_encoding::utf8_percent_encode(role, ESCAPED);
        let path = if kind == "Role" {
            format!("/namespaces/{namespace}/roles/{name}")
        } else {
            format!("/clusterroles/{name}")
        };
        match self.call("GET", &path, None, &[404]) {
            Ok(Value::Null) => Err(Failure::Refused(format!("the {kind} `{role}` does not exist: create it"))),
            // The permission is optional, because brokers have been set up without it.
            Err(Failure::Refused(error)) => {
                if self.unreadable_roles.insert(path) {
                    tracing::warn!(role, %error, "cannot verify that the role exists; give the broker `get` on it");
                }
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Removes a binding. Only a read confirms that: a webhook can refuse a deletion with any status, and undo a patch.
    fn delete(&mut self, namespace: &str, key: &Key, mut uid: Value) -> Result<(), Failure> {
        let path = path(namespace, key);
        // The precondition spares another binding that has taken the name.
        let options =
            |uid: &Value| json!({ "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": { "uid": uid } });
        let mut answer =
            if uid.is_null() { Ok(Value::Null) } else { self.call("DELETE", &path, Some(&options(&uid)), &[]) };
        let mut left = self.find(namespace, key)?;
        // A binding that was restored from a backup has another UID.
        if let Some(binding) = left.take_if(|binding| uid.is_null() || binding["metadata"]["uid"] != uid) {
            if self.note(&binding).is_none() {
                return Err(Failure::Refused(format!(
                    "`{path}` lacks the broker's mark, and may give access: delete it"
                )));
            }
            uid.clone_from(&binding["metadata"]["uid"]);
            answer = self.call("DELETE", &path, Some(&options(&uid)), &[]);
            left = self.find(namespace, key)?;
        }
        // A binding with a finalizer stays, and still gives access.
        if left.as_ref().is_some_and(is_deleted) {
            answer = self.call("PATCH", &path, Some(&json!({ "metadata": { "uid": uid }, "subjects": null })), &[]);
            left = self.find(namespace, key)?;
        }
        if left.is_some() {
            answer?;
            return Err(Failure::Refused(format!("`{path}` remains after its deletion: find out what keeps it")));
        }
        self.bindings.remove(key);
        Ok(())
    }

    /// Deletes a batch of unwanted bindings, because a failed list must not delay a revocation. They take turns, so that one that
    /// fails holds back no other.
    fn delete_unwanted(&mut self) {
        let began = Instant::now();
        let mut keys = Vec::from_iter(std::mem::take(&mut self.unwanted));
        keys.sort_by_key(|key| Some(key) <= self.last_tried.as_ref());
        let turns = self.turns(&keys);
        for key in keys.into_iter().take_while(|_| began.elapsed() < BATCH_TIME_MAX) {
            match self.delete_in_turn(&turns, &key) {
                Ok(()) => tracing::info!(%key, "removed access"),
                Err(failure) => tracing::debug!(%key, %failure, "cannot confirm a deletion"),
            }
            self.last_tried = Some(key);
        }
    }

    fn turns(&self, keys: &[Key]) -> Turns {
        self.stalls.turns(keys.iter().filter_map(|key| Some((self.bindings.get(key)?.0.as_str(), key))))
    }

    fn delete_in_turn(&mut self, turns: &Turns, key: &Key) -> Result<(), Failure> {
        let Some((namespace, uid)) = self.bindings.get(key).cloned() else { return Ok(()) };
        self.stalls.await_turn(turns, &namespace, key)?;
        self.isolate(&namespace, key, |this| this.delete(&namespace, key, uid))
    }
}

impl Target for Kubernetes {
    fn note_wanted(&mut self, accesses: &mut dyn Iterator<Item = &Access>) {
        self.unwanted = self.bindings.keys().cloned().collect();
        for access in accesses {
            self.unwanted.remove(&access.key);
        }
    }

    fn list(&mut self) -> Result<BTreeMap<Key, Entry>, Failure> {
        self.late_writes.expire();
        // A known binding that is not listed may only have lost its label.
        let mut entries: BTreeMap<Key, Entry> =
            self.bindings.keys().map(|key| (key.clone(), Entry::default())).collect();
        let mut next = String::new();
        loop {
            // All namespaces are listed, so that a binding is found after its rule was changed.
            let query = form_urlencoded::Serializer::new(String::new())
                .append_pair("labelSelector", &format!("{OWNER}={}", self.owner))
                .append_pair("limit", &PAGE_SIZE.to_string())
                .append_pair("continue", &next)
                .finish();
            let page = self.page(&format!("/rolebindings?{query}")).inspect_err(|_| self.delete_unwanted())?;
            entries.extend(page["items"].as_array().into_iter().flatten().filter_map(|binding| self.note(binding)));
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                return Ok(entries);
            }
        }
    }

    fn recall(&mut self, access: &Access) -> bool {
        self.bindings.insert(access.key.clone(), (parts(access)[0].to_owned(), Value::Null));
        true
    }

    fn late_writes(&self) -> Option<&LateWrites> {
        Some(&self.late_writes)
    }

    fn add(&mut self, accesses: &[&Access]) -> Result<Results, Failure> {
        one_by_one(accesses, |access| self.isolate(parts(access)[0], &access.key, |this| this.create(access)))
    }

    fn set_end(&mut self, access: &Access) -> Result<(), Failure> {
        let Some((namespace, uid)) = self.bindings.get(&access.key).cloned() else { return Ok(()) };
        let change = json!({ "metadata": { "uid": uid, "annotations": { END: end(access) } } });
        let path = path(&namespace, &access.key);
        self.isolate(&namespace, &access.key, |this| this.call("PATCH", &path, Some(&change), &[]).map(drop))
    }

    fn remove(&mut self, keys: &[Key]) -> Result<Results, Failure> {
        let turns = self.turns(keys);
        one_by_one(keys, |key| self.delete_in_turn(&turns, key))
    }
}

fn rule(settings: &RuleSettings) -> anyhow::Result<Rule> {
    let RuleSettings { role, scope, namespace, cluster_role, namespace_role } = settings;
    let is_label = namespace.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    ensure!(is_label && !namespace.is_empty(), "`{namespace}` is not a namespace: use a-z, 0-9 and `-`");
    let (kind, name) = match (cluster_role, namespace_role) {
        (Some(name), None) => ("ClusterRole", name),
        (None, Some(name)) => ("Role", name),
        _ => bail!("the rule for `{role}` on `{scope}` needs either `cluster-role` or `namespace-role`"),
    };
    Rule::new(role, scope, format!("{namespace}/{kind}/{name}"))
}

/// Returns the namespace, and the kind and the name of the role.
fn parts(access: &Access) -> [&str; 3] {
    access.gives.splitn(3, '/').collect::<Vec<_>>().try_into().expect("INVARIANT: `rule` joins three parts")
}

fn path(namespace: &str, key: &Key) -> String {
    format!("/namespaces/{namespace}/rolebindings/{NAME_PREFIX}{key}")
}

fn is_deleted(binding: &Value) -> bool {
    !binding["metadata"]["deletionTimestamp"].is_null()
}

/// Returns whether only a finalizer keeps the binding, and it gives no access.
fn is_emptied(binding: &Value) -> bool {
    is_deleted(binding) && binding["subjects"].is_null()
}

fn subjects(user: &str) -> Value {
    json!([{ "apiGroup": GROUP, "kind": "User", "name": user }])
}

fn end(access: &Access) -> String {
    access.end.map_or(NEVER.to_owned(), |end| end.to_string())
}
