//! Finds escaped object IDs, which builds older than [`since::ESCAPED_IDS`](crate::since::ESCAPED_IDS) cannot decode.
//!
//! It walks a value's serde representation, so new commands are covered automatically.

use serde::Serialize;
use serde_content::{Serializer, Value};

use crate::erasure::v9::{KEYS, each, text_of};

/// Returns an escaped object ID that occurs in the value, if there is one.
pub fn escaped_id<T: Serialize>(value: &T) -> Option<String> {
    let mut content = Serializer::new().serialize(value).expect("INVARIANT: values of the model can be serialized");
    find(&mut content)
}

fn find(value: &mut Value<'_>) -> Option<String> {
    let mut found = None;
    each(value, &mut |field, inner| {
        if found.is_none() {
            let id = text_of(inner).filter(|id| KEYS.contains(&field) && id.contains('%')).map(|id| (**id).to_owned());
            found = id.or_else(|| find(inner));
        }
    });
    found
}

#[cfg(test)]
mod tests {
    use portcullis_model::{LockTarget, Prefix, Reason, Subject, Tuple, TupleFilter};

    use super::*;

    #[test]
    fn ids_are_found_wherever_they_occur() {
        let expected = Some("a%20b".to_owned());
        for text in ["doc:a%20b#reader@user:c", "doc:c#reader@user:a%20b", "doc:c#reader@group:a%20b#member"] {
            let filter: TupleFilter = text.parse().unwrap();
            assert_eq!(escaped_id(&vec![text.parse::<Tuple>().unwrap()]), expected, "{text}");
            assert_eq!(escaped_id(&filter), expected, "{text}");
            assert_eq!(escaped_id(&filter.simple().unwrap()), expected, "{text}");
        }
        let prefix = TupleFilter { resource_prefix: Prefix::new("a%20b").ok(), ..TupleFilter::default() };
        assert_eq!(escaped_id(&prefix), expected);
        let subject: Subject = "user:a%20b".parse().unwrap();
        assert_eq!(escaped_id(&LockTarget::try_from(subject).unwrap()), expected);
    }

    #[test]
    fn free_text_is_no_id() {
        let value = (Reason::new("100% of user:a%20b").unwrap(), "user:a".parse::<Subject>().unwrap());
        assert_eq!(escaped_id(&value), None);
    }
}
