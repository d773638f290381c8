//! The key that encrypts secrets in the replicated state.

use std::fmt;

use portcullis_model::ClusterId;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use sha2::{Digest, Sha256};

const KEY_BYTES: usize = 32;

/// A key that every node of a cluster stores in its data directory, outside the replicated state. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey([u8; KEY_BYTES]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("the encrypted secret is truncated")]
    CutOff,
    /// The secret was sealed with another key or for another cluster, or was modified.
    #[error("the secret cannot be decrypted: this node has a different cluster key, or the data was modified")]
    Wrong,
}

impl ClusterKey {
    /// Generates a key from the system's random number generator.
    ///
    /// # Panics
    ///
    /// Panics if the system's random number generator fails.
    pub fn generate() -> Self {
        Self(random())
    }

    /// Returns the fallback key for clusters whose nodes do not authenticate each other and so have no cluster key.
    /// Anyone who knows the cluster ID can derive it, so it only obfuscates secrets on disk.
    pub(crate) fn known(cluster: ClusterId) -> Self {
        Self(
            Sha256::new()
                .chain_update(b"portcullis: the key that is none of ")
                .chain_update(cluster.0)
                .finalize()
                .into(),
        )
    }

    /// Derives a key for one purpose with HKDF-SHA256 (RFC 5869). The result reveals nothing about this key.
    pub fn derive(&self, cluster: ClusterId, purpose: &str) -> [u8; KEY_BYTES] {
        let info = [purpose.as_bytes()];
        let extracted = Salt::new(HKDF_SHA256, &cluster.0).extract(&self.0);
        let expanded = extracted.expand(&info, HKDF_SHA256).expect("INVARIANT: a key is short");
        let mut key = [0; KEY_BYTES];
        expanded.fill(&mut key).expect("INVARIANT: a key is as long as a hash");
        key
    }

    /// Returns the raw key, for storing it or sending it to a node that has joined.
    pub fn reveal(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Restores a stored key. Returns `None` if the length is wrong.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Encrypts a secret for a cluster with ChaCha20-Poly1305 (RFC 8439), and prepends the random nonce.
    pub fn seal(&self, cluster: ClusterId, secret: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = random();
        let mut sealed = secret.to_vec();
        let key = self.cipher();
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(cluster.0), &mut sealed)
            .expect("INVARIANT: a key is shorter than what the cipher can seal");
        [nonce.as_slice(), &sealed].concat()
    }

    /// Decrypts a secret that was sealed for a cluster, with this key or before the cluster migrated to TLS.
    pub fn open(&self, cluster: ClusterId, sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
        self.decrypt(cluster, sealed).or_else(|_| Self::known(cluster).decrypt(cluster, sealed))
    }

    fn decrypt(&self, cluster: ClusterId, sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
        let (nonce, sealed) = sealed.split_at_checked(NONCE_LEN).ok_or(OpenError::CutOff)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| OpenError::CutOff)?;
        let mut opened = sealed.to_vec();
        let secret = self.cipher().open_in_place(nonce, Aad::from(cluster.0), &mut opened);
        Ok(secret.map_err(|_| OpenError::Wrong)?.to_vec())
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(
            UnboundKey::new(&CHACHA20_POLY1305, &self.0)
                .expect("INVARIANT: a key has the length that the cipher takes"),
        )
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

/// Returns bytes from the system's random number generator.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("INVARIANT: the system has randomness");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_key_is_unique_to_its_cluster_and_purpose() {
        let (key, cluster) = (ClusterKey([7; 32]), ClusterId([1; 16]));
        let derived = key.derive(cluster, "a");
        assert_eq!(derived, key.derive(cluster, "a"));
        let others = [
            key.derive(cluster, "b"),
            key.derive(ClusterId([2; 16]), "a"),
            ClusterKey([8; 32]).derive(cluster, "a"),
            key.0,
        ];
        assert!(!others.contains(&derived));
    }

    #[test]
    fn a_sealed_secret_opens_only_with_its_key_and_cluster() {
        let (key, cluster) = (ClusterKey::generate(), ClusterId([1; 16]));
        let sealed = key.seal(cluster, b"secret");
        assert_eq!(key.open(cluster, &sealed).unwrap(), b"secret");
        assert_ne!(sealed, key.seal(cluster, b"secret"), "a nonce is used once");
        assert_eq!(key.open(ClusterId([2; 16]), &sealed), Err(OpenError::Wrong));
        assert_eq!(ClusterKey::generate().open(cluster, &sealed), Err(OpenError::Wrong));
        assert_eq!(key.open(cluster, &sealed[..5]), Err(OpenError::CutOff));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(key.open(cluster, &changed), Err(OpenError::Wrong), "byte {at}");
        }
        assert_eq!(format!("{key:?}"), "ClusterKey(…)");
    }
}
