//! The AWS target: sessions of one IAM role.
//!
//! STS credentials cannot be withdrawn, and last at least 15 minutes. So a session policy denies everything after the
//! grant's end, and one inline policy of the role denies every session of this broker except those of current grants.
//! That list of exceptions is the target's state. It needs no clean-up, and covers credentials that a crashed broker issued.

mod api;
pub(crate) mod fetch;
pub(crate) mod listener;
mod policy;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, bail};
use portcullis_model::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use self::api::{Api, Keys};
use crate::access::{self, Access, Key, Mapping, Rule};
use crate::https::Https;
use crate::setting_file::read_file;
use crate::target::{Entry, Failure, Results, Target, refusal};

/// The shortest session that STS issues, and the longest that it issues to every caller, in seconds.
const SESSION_S_MIN: i64 = 900;
const SESSION_S_MAX: i64 = 3_600;

/// The settings under `[aws.NAME]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Settings {
    role_arn: String,
    region: String,
    sts_endpoint: String,
    iam_endpoint: String,
    ca_file: Option<PathBuf>,
    credentials_file: Option<PathBuf>,
    profile: Option<String>,
    rules: Vec<RuleSettings>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RuleSettings {
    role: String,
    scope: String,
    session_policy_file: Option<PathBuf>,
}

/// Issues the sessions of one role.
pub(crate) struct Issuer {
    pub(crate) mapping: Arc<Mapping>,
    role_arn: String,
    role_name: String,
    sts: Api,
    iam: Api,
    /// The sessions that the role's policy is known to exempt.
    exempt: Mutex<BTreeSet<Key>>,
}

/// Maintains the role's inline policy.
pub(crate) struct DenyPolicy {
    issuer: Arc<Issuer>,
    /// The sessions that the policy should exempt. IAM's reads can be stale, so they are trusted only at the start.
    intended: Option<BTreeSet<Key>>,
    /// Whether this process has written the policy, and no later write has an unknown outcome.
    is_written: bool,
}

