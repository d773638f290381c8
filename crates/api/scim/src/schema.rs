//! The attributes of users and groups. An extension is treated as a complex attribute whose name is its URN.

pub(crate) const USER: &str = "urn:ietf:params:scim:schemas:core:2.0:User";
pub(crate) const GROUP: &str = "urn:ietf:params:scim:schemas:core:2.0:Group";
pub(crate) const ENTERPRISE: &str = "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User";
/// The extension that shows the subject of a user or a group. It is returned only on request, and discovery omits it, because
/// clients assume that they can write a listed extension.
pub(crate) const PORTCULLIS: &str = "urn:portcullis:scim:schemas:extension:2.0:Subject";

/// A type of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    User,
    Group,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Attribute {
    pub(crate) name: &'static str,
    pub(crate) of: Type,
    pub(crate) is_multi: bool,
    pub(crate) is_case_exact: bool,
    pub(crate) access: Access,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Type {
    Text,
    /// A string with suggested values.
    Choice(&'static [&'static str]),
    Boolean,
    Time,
    Binary,
    /// A URI of one of these types of resource.
    Reference(&'static [&'static str]),
    Complex(&'static [Attribute]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    ReadWrite,
    /// Required and unique.
    Name,
    Immutable,
    /// Ignored in a resource that a client sends.
    ReadOnly,
    /// Accepted and discarded.
    WriteOnly,
}

const fn typed(name: &'static str, of: Type) -> Attribute {
    Attribute { name, of, is_multi: false, is_case_exact: false, access: Access::ReadWrite }
}

const fn text(name: &'static str) -> Attribute {
    typed(name, Type::Text)
}

const fn complex(name: &'static str, parts: &'static [Attribute]) -> Attribute {
    typed(name, Type::Complex(parts))
}

const fn many(name: &'static str, parts: &'static [Attribute]) -> Attribute {
    Attribute { is_multi: true, ..complex(name, parts) }
}

impl Attribute {
    const fn exact(self) -> Self {
        Self { is_case_exact: true, ..self }
    }

    const fn with(self, access: Access) -> Self {
        Self { access, ..self }
    }

    const fn read_only(self) -> Self {
        self.with(Access::ReadOnly)
    }

    /// Returns the sub-attributes, of which a simple attribute has none.
    pub(crate) fn parts(&self) -> &'static [Attribute] {
        if let Type::Complex(parts) = self.of { parts } else { &[] }
    }
}

const PRIMARY: Attribute = typed("primary", Type::Boolean);
const LOCATION_TYPE: Attribute = typed("type", Type::Choice(&["work", "home", "other"]));
const EXTERNAL: Type = Type::Reference(&["external"]);

const fn labelled(value: Attribute, label: Attribute) -> [Attribute; 4] {
    [value, text("display"), label, PRIMARY]
}

const PLAIN: &[Attribute] = &labelled(text("value"), text("type"));

/// The attributes that every resource has, and that no schema lists.
static COMMON: &[Attribute] = &[
    text("id").exact().read_only(),
    text("externalId").exact(),
    Attribute { is_multi: true, ..text("schemas").read_only() },
    complex(
        "meta",
        &[text("resourceType"), typed("created", Type::Time), typed("lastModified", Type::Time), text("location")],
    )
    .read_only(),
];

static OF_USER: &[Attribute] = &[
    text("userName").with(Access::Name),
    complex(
        "name",
        &[
            text("formatted"),
            text("familyName"),
            text("givenName"),
            text("middleName"),
            text("honorificPrefix"),
            text("honorificSuffix"),
        ],
    ),
    text("displayName"),
    text("nickName"),
    typed("profileUrl", EXTERNAL),
    text("title"),
    text("userType"),
    text("preferredLanguage"),
    text("locale"),
    text("timezone"),
    typed("active", Type::Boolean),
    text("password").with(Access::WriteOnly),
    many("emails", &labelled(text("value"), LOCATION_TYPE)),
    many("phoneNumbers", PLAIN),
    many("ims", PLAIN),
    many("photos", &labelled(typed("value", EXTERNAL), text("type"))),
    many(
        "addresses",
        &[
            text("formatted"),
            text("streetAddress"),
            text("locality"),
            text("region"),
            text("postalCode"),
            text("country"),
            LOCATION_TYPE,
            PRIMARY,
        ],
    ),
    many("groups", &[text("value").exact().read_only(), text("display").read_only()]).read_only(),
    many("entitlements", PLAIN),
    many("roles", PLAIN),
    many("x509Certificates", &labelled(typed("value", Type::Binary).exact(), text("type"))),
];

static OF_GROUP: &[Attribute] = &[
    text("displayName").with(Access::Name),
    many(
        "members",
        &[
            text("value").exact().with(Access::Immutable),
            typed("$ref", Type::Reference(&["User", "Group"])).with(Access::Immutable),
            typed("type", Type::Choice(&["User", "Group"])).with(Access::Immutable),
        ],
    ),
];

/// The known extensions. Only the first applies to groups.
static EXTENSIONS: [Attribute; 2] = [
    complex(PORTCULLIS, &[text("subject").exact().read_only()]).read_only(),
    complex(
        ENTERPRISE,
        &[
            text("employeeNumber"),
            text("costCenter"),
            text("organization"),
            text("division"),
            text("department"),
            complex(
                "manager",
                &[text("value").exact(), typed("$ref", Type::Reference(&["User"])), text("displayName").read_only()],
            ),
        ],
    ),
];

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "User",
            Self::Group => "Group",
        }
    }

    /// Returns the attribute that holds a resource's unique name.
    pub fn name_attribute(self) -> &'static str {
        self.attributes()[0].name
    }

    pub(crate) fn schema(self) -> &'static str {
        match self {
            Self::User => USER,
            Self::Group => GROUP,
        }
    }

    pub(crate) fn attributes(self) -> &'static [Attribute] {
        match self {
            Self::User => OF_USER,
            Self::Group => OF_GROUP,
        }
    }

    pub(crate) fn extensions(self) -> &'static [Attribute] {
        match self {
            Self::User => &EXTENSIONS,
            Self::Group => &EXTENSIONS[..1],
        }
    }

    pub(crate) fn attribute(self, name: &str) -> Option<&'static Attribute> {
        find(self.attributes(), name).or_else(|| find(COMMON, name))
    }
}

pub(crate) fn find(attributes: &'static [Attribute], name: &str) -> Option<&'static Attribute> {
    attributes.iter().find(|attribute| attribute.name.eq_ignore_ascii_case(name))
}
