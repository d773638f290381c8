//! Parses script commands.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_lease::Roster;
use portcullis_model::{
    CertificateAuthority, Context, Fingerprint, IdempotencyKey, NodeId, Quota, Revision, RiskScore, Route, RouteSpec,
};

use super::arguments::{create_grant, end, grant_filter, milliseconds, parsed, role};
use super::{LineError, Settings, access_review, alert, elevation, number, numbers, webhook};
use crate::command::{
    AdmitByToken, AdmitNode, CompactHistory, ConfigureLeases, ConfigureTenant, CreateJoinToken, CreateLock,
    CreateTenant, DeactivateSubject, DeleteLock, DeleteObject, DeleteRelationships, DeleteRole, DeleteTenant,
    DeleteTuples, DropAuthority, DueEnd, DueLock, DueRelationship, DueStart, EraseSubject, ExpireGrants, ExpireLocks,
    ExpireRelationships, Initialise, InstallAuthority, OffboardSubject, RaiseVersion, ReactivateSubject,
    ReplaceSubjects, ResetTime, RetireNode, RevokeByFilter, RevokeGrants, RevokeJoinToken, RotateSigningKey,
    SetHistoryRetention, SetLeaderPreference, SetNotBefore, SetRisk, SettleLeases, SkipEntry, StartGrants, Update,
    WitnessHead, WriteRelationships, WriteRoutes, WriteSchema,
};
use crate::{
    Command, Envelope, Fact, FailedGuard, GuardResult, GuardVerdict, Guards, Idempotency, Observed, Precondition,
    Target,
};

/// Settings for a single command.
#[derive(Default)]
pub(super) struct Own {
    key: Option<IdempotencyKey>,
    preconditions: Vec<Precondition>,
}

impl Own {
    /// Reads the lines before a command.
    pub(super) fn read(lines: &[String]) -> Result<Self, LineError> {
        let mut own = Self::default();
        for line in lines {
            match line.split_whitespace().collect::<Vec<_>>().as_slice() {
                ["key", key] => own.key = Some(key.parse()?),
                ["require", words @ ..] => own.preconditions.push(precondition(words)?),
                _ => return Err(LineError::Unclear),
            }
        }
        Ok(own)
    }
}

/// A command with its own settings.
pub(super) struct Request {
    text: String,
    own: Own,
    metadata: Option<Context>,
    command: Command,
}

impl Request {
    pub(super) fn read(text: &str, own: &[String]) -> Result<Self, LineError> {
        let (metadata, plain) = match text.trim().strip_prefix("annotated ").and_then(|rest| rest.split_once(' ')) {
            Some((metadata, plain)) => (Some(metadata.parse().map_err(|_| LineError::Unclear)?), plain),
            None => (None, text),
        };
        Ok(Self { text: text.trim().to_owned(), own: Own::read(own)?, metadata, command: command(plain)? })
    }

    /// Builds the command's envelope from the current settings.
    pub(super) fn envelope(self, moment: &Settings) -> Envelope {
        let digest = digest(&format!("{:?} {:?} {}", moment.reason, self.own.preconditions, self.text));
        Envelope {
            version: moment.version,
            tenant: moment.tenant.clone(),
            actor: moment.actor.clone(),
            reason: moment.reason.clone(),
            idempotency: self.own.key.map(|key| Idempotency { key, digest }),
            preconditions: self.own.preconditions,
            stamp: moment.stamp,
            salt: [0; 16],
            metadata: self.metadata,
            command: self.command,
        }
    }
}

/// A substitute for the request digest. The machine only compares digests, so FNV-1a is enough.
fn digest(text: &str) -> [u8; 32] {
    let hash = text
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    let mut digest = [0; 32];
    digest[..8].copy_from_slice(&hash.to_be_bytes());
    digest
}

fn restore(cluster: portcullis_model::ClusterId, node: NodeId) -> Command {
    let last = portcullis_model::Revision(0);
    let first = portcullis_model::Revision(1);
    let succession = crate::command::Succession { previous: cluster, committed: last, last, first };
    let restore = crate::command::RestoreCluster { cluster, node, succession, authorities: Vec::new() };
    Command::RestoreCluster(Box::new(restore))
}

