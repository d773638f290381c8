//! Helpers for binary protobuf messages.

use std::fmt::Debug;

use portcullis_wire::FieldError;
use prost::Message;

/// Decodes a message and checks that it round-trips. Bytes are compared because a NaN is not equal to itself.
pub(crate) fn decoded<M: Message + Default>(input: &[u8]) -> Option<M> {
    let message = M::decode(input).ok()?;
    let bytes = message.encode_to_vec();
    let again = M::decode(bytes.as_slice()).expect("a message that was written can be read");
    assert_eq!(again.encode_to_vec(), bytes);
    Some(message)
}

/// Returns the converted value, or checks that the error names the expected field.
pub(crate) fn meant<T: Debug>(field: &str, result: Result<T, FieldError>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) => {
            assert!(error.field.starts_with(field), "{error} is about `{field}`");
            assert!(!error.problem.is_empty(), "{error} says nothing");
            None
        }
    }
}

/// Runs the property selected by the first byte.
pub(crate) fn chosen(properties: &[fn(&[u8])], input: &[u8]) {
    if let Some((first, rest)) = input.split_first() {
        properties[usize::from(*first) % properties.len()](rest);
    }
}
