//! The Kubernetes target: each access is one `RoleBinding`, whose label marks its owner.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use portcullis_model::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use ureq::tls::{Certificate, ClientCert, PrivateKey};

use crate::access::{Access, Key, Mapping, Rule};
use crate::https::{self, Https};
use crate::setting_file::{SecretFile, read_file};
use crate::target::{Entry, Failure, Results, Target, one_by_one};

const GROUP: &str = "rbac.authorization.k8s.io";
const NAME_PREFIX: &str = "portcullis-";
const OWNER: &str = "portcullis/owner";
const GRANT: &str = "portcullis/grant";
const END: &str = "portcullis/end";
const USER: &str = "portcullis/user";
/// Tells a binding from the copies that some controllers make in other namespaces.
const NAMESPACE: &str = "portcullis/namespace";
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
    /// The fixed beginnings of the user name templates that start with [`RESERVED`].
    reserved_prefixes: Vec<String>,
    /// The path and the UID of each binding that was listed or added. An entry ends with the deletion of its binding.
    bindings: BTreeMap<Key, (String, Value)>,
}

impl Kubernetes {
    pub(crate) fn new(tenant: &str, name: &str, settings: &Settings) -> anyhow::Result<(Mapping, Self)> {
        let rules = settings.rules.iter().map(rule).collect::<Result<_, _>>()?;
        let mapping = Mapping::new(tenant, name, Some(settings.users.clone()), rules)?;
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
        let templates = settings.users.values().filter(|template| template.starts_with(RESERVED));
        let target = Self {
            owner: mapping.owner.clone(),
            api: Https::new("server", &settings.server, settings.ca_file.as_deref(), certificate)?,
            token: settings.token_file.as_deref().map(|path| SecretFile::new("token-file", path)).transpose()?,
            reserved_prefixes: templates.filter_map(|template| template.split('{').next()).map(str::to_owned).collect(),
            bindings: BTreeMap::new(),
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
        let body = body.map(Value::to_string).unwrap_or_default();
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

    /// Remembers a binding if this broker created it and it can still give access.
    fn note(&mut self, binding: &Value) -> Option<(Key, Entry)> {
        let (metadata, annotations) = (&binding["metadata"], &binding["metadata"]["annotations"]);
        let name = metadata["name"].as_str()?;
        let namespace = metadata["namespace"].as_str()?;
        let key = Key::parse(name.strip_prefix(NAME_PREFIX)?)?;
        let is_deleted = !metadata["deletionTimestamp"].is_null();
        let is_own = metadata["labels"][OWNER] == self.owner.as_str() && annotations[NAMESPACE] == namespace;
        if !is_own || (is_deleted && binding["subjects"].is_null()) {
            return None;
        }
        let is_intact = !is_deleted && binding["subjects"] == subjects(annotations[USER].as_str().unwrap_or_default());
        let end = annotations[END].as_str().and_then(|end| end.parse::<Timestamp>().ok());
        let path = format!("/namespaces/{namespace}/rolebindings/{name}");
        self.bindings.insert(key.clone(), (path, metadata["uid"].clone()));
        Some((key, Entry { grant: annotations[GRANT].as_str().map(str::to_owned), end, is_intact }))
    }

    fn create(&mut self, access: &Access) -> Result<(), Failure> {
        let user = access.user.as_str();
        if user.starts_with(RESERVED) && !self.reserved_prefixes.iter().any(|prefix| user.starts_with(prefix)) {
            return Err(Failure::Holder(format!("names that start with `{RESERVED}` are reserved by Kubernetes")));
        }
        let [namespace, kind, role] = access.gives.splitn(3, '/').collect::<Vec<_>>()[..] else {
            unreachable!("INVARIANT: `rule` joins three parts")
        };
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
        let created = self.call("POST", &format!("/namespaces/{namespace}/rolebindings"), Some(&binding), &[])?;
        let is_intact = self.note(&created).is_some_and(|(_, entry)| entry.is_intact);
        if is_intact { Ok(()) } else { Err(Failure::Unavailable("the server changed the new binding".to_owned())) }
    }

    fn delete(&mut self, key: &Key) -> Result<(), Failure> {
        let Some((path, uid)) = self.bindings.get(key) else { return Ok(()) };
        // The precondition spares another binding that has taken the name. That may give the same access, so it is no success.
        let options = json!({ "apiVersion": "v1", "kind": "DeleteOptions", "preconditions": { "uid": uid } });
        let answer = self.call("DELETE", path, Some(&options), &[404])?;
        // A binding with a finalizer stays, and still gives access.
        if !answer["metadata"]["deletionTimestamp"].is_null() {
            self.call("PATCH", path, Some(&json!({ "metadata": { "uid": uid }, "subjects": null })), &[404])?;
        }
        self.bindings.remove(key);
        Ok(())
    }
}

impl Target for Kubernetes {
    fn list(&mut self) -> Result<BTreeMap<Key, Entry>, Failure> {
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
            let page = self.call("GET", &format!("/rolebindings?{query}"), None, &[])?;
            entries.extend(page["items"].as_array().into_iter().flatten().filter_map(|binding| self.note(binding)));
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                return Ok(entries);
            }
        }
    }

    fn add(&mut self, accesses: &[&Access]) -> Result<Results, Failure> {
        one_by_one(accesses, |access| self.create(access))
    }

    fn set_end(&mut self, access: &Access) -> Result<(), Failure> {
        let Some((path, uid)) = self.bindings.get(&access.key) else { return Ok(()) };
        let change = json!({ "metadata": { "uid": uid, "annotations": { END: end(access) } } });
        self.call("PATCH", path, Some(&change), &[404]).map(drop)
    }

    fn remove(&mut self, keys: &[Key]) -> Result<Results, Failure> {
        let mut has_listed = false;
        one_by_one(keys, |key| match self.delete(key) {
            // A binding that was restored from a backup has another UID.
            Err(Failure::Refused(_)) if !has_listed => {
                has_listed = true;
                self.list()?;
                self.delete(key)
            }
            result => result,
        })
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

fn subjects(user: &str) -> Value {
    json!([{ "apiGroup": GROUP, "kind": "User", "name": user }])
}

fn end(access: &Access) -> String {
    access.end.map_or("never".to_owned(), |end| end.to_string())
}