/// Parses a trust command, if the words are one.
fn about_trust(words: &[&str]) -> Result<Option<Command>, LineError> {
    Ok(Some(match words {
        ["admit-by-token", node, token, secret] => Command::AdmitByToken(AdmitByToken {
            node: NodeId(number(node)?),
            token: token.parse()?,
            proof: digest(secret),
            applicant: digest(node),
        }),
        ["create-join-token", id, secret, "until", expires] => Command::CreateJoinToken(CreateJoinToken {
            id: id.parse()?,
            proof: digest(secret),
            expires: expires.parse()?,
        }),
        ["revoke-join-token", id] => Command::RevokeJoinToken(RevokeJoinToken { id: id.parse()? }),
        ["set-not-before", subject] => Command::SetNotBefore(SetNotBefore { subject: subject.parse()?, time: None }),
        ["set-not-before", subject, time] => {
            Command::SetNotBefore(SetNotBefore { subject: subject.parse()?, time: Some(time.parse()?) })
        }
        ["rotate-signing-key", name] => Command::RotateSigningKey(RotateSigningKey {
            first: digest("first"),
            public: digest(name),
            sealed: name.as_bytes().to_vec(),
        }),
        ["witness-head", log, size, root, "by", key, words @ ..] => {
            let (before, keys) = match words {
                ["after", size, root, keys @ ..] => (Some((number(size)?, digest(root))), keys),
                keys => (None, keys),
            };
            let keys = [key].into_iter().chain(keys).map(|key| digest(key)).collect();
            let log = (*log).to_owned();
            let key = digest(key);
            let size = number(size)?;
            let root = digest(root);
            Command::WitnessHead(WitnessHead { log, key, keys, before, size, root })
        }
        ["set-leader-preference", regions @ ..] => {
            let regions = regions.iter().map(|region| region.parse()).collect::<Result<_, _>>()?;
            Command::SetLeaderPreference(SetLeaderPreference { regions })
        }
        ["restore-cluster", cluster, node] => restore(cluster.parse()?, NodeId(number(node)?)),
        ["skip-entry", tenant, caller, key, text @ ..] => {
            let digest = digest(&format!("None [] {}", text.join(" ")));
            let tenant = tenant.parse()?;
            let caller = caller.parse()?;
            let command = text.join(" ");
            let idempotency = Some(Idempotency { key: key.parse()?, digest });
            Command::SkipEntry(Box::new(SkipEntry { tenant, caller, command, idempotency, digest }))
        }
        ["reset-time"] => Command::ResetTime(ResetTime),
        ["install-authority", name] => Command::InstallAuthority(InstallAuthority { authority: authority(name) }),
        ["drop-authority", name] => Command::DropAuthority(DropAuthority { fingerprint: authority(name).fingerprint }),
        _ => return Ok(None),
    }))
}

/// Parses rules of the form `ID|METHODS|PATH`, and deletions of the form `-ID`.
fn routes(words: &[&str], replaces_all: bool) -> Result<WriteRoutes, LineError> {
    let mut command = WriteRoutes { put: Vec::new(), delete: [].into(), replaces_all };
    for word in words {
        if let Some(id) = word.strip_prefix('-') {
            command.delete.insert(id.parse()?);
            continue;
        }
        let fields: Vec<String> = word.split('|').map(str::to_owned).collect();
        let [id, methods, path] = fields.try_into().map_err(|_| LineError::Unclear)?;
        let methods = methods.split_terminator(',').map(str::to_owned).collect();
        let permission = "view".to_owned();
        let resource = "site:main".to_owned();
        let spec = RouteSpec { id, host: String::new(), methods, path, permission, resource };
        command.put.push(Route::try_from(spec).map_err(|_| LineError::Unclear)?);
    }
    Ok(command)
}

/// Parses a lock command, if the words are one.
fn about_locks(words: &[&str]) -> Result<Option<Command>, LineError> {
    Ok(Some(match words {
        ["create-lock", id, target, words @ ..] => {
            let id = id.parse()?;
            let target = target.parse()?;
            let end = end(words)?;
            Command::CreateLock(CreateLock { id, target, end })
        }
        ["set-risk", subject, score] => {
            let score = match *score {
                "unknown" => None,
                score => Some(RiskScore::try_from(number::<u32>(score)?).map_err(|_| LineError::Unclear)?),
            };
            Command::SetRisk(SetRisk { subject: subject.parse()?, score })
        }
        [verb @ ("write-routes" | "replace-routes"), words @ ..] => {
            Command::WriteRoutes(routes(words, *verb == "replace-routes")?)
        }
        ["deactivate-subject", subject] => Command::DeactivateSubject(DeactivateSubject { subject: subject.parse()? }),
        ["reactivate-subject", subject] => Command::ReactivateSubject(ReactivateSubject { subject: subject.parse()? }),
        ["offboard-subject", subject, max] => {
            Command::OffboardSubject(OffboardSubject { subject: subject.parse()?, max: number(max)? })
        }
        ["offboard-subject", subject, max, "keep-links"] => {
            let offboarding = OffboardSubject { subject: subject.parse()?, max: number(max)? };
            Command::OffboardKeepingLinks(crate::command::OffboardKeepingLinks { offboarding })
        }
        ["delete-lock", id] => Command::DeleteLock(DeleteLock { id: id.parse()? }),
        ["expire-locks", words @ ..] => Command::ExpireLocks(ExpireLocks { due: ended_locks(words)? }),
        _ => return Ok(None),
    }))
}

