//! Reads paginated lists.

/// `all_pages!(client.method(request).field)` requests every page, and returns a `Result` with the items of their `field`.
///
/// This is a macro because the generated messages share the names of their token fields, but no trait.
macro_rules! all_pages {
    ($client:ident.$method:ident($request:expr).$field:ident) => {{
        let mut request = $request;
        let mut items = Vec::new();
        loop {
            let page = match $client.$method(request.clone()).await {
                Ok(page) => page,
                Err(error) => break Err(error),
            };
            items.extend(page.$field);
            if page.next_page_token.is_empty() {
                break Ok(items);
            }
            request.page_token = page.next_page_token;
        }
    }};
}

pub(super) use all_pages;
