//! Reads the YAML files that users write.

use serde::de::DeserializeOwned;
use serde_saphyr::{Budget, Options, UserMessageFormatter};

/// Parses every document that is not empty. An error has a position, and quotes the text around it.
pub(super) fn documents<T: DeserializeOwned>(text: &str) -> anyhow::Result<Vec<T>> {
    // The defaults would refuse a few megabytes. An item takes at least a byte, so these limits still stop a blow-up by aliases.
    let mut budget = Budget::default();
    budget.max_nodes = budget.max_nodes.max(text.len());
    budget.max_events = budget.max_events.max(2 * text.len());
    let mut options = Options::default();
    options.budget = Some(budget);
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let message = error.render_with_formatter(&UserMessageFormatter);
        anyhow::anyhow!("{}", message.strip_prefix("error: ").unwrap_or(&message))
    })
}