/// Returns a dummy certificate authority derived from a name.
fn authority(name: &str) -> CertificateAuthority {
    CertificateAuthority {
        fingerprint: Fingerprint(digest(name)),
        certificate: name.into(),
        cross_certificate: Vec::new(),
        sealed_key: Vec::new(),
    }
}

fn precondition(words: &[&str]) -> Result<Precondition, LineError> {
    match words {
        ["only-adds"] => return Ok(Precondition::OnlyAdds),
        ["rights-since", revision] => return Ok(Precondition::RightsSince(Revision(number(revision)?))),
        ["not-suspended", tenant, subject, since] => {
            let tenant = tenant.parse()?;
            let subject = subject.parse()?;
            let since = Revision(number(since)?);
            return Ok(Precondition::NotSuspended(crate::NotSuspended { tenant, subject, since, is_exempt: false }));
        }
        ["token-groups", groups @ ..] => {
            return Ok(Precondition::TokenGroups(groups.iter().map(|group| group.parse()).collect::<Result<_, _>>()?));
        }
        ["agent-user", user, groups @ ..] => {
            let groups = groups.iter().map(|group| group.parse()).collect::<Result<_, _>>()?;
            return Ok(Precondition::AgentUser(Box::new(crate::Party { subject: user.parse()?, groups })));
        }
        ["guard", verdict, guard @ ..] => {
            let refused = |result| GuardVerdict::Refused(FailedGuard { position: 0, result });
            let verdict = match *verdict {
                "allowed" => GuardVerdict::Allowed,
                "denied" => refused(GuardResult::Denied),
                "unevaluated" => GuardVerdict::Unevaluated,
                _ => return Err(LineError::Unclear),
            };
            let checks = vec![guard.join(" ").parse().map_err(|_| LineError::Unclear)?];
            return Ok(Precondition::Guards(Box::new(Guards { checks, verdict })));
        }
        ["tenant-created-by", revision] => return Ok(Precondition::TenantCreatedBy(Revision(number(revision)?))),
        ["observed", tenant, words @ ..] => {
            return Ok(Precondition::Observed(Box::new(Observed { tenant: tenant.parse()?, fact: fact(words)? })));
        }
        ["holdings-since", tenant, revision] => {
            return Ok(Precondition::HoldingsSince(tenant.parse()?, Revision(number(revision)?)));
        }
        _ => {}
    }
    let [kind, name, expected @ ..] = words else { return Err(LineError::Unclear) };
    let target = match *kind {
        "role" => Target::Role(name.parse()?),
        "grant" => Target::Grant(name.parse()?),
        "relationship" => Target::tuples(name.parse()?),
        _ => return Err(LineError::Unclear),
    };
    match expected {
        ["exists"] => Ok(Precondition::Exists(target)),
        ["missing"] => Ok(Precondition::Missing(target)),
        ["at", revision] => Ok(Precondition::At(target, Revision(number(revision)?))),
        _ => Err(LineError::Unclear),
    }
}

fn fact(words: &[&str]) -> Result<Fact, LineError> {
    Ok(match words {
        ["grant", id, "missing"] => Fact::Grant(id.parse()?, None),
        ["grant", id, "at", revision] => Fact::Grant(id.parse()?, Some(Revision(number(revision)?))),
        ["role", id, "has", permissions @ ..] => {
            Fact::Permissions(id.parse()?, permissions.iter().map(|one| one.parse()).collect::<Result<_, _>>()?)
        }
        ["custom-role", id] => Fact::CustomRoles([id.parse()?].into()),
        ["no-scim"] => Fact::ScimSettings(None),
        ["no-risk", subject] => Fact::Risk(subject.parse()?, None),
        ["no-administrator", target] => Fact::NoAdministrator(target.parse()?),
        _ => return Err(LineError::Unclear),
    })
}

