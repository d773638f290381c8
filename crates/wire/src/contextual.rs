//! Conversions between the requests of `Authorization` and those of `ContextualAuthorization`.

use crate::v1;

macro_rules! conversions {
    ($($plain:ident => $contextual:ident { $($field:ident),+ })+) => {$(
        impl v1::$plain {
            /// Returns the same request with contextual relationships.
            pub fn with_relationships(self, relationships: Vec<String>) -> v1::$contextual {
                let Self { $($field),+ } = self;
                v1::$contextual { $($field,)+ relationships }
            }
        }

        impl v1::$contextual {
            /// Separates the ordinary request from the contextual relationships.
            pub fn split(self) -> (v1::$plain, Vec<String>) {
                let Self { $($field,)+ relationships } = self;
                (v1::$plain { $($field),+ }, relationships)
            }
        }
    )+};
}

conversions! {
    CheckRequest => CheckContextualRequest { tenant, item, consistency }
    BatchCheckRequest => BatchCheckContextualRequest { tenant, items, consistency }
}
