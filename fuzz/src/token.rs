//! Consistency tokens.

use portcullis_model::{ConsistencyToken, GroupId, Revision};

pub(crate) fn run(input: &[u8]) {
    if let Some(text) = crate::text(input)
        && let Ok(token) = text.parse::<ConsistencyToken>()
    {
        assert!(token.to_string().eq_ignore_ascii_case(text), "{token} was read from {text}");
    }
    // Every issued token must parse.
    if let Some((group, rest)) = input.split_first_chunk()
        && let Some(revision) = rest.first_chunk()
    {
        let token = ConsistencyToken {
            group: GroupId(u32::from_le_bytes(*group)),
            revision: Revision(u64::from_le_bytes(*revision)),
        };
        assert_eq!(token.to_string().parse(), Ok(token));
    }
}