impl Issuer {
    pub(crate) fn new(tenant: &str, name: &str, settings: &Settings) -> anyhow::Result<Self> {
        let Settings { role_arn, region, sts_endpoint, iam_endpoint, ca_file, credentials_file, profile, rules } =
            settings;
        let (partition, role_name) = match role_arn.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", partition, "iam", "", _, role] if role.starts_with("role/") => (partition, role.rsplit('/').next()),
            _ => bail!("role-arn: `{role_arn}` is not the ARN of a role: give `arn:aws:iam::ACCOUNT:role/NAME`"),
        };
        // IAM is global, and signed for one region of each partition.
        let iam_region = match partition {
            "aws" => "us-east-1",
            "aws-cn" => "cn-north-1",
            "aws-us-gov" => "us-gov-west-1",
            _ => region.as_str(),
        };
        let rule = |rule: &RuleSettings| {
            let text = rule.session_policy_file.as_deref().map(|path| read_file("session-policy-file", path));
            let statements = policy::statements(text.transpose()?.as_deref());
            let statements = statements.with_context(|| format!("the session policy for `{}`", rule.role))?;
            Rule::new(&rule.role, &rule.scope, statements)
        };
        let keys = Keys::new(credentials_file.as_deref(), profile.as_deref())?;
        let sts = Https::new("sts-endpoint", sts_endpoint, ca_file.as_deref(), None)?;
        let iam = Https::new("iam-endpoint", iam_endpoint, ca_file.as_deref(), None)?;
        Ok(Self {
            mapping: Arc::new(Mapping::new(tenant, name, None, rules.iter().map(rule).collect::<Result<_, _>>()?)?),
            role_arn: role_arn.clone(),
            role_name: role_name.unwrap_or_default().to_owned(),
            sts: Api { https: sts, service: "sts", version: "2011-06-15", region: region.clone(), keys: keys.clone() },
            iam: Api { https: iam, service: "iam", version: "2010-05-08", region: iam_region.to_owned(), keys },
            exempt: Mutex::default(),
        })
    }

    /// Returns whether a session for this access would work.
    fn is_usable(&self, access: &Access) -> bool {
        self.exempt().contains(&access.key)
    }

    /// Assumes the role, and returns the credentials in the format of `credential_process`.
    fn issue(&self, access: &Access) -> Result<Value, Failure> {
        let left_s = access.end.map_or(SESSION_S_MAX, |end| end.0.saturating_sub(access::now().0) / 1_000 + 1);
        let name = policy::session_name(&self.mapping.owner, access);
        let answer = self.sts.call(&[
            ("Action", "AssumeRole"),
            ("RoleArn", &self.role_arn),
            ("RoleSessionName", &name),
            ("DurationSeconds", &left_s.clamp(SESSION_S_MIN, SESSION_S_MAX).to_string()),
            ("Policy", &policy::session(&access.gives, access.end)),
        ])?;
        let field = |name| api::element(&answer, name).with_context(|| format!("the answer of STS has no `{name}`"));
        let expiration = field("Expiration")?;
        // STS gives up to six digits of a second, and some SDKs read none.
        let whole = expiration.get(..19).and_then(|time| format!("{time}Z").parse::<Timestamp>().ok());
        let expires = whole.with_context(|| format!("the answer of STS has the expiration `{expiration}`"))?;
        tracing::info!(grant = %access.grant, session = %name, "issued AWS credentials");
        Ok(json!({
            "Version": 1,
            "AccessKeyId": field("AccessKeyId")?,
            "SecretAccessKey": field("SecretAccessKey")?,
            "SessionToken": field("SessionToken")?,
            "Expiration": policy::whole_seconds(access.end.map_or(expires, |end| end.min(expires))),
        }))
    }

    fn exempt(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.exempt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DenyPolicy {
    pub(crate) fn new(issuer: Arc<Issuer>) -> Self {
        Self { issuer, intended: None, is_written: false }
    }

    fn call(&self, action: &str, document: Option<&str>) -> Result<String, Failure> {
        let name = format!("portcullis-{}", self.issuer.mapping.owner);
        let mut parameters = vec![("Action", action), ("RoleName", &self.issuer.role_name), ("PolicyName", &name)];
        parameters.extend(document.map(|document| ("PolicyDocument", document)));
        self.issuer.iam.call(&parameters)
    }

    /// Returns the policy, or `None` if the role has none of this name.
    fn read(&self) -> Result<Option<Value>, Failure> {
        let answer = match self.call("GetRolePolicy", None) {
            Err(Failure::Refused(error)) if error.contains("NoSuchEntity") => return Ok(None),
            answer => answer?,
        };
        let text = api::element(&answer, "PolicyDocument").unwrap_or_default();
        let text = percent_encoding::percent_decode_str(&text).decode_utf8_lossy();
        let document = serde_json::from_str::<Value>(&text).ok().filter(policy::is_own);
        Ok(Some(document.context("the role has a policy with the broker's name that is not the broker's: remove it")?))
    }

    fn write(&mut self, keys: BTreeSet<Key>) -> Result<(), Failure> {
        self.issuer.exempt().retain(|key| keys.contains(key));
        let result = self.call("PutRolePolicy", Some(&policy::deny(&self.issuer.mapping.owner, &keys).to_string()));
        if result.is_ok() {
            self.issuer.exempt().clone_from(&keys);
        }
        // After an unknown outcome, the next `list` writes the policy again.
        if !matches!(result, Err(Failure::Refused(_))) {
            self.intended = Some(keys);
            self.is_written = result.is_ok();
        }
        result.map(drop)
    }
}

impl Target for DenyPolicy {
    fn list(&mut self) -> Result<BTreeMap<Key, Entry>, Failure> {
        let stored = self.read()?;
        let keys = self.intended.clone().or_else(|| stored.as_ref().map(policy::exempt)).unwrap_or_default();
        if !self.is_written || stored != Some(policy::deny(&self.issuer.mapping.owner, &keys)) {
            self.write(keys.clone())?;
        }
        // AWS itself enforces the end, through the session policy.
        Ok(keys.into_iter().map(|key| (key, Entry { is_intact: true, ..Entry::default() })).collect())
    }

    /// IAM limits the size of a policy, so a batch that it refuses is halved. If not even one fits, none does.
    fn add(&mut self, accesses: &[&Access]) -> Result<Results, Failure> {
        let before = self.intended.clone();
        let mut count = accesses.len();
        loop {
            let added = accesses[..count].iter().map(|access| &access.key);
            let result = self.write(before.iter().flatten().chain(added).cloned().collect());
            // A policy that IAM will never accept, such as one that is too large, must not block later removals.
            if result.is_err() {
                self.intended.clone_from(&before);
            }
            match refusal(result)? {
                None => return Ok(vec![Ok(()); count]),
                Some(failure) if count <= 1 => return Ok(vec![Err(failure); accesses.len()]),
                Some(_) => count /= 2,
            }
        }
    }

    fn set_end(&mut self, _: &Access) -> Result<(), Failure> {
        Ok(())
    }

    fn remove(&mut self, keys: &[Key]) -> Result<Results, Failure> {
        let mut left = self.intended.clone().unwrap_or_default();
        for key in keys {
            left.remove(key);
        }
        Ok(vec![refusal(self.write(left))?.map_or(Ok(()), Err); keys.len()])
    }
}
