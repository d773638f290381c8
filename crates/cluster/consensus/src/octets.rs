//! Encodes [`Bytes`], which `serde_bytes` does not support, in one call instead of byte by byte. The encoding is the
//! same.

use bytes::Bytes;
use serde::{Deserializer, Serializer};

pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    serde_bytes::deserialize::<Vec<u8>, D>(deserializer).map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use portcullis_storage::codec;
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct AtOnce(#[serde(with = "super")] Bytes);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct OneByOne(Vec<u8>);

    #[test]
    fn the_encoding_is_the_same() {
        for length in [0, 1, 250, 251, 70_000] {
            let bytes: Vec<u8> = (0..length).map(|at| u8::try_from(at % 256).unwrap()).collect();
            let (at_once, one_by_one) = (AtOnce(Bytes::from(bytes.clone())), OneByOne(bytes));
            let encoded = codec::encode(&one_by_one);
            assert_eq!(codec::encode(&at_once), encoded);
            assert_eq!(codec::decode::<AtOnce>(&encoded).unwrap(), at_once);
            assert_eq!(codec::decode::<OneByOne>(&encoded).unwrap(), one_by_one);
        }
        // An impossibly large length is rejected before anything is allocated.
        assert!(codec::decode::<AtOnce>(&[1, 253, 0, 0, 0, 0, 0, 0, 0, 1]).is_err());
    }
}
