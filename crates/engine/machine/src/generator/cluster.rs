//! Draws the commands about the cluster itself.

use std::time::Duration;

use portcullis_lease::Roster;
use portcullis_model::{CertificateAuthority, ClusterId, Fingerprint, JoinTokenId, NodeId, Quota, Revision};

use super::{Commands, TENANTS};
use crate::Command;
use crate::command::{
    AdmitByToken, AdmitNode, CompactHistory, ConfigureLeases, ConfigureTenant, CreateJoinToken, CreateTenant,
    DeleteTenant, DropAuthority, Initialise, InstallAuthority, RaiseVersion, RetireNode, RevokeJoinToken,
    RotateSigningKey, SetNotBefore, SettleLeases, WitnessHead,
};

impl Commands {
    pub(super) fn membership(&mut self) -> Command {
        let node = NodeId(self.number(5));
        match self.rng.below(5) {
            0 => Command::Initialise(Initialise { cluster: ClusterId([3; 16]), node }),
            1 | 2 => Command::AdmitNode(AdmitNode { node }),
            _ => Command::RetireNode(RetireNode { node }),
        }
    }

    pub(super) fn raise_version(&mut self) -> Command {
        Command::RaiseVersion(RaiseVersion { version: self.rng.one_of(&[0, 1, 2, 3, 8]) })
    }

    pub(super) fn leases(&mut self) -> Command {
        if self.one_in(2) {
            return Command::SettleLeases(SettleLeases { changed_at: self.rng.one_of(&[0, 0, 20, 40]) });
        }
        let only = Roster::Only([self.number(5)].into());
        let roster = self.rng.one_of(&[None, Some(Roster::Everyone), Some(only)]);
        let drift_ppm = self.rng.one_of(&[None, None, None, Some(0), Some(10_000), Some(50_000)]);
        let mut time = |ms: &[u64]| self.one_in(2).then(|| Duration::from_millis(self.rng.one_of(ms)));
        let (length, renewal, lag) =
            (time(&[0, 1_000, 2_000, 5_000, 61_000]), time(&[0, 100, 250]), time(&[0, 500, 900]));
        Command::ConfigureLeases(ConfigureLeases { length, renewal, lag, drift_ppm, roster })
    }

    pub(super) fn compact_history(&mut self) -> Command {
        // Keep the floor low enough that most of the history remains.
        Command::CompactHistory(CompactHistory { floor: Revision(self.revision().0 / 2) })
    }

    pub(super) fn trust(&mut self) -> Command {
        let fingerprint = Fingerprint([self.rng.one_of(&[1, 2]); 32]);
        let id: JoinTokenId = self.name(&["t1", "t2"]);
        match self.rng.below(9) {
            0..3 => {
                let authority = CertificateAuthority {
                    fingerprint,
                    certificate: vec![1],
                    cross_certificate: vec![3],
                    sealed_key: vec![2],
                };
                Command::InstallAuthority(InstallAuthority { authority })
            }
            3 => Command::DropAuthority(DropAuthority { fingerprint }),
            4..7 => {
                let expires = self.now.plus_ms(self.rng.one_of(&[0, 100_000, 200_000_000, 200_000_000]));
                Command::CreateJoinToken(CreateJoinToken { id, proof: [1; 32], expires })
            }
            7 => Command::RevokeJoinToken(RevokeJoinToken { id }),
            _ => {
                let (node, proof) = (NodeId(self.number(50)), [self.rng.one_of(&[1, 1, 1, 1, 2]); 32]);
                Command::AdmitByToken(AdmitByToken { node, token: id, proof, applicant: [2; 32] })
            }
        }
    }

    pub(super) fn audit(&mut self) -> Command {
        if self.one_in(3) {
            let key = self.rng.one_of(&[1, 2, 3, 4]);
            return Command::RotateSigningKey(RotateSigningKey {
                first: [0; 32],
                public: [key; 32],
                sealed: vec![key],
            });
        }
        // There are few sizes, so that a head often extends the stored one.
        let (size, before, key) = (self.rng.one_of(&[1, 2, 3]), self.rng.one_of(&[0, 1, 2]), self.rng.one_of(&[1, 2]));
        let is_forked = self.one_in(10);
        let root = |size: u8| if is_forked { [0; 32] } else { [size; 32] };
        Command::WitnessHead(WitnessHead {
            log: self.name(&["a", "b"]),
            key: [key; 32],
            keys: vec![[key; 32], [1; 32]],
            before: (1..size).contains(&before).then(|| (u64::from(before), root(before))),
            size: u64::from(size),
            root: root(size),
        })
    }

    pub(super) fn set_not_before(&mut self) -> Command {
        let time = self.rng.one_of(&[None, Some("2026-01-01T00:00:00Z"), Some("2029-01-01T00:00:00Z")]);
        let time = time.map(|time| time.parse().unwrap());
        Command::SetNotBefore(SetNotBefore { subject: self.name(&["user:a", "user:ab"]), time })
    }

    pub(super) fn create_or_delete_tenant(&mut self) -> Command {
        let id = self.rng.one_of(&TENANTS).parse().unwrap();
        if self.one_in(5) && self.deletes_tenants {
            Command::DeleteTenant(DeleteTenant { id })
        } else {
            Command::CreateTenant(CreateTenant { id })
        }
    }

    pub(super) fn configure_tenant(&mut self) -> Command {
        let (quota, max) =
            (self.rng.one_of(&Quota::ALL), self.rng.one_of(&[None, Some(0), Some(1), Some(300), Some(300)]));
        Command::ConfigureTenant(ConfigureTenant { id: self.name(&TENANTS), quotas: [(quota, max)].into() })
    }
}
