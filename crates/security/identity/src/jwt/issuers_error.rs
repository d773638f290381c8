//! Errors in the configuration of issuers.

use crate::template::Template;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssuersError {
    /// `jwks-max-age` is not a duration, or is too short.
    #[error(
        "the issuer `{issuer}` has the `jwks-max-age` `{max_age}`: give a duration of at least `10m`, such as `24h`"
    )]
    JwksMaxAge { issuer: String, max_age: String },
    #[error("the issuer `{issuer}` is not a URL: give the exact `iss` value of its tokens, including `https://`")]
    Issuer { issuer: String },
    #[error("the issuer `{issuer}` is configured twice: merge the entries")]
    Twice { issuer: String },
    /// A list is empty, is too long or contains an empty string.
    #[error("the issuer `{issuer}` has {count} `{list}`: give 1 to 64, none of them empty")]
    List { issuer: String, list: &'static str, count: usize },
    /// The issuer has conflicting settings for its keys.
    #[error(
        "the issuer `{issuer}` may have only one of `discovery-url`, `jwks-url` and `jwks-file`, and `jwks-file` \
         takes no `jwks-ca-file`, `jwks-proxy` or `jwks-bearer-file`"
    )]
    Source { issuer: String },
    /// The proxy URL is invalid.
    #[error(
        "the issuer `{issuer}` has `jwks-proxy` `{url}`: give `http://HOST:PORT`, optionally with `USER:PASSWORD@`"
    )]
    Proxy {
        issuer: String,
        /// The URL, without credentials.
        url: String,
    },
    /// Keys would pass through a proxy without TLS.
    #[error(
        "the issuer `{issuer}` has an `http` URL, whose keys a proxy could replace: remove `jwks-proxy`, or use `https`"
    )]
    PlainProxied { issuer: String },
    /// The URL of the keys or of the discovery document is invalid.
    #[error(
        "the issuer `{issuer}` has `{setting}` `{url}`: give an `https` URL, or an `http` URL on loopback, \
         without credentials"
    )]
    Url { issuer: String, setting: &'static str, url: String },
    /// The subject template would map all callers to one subject.
    #[error(
        "the issuer `{issuer}` maps every caller to the subject `{subject}`: include a claim in it, as in \
         `user:{{sub}}`"
    )]
    Subject { issuer: String, subject: Template },
    /// The group template does not have exactly one unnamed placeholder.
    #[error(
        "the issuer `{issuer}` has the group `{object}`: give a template whose only placeholder is `{{}}`, as \
         in `group:{{}}`"
    )]
    Groups { issuer: String, object: Template },
    #[error("the issuer `{issuer}` has `{value}` in its `agent` setting: {remedy}")]
    Agent { issuer: String, value: String, remedy: &'static str },
    /// Everybody who signs in to the console would become one agent.
    #[error("the issuer `{issuer}` takes the console client `{client}` for an agent: add it to `agent.except`")]
    ConsoleAgent { issuer: String, client: String },
    /// `max-age` is not a positive duration.
    #[error("the issuer `{issuer}` has `max-age` `{max_age}`: give a duration above zero, such as `30m` or `8h`")]
    MaxAge { issuer: String, max_age: String },
    /// The console's client would receive tokens that are not accepted.
    #[error(
        "the issuer `{issuer}` has the console client `{client}`, which its ID tokens name as their audience: add it to `audiences`"
    )]
    ConsoleAudience { issuer: String, client: String },
    #[error("there are {count} issuers: the maximum is 64")]
    TooMany { count: usize },
}
