//! The permissions that the methods of `openfga.v1` require. The adapter has checked that each store ID is a ULID, so none stands
//! for the default tenant or for `system`.

use std::borrow::Cow;

use http::HeaderMap;
use portcullis_node::Right::{self, Administer, Check, Contextualize, Define, Escalate, Read, Write};
use portcullis_wire::openfga::v1;

use super::{RequiresPermissions, SYSTEM, needs_only_reading};
use crate::Home;

/// Each row has a request, the tenant that it needs rights over, those rights, and its home unless that is the same tenant.
macro_rules! needs {
    ($($message:ident |$it:pat_param| $over:expr => $rights:expr $(, in $home:expr)?;)+) => {$(
        #[expect(unused_variables, reason = "a row need not use its message in every part")]
        impl RequiresPermissions for v1::$message {
            fn rights(&self) -> &'static [Right] {
                let $it = self;
                $rights
            }

            fn over<'a>(&'a self, _: &'a HeaderMap) -> Cow<'a, str> {
                let $it = self;
                Cow::Borrowed($over)
            }

            fn is_read(&self) -> bool {
                needs_only_reading(self)
            }

            fn tenant_field(&mut self) -> Option<&mut String> {
                None
            }

            fn home(&self) -> Home<'_> {
                let $it = self;
                [$($home,)? Home::OfRights][0]
            }
        }
    )+};
}

needs! {
    CreateStoreRequest |it| SYSTEM => &[Administer];
    DeleteStoreRequest |it| SYSTEM => &[Administer], in Home::Tenant(&it.store_id);
    ListStoresRequest |it| SYSTEM => &[Read];
    GetStoreRequest |it| &it.store_id => &[Read];
    WriteAuthorizationModelRequest |it| &it.store_id => &[Define, Escalate];
    ReadAuthorizationModelRequest |it| &it.store_id => &[Read];
    ReadAuthorizationModelsRequest |it| &it.store_id => &[Read];
    WriteAssertionsRequest |it| &it.store_id => &[Define];
    ReadAssertionsRequest |it| &it.store_id => &[Read];
    WriteRequest |it| &it.store_id => &[Write];
    ReadRequest |it| &it.store_id => &[Read];
    ReadChangesRequest |it| &it.store_id => &[Read];
    // An expansion shows stored tuples, and decides nothing.
    ExpandRequest |it| &it.store_id => &[Check, Read];
    CheckRequest |it| &it.store_id => check(has_tuples(it.contextual_tuples.as_ref()));
    BatchCheckRequest |it| &it.store_id => check(it.checks.iter().any(|item| has_tuples(item.contextual_tuples.as_ref())));
    ListObjectsRequest |it| &it.store_id => check(has_tuples(it.contextual_tuples.as_ref()));
    ListUsersRequest |it| &it.store_id => check(!it.contextual_tuples.is_empty());
}

fn check(is_contextual: bool) -> &'static [Right] {
    if is_contextual { &[Check, Contextualize] } else { &[Check] }
}

/// The SDKs send an empty list if there are none.
fn has_tuples(contextual: Option<&v1::ContextualTupleKeys>) -> bool {
    contextual.is_some_and(|contextual| !contextual.tuple_keys.is_empty())
}
