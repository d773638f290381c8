//! The encoding of a caller's metadata.
//!
//! On disk and between nodes, a command with metadata is wrapped in a variant of its own enum. In memory the metadata is a field
//! beside the command, so no match has to look through a wrapper. The enum keeps an uninhabited variant [`Reserved`], because
//! variants are encoded by position.

use std::fmt;
use std::marker::PhantomData;

use portcullis_model::Context as Metadata;
use serde::de::value::EnumAccessDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, EnumAccess, IntoDeserializer, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The name of the wrapper's variant. Audit records show it.
const VARIANT: &str = "Annotated";

/// The content of the wrapper's variant, which has no values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reserved {}

/// An enum with a variant `Annotated(Reserved)`.
pub trait Annotatable {
    const NAME: &'static str;
    /// The position of that variant.
    const POSITION: u32;
}

/// A command and its metadata, in their encoded form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithMetadata<M, T>(pub Option<M>, pub T);

/// The content of the wrapper. Before cluster version 10, erasure finds `metadata` by its name.
#[derive(Serialize, Deserialize)]
struct Annotated<M, T> {
    metadata: M,
    command: T,
}

impl<T: Annotatable> Annotatable for &T {
    const NAME: &'static str = T::NAME;
    const POSITION: u32 = T::POSITION;
}

impl<M: Serialize, T: Annotatable + Serialize> Serialize for WithMetadata<M, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(Some(metadata), command) = self else { return self.1.serialize(serializer) };
        serializer.serialize_newtype_variant(T::NAME, T::POSITION, VARIANT, &Annotated { metadata, command })
    }
}

impl<'de, T: Annotatable + DeserializeOwned> Deserialize<'de> for WithMetadata<Metadata, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum(T::NAME, &[], Unwrapper(PhantomData))
    }
}

struct Unwrapper<T>(PhantomData<T>);

impl<'de, T: Annotatable + DeserializeOwned> Visitor<'de> for Unwrapper<T> {
    type Value = WithMetadata<Metadata, T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "enum {}", T::NAME)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Self::Value, A::Error> {
        let (tag, content) = data.variant::<Tag>()?;
        let is_wrapper = match &tag {
            Tag::Position(position) => *position == u64::from(T::POSITION),
            Tag::Name(name) => name == VARIANT,
        };
        if is_wrapper {
            let Annotated { metadata, command } = content.newtype_variant()?;
            return Ok(WithMetadata(Some(metadata), command));
        }
        Ok(WithMetadata(None, T::deserialize(EnumAccessDeserializer::new(Peeked { tag, content }))?))
    }
}

/// The identifier of a variant.
enum Tag {
    Position(u64),
    Name(String),
}

impl<'de> Deserialize<'de> for Tag {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_identifier(TagVisitor)
    }
}

struct TagVisitor;

impl Visitor<'_> for TagVisitor {
    type Value = Tag;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a variant")
    }

    fn visit_u64<E: de::Error>(self, position: u64) -> Result<Tag, E> {
        Ok(Tag::Position(position))
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Tag, E> {
        Ok(Tag::Name(name.to_owned()))
    }
}

/// An enum whose identifier has already been read.
struct Peeked<V> {
    tag: Tag,
    content: V,
}

impl<'de, V: VariantAccess<'de>> EnumAccess<'de> for Peeked<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, V), V::Error> {
        let tag = match self.tag {
            Tag::Position(position) => seed.deserialize(IntoDeserializer::<V::Error>::into_deserializer(position)),
            Tag::Name(name) => seed.deserialize(IntoDeserializer::<V::Error>::into_deserializer(name)),
        };
        Ok((tag?, self.content))
    }
}

/// Implements `Serialize` and `Deserialize` for a struct with a field `metadata`, which is encoded as a wrapper around the field in
/// brackets. The fields are listed in their encoded order, and a missing one does not compile.
#[macro_export]
macro_rules! encode_with_metadata {
    ($name:ident { $($before:ident,)* [$wrapped:ident] $(, $after:ident)* }) => {
        #[expect(non_camel_case_types, reason = "each field's type parameter has the field's name")]
        const _: () = {
            #[derive(serde::Serialize, serde::Deserialize)]
            struct Encoded<$($before,)* $wrapped, $($after,)*> {
                $($before: $before,)*
                $wrapped: $wrapped,
                $($after: $after,)*
            }

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    let Self { $($before,)* metadata, $wrapped, $($after,)* } = self;
                    let $wrapped = $crate::metadata::WithMetadata(metadata.as_ref(), $wrapped);
                    serde::Serialize::serialize(&Encoded { $($before,)* $wrapped, $($after,)* }, serializer)
                }
            }

            impl<'de> serde::Deserialize<'de> for $name {
                fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let Encoded { $($before,)* $wrapped, $($after,)* } = serde::Deserialize::deserialize(deserializer)?;
                    let $crate::metadata::WithMetadata(metadata, $wrapped) = $wrapped;
                    Ok(Self { $($before,)* metadata, $wrapped, $($after,)* })
                }
            }
        };
    };
}
