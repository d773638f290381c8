//! Samples of the commands, effects and refusals about identity providers.

use portcullis_machine::command::End;
use portcullis_machine::idp::{
    AdvanceNotBefore, Alias, ConfigureScim, ConfigureTransmitter, DeactivateAlias, Deprovision, Entry, Expected,
    IdpCommand, Kind, Member, Owner, Ownership, Profile, Provision, ProvisionWithAliases, Put, Reaction,
    ReceiveDatedSignal, ReceiveSignal, Received, Refusal, ScimSettings, Transmitter,
};
use portcullis_machine::import::Record;
use portcullis_model::{Label, Revision, Timestamp};

use super::{GoldenFile, scope, subject, tenant};

const RECEIVED: Received = Received { issued: Timestamp(300), event: [7; 32] };

pub(super) fn check(frozen: &mut GoldenFile) {
    frozen.chain("IdpStep", step_after);
    frozen.chain("IdpPut", put_after);
    frozen.chain("IdpRefusal", refusal_after);
    frozen.value("IdpExpected", &[Expected::Absent, Expected::Any, Expected::At(Revision(300))]);
    frozen.value("IdpDeleteTransmitter", &ConfigureTransmitter::Delete(id()));
    frozen.variant("Record", &Record::ScimSettings(settings().into()));
    frozen.variant("Record", &Record::ScimResource(entry().into()));
    frozen.variant("Record", &Record::Transmitter(transmitter().into()));
    frozen.variant("Record", &Record::ScimAlias(alias().into()));
    frozen.variant("Record", &Record::DeactivationOwner(Ownership { subject: alias().object, owner: Owner::Copy }));
}

pub(super) fn command() -> portcullis_machine::Command {
    portcullis_machine::Command::Idp(Box::new(IdpCommand::ConfigureScim(ConfigureScim { settings: None })))
}

fn id() -> Label {
    "i".parse().unwrap()
}

fn settings() -> ScimSettings {
    ScimSettings { users: "u".to_owned(), groups: "g".to_owned(), relation: "member".parse().unwrap() }
}

fn entry() -> Entry {
    let (name, external_id, emails) = ("n".to_owned(), Some("x".to_owned()), ["e".to_owned()].into());
    Entry {
        id: id(),
        object: scope(),
        relation: "member".parse().ok(),
        profile: Some(Profile { name, external_id, emails, attributes: "{}".to_owned() }),
        is_active: true,
        created_at: Timestamp(3),
        modified_at: Timestamp(4),
        modified: Revision(300),
    }
}

fn transmitter() -> Transmitter {
    Transmitter {
        id: id(),
        issuer: "iss".to_owned(),
        audiences: vec!["a".to_owned()],
        jwks_url: Some("u".to_owned()),
        jwks: None,
        subject: "s".to_owned(),
        rules: vec!["r".to_owned()],
        signature_only: true,
        modified: Revision(300),
    }
}

fn alias() -> Alias {
    Alias { object: scope(), user: id() }
}

fn provision() -> Provision {
    let Entry { id, object, relation, profile, .. } = entry();
    Provision {
        add: vec![Member { id: id.clone(), subject: subject() }],
        id,
        object,
        relation,
        expected: Expected::Any,
        profile,
        is_active: true,
        remove: vec![subject()],
        only_restricts: false,
    }
}

fn signal() -> ReceiveSignal {
    let (lock, risk) = (Some(End::Never), 80.try_into().ok());
    let reaction = Reaction { ends_elevation: true, lock, deactivates: false, risk };
    ReceiveSignal { transmitter: id(), version: Revision(300), received: RECEIVED, subject: scope(), reaction }
}

fn step_after(previous: Option<&IdpCommand>) -> Option<IdpCommand> {
    let Entry { id, object, relation, .. } = entry();
    Some(match previous {
        None => IdpCommand::ConfigureScim(ConfigureScim { settings: Some(settings()) }),
        Some(IdpCommand::ConfigureScim(_)) => IdpCommand::Provision(provision()),
        Some(IdpCommand::Provision(_)) => IdpCommand::Deprovision(Deprovision { id, object, relation, max: 300 }),
        Some(IdpCommand::Deprovision(_)) => IdpCommand::ConfigureTransmitter(ConfigureTransmitter::Put(transmitter())),
        Some(IdpCommand::ConfigureTransmitter(_)) => IdpCommand::ReceiveSignal(signal()),
        Some(IdpCommand::ReceiveSignal(_)) => {
            IdpCommand::AdvanceNotBefore(AdvanceNotBefore { subject: object, time: Timestamp(3) })
        }
        Some(IdpCommand::AdvanceNotBefore(_)) => {
            IdpCommand::ProvisionWithAliases(ProvisionWithAliases { user: provision(), aliases: [object].into() })
        }
        Some(IdpCommand::ProvisionWithAliases(_)) => {
            IdpCommand::ReceiveDatedSignal(ReceiveDatedSignal { signal: signal(), happened: Some(Timestamp(3)) })
        }
        Some(IdpCommand::ReceiveDatedSignal(_)) => {
            IdpCommand::DeactivateAlias(DeactivateAlias { subject: object, owner: Owner::DeletedUser })
        }
        Some(IdpCommand::DeactivateAlias(_)) => return None,
    })
}

fn put_after(previous: Option<&Put>) -> Option<Put> {
    Some(match previous {
        None => Put::ScimSettings(settings().into()),
        Some(Put::ScimSettings(_)) => Put::NoScimSettings,
        Some(Put::NoScimSettings) => Put::ScimResource(entry().into()),
        Some(Put::ScimResource(_)) => Put::NoScimResource { kind: Kind::Group, id: id() },
        Some(Put::NoScimResource { .. }) => Put::Transmitter(transmitter().into()),
        Some(Put::Transmitter(_)) => Put::NoTransmitter(id()),
        Some(Put::NoTransmitter(_)) => Put::Signal(RECEIVED),
        Some(Put::Signal(_)) => Put::NoSignal(RECEIVED),
        Some(Put::NoSignal(_)) => Put::ScimAlias(alias()),
        Some(Put::ScimAlias(_)) => Put::NoScimAlias(alias()),
        Some(Put::NoScimAlias(_)) => Put::DeactivationOwner(Ownership { subject: alias().object, owner: Owner::Scim }),
        Some(Put::DeactivationOwner(_)) => return None,
    })
}

fn refusal_after(previous: Option<&Refusal>) -> Option<Refusal> {
    Some(match previous {
        None => Refusal::System,
        Some(Refusal::System) => Refusal::ScimDisabled(tenant()),
        Some(Refusal::ScimDisabled(_)) => Refusal::EntryMissing(Kind::User, id()),
        Some(Refusal::EntryMissing(..)) => Refusal::NameTaken(Kind::Group),
        Some(Refusal::NameTaken(_)) => Refusal::Outdated,
        Some(Refusal::Outdated) => Refusal::Inactive(scope()),
        Some(Refusal::Inactive(_)) => Refusal::TransmitterMissing(id()),
        Some(Refusal::TransmitterMissing(_)) => Refusal::TransmittersFull { max: 300 },
        Some(Refusal::TransmittersFull { .. }) => Refusal::SignalTooOld(Timestamp(3)),
        Some(Refusal::SignalTooOld(_)) => return None,
    })
}
