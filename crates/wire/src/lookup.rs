//! Conversions between lookup requests, and the request that resumes an interrupted lookup.

use prost::Message;

use crate::v1::consistency::Mode;
use crate::{authzed, v1};

/// A lookup request that can continue after the results that were received.
pub trait ResumableLookup: Message + Default + Clone + 'static {
    /// A message of its response.
    type Response: Message + Default + 'static;

    /// Makes this the request for the results after `response`. Returns false if the lookup or its page is complete.
    fn advance(&mut self, response: &Self::Response) -> bool;
}

macro_rules! native {
    ($response:ident.$results:ident: $($request:ident),+) => {$(
        impl ResumableLookup for v1::$request {
            type Response = v1::$response;

            fn advance(&mut self, response: &v1::$response) -> bool {
                // The token fixes the revision, and a node refuses a second one.
                self.consistency.take_if(|given| matches!(given.mode, Some(Mode::AtExact(_) | Mode::AtExactTime(_))));
                self.page_token.clone_from(&response.next_page_token);
                has_room(&mut self.page_size, response.$results.len()) && !self.page_token.is_empty()
            }
        }
    )+};
}

native!(LookupResourcesResponse.resources: LookupResourcesRequest, ListResourcesRequest);
native!(LookupSubjectsResponse.subjects: LookupSubjectsRequest, ListSubjectsRequest);

macro_rules! spicedb {
    ($response:ident: $request:ident.$limit:ident) => {
        impl ResumableLookup for authzed::v1::$request {
            type Response = authzed::v1::$response;

            fn advance(&mut self, response: &Self::Response) -> bool {
                self.optional_cursor.clone_from(&response.after_result_cursor);
                has_room(&mut self.$limit, 1) && self.optional_cursor.is_some()
            }
        }
    };
}

spicedb!(LookupResourcesResponse: LookupResourcesRequest.optional_limit);
spicedb!(LookupSubjectsResponse: LookupSubjectsRequest.optional_concrete_limit);

/// Counts results against a limit, where 0 means none, and returns whether more fit.
fn has_room(limit: &mut u32, results: usize) -> bool {
    let is_unlimited = *limit == 0;
    *limit = limit.saturating_sub(u32::try_from(results).unwrap_or(u32::MAX));
    is_unlimited || *limit > 0
}

impl From<v1::LookupResourcesRequest> for v1::ListResourcesRequest {
    fn from(request: v1::LookupResourcesRequest) -> Self {
        let v1::LookupResourcesRequest {
            tenant,
            subject,
            permission,
            resource_type,
            consistency,
            context,
            page_size,
            page_token,
        } = request;
        Self {
            tenant,
            subject,
            permission,
            resource_type,
            consistency,
            context,
            page_size,
            page_token,
            ..Self::default()
        }
    }
}

impl From<v1::LookupSubjectsRequest> for v1::ListSubjectsRequest {
    fn from(request: v1::LookupSubjectsRequest) -> Self {
        let v1::LookupSubjectsRequest {
            tenant,
            permission,
            resource,
            subject_type,
            consistency,
            context,
            page_size,
            page_token,
        } = request;
        Self {
            tenant,
            permission,
            resource,
            subject_type,
            consistency,
            context,
            page_size,
            page_token,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_lookup_completes_its_page_and_drops_an_exact_revision() {
        let two = v1::LookupResourcesResponse {
            resources: vec![<_>::default(); 2],
            next_page_token: "02".to_owned(),
            evaluation: None,
        };
        let consistency = Some(v1::Consistency { mode: Some(Mode::Linearizable(true)) });
        let mut request = v1::LookupResourcesRequest { page_size: 4, consistency, ..<_>::default() };
        assert!(request.advance(&two));
        assert_eq!((request.page_size, request.page_token.as_str()), (2, "02"));
        assert_eq!(request.consistency.clone().unwrap().mode, Some(Mode::Linearizable(true)));
        assert!(!request.advance(&two));

        let consistency = Some(v1::Consistency { mode: Some(Mode::AtExact("r".to_owned())) });
        let mut request = v1::LookupResourcesRequest { consistency, ..<_>::default() };
        assert!(request.advance(&two) && request.advance(&two) && request.consistency.is_none());
        assert!(!request.advance(&v1::LookupResourcesResponse { next_page_token: String::new(), ..two }));
    }
}
