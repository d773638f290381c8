//! The AWS target: sessions of one IAM role.
//!
//! STS credentials cannot be withdrawn, and last at least 15 minutes. So a session policy denies all actions after the
//! grant's end, and one inline policy of the role denies every session of this broker except those of current grants.
//! That list of exceptions is the target's state. It needs no clean-up, and covers credentials that a crashed broker issued.
//!
//! INVARIANT: a written policy exempts only access that the cluster has confirmed to this process. IAM's reads can be stale, so
//! writing one back could revive a revoked session.

mod api;
pub(crate) mod fetch;
pub(crate) mod listener;
mod policy;
mod session_policy;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use aws_credential_types::Credentials;
use portcullis_http_client::aws::Partition;
use portcullis_model::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use self::api::{Api, Keys};
use self::session_policy::SessionPolicy;
use crate::access::{self, Access, Key, Mapping, Rule};
use crate::https::Https;
use crate::late_writes::{DELAY_MAX, LateWrites};
use crate::setting_file::read_file;
use crate::target::{Entry, Failure, Results, Target, one_by_one, refusal};

const ACCOUNT_DIGITS: usize = 12;
/// The shortest session that STS issues, and the longest that it issues to every caller, in seconds.
const SESSION_S_MIN: i64 = 900;
const SESSION_S_MAX: i64 = 3_600;
/// The pauses before further attempts to issue a session. An SDK does not run a failed `credential_process` again.
const RETRY_PAUSES: [Duration; 3] = [Duration::from_millis(100), Duration::from_millis(400), Duration::from_secs(1)];
/// The time after which no attempt is repeated, so that the holder is still waiting for the answer.
const RETRY_TIME_MAX: Duration = Duration::from_secs(5);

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
    #[serde(default, deserialize_with = "crate::config::duration")]
    max_session: Option<Duration>,
}

/// The limits of a rule's sessions.
#[derive(PartialEq, Eq)]
struct SessionLimits {
    policy: SessionPolicy,
    duration_s_max: i64,
}

/// Issues the sessions of one role.
pub(crate) struct Issuer {
    pub(crate) mapping: Arc<Mapping>,
    role_arn: String,
    role_name: String,
    account: String,
    /// The limits for each [`Access::gives`].
    limits: BTreeMap<String, SessionLimits>,
    keys: Keys,
    /// The id of the last access key that was found to belong to the role's account.
    verified_key: Mutex<Option<String>>,
    sts: Api,
    iam: Api,
    /// The sessions that the role's policy is known to exempt.
    exempt: Mutex<BTreeSet<Key>>,
    /// Why the last attempt to read and repair the role's policy failed.
    failure: Mutex<Option<Failure>>,
}

/// Maintains the role's inline policy.
pub(crate) struct DenyPolicy {
    issuer: Arc<Issuer>,
    /// The access that the cluster wants; `None` until it has answered.
    wanted: Option<BTreeSet<Key>>,
    /// The sessions that the policy should exempt; `None` until this process writes it.
    intended: Option<BTreeSet<Key>>,
    /// Whether this process has written the policy since the cluster answered, and no later write has an unknown outcome.
    is_written: bool,
    /// Whether the last policy that was read lacks the broker's mark.
    is_foreign: bool,
    /// Each [`Access::gives`] for which STS has issued a trial session.
    probed: BTreeSet<String>,
    late_writes: LateWrites,
    /// When this process began, until the last write of an earlier one can no longer take effect.
    started: Option<Instant>,
}

impl SessionLimits {
    fn new(rule: &RuleSettings) -> anyhow::Result<Self> {
        let text = rule.session_policy_file.as_deref().map(|path| read_file("session-policy-file", path));
        let policy = SessionPolicy::parse(text.transpose()?.as_deref());
        let policy = policy.with_context(|| format!("the session policy for `{}`", rule.role))?;
        let duration_s_max =
            rule.max_session.map_or(SESSION_S_MAX, |max| i64::try_from(max.as_secs()).unwrap_or(i64::MAX));
        ensure!(
            (SESSION_S_MIN..=SESSION_S_MAX).contains(&duration_s_max),
            "`max-session` for `{}` is {duration_s_max}s: give between 15m and 1h",
            rule.role
        );
        Ok(Self { policy, duration_s_max })
    }
}

