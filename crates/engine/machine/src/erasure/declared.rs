//! Where each stored type holds names and free text.
//!
//! A declaration lists every field and variant, so a new one does not compile until it is declared. The type of a field usually
//! says what it is. Strings, contexts and bytes do not, and need `as`, followed by a function of [`kind`](super::field::kind).

/// Declares types without personal data.
macro_rules! impersonal {
    ($($type:ty),* $(,)?) => {$(
        impl $crate::erasure::Personal for $type {
            const IS_IMPERSONAL: bool = true;
            fn visit(&mut self, _: &mut $crate::erasure::Visitor<'_>) {}
        }
    )*};
}

macro_rules! structs {
    ($($type:ty { $($field:ident $(as $kind:ident)?),* })*) => {$(
        impl $crate::erasure::Personal for $type {
            fn visit(&mut self, visitor: &mut $crate::erasure::Visitor<'_>) {
                let Self { $($field),* } = self;
                $(field!(visitor, $field $(, $kind)?);)*
            }
        }
    )*};
}

macro_rules! enums {
    ($($type:ty {
        $($variant:ident $(($($item:ident $(as $item_kind:ident)?),*))? $({ $($field:ident $(as $kind:ident)?),* })?),*
    })*) => {$(
        impl $crate::erasure::Personal for $type {
            fn visit(&mut self, visitor: &mut $crate::erasure::Visitor<'_>) {
                match self {$(
                    Self::$variant $(($($item),*))? $({ $($field),* })? => {
                        $($(field!(visitor, $item $(, $item_kind)?);)*)?
                        $($(field!(visitor, $field $(, $kind)?);)*)?
                    }
                )*}
            }
        }
    )*};
}

macro_rules! field {
    ($visitor:ident, $field:ident) => {
        $crate::erasure::Personal::visit($field, $visitor)
    };
    ($visitor:ident, $field:ident, $kind:ident) => {
        $crate::erasure::field::kind::$kind($field, $visitor)
    };
}

mod commands;
mod impersonal;
mod records;
mod refusals;
