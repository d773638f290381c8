//! Script syntax for the commands about identity providers. Each begins with `idp`.

use std::collections::BTreeSet;
use std::num::NonZeroU64;

use portcullis_model::{Object, RelationName, Revision, RiskScore, Subject};

use super::{LineError, number};
use crate::command::End;
use crate::idp::{
    AdvanceNotBefore, ConfigureScim, ConfigureTransmitter, Deprovision, Expected, IdpCommand, Member, Profile,
    Provision, ProvisionWithAliases, Reaction, ReceiveDatedSignal, ReceiveSignal, Received, ScimSettings, Transmitter,
};

/// Parses the words after `idp`. `identity_providers.txt`, `scim_aliases.txt` and `signal_order.txt` in `testscripts` show each form.
pub(super) fn step(words: &[&str]) -> Result<IdpCommand, LineError> {
    Ok(match words {
        ["enable-scim"] => {
            let users = "user:{userName}".to_owned();
            let groups = "group:{displayName}".to_owned();
            IdpCommand::ConfigureScim(ConfigureScim {
                settings: Some(ScimSettings { users, groups, relation: "member".parse()? }),
            })
        }
        ["disable-scim"] => IdpCommand::ConfigureScim(ConfigureScim { settings: None }),
        ["provision", id, subject, expected, changes @ ..] => {
            IdpCommand::Provision(provision(id, subject, expected, changes)?)
        }
        ["deprovision", id, subject, max] => {
            let (object, relation) = parts(subject)?;
            IdpCommand::Deprovision(Deprovision { id: id.parse()?, object, relation, max: number(max)? })
        }
        ["put-transmitter", id] => IdpCommand::ConfigureTransmitter(ConfigureTransmitter::Put(Transmitter {
            id: id.parse()?,
            issuer: "https://idp".to_owned(),
            audiences: Vec::new(),
            jwks_url: None,
            jwks: None,
            subject: "scim".to_owned(),
            rules: Vec::new(),
            signature_only: false,
            modified: Revision(0),
        })),
        ["delete-transmitter", id] => IdpCommand::ConfigureTransmitter(ConfigureTransmitter::Delete(id.parse()?)),
        ["signal", transmitter, version, event, issued, subject, actions @ ..] => {
            IdpCommand::ReceiveSignal(ReceiveSignal {
                transmitter: transmitter.parse()?,
                version: Revision(number(version)?),
                received: Received { issued: issued.parse()?, event: [number::<u8>(event)?; 32] },
                subject: subject.parse()?,
                reaction: reaction(actions)?,
            })
        }
        ["aliases", names, words @ ..] => {
            let IdpCommand::Provision(user) = step(words)? else { return Err(LineError::Unclear) };
            let aliases = names.split(',').map(str::parse).collect::<Result<_, _>>()?;
            IdpCommand::ProvisionWithAliases(ProvisionWithAliases { user, aliases })
        }
        ["happened", time, words @ ..] => {
            let IdpCommand::ReceiveSignal(signal) = step(words)? else { return Err(LineError::Unclear) };
            let happened = (*time != "unknown").then(|| time.parse()).transpose()?;
            IdpCommand::ReceiveDatedSignal(ReceiveDatedSignal { signal, happened })
        }
        ["advance-not-before", subject, time] => {
            IdpCommand::AdvanceNotBefore(AdvanceNotBefore { subject: subject.parse()?, time: time.parse()? })
        }
        _ => return Err(LineError::Unclear),
    })
}

fn parts(subject: &str) -> Result<(Object, Option<RelationName>), LineError> {
    match subject.parse()? {
        Subject::Object(object) => Ok((object, None)),
        Subject::Userset { object, relation } => Ok((object, Some(relation))),
        Subject::Wildcard(_) => Err(LineError::Unclear),
    }
}

/// `expected` is `new`, `any` or a revision. A change is `inactive`, `name=NAME`, `remove=SUBJECT`, or `ID=SUBJECT` to add.
fn provision(id: &str, subject: &str, expected: &str, changes: &[&str]) -> Result<Provision, LineError> {
    let (object, relation) = parts(subject)?;
    let expected = match expected {
        "new" => Expected::Absent,
        "any" => Expected::Any,
        revision => Expected::At(Revision(number(revision)?)),
    };
    let mut profile = None;
    let mut add = Vec::new();
    let mut remove = Vec::new();
    for change in changes.iter().filter(|change| **change != "inactive") {
        match change.split_once('=').ok_or(LineError::Unclear)? {
            ("name", name) => {
                let attributes = format!(r#"{{"name":"{name}"}}"#);
                profile =
                    Some(Profile { name: name.to_owned(), external_id: None, emails: BTreeSet::new(), attributes });
            }
            ("remove", member) => remove.push(member.parse()?),
            (id, member) => add.push(Member { id: id.parse()?, subject: member.parse()? }),
        }
    }
    let is_active = !changes.contains(&"inactive");
    Ok(Provision {
        id: id.parse()?,
        object,
        relation,
        expected,
        profile,
        is_active,
        add,
        remove,
        only_restricts: false,
    })
}

/// An action is `end-elevation`, `lock`, `lock=MILLISECONDS`, `deactivate` or `risk=SCORE`.
fn reaction(actions: &[&str]) -> Result<Reaction, LineError> {
    let mut reaction = Reaction::default();
    for action in actions {
        match action.split_once('=').unwrap_or((*action, "")) {
            ("end-elevation", "") => reaction.ends_elevation = true,
            ("deactivate", "") => reaction.deactivates = true,
            ("lock", "") => reaction.lock = Some(End::Never),
            ("lock", ms) => reaction.lock = NonZeroU64::new(number(ms)?).map(End::After),
            ("risk", score) => reaction.risk = RiskScore::try_from(number::<u32>(score)?).ok(),
            _ => return Err(LineError::Unclear),
        }
    }
    Ok(reaction)
}
