//! The path under which a proxy serves the console.

const BYTES_MAX: usize = 200;

/// Returns whether `text` is empty, or a path such as `/tools/portcullis` that needs no escaping and cannot lead to another host.
pub fn is_path_prefix(text: &str) -> bool {
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    text.is_empty()
        || (text.len() <= BYTES_MAX && text.strip_prefix('/').is_some_and(|path| path.split('/').all(is_segment)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_stays_on_its_host() {
        for text in ["", "/a", "/tools/portcullis-1"] {
            assert!(is_path_prefix(text), "{text}");
        }
        for text in ["/", "a", "/a/", "//other.test", "/\\other.test", "/a/../b", "/a?b", "/a\"", "https://other.test"]
        {
            assert!(!is_path_prefix(text), "{text}");
        }
    }
}
