//! Maps the names of types, relations and conditions to ours, and back.
//!
//! OpenFGA allows almost any character in a name. One that our schema language cannot spell is escaped: `isOk` becomes
//! `x__is_ok`, and `can-view` becomes `x__can_1view`.
//!
//! INVARIANT: the mapping is one-to-one and never changes, because tuples are stored under its results. No result ends with
//! [`DIRECT_SUFFIX`](portcullis_schema::DIRECT_SUFFIX), or becomes another result with it.

use std::borrow::Cow;
use std::fmt::Write;
use std::str::FromStr;

const PREFIX: &str = "x__";
const KEYWORDS: [&str; 6] = ["definition", "caveat", "relation", "permission", "nil", "with"];
/// The characters that are `_0` to `_3`. Any other byte is `_9` and two hexadecimal digits.
const SHORT: [u8; 4] = *b"_-./";

/// Returns our name for one of OpenFGA's, or `None` if it would be too long.
pub fn native<T: FromStr>(name: &str) -> Option<T> {
    escape(name).parse().ok()
}

pub fn escape(name: &str) -> Cow<'_, str> {
    let is_plain = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
        && !name.ends_with('_')
        && !name.contains("__")
        && !KEYWORDS.contains(&name);
    if is_plain || name.is_empty() {
        return Cow::Borrowed(name);
    }
    let mut escaped = PREFIX.to_owned();
    for byte in name.bytes() {
        let written = match SHORT.iter().position(|short| *short == byte) {
            Some(position) => write!(escaped, "_{position}"),
            None if byte.is_ascii_lowercase() || byte.is_ascii_digit() => escaped.write_char(byte.into()),
            // Otherwise this name would end with the suffix.
            None if byte.is_ascii_uppercase() && name != "Direct" => {
                write!(escaped, "_{}", char::from(byte.to_ascii_lowercase()))
            }
            None => write!(escaped, "_9{byte:02x}"),
        };
        written.expect("INVARIANT: writing to a string never fails");
    }
    Cow::Owned(escaped)
}

/// Returns OpenFGA's name for one of ours. A name that [`escape`] does not produce stays as it is.
pub fn unescape(name: &str) -> Cow<'_, str> {
    name.strip_prefix(PREFIX).and_then(decode).map_or(Cow::Borrowed(name), Cow::Owned)
}

fn decode(escaped: &str) -> Option<String> {
    let mut parts = escaped.split('_');
    let mut name = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (byte, plain) = match part.as_bytes() {
            [b'9', ..] => (u8::from_str_radix(part.get(1..3)?, 16).ok()?, part.get(3..)?.as_bytes()),
            [digit @ b'0'..=b'3', plain @ ..] => (SHORT[usize::from(digit - b'0')], plain),
            [letter, plain @ ..] => (letter.to_ascii_uppercase(), plain),
            [] => return None,
        };
        name.push(byte);
        name.extend(plain);
    }
    String::from_utf8(name).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use portcullis_model::RelationName;
    use portcullis_schema::DIRECT_SUFFIX;

    use super::*;

    #[test]
    fn stored_names_never_change() {
        for (name, escaped) in [
            ("can_view", "can_view"),
            ("isOk", "x__is_ok"),
            ("can-view", "x__can_1view"),
            ("a.b/c_D", "x__a_2b_3c_0_d"),
            ("permission", "x__permission"),
            ("viewer__direct", "x__viewer_0_0direct"),
            ("1é", "x__1_9c3_9a9"),
        ] {
            assert_eq!((&*escape(name), &*unescape(escaped)), (escaped, name));
        }
    }

    #[test]
    fn no_two_names_collide_with_or_without_the_suffix() {
        let parts = ["", "x", "_", "D", "direct", "irect", "0", "-", "9"];
        let pairs: Vec<String> = parts.iter().flat_map(|one| parts.map(|other| [*one, other].concat())).collect();
        let names: BTreeSet<String> =
            pairs.iter().flat_map(|one| pairs.iter().map(move |other| format!("{one}{other}"))).collect();
        let mut seen = BTreeSet::new();
        for name in names.iter().filter(|name| !name.is_empty()) {
            let ours = native::<RelationName>(name).unwrap();
            assert_eq!(unescape(ours.as_str()), *name);
            assert!(!ours.as_str().ends_with(DIRECT_SUFFIX), "{name}");
            assert!(seen.insert(format!("{ours}{DIRECT_SUFFIX}")) && seen.insert(ours.to_string()), "{name}");
        }
    }
}
