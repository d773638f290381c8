//! How a row of a report says that its check failed: with the missing parameter `error:REASON`.

/// Released clients parse this spelling.
const PREFIX: &str = "error:";

/// Returns the missing parameter that stands for a check that failed with the error reason `reason`.
pub fn failure_parameter(reason: &str) -> String {
    format!("{PREFIX}{reason}")
}

/// Returns the error reason of the first [`failure_parameter`] in `missing`, or `None` if the check did not fail.
pub fn failure_reason(missing: &[String]) -> Option<&str> {
    missing.iter().find_map(|parameter| parameter.strip_prefix(PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_keeps_its_released_spelling() {
        let missing = ["ip".to_owned(), failure_parameter("DEPTH_EXCEEDED")];
        assert_eq!(missing[1], "error:DEPTH_EXCEEDED");
        assert_eq!(failure_reason(&missing), Some("DEPTH_EXCEEDED"));
        assert_eq!(failure_reason(&missing[..1]), None);
    }
}
