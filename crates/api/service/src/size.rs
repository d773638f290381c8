//! Keeps responses within the 4 MiB that a stock gRPC client accepts. `docs/reference/limits.md` lists what each call does.

use portcullis_model::limit;
use portcullis_wire::Message;

/// Maximum size of the items in one message of a stream, in bytes. The rest is room for the other fields.
pub(crate) const PART_BYTES_MAX: usize = 1_024 * 1_024;
/// Room for the fields that surround the items of a response, such as a page token, in bytes.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 32 * 1_024;
/// The length to which error messages are cut if a batch of checks would not fit otherwise, in bytes.
pub const BATCH_ERROR_BYTES_MAX: usize = 256;

/// Returns whether a stock client accepts the message.
pub fn fits(message: &impl Message) -> bool {
    message.encoded_len() <= limit::MESSAGE_BYTES_MAX
}

/// Returns an upper bound on the bytes that an item adds to the message that contains it.
pub fn of_item(item: &impl Message) -> usize {
    // The field number and the length take at most 6 bytes.
    item.encoded_len() + 6
}

/// Returns the page size at which a list call has to be repeated, or `None` if the page fits or cannot shrink.
pub fn smaller_page<T: Message>(page: &impl Message, items: &[T]) -> Option<u32> {
    if items.len() <= 1 || fits(page) {
        return None;
    }
    let others = page.encoded_len().saturating_sub(items.iter().map(of_item).sum());
    let room = limit::MESSAGE_BYTES_MAX.saturating_sub(others + ENVELOPE_BYTES_MAX);
    u32::try_from(count_within(items.iter().map(of_item), room).clamp(1, items.len() - 1)).ok()
}

/// Splits items into the messages of a stream. No part is empty.
pub fn split<T: Message>(items: Vec<T>) -> Vec<Vec<T>> {
    let mut parts = Vec::new();
    let mut items = items.into_iter();
    while !items.as_slice().is_empty() {
        let count = count_within(items.as_slice().iter().map(of_item), PART_BYTES_MAX).max(1);
        parts.push(items.by_ref().take(count).collect());
    }
    parts
}

/// Removes the items that follow the first `bytes_max` bytes, and returns their number.
pub(crate) fn truncate<T: Message>(items: &mut Vec<T>, bytes_max: usize) -> usize {
    let count = count_within(items.iter().map(of_item), bytes_max);
    items.drain(count..).count()
}

/// Returns how many of the leading sizes add up to at most `room`.
pub(crate) fn count_within(sizes: impl Iterator<Item = usize>, mut room: usize) -> usize {
    sizes.take_while(|size| room.checked_sub(*size).inspect(|left| room = *left).is_some()).count()
}

#[cfg(test)]
mod tests {
    use portcullis_wire::v1;

    use super::*;

    fn texts(lengths: &[usize]) -> Vec<String> {
        lengths.iter().map(|length| "x".repeat(*length)).collect()
    }

    #[test]
    fn a_part_holds_at_least_one_item() {
        let parts = split(texts(&[400_000, 400_000, 400_000, 2_000_000, 1]));
        assert_eq!(parts.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 1]);
        assert!(split(texts(&[])).is_empty());
    }

    #[test]
    fn a_page_shrinks_only_if_it_is_too_large() {
        for (lengths, expected) in [
            (&[1_000_000; 4][..], None),
            (&[1_000_000; 9][..], Some(4)),
            (&[5_000_000, 1][..], Some(1)),
            (&[5_000_000][..], None),
        ] {
            let page = v1::ReadRelationshipsResponse { relationships: texts(lengths), ..Default::default() };
            assert_eq!(smaller_page(&page, &page.relationships), expected);
        }
    }
}
