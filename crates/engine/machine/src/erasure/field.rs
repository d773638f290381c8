//! The kinds of personal data, and the types that hold them directly.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    Context, IdempotencyKey, LockTarget, Object, ObjectKey, Prefix, Reason, RelationshipFilter, Subject, SubjectFilter,
    SubjectIdSelector, TupleFilter, TypeName,
};

use crate::idp::Profile;

/// A stored type that knows where it holds personal data.
pub trait Personal {
    /// Whether no value has any.
    const IS_IMPERSONAL: bool = false;

    /// Shows each piece of personal data to the visitor, which may change it.
    fn visit(&mut self, visitor: &mut Visitor<'_>);
}

/// Receives the personal data of a value.
pub type Visitor<'v> = dyn FnMut(Field<'_>) + 'v;

/// One piece of personal data.
pub enum Field<'a> {
    /// The type and id of an object that the value is about. A filter may have no type.
    Name(Option<&'a TypeName>, &'a mut ObjectKey),
    /// A subject that the value is not about, such as the owner of an idempotency record that a command evicts.
    Incidental(&'a mut Subject),
    /// A condition or a message, which may quote names.
    Quoted(&'a mut String),
    /// Free text.
    Text(&'a mut Option<Reason>),
    /// Metadata, or the claims of an identity provider.
    Claims(&'a mut Context),
    /// The attributes of a provisioned user or group.
    Profile(&'a mut Option<Profile>),
    /// An idempotency key, which callers often derive from the request.
    Key(&'a mut IdempotencyKey),
    /// A salt or a digest, against which a guessed name could be tested.
    Digest(&'a mut [u8]),
}

/// What a declaration can say about a field whose type does not say it.
pub(super) mod kind {
    use super::{Context, Field, Subject, Visitor};

    /// A value that a field always has, or may have.
    pub(in crate::erasure) trait Holds<T> {
        fn value_mut(&mut self) -> Option<&mut T>;
    }

    impl<T> Holds<T> for T {
        fn value_mut(&mut self) -> Option<&mut T> {
            Some(self)
        }
    }

    impl<T> Holds<T> for Option<T> {
        fn value_mut(&mut self) -> Option<&mut T> {
            self.as_mut()
        }
    }

    pub(in crate::erasure) fn kept<T>(_: &mut T, _: &mut Visitor<'_>) {}

    pub(in crate::erasure) fn incidental(subject: &mut Subject, visitor: &mut Visitor<'_>) {
        visitor(Field::Incidental(subject));
    }

    pub(in crate::erasure) fn quoted(text: &mut impl Holds<String>, visitor: &mut Visitor<'_>) {
        if let Some(text) = text.value_mut() {
            visitor(Field::Quoted(text));
        }
    }

    pub(in crate::erasure) fn claims(claims: &mut impl Holds<Context>, visitor: &mut Visitor<'_>) {
        if let Some(claims) = claims.value_mut() {
            visitor(Field::Claims(claims));
        }
    }

    pub(in crate::erasure) fn digest(bytes: &mut [u8], visitor: &mut Visitor<'_>) {
        visitor(Field::Digest(bytes));
    }
}

impl Personal for Object {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        visitor(Field::Name(Some(&self.object_type), &mut self.key));
    }
}

impl Personal for Subject {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        match self {
            Self::Object(object) | Self::Userset { object, relation: _ } => object.visit(visitor),
            Self::Wildcard(_) => {}
        }
    }
}

impl Personal for LockTarget {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        let mut subject = self.as_subject().clone();
        subject.visit(visitor);
        *self = subject.try_into().expect("INVARIANT: a visitor changes only the id, which makes no wildcard");
    }
}

impl Personal for RelationshipFilter {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        let Self { resource_type, resource_key, relation: _, subject } = self;
        if let Some(key) = resource_key {
            visitor(Field::Name(resource_type.as_ref(), key));
        }
        subject.visit(visitor);
    }
}

impl Personal for TupleFilter {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        let Self { resource_type, resource_key, resource_prefix, relation: _, subject } = self;
        if let Some(key) = resource_key {
            visitor(Field::Name(resource_type.as_ref(), key));
        }
        if let Some(Ok(mut key)) = resource_prefix.as_ref().map(|prefix| ObjectKey::new(prefix.as_str())) {
            visitor(Field::Name(resource_type.as_ref(), &mut key));
            *resource_prefix = Some(Prefix::new(key.as_str()).expect("INVARIANT: every id is a prefix"));
        }
        if let Some(SubjectFilter { object_type, which: Some(SubjectIdSelector::One(key)), relation: _ }) = subject {
            visitor(Field::Name(Some(object_type), key));
        }
    }
}

impl Personal for Option<Reason> {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        visitor(Field::Text(self));
    }
}

impl Personal for Option<Profile> {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        visitor(Field::Profile(self));
    }
}

impl Personal for IdempotencyKey {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        visitor(Field::Key(self));
    }
}

impl<T: Personal> Personal for Option<T> {
    const IS_IMPERSONAL: bool = T::IS_IMPERSONAL;

    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        if let Some(value) = self {
            value.visit(visitor);
        }
    }
}

impl<T: Personal> Personal for Box<T> {
    const IS_IMPERSONAL: bool = T::IS_IMPERSONAL;

    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        (**self).visit(visitor);
    }
}

impl<T: Personal, E: Personal> Personal for Result<T, E> {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        match self {
            Ok(value) => value.visit(visitor),
            Err(error) => error.visit(visitor),
        }
    }
}

impl<A: Personal, B: Personal> Personal for (A, B) {
    const IS_IMPERSONAL: bool = A::IS_IMPERSONAL && B::IS_IMPERSONAL;

    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        self.0.visit(visitor);
        self.1.visit(visitor);
    }
}

impl<T: Personal> Personal for Vec<T> {
    const IS_IMPERSONAL: bool = T::IS_IMPERSONAL;

    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        for item in self {
            item.visit(visitor);
        }
    }
}

impl<T: Personal + Ord> Personal for BTreeSet<T> {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        if !T::IS_IMPERSONAL {
            let mut items = Vec::from_iter(std::mem::take(self));
            items.visit(visitor);
            self.extend(items);
        }
    }
}

impl<K: Personal + Ord, V: Personal> Personal for BTreeMap<K, V> {
    fn visit(&mut self, visitor: &mut Visitor<'_>) {
        let mut entries = Vec::from_iter(std::mem::take(self));
        entries.visit(visitor);
        self.extend(entries);
    }
}
