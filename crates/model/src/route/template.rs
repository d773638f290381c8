//! The templates of a route rule: one that matches a path, and one that names a resource after its variables.

use stringprep::tables;

use super::request::{Segment, check_name, folded, trimmed};
use crate::{NameError, Object, ObjectKey, TypeName, escape_id, limit};

/// The maximum number of segments in a path template, which bounds the recursion of a match.
const PARTS_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PathTemplate(pub(super) Vec<Part>);

/// One segment of a path template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Literal(String),
    /// `{name}`: one segment.
    Variable(String),
    /// `prefix{name}suffix`: a part of one segment.
    Affixed {
        prefix: String,
        name: String,
        suffix: String,
    },
    /// `{*name}`: all remaining segments, of which there may be none.
    Rest(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResourceTemplate {
    object_type: TypeName,
    /// The ID's text before the first variable.
    start: String,
    /// The position in the path of each variable, and the text after it.
    variables: Vec<(usize, String)>,
}

/// The reason why a template is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TemplateError {
    #[error("`{text}` does not start with `/`: give a path such as `/documents/{{id}}`")]
    Relative { text: String },
    #[error(
        "`{text}` has the invalid segment `{segment}`: give `{{*name}}` for the rest of the path, or at most \
         one `{{name}}` among unescaped letters, digits, spaces and `- . _ ~ : @ ! $ & ' ( ) + , =`"
    )]
    InvalidSegment { text: String, segment: String },
    #[error("`{text}` continues after `{{*…}}`: make that the last segment")]
    SegmentAfterRest { text: String },
    #[error("`{text}` has two variables named `{name}`: rename one")]
    DuplicateVariable { text: String, name: String },
    #[error("`{text:.80}…` has {count} segments: the maximum is {PARTS_MAX}")]
    TooManySegments { text: String, count: usize },
    #[error("`{text}` is not a resource template: give one such as `document:{{id}}`")]
    MalformedResource { text: String },
    #[error("`{text}` uses the variable `{name}`, which the path lacks: add it to the path, or correct it")]
    UnknownVariable { text: String, name: String },
    #[error("`{text}` could give two paths the same ID: put `/` between its variables")]
    Ambiguous { text: String },
    #[error("`{text:.80}…` is {length} bytes long: the maximum is {max}")]
    TooLong { text: String, length: usize, max: usize },
    #[error(transparent)]
    Name(#[from] NameError),
}

impl PathTemplate {
    pub(super) fn parse(text: &str) -> Result<Self, TemplateError> {
        check_length(text)?;
        let Some(rest) = text.strip_prefix('/') else {
            return Err(TemplateError::Relative { text: text.to_owned() });
        };
        let mut template = Self(Vec::new());
        for segment in rest.split_terminator('/') {
            let part = Part::parse(segment)
                .ok_or_else(|| TemplateError::InvalidSegment { text: text.to_owned(), segment: segment.to_owned() })?;
            if matches!(template.0.last(), Some(Part::Rest(_))) {
                return Err(TemplateError::SegmentAfterRest { text: text.to_owned() });
            }
            if let Some(name) = part.name().filter(|name| template.position(name).is_some()) {
                return Err(TemplateError::DuplicateVariable { text: text.to_owned(), name: name.to_owned() });
            }
            template.0.push(part);
        }
        if template.0.len() > PARTS_MAX {
            return Err(TemplateError::TooManySegments { text: text.to_owned(), count: template.0.len() });
        }
        Ok(template)
    }

    /// Returns a text that is equal for templates that select the same paths.
    pub(super) fn shape(&self) -> String {
        let parts = self.0.iter().map(|part| match part {
            Part::Literal(text) => trimmed(&folded(text)).to_owned(),
            Part::Affixed { prefix, suffix, .. } => format!("{}{{}}{}", folded(prefix), folded(suffix)),
            Part::Variable(_) => "{}".into(),
            Part::Rest(_) => "{*}".into(),
        });
        parts.collect::<Vec<_>>().join("/")
    }

