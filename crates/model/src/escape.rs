//! The escaping of external names, such as those of an identity provider, into object IDs.
//!
//! Every byte of a name's UTF-8 that is not plain becomes `%` and two upper-case hexadecimal digits.
//!
//! INVARIANT: a name has exactly one spelling as an ID. `%41` and `%5c` are not valid, so a lock or a revocation cannot
//! miss its target through another spelling of the same name.

use std::borrow::Cow;
use std::fmt::Write;

/// Escapes a name for use as a part of an object ID. [`ObjectKey::escape`] builds a whole ID.
pub fn escape_id(name: &str) -> Cow<'_, str> {
    if name.bytes().all(is_plain) {
        return Cow::Borrowed(name);
    }
    let mut id = String::with_capacity(name.len() + 8);
    for byte in name.bytes() {
        if is_plain(byte) {
            id.push(char::from(byte));
        } else {
            write!(id, "%{byte:02X}").expect("INVARIANT: writing to a string never fails");
        }
    }
    Cow::Owned(id)
}

/// Returns whether a byte stands for itself in an ID.
#[inline]
pub(crate) fn is_plain(byte: u8) -> bool {
    static PLAIN: [bool; 256] = {
        let mut plain = [false; 256];
        let mut byte = 0_u8;
        while byte.is_ascii() {
            let is_punctuation = matches!(byte, b'/' | b'_' | b'|' | b'-' | b'=' | b'+' | b'.' | b'@' | b':');
            plain[byte as usize] = is_punctuation || byte.is_ascii_alphanumeric();
            byte += 1;
        }
        plain
    };
    PLAIN[usize::from(byte)]
}

/// Returns the name whose escaped form is `id`, if there is one.
pub(crate) fn unescaped(id: &str) -> Option<String> {
    let mut parts = id.split('%');
    let mut name = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, plain) = part.split_at_checked(2)?;
        name.push(u8::from_str_radix(digits, 16).ok()?);
        name.extend(plain.bytes());
    }
    String::from_utf8(name).ok().filter(|name| escape_id(name) == id)
}

#[cfg(test)]
mod tests {
    use crate::ObjectKey;
    use crate::{Label, Tuple, TupleFilter};

    #[test]
    fn names_are_escaped_reversibly() {
        let pseudonym = ObjectKey::pseudonym(&[0xab; 20]);
        for (name, id) in [
            ("a/b|c=d+e-f_g.h@i:j", "a/b|c=d+e-f_g.h@i:j"),
            ("Domain Users", "Domain%20Users"),
            (r"CORP\ops", "CORP%5Cops"),
            ("o'brien@x.org", "o%27brien@x.org"),
            ("repo:a/b:environment:x%3Ay", "repo:a/b:environment:x%253Ay"),
            ("*", "%2A"),
            ("eng#member", "eng%23member"),
            ("Zoë\0", "Zo%C3%AB%00"),
            (pseudonym.as_str(), &pseudonym.as_str().replace('~', "%7E")),
        ] {
            let escaped = ObjectKey::escape(name).unwrap();
            assert_eq!((escaped.as_str(), &*escaped.unescape()), (id, name));
        }
        assert_eq!(pseudonym.unescape(), pseudonym.as_str());
        assert!(ObjectKey::escape("").is_err() && ObjectKey::escape(&" ".repeat(342)).is_err());
    }

    #[test]
    fn a_name_has_one_spelling() {
        for bad in ["%", "a%2", "%5c", "%41", "%3A", "%+5", "%GG", "%C3", "%FF", "%20 ", "%é", "%2é"] {
            assert!(ObjectKey::new(bad).is_err(), "{bad}");
        }
        assert!(Label::new("a%20b").is_err());
    }

    #[test]
    fn relationships_and_filters_contain_escaped_ids() {
        let text = "group:CORP%5Cops#member@user:o%27brien@x.org";
        assert_eq!(text.parse::<Tuple>().unwrap().to_string(), text);
        assert_eq!(text.parse::<TupleFilter>().unwrap().to_string(), text);
    }
}
