//! The node's only source of randomness.

use rand::Rng;

pub trait Entropy: Send + Sync + 'static {
    /// Returns 16 unpredictable bytes.
    fn bytes(&self) -> [u8; 16];
}

#[derive(Clone, Copy, Debug, Default)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn bytes(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        rand::rng().fill_bytes(&mut bytes);
        bytes
    }
}