impl Issuer {
    pub(crate) fn new(tenant: &str, name: &str, settings: &Settings) -> anyhow::Result<Self> {
        let Settings { role_arn, region, sts_endpoint, iam_endpoint, ca_file, credentials_file, profile, rules } =
            settings;
        let (partition, account, role_name) = match role_arn.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", partition, "iam", "", account, role] if role.starts_with("role/") => {
                (partition, account, role.rsplit('/').next())
            }
            _ => bail!("role-arn: `{role_arn}` is not the ARN of a role: give `arn:aws:iam::ACCOUNT:role/NAME`"),
        };
        // A refusal would also stop the removals in other targets.
        let of_region = Partition::of_region(region).name;
        if partition != of_region {
            tracing::warn!(
                name,
                role_arn,
                region,
                of_region,
                "the role is in another partition of AWS than the region"
            );
        }
        if account.len() != ACCOUNT_DIGITS || !account.bytes().all(|byte| byte.is_ascii_digit()) {
            tracing::warn!(name, account, "the account in `role-arn` must have 12 digits");
        }
        // IAM is global, and signed for one region of each partition.
        let iam_region = Partition::named(partition).map_or(region.as_str(), |partition| partition.iam_region);
        let mut limits = BTreeMap::<String, SessionLimits>::new();
        let mut mapped = Vec::new();
        for rule in rules {
            let own = SessionLimits::new(rule)?;
            let mut gives = own.policy.canonical.clone();
            // Rules with the same statements may differ otherwise.
            if limits.get(&gives).is_some_and(|other| *other != own) {
                gives = format!("{} {}", own.policy.until(None), own.duration_s_max);
            }
            mapped.push(Rule::new(&rule.role, &rule.scope, gives.clone())?);
            limits.insert(gives, own);
        }
        let keys = Keys::new(credentials_file.as_deref(), profile.as_deref())?;
        let sts = Https::new("sts-endpoint", sts_endpoint, ca_file.as_deref(), None)?;
        let iam = Https::new("iam-endpoint", iam_endpoint, ca_file.as_deref(), None)?;
        Ok(Self {
            mapping: Arc::new(Mapping::new(tenant, name, None, mapped)?),
            role_arn: role_arn.clone(),
            role_name: role_name.unwrap_or_default().to_owned(),
            account: account.to_owned(),
            limits,
            keys,
            verified_key: Mutex::default(),
            sts: Api { https: sts, service: "sts", version: "2011-06-15", region: region.clone() },
            iam: Api { https: iam, service: "iam", version: "2010-05-08", region: iam_region.to_owned() },
            exempt: Mutex::default(),
            failure: Mutex::default(),
        })
    }

    /// Returns whether a session for this access would work.
    fn is_usable(&self, access: &Access) -> bool {
        self.exempt().contains(&access.key)
    }

    /// Assumes the role, and returns the credentials in the format of `credential_process`.
    fn issue(&self, access: &Access) -> Result<Value, Failure> {
        let name = policy::session_name(&self.mapping.owner, access);
        let began = Instant::now();
        let mut answer = self.assume(access, &name);
        for pause in RETRY_PAUSES {
            if !matches!(answer, Err(Failure::Unavailable(_))) || began.elapsed() >= RETRY_TIME_MAX {
                break;
            }
            std::thread::sleep(pause);
            answer = self.assume(access, &name);
        }
        let answer = answer?;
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

    fn assume(&self, access: &Access, name: &str) -> Result<String, Failure> {
        let limits = self.limits.get(&access.gives).expect("INVARIANT: `new` stores the limits of each rule");
        let left_s = access.end.map_or(SESSION_S_MAX, |end| end.0.saturating_sub(access::now().0) / 1_000 + 1);
        self.sts.call(
            &self.credentials()?,
            &[
                ("Action", "AssumeRole"),
                ("RoleArn", &self.role_arn),
                ("RoleSessionName", name),
                ("DurationSeconds", &left_s.clamp(SESSION_S_MIN, limits.duration_s_max).to_string()),
                ("Policy", &limits.policy.until(access.end)),
            ],
        )
    }

    /// Returns the broker's credentials, which may have been rotated, if they belong to the role's account. IAM takes only a role's
    /// name, so others would put the denial on a namesake.
    fn credentials(&self) -> Result<Credentials, Failure> {
        let credentials = self.keys.current()?;
        let verified = || self.verified_key.lock().unwrap_or_else(PoisonError::into_inner);
        if verified().as_deref() == Some(credentials.access_key_id()) {
            return Ok(credentials);
        }
        let answer = self.sts.call(&credentials, &[("Action", "GetCallerIdentity")])?;
        let account = api::element(&answer, "Account").context("the answer of STS has no `Account`")?;
        if account != self.account {
            return Err(Failure::Misconfigured(format!(
                "the broker's key is of the account `{account}`, and cannot revoke sessions of `role-arn`: use a key of `{}`",
                self.account
            )));
        }
        *verified() = Some(credentials.access_key_id().to_owned());
        Ok(credentials)
    }

    fn failure(&self) -> MutexGuard<'_, Option<Failure>> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn exempt(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.exempt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DenyPolicy {
    pub(crate) fn new(issuer: Arc<Issuer>) -> Self {
        Self {
            issuer,
            wanted: None,
            intended: None,
            is_written: false,
            is_foreign: false,
            probed: BTreeSet::new(),
            late_writes: LateWrites::default(),
            started: Some(Instant::now()),
        }
    }

    fn call(&self, action: &str, document: Option<&str>) -> Result<String, Failure> {
        let name = format!("portcullis-{}", self.issuer.mapping.owner);
        let mut parameters = vec![("Action", action), ("RoleName", &self.issuer.role_name), ("PolicyName", &name)];
        parameters.extend(document.map(|document| ("PolicyDocument", document)));
        self.issuer.iam.call(&self.issuer.credentials()?, &parameters)
    }

    /// Writes the policy unless it is known to be right, and returns the keys that it exempts.
    fn repair(&mut self) -> Result<BTreeSet<Key>, Failure> {
        // A stale read could hide a late write.
        let has_settled = self.started.take_if(|at| at.elapsed() >= DELAY_MAX).is_some();
        if self.late_writes.expire() || has_settled {
            self.is_written = false;
        }
        let stored = match self.read() {
            Ok(stored) => stored,
            Err(failure) => {
                // A failed read must not delay a revocation. A failed or late write may have left one undone.
                let revokes = |keys: &BTreeSet<Key>| {
                    self.wanted.as_ref().is_some_and(|wanted| !self.is_written || !keys.is_subset(wanted))
                };
                if let Some(keys) = self.intended.clone().filter(|keys| !self.is_foreign && revokes(keys)) {
                    self.write(keys)?;
                }
                return Err(failure);
            }
        };
        let mut keys = self.intended.clone().or_else(|| stored.as_ref().map(policy::exempt)).unwrap_or_default();
        if self.has_changed()? || stored != Some(policy::deny(&self.issuer.mapping.owner, &keys)) {
            self.write(keys)?;
            keys = self.intended.clone().unwrap_or_default();
        } else if let Some(wanted) = &self.wanted {
            // A refused write may have withdrawn sessions that are wanted again.
            *self.issuer.exempt() = &keys & wanted;
        }
        Ok(keys)
    }

    /// Returns the policy, or `None` if the role has none of this name.
    fn read(&mut self) -> Result<Option<Value>, Failure> {
        let answer = match self.call("GetRolePolicy", None) {
            Err(Failure::Refused(error)) if error.contains("NoSuchEntity") => {
                self.is_foreign = false;
                return Ok(None);
            }
            answer => answer?,
        };
        let text = api::element(&answer, "PolicyDocument").unwrap_or_default();
        let text = percent_encoding::percent_decode_str(&text).decode_utf8_lossy();
        let document = serde_json::from_str::<Value>(&text).ok().filter(policy::is_own);
        self.is_foreign = document.is_none();
        let foreign = "the role has a policy with the broker's name that is not the broker's: remove it";
        document.map(Some).ok_or_else(|| Failure::Refused(foreign.to_owned()))
    }

    /// Writes a policy that exempts those of the keys that the cluster wants.
    fn write(&mut self, mut keys: BTreeSet<Key>) -> Result<(), Failure> {
        keys.retain(|key| self.wanted.as_ref().is_some_and(|wanted| wanted.contains(key)));
        self.issuer.exempt().retain(|key| keys.contains(key));
        let document = policy::deny(&self.issuer.mapping.owner, &keys).to_string();
        let result = match self.call("PutRolePolicy", Some(&document)) {
            Err(Failure::Refused(error)) if error.contains("NoSuchEntity") => {
                self.issuer.exempt().clear();
                self.probed.clear();
                let role = &self.issuer.role_arn;
                Err(Failure::Misconfigured(format!(
                    "the role `{role}` does not exist: create it, or correct `role-arn`"
                )))
            }
            result => result,
        };
        // A late write replaces newer ones, and so restores each of its exemptions.
        for key in &keys {
            self.late_writes.note(key, &result);
        }
        if result.is_ok() {
            self.issuer.exempt().clone_from(&keys);
        }
        // After an unknown outcome, the next `list` writes the policy again.
        if !matches!(result, Err(Failure::Refused(_))) {
            self.intended = Some(keys);
            self.is_written = result.is_ok() && self.wanted.is_some();
        }
        result.map(drop)
    }

    /// IAM limits the size of a policy, so a batch that it refuses is halved. If not even one fits, none does.
    fn add_exemptions(&mut self, keys: &[Key]) -> Result<Results, Failure> {
        let before = self.intended.clone();
        let mut count = keys.len();
        while count > 0 {
            let result = self.write(before.iter().flatten().chain(&keys[..count]).cloned().collect());
            // A policy that IAM will never accept, such as one that is too large, must not block later removals.
            if result.is_err() {
                self.intended.clone_from(&before);
            }
            match refusal(result)? {
                None => break,
                Some(failure) if count == 1 => return Ok(vec![Err(failure); keys.len()]),
                Some(_) => count /= 2,
            }
        }
        Ok(vec![Ok(()); count])
    }

    /// Assumes the role once for each rule, and discards the session. IAM's acceptance of the denial says nothing about the path in
    /// `role-arn`, the trust policy or the session policy.
    fn probe(&mut self, access: &Access) -> Result<(), Failure> {
        if !self.probed.contains(&access.gives) {
            // A trust policy may restrict session names, so only the key differs from the holder's.
            let trial = Access { key: access.key.zeroed(), ..access.clone() };
            self.issuer.assume(access, &policy::session_name(&self.issuer.mapping.owner, &trial))?;
            self.probed.insert(access.gives.clone());
        }
        Ok(())
    }
}

