//! The keys that sign the audit log's tree heads. The first is derived from the cluster key. Keys from later rotations
//! are stored in the replicated state, encrypted with the cluster key.

use portcullis_audit::{PublicKey, Signer};
use portcullis_machine::command::RotateSigningKey;
use portcullis_model::{ClusterId, SigningKey, SigningKeys};
use portcullis_pki::ClusterKey;
use portcullis_pki::tls::Credentials;
use portcullis_wire::{self as wire, v1};

use crate::Error;

/// Key derivation context of the first key. Changing it changes the key.
const PURPOSE: &str = "portcullis: heads of the change log";

pub(crate) struct Signing {
    cluster: ClusterId,
    key: ClusterKey,
    name: String,
    purpose: String,
}

impl Signing {
    pub(crate) fn new(credentials: Option<&Credentials>, cluster: ClusterId) -> Self {
        Self {
            cluster,
            key: ClusterKey::of(credentials, cluster),
            name: format!("portcullis/{cluster}"),
            purpose: PURPOSE.to_owned(),
        }
    }

    /// Gives the log of a shard other than the root an origin and a first key of its own.
    pub(crate) fn in_shard(self, shard: portcullis_model::GroupId) -> Self {
        if shard == portcullis_node::ROOT_GROUP {
            return self;
        }
        Self { name: format!("{}/shard-{shard}", self.name), purpose: format!("{PURPOSE} of shard {shard}"), ..self }
    }

    pub(crate) fn signer(&self, keys: &SigningKeys) -> Result<Signer, Error> {
        if keys.keys.is_empty() {
            return Ok(self.first());
        }
        let opened = self.key.open(self.cluster, &keys.sealed);
        let opened =
            opened.map_err(|problem| Error::internal(format!("cannot decrypt the audit signing key: {problem}")))?;
        let seed = opened.first_chunk().ok_or_else(|| Error::internal("the audit signing key is truncated"))?;
        Ok(Signer::new(&self.name, seed))
    }

    pub(crate) fn rotation(&self, seed: &[u8; 32]) -> RotateSigningKey {
        RotateSigningKey {
            first: *self.first().public_key().bytes(),
            public: *self.public_key(seed).bytes(),
            sealed: self.key.seal(self.cluster, seed),
        }
    }

    pub(crate) fn public_key(&self, seed: &[u8; 32]) -> PublicKey {
        Signer::new(&self.name, seed).public_key().clone()
    }

    /// Returns the current and all former signing keys.
    pub(crate) fn listed(&self, keys: &SigningKeys) -> Vec<v1::SigningKey> {
        if keys.keys.is_empty() {
            let public = *self.first().public_key().bytes();
            return vec![self.wire(&SigningKey { public, since: None })];
        }
        keys.keys.iter().map(|key| self.wire(key)).collect()
    }

    fn first(&self) -> Signer {
        Signer::new(&self.name, &self.key.derive(self.cluster, &self.purpose))
    }

    fn wire(&self, SigningKey { public, since }: &SigningKey) -> v1::SigningKey {
        let key = PublicKey::new(&self.name, *public);
        let key_id = format!("{:08x}", key.id());
        v1::SigningKey { key_id, public_key: key.to_string(), since: since.map(wire::wire_timestamp) }
    }
}