pub(super) fn command(text: &str) -> Result<Command, LineError> {
    if let Some(parts) = text.trim().strip_prefix("apply-configuration ") {
        return super::configuration::command(parts);
    }
    let words: Vec<String> = text.split_whitespace().flat_map(expand).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    if let Some(command) = about_trust(&words)?.or(about_locks(&words)?).or(role(&words)?) {
        return Ok(command);
    }
    if let Some(command) = super::import::command(&words)?.or(super::openfga::command(&words)?) {
        return Ok(command);
    }
    if let Some(step) = elevation::step(&words)?.or(access_review::step(&words)?) {
        return Ok(Command::Elevate(step));
    }
    Ok(match words.as_slice() {
        ["initialise", cluster, node] => {
            Command::Initialise(Initialise { cluster: cluster.parse()?, node: NodeId(number(node)?) })
        }
        ["idp", words @ ..] => Command::Idp(Box::new(super::idp::step(words)?)),
        ["shard", words @ ..] => Command::Shard(Box::new(super::shard::step(words)?)),
        ["raise-version", version] => Command::RaiseVersion(RaiseVersion { version: number(version)? }),
        ["admit-node", node] => Command::AdmitNode(AdmitNode { node: NodeId(number(node)?) }),
        ["retire-node", node] => Command::RetireNode(RetireNode { node: NodeId(number(node)?) }),
        ["configure-leases", words @ ..] => Command::ConfigureLeases(configure_leases(words)?),
        ["set-history-retention", seconds] => {
            Command::SetHistoryRetention(SetHistoryRetention { seconds: number(seconds)? })
        }
        ["compact-history", floor] => Command::CompactHistory(CompactHistory { floor: Revision(number(floor)?) }),
        ["erase-subject", subject] => {
            Command::EraseSubject(EraseSubject { subject: subject.parse()?, rows: Vec::new(), last: true })
        }
        ["settle-leases", changed_at] => Command::SettleLeases(SettleLeases { changed_at: number(changed_at)? }),
        ["create-tenant", id] => Command::CreateTenant(CreateTenant { id: id.parse()? }),
        ["delete-tenant", id] => Command::DeleteTenant(DeleteTenant { id: id.parse()? }),
        ["configure-tenant", id, words @ ..] => {
            Command::ConfigureTenant(ConfigureTenant { id: id.parse()?, quotas: quotas(words)? })
        }
        ["delete-role", id] => Command::DeleteRole(DeleteRole { id: id.parse()? }),
        ["create-grant", id, subject, role, scope, window @ ..] => {
            Command::CreateGrant(Box::new(create_grant([id, subject, role, scope], window)?))
        }
        ["revoke-grants", ids @ ..] => Command::RevokeGrants(RevokeGrants { ids: parsed(ids)? }),
        ["revoke-by-filter", words @ ..] => Command::RevokeByFilter(RevokeByFilter { filter: grant_filter(words)? }),
        ["start-grants", words @ ..] => Command::StartGrants(StartGrants { due: starts(words)? }),
        ["expire-grants", words @ ..] => Command::ExpireGrants(ExpireGrants { due: ends(words)? }),
        ["write-schema", ..] => {
            // Use the raw text, to preserve the schema's whitespace.
            let text = text.trim_start().strip_prefix("write-schema").unwrap_or(text).trim();
            Command::WriteSchema(WriteSchema { text: text.to_owned() })
        }
        ["expire-relationships", words @ ..] => {
            Command::ExpireRelationships(ExpireRelationships { due: expired(words)? })
        }
        ["write-relationships", words @ ..] => {
            Command::WriteRelationships(WriteRelationships { updates: updates(words)? })
        }
        ["delete-relationships", filter] => {
            Command::DeleteRelationships(DeleteRelationships { filter: filter.parse()? })
        }
        ["delete-tuples", filter, "most", max, words @ ..] => {
            let partly = match words {
                [] => false,
                ["partly"] => true,
                _ => return Err(LineError::Unclear),
            };
            Command::DeleteTuples(DeleteTuples { filter: filter.parse()?, max: number(max)?, partly })
        }
        ["replace-subjects", resource, relation, subjects @ ..] => {
            let touch = |subject| format!("{resource}#{relation}@{subject}").parse().map(Update::touch);
            let kept = WriteRelationships { updates: subjects.iter().map(touch).collect::<Result<_, _>>()? };
            Command::ReplaceSubjects(ReplaceSubjects { resource: resource.parse()?, relation: relation.parse()?, kept })
        }
        ["delete-object", object] => Command::DeleteObject(DeleteObject { object: object.parse()? }),
        ["raise-alert", words @ ..] => return alert::raise(words),
        _ => return webhook::command(&words),
    })
}