impl Target for DenyPolicy {
    fn note_wanted(&mut self, accesses: &mut dyn Iterator<Item = &Access>) {
        self.wanted = Some(accesses.map(|access| access.key.clone()).collect());
    }

    /// Only a write establishes what the policy is, so one must precede the first report.
    fn has_changed(&mut self) -> Result<bool, Failure> {
        Ok(self.wanted.is_some() && !self.is_written)
    }

    fn list(&mut self) -> Result<BTreeMap<Key, Entry>, Failure> {
        let keys = self.repair();
        *self.issuer.failure() = keys.as_ref().err().cloned();
        // AWS itself enforces the end, through the session policy.
        Ok(keys?.into_iter().map(|key| (key, Entry { is_intact: true, ..Entry::default() })).collect())
    }

    fn writes_everything(&self) -> bool {
        true
    }

    fn late_writes(&self) -> Option<&LateWrites> {
        Some(&self.late_writes)
    }

    fn add(&mut self, accesses: &[&Access]) -> Result<Results, Failure> {
        // A refusal may concern only one holder's name.
        let probes = one_by_one(accesses, |access| self.probe(access))?;
        let accepted = accesses.iter().zip(&probes).filter(|(_, probe)| probe.is_ok());
        let keys: Vec<Key> = accepted.map(|(access, _)| access.key.clone()).collect();
        let mut results = self.add_exemptions(&keys)?.into_iter();
        Ok(probes.into_iter().map_while(|probe| if probe.is_ok() { results.next() } else { Some(probe) }).collect())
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