    /// Returns the decoded text that the variable at `position` matches.
    pub(super) fn value<'a>(&self, position: usize, segments: &'a [Segment<'_>]) -> std::borrow::Cow<'a, str> {
        match &self.0[position] {
            Part::Rest(_) => segments[position..].iter().map(|one| &*one.name).collect::<Vec<_>>().join("/").into(),
            Part::Affixed { prefix, suffix, .. } => {
                segments[position].between(prefix, suffix).unwrap_or_default().into()
            }
            Part::Literal(_) | Part::Variable(_) => segments[position].name.as_ref().into(),
        }
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.0.iter().position(|part| part.name() == Some(name))
    }
}

impl Part {
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Literal(_) => None,
            Self::Variable(name) | Self::Affixed { name, .. } | Self::Rest(name) => Some(name),
        }
    }

    /// Returns whether a segment that matches the part once it is folded also matches it as it was sent.
    pub(super) fn is_spelled_by(&self, segment: &Segment<'_>) -> bool {
        match self {
            Self::Literal(text) => segment.spells(text),
            Self::Affixed { prefix, suffix, .. } => segment.between(prefix, suffix).is_some(),
            Self::Variable(_) | Self::Rest(_) => true,
        }
    }

    fn parse(segment: &str) -> Option<Self> {
        let Some((prefix, rest)) = segment.split_once('{') else {
            return (is_text(segment) && check_name(&folded(segment)).is_ok())
                .then(|| Self::Literal(segment.to_owned()));
        };
        let (inner, suffix) = rest.split_once('}')?;
        let part = if prefix.is_empty() && suffix.is_empty() {
            inner.strip_prefix('*').map_or(Self::Variable(inner.to_owned()), |name| Self::Rest(name.to_owned()))
        } else if is_text(prefix) && is_text(suffix) && !folded(suffix).ends_with(['.', ' ']) {
            Self::Affixed { prefix: prefix.to_owned(), name: inner.to_owned(), suffix: suffix.to_owned() }
        } else {
            return None;
        };
        let name = part.name()?;
        (!name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')).then_some(part)
    }
}

/// Returns whether a template may contain the text literally. [`folded`] is stable only for characters of Unicode 3.2.
fn is_text(text: &str) -> bool {
    let is_plain = |letter: char| {
        if letter.is_ascii() {
            return letter.is_ascii_alphanumeric() || " -._~:@!$&'()+,=".contains(letter);
        }
        !tables::unassigned_code_point(letter)
            && !tables::non_ascii_control_character(letter)
            && !tables::commonly_mapped_to_nothing(letter)
    };
    text.chars().all(is_plain) && folded(text).chars().all(is_plain)
}

impl ResourceTemplate {
    pub(super) fn parse(text: &str, path: &PathTemplate) -> Result<Self, TemplateError> {
        check_length(text)?;
        let malformed = || TemplateError::MalformedResource { text: text.to_owned() };
        let (object_type, id) = text.split_once(':').filter(|(_, id)| !id.is_empty()).ok_or_else(malformed)?;
        let object_type = TypeName::new(object_type)?;
        let mut parts = id.split('{');
        let start = parts.next().unwrap_or_default().to_owned();
        let mut variables: Vec<(usize, String)> = Vec::new();
        for part in parts {
            let (name, after) = part.split_once('}').ok_or_else(malformed)?;
            let position = path
                .position(name)
                .ok_or_else(|| TemplateError::UnknownVariable { text: text.to_owned(), name: name.to_owned() })?;
            // Only one variable can contain a slash, so slashes keep different values apart.
            if variables.last().is_some_and(|(_, between)| !between.contains('/')) {
                return Err(TemplateError::Ambiguous { text: text.to_owned() });
            }
            variables.push((position, after.to_owned()));
        }
        for literal in variables.iter().map(|(_, after)| after).chain([&start]).filter(|literal| !literal.is_empty()) {
            ObjectKey::new(literal)?;
        }
        Ok(Self { object_type, start, variables })
    }

    /// Returns the resource of a path that `path` matches. Fails if its ID is empty or too long.
    pub(super) fn fill(&self, path: &PathTemplate, segments: &[Segment<'_>]) -> Result<Object, NameError> {
        let mut id = self.start.clone();
        for (position, after) in &self.variables {
            id.push_str(&escape_id(&path.value(*position, segments)));
            id.push_str(after);
        }
        Ok(Object { object_type: self.object_type.clone(), key: ObjectKey::new(&id)? })
    }
}

fn check_length(text: &str) -> Result<(), TemplateError> {
    let length = text.len();
    let max = limit::ROUTE_TEMPLATE_BYTES_MAX;
    if length > max { Err(TemplateError::TooLong { text: text.to_owned(), length, max }) } else { Ok(()) }
}