/// Expands a word that contains a range.
fn expand(word: &str) -> Vec<String> {
    let split = word.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?)));
    let Some((before, (range, after))) = split else { return vec![word.to_owned()] };
    match numbers(range) {
        Some(numbers) => numbers.map(|n| format!("{before}{n}{after}")).collect(),
        None => vec![word.to_owned()],
    }
}

fn configure_leases(words: &[&str]) -> Result<ConfigureLeases, LineError> {
    let (words, roster) = match words {
        [words @ .., "roster", "all"] => (words, Some(Roster::Everyone)),
        _ => match words.iter().position(|word| *word == "roster") {
            Some(at) => {
                let nodes = words[at + 1..].iter().map(|node| number(node)).collect::<Result<_, _>>()?;
                (&words[..at], Some(Roster::Only(nodes)))
            }
            None => (words, None),
        },
    };
    let mut command = ConfigureLeases { roster, ..ConfigureLeases::default() };
    let (pairs, []) = words.as_chunks::<2>() else { return Err(LineError::Unclear) };
    for [part, wanted] in pairs {
        let time = || milliseconds(wanted).map(|ms| Some(Duration::from_millis(ms.get())));
        match *part {
            "length" => command.length = time()?,
            "renewal" => command.renewal = time()?,
            "lag" => command.lag = time()?,
            "drift" => command.drift_ppm = Some(number(wanted)?),
            _ => return Err(LineError::Unclear),
        }
    }
    Ok(command)
}

/// `grants 100 watchers none`.
fn quotas(words: &[&str]) -> Result<BTreeMap<Quota, Option<u64>>, LineError> {
    let (pairs, []) = words.as_chunks::<2>() else { return Err(LineError::Unclear) };
    let change = |[quota, max]: &[&str; 2]| {
        let max = if *max == "none" { None } else { Some(number(max)?) };
        Ok((quota.parse().map_err(|_| LineError::Unclear)?, max))
    };
    pairs.iter().map(change).collect()
}

fn starts(words: &[&str]) -> Result<Vec<DueStart>, LineError> {
    let (all, []) = words.as_chunks::<6>() else { return Err(LineError::Unclear) };
    let start = |[tenant, id, version, subject, role, scope]: &[&str; 6]| {
        Ok(DueStart {
            tenant: tenant.parse()?,
            id: id.parse()?,
            version: Revision(number(version)?),
            subject: subject.parse()?,
            role: role.parse()?,
            scope: scope.parse()?,
        })
    };
    all.iter().map(start).collect()
}

fn ends(words: &[&str]) -> Result<Vec<DueEnd>, LineError> {
    let (all, []) = words.as_chunks::<3>() else { return Err(LineError::Unclear) };
    let end = |[tenant, id, version]: &[&str; 3]| {
        Ok(DueEnd { tenant: tenant.parse()?, id: id.parse()?, version: Revision(number(version)?) })
    };
    all.iter().map(end).collect()
}

fn ended_locks(words: &[&str]) -> Result<Vec<DueLock>, LineError> {
    let (all, []) = words.as_chunks::<3>() else { return Err(LineError::Unclear) };
    let end = |[tenant, id, version]: &[&str; 3]| {
        Ok(DueLock { tenant: tenant.parse()?, id: id.parse()?, version: Revision(number(version)?) })
    };
    all.iter().map(end).collect()
}

fn expired(words: &[&str]) -> Result<Vec<DueRelationship>, LineError> {
    let (all, []) = words.as_chunks::<3>() else { return Err(LineError::Unclear) };
    let due = |[tenant, relationship, expires]: &[&str; 3]| {
        let tenant = tenant.parse()?;
        let relationship = relationship.parse()?;
        Ok(DueRelationship { tenant, relationship, expires: expires.parse()? })
    };
    all.iter().map(due).collect()
}

pub(super) fn updates(words: &[&str]) -> Result<Vec<Update>, LineError> {
    let mut updates = Vec::new();
    let mut verb = None;
    for word in words {
        match (*word, verb) {
            ("create" | "touch" | "delete", _) => verb = Some(*word),
            (tuple, Some("create")) => updates.push(Update::create(tuple.parse()?)),
            (tuple, Some("touch")) => updates.push(Update::touch(tuple.parse()?)),
            (relationship, Some(_)) => updates.push(Update::Delete(relationship.parse()?)),
            (_, None) => return Err(LineError::Unclear),
        }
    }
    Ok(updates)
}
