//! The configuration of trusted token issuers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use serde::Deserialize;

use super::algorithm::Algorithm;
use super::issuers_error::IssuersError;
use super::key_source::{
    GOOGLE, KeySource, ProxyUrl, Remote, URL_BYTES_MAX, discovery_url, fetchable, is_loopback, is_plain, redacted,
};
use super::sign_in::{self, SignInClient};
use crate::template::Template;

/// The maximum number of issuers, and of audiences, algorithms and context claims per issuer.
const ENTRIES_MAX: usize = 64;

/// Two fetch intervals, so that keys do not expire between successful fetches.
const JWKS_MAX_AGE_MIN: Duration = Duration::from_mins(10);

/// The issuers whose tokens are accepted.
///
/// ```toml
/// [[issuers]]
/// issuer = "https://login.example.org"        # exactly the `iss` of its tokens
/// audiences = ["portcullis"]                  # one of them is in `aud`
/// algorithms = ["RS256", "ES256"]             # RS256/384/512, PS256/384/512, ES256, ES384, EdDSA
/// jwks-url = "https://login.example.org/keys" # or jwks-file, or discovery-url; discovered from `issuer` by default
/// jwks-ca-file = "/etc/portcullis/ca.pem"     # in place of the authorities of the system
/// jwks-proxy = "http://proxy.example.org:3128"
/// jwks-bearer-file = "/var/run/token"         # read for every fetch
/// jwks-max-age = "24h"                        # how long keys stay trusted while they cannot be fetched; no limit by default
/// subject = "user:{sub}"                      # claims in braces; the type is fixed
/// groups = { claim = "groups", object = "group:{}" }
/// agent = { claim = "act.sub", object = "agent:{}" }
/// context = ["department"]                    # for conditions, beside acr, amr and auth_time
/// max-age = "8h"                              # since `iat`, whatever `exp` says
/// console = { client-id = "portcullis" }      # offers this issuer on the console's sign-in page
/// ```
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Vec<Written>")]
pub struct Issuers(pub(super) Vec<Arc<Issuer>>);

#[derive(Clone, Debug)]
pub struct Issuer {
    /// The issuer URL, exactly as it appears in `iss`.
    pub issuer: Arc<str>,
    pub keys: KeySource,
    /// The client with which the console signs users in, if it does.
    pub console: Option<Arc<SignInClient>>,
    pub(super) audiences: Vec<String>,
    pub(super) algorithms: Vec<Algorithm>,
    pub(super) subject: Template,
    pub(super) groups: Option<Groups>,
    pub(super) agent: Option<AgentClaim>,
    pub(super) context: Vec<String>,
    pub(super) max_age: Option<Duration>,
    pub(super) jwks_max_age: Duration,
}

/// The claim that lists the subject's groups, and the template that maps them to objects.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Groups {
    pub(super) claim: String,
    pub(super) object: Template,
}

/// The claims that name a token's OAuth client. Okta uses `cid`, and Entra's version 1 tokens `appid`.
pub(super) const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];

/// The claim that names the agent which acts for the subject, and the template that maps it to an object.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `claim` and `object`")]
pub(super) struct AgentClaim {
    pub(super) claim: String,
    pub(super) object: Template,
    /// The values that name people's own clients.
    #[serde(default)]
    pub(super) except: Vec<String>,
}

/// An issuer as written in the configuration.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Written {
    issuer: String,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    discovery_url: Option<String>,
    jwks_url: Option<String>,
    jwks_ca_file: Option<PathBuf>,
    jwks_proxy: Option<String>,
    jwks_bearer_file: Option<PathBuf>,
    jwks_file: Option<PathBuf>,
    jwks_max_age: Option<String>,
    subject: Template,
    groups: Option<Groups>,
    agent: Option<AgentClaim>,
    #[serde(default)]
    context: Vec<String>,
    max_age: Option<String>,
    console: Option<sign_in::Written>,
}

impl Issuer {
    /// Returns the type of the subjects of its tokens and that of their groups, if they have groups.
    pub fn group_types(&self) -> Option<(&portcullis_model::TypeName, &portcullis_model::TypeName)> {
        Some((self.subject.object_type(), self.groups.as_ref()?.object.object_type()))
    }

    fn check_agent(&self) -> Result<(), IssuersError> {
        let Some(AgentClaim { claim, object, except }) = &self.agent else { return Ok(()) };
        let issuer = self.issuer.to_string();
        if claim.split('.').any(str::is_empty) || claim.contains(['{', '}', ' ']) || claim.starts_with("act.act.") {
            let remedy = "give the claim that names the current actor, such as `act.sub` or `azp`";
            return Err(IssuersError::Agent { issuer, value: claim.clone(), remedy });
        }
        // Clients can often choose their ids, so an agent could otherwise take the name of a person.
        let of_agents = object.object_type();
        let is_shared = of_agents == self.subject.object_type()
            || self.group_types().is_some_and(|(_, of_groups)| of_agents == of_groups)
            || ["user", crate::api_key::OBJECT_TYPE].contains(&of_agents.as_str());
        if is_shared || object.placeholders().collect::<Vec<_>>() != [""] {
            let remedy = "give a type that no user, group or API key has, and one `{}`, as in `agent:{}`";
            return Err(IssuersError::Agent { issuer, value: object.to_string(), remedy });
        }
        if except.len() > ENTRIES_MAX || except.iter().any(String::is_empty) {
            return Err(IssuersError::List { issuer, list: "agent.except", count: except.len() });
        }
        let prefix = format!("{of_agents}:");
        if let Some(value) = except.iter().find(|id| *id == "*" || id.starts_with(&prefix)).cloned() {
            let remedy =
                "give each client's ID in `except` exactly as its tokens have it, without a type or a wildcard";
            return Err(IssuersError::Agent { issuer, value, remedy });
        }
        if let Some(console) = &self.console
            && CLIENT_CLAIMS.contains(&claim.as_str())
            && !except.contains(&console.id)
        {
            return Err(IssuersError::ConsoleAgent { issuer, client: console.id.clone() });
        }
        Ok(())
    }
}

impl TryFrom<Vec<Written>> for Issuers {
    type Error = IssuersError;

    fn try_from(written: Vec<Written>) -> Result<Self, IssuersError> {
        if written.len() > ENTRIES_MAX {
            return Err(IssuersError::TooMany { count: written.len() });
        }
        let mut issuers: Vec<Arc<Issuer>> = Vec::new();
        for written in written {
            let issuer = Issuer::try_from(written)?;
            if issuers.iter().any(|other| other.issuer == issuer.issuer) {
                return Err(IssuersError::Twice { issuer: issuer.issuer.to_string() });
            }
            issuers.push(Arc::new(issuer));
        }
        Ok(Self(issuers))
    }
}

impl TryFrom<Written> for Issuer {
    type Error = IssuersError;

    fn try_from(written: Written) -> Result<Self, IssuersError> {
        let issuer = written.issuer.clone();
        let address = issuer.strip_prefix("https://").or_else(|| issuer.strip_prefix("http://"));
        let is_address =
            address.is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_graphic()));
        if !(is_address || issuer == GOOGLE) || issuer.len() > URL_BYTES_MAX {
            return Err(IssuersError::Issuer { issuer });
        }
        let keys = KeySource::new(&written)?;
        let Written { audiences, algorithms, subject, groups, agent, context, max_age, jwks_max_age, console, .. } =
            written;
        let lists = [
            ("audiences", audiences.len(), 1, audiences.iter().any(String::is_empty)),
            ("algorithms", algorithms.len(), 1, false),
            ("context", context.len(), 0, context.iter().any(String::is_empty)),
        ];
        for (list, count, least, has_empty) in lists {
            if !(least..=ENTRIES_MAX).contains(&count) || has_empty {
                return Err(IssuersError::List { issuer, list, count });
            }
        }
        if subject.placeholders().next().is_none() {
            return Err(IssuersError::Subject { issuer, subject });
        }
        if let Some(groups) = groups.as_ref().filter(|groups| groups.object.placeholders().collect::<Vec<_>>() != [""])
        {
            return Err(IssuersError::Groups { issuer, object: groups.object.clone() });
        }
        let max_age = max_age.map(|text| match portcullis_model::parse::duration(&text) {
            Ok(age) if !age.is_zero() => Ok(age),
            Ok(_) | Err(_) => Err(IssuersError::MaxAge { issuer: issuer.clone(), max_age: text }),
        });
        let max_age = max_age.transpose()?;
        let jwks_max_age = match jwks_max_age {
            None => Duration::MAX,
            Some(text) => match portcullis_model::parse::duration(&text) {
                Ok(age) if age >= JWKS_MAX_AGE_MIN => age,
                Ok(_) | Err(_) => return Err(IssuersError::JwksMaxAge { issuer, max_age: text }),
            },
        };
        let console =
            console.map(|client| SignInClient::new(client, &issuer, &audiences, &keys).map(Arc::new)).transpose()?;
        let parsed = Self {
            issuer: issuer.into(),
            keys,
            console,
            audiences,
            algorithms,
            subject,
            groups,
            agent,
            context,
            max_age,
            jwks_max_age,
        };
        parsed.check_agent()?;
        Ok(parsed)
    }
}

impl KeySource {
    fn new(written: &Written) -> Result<Self, IssuersError> {
        let issuer = || written.issuer.clone();
        let ca_file = written.jwks_ca_file.clone();
        let bearer_file = written.jwks_bearer_file.clone();
        let is_remote = ca_file.is_some() || bearer_file.is_some() || written.jwks_proxy.is_some();
        let (setting, text) = match (&written.discovery_url, &written.jwks_url, &written.jwks_file) {
            (None, None, Some(file)) if !is_remote => return Ok(Self::File(file.clone())),
            (None, None, None) => ("issuer", discovery_url(&written.issuer)),
            (Some(url), None, None) => ("discovery-url", url.clone()),
            (None, Some(url), None) => ("jwks-url", url.clone()),
            _ => return Err(IssuersError::Source { issuer: issuer() }),
        };
        let url =
            fetchable(&text).ok_or_else(|| IssuersError::Url { issuer: issuer(), setting, url: redacted(&text) })?;
        let mut proxy = None;
        if let Some(text) = &written.jwks_proxy {
            let parsed = text.parse::<Uri>().ok().filter(|proxy| is_plain(proxy) && proxy.path() == "/");
            let parsed = parsed.ok_or_else(|| IssuersError::Proxy { issuer: issuer(), url: redacted(text) })?;
            if is_plain(&url) && !is_loopback(&parsed) {
                return Err(IssuersError::PlainProxied { issuer: issuer() });
            }
            proxy = Some(ProxyUrl(text.clone()));
        }
        let is_discovery = written.jwks_url.is_none();
        Ok(Self::Remote(Box::new(Remote { url, is_discovery, ca_file, proxy, bearer_file })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    struct File {
        issuers: Issuers,
    }

    const GOOD: &[(&str, &str)] = &[
        ("issuer", r#""https://login.example.org""#),
        ("audiences", r#"["portcullis"]"#),
        ("algorithms", r#"["RS256"]"#),
        ("jwks-url", r#""https://login.example.org/keys""#),
        ("subject", r#""user:{sub}""#),
    ];

    /// Parses a valid configuration with some settings changed or removed.
    fn read(changes: &[(&str, &str)]) -> Result<Issuers, String> {
        let mut entries: std::collections::BTreeMap<&str, &str> = GOOD.iter().copied().collect();
        entries.extend(changes.iter().copied());
        let given = entries.iter().filter(|(_, value)| !value.is_empty());
        let lines: Vec<String> = given.map(|(key, value)| format!("{key} = {value}")).collect();
        let text = format!("[[issuers]]\n{}", lines.join("\n"));
        toml::from_str::<File>(&text).map(|file| file.issuers).map_err(|error| error.to_string())
    }

    #[test]
    fn issuers_are_read() {
        for changes in [
            &[][..],
            &[("jwks-url", ""), ("issuer", r#""accounts.google.com""#)],
            &[("jwks-proxy", r#""http://a:b@proxy:3128""#), ("jwks-bearer-file", r#""/token""#)],
            &[("jwks-url", ""), ("jwks-file", r#""/etc/keys.json""#)],
            &[("jwks-url", r#""http://127.0.0.1:8080/keys""#)],
            &[("jwks-url", r#""http://[::1]/keys""#), ("jwks-ca-file", r#""/etc/ca.pem""#)],
            &[("jwks-url", r#""http://localhost/keys""#)],
            &[("groups", r#"{ claim = "groups", object = "group:x-{}" }"#), ("context", r#"["department"]"#)],
            &[("max-age", r#""8h""#), ("algorithms", r#"["PS512", "ES384", "EdDSA"]"#)],
        ] {
            assert_eq!(read(changes).unwrap().0.len(), 1, "{changes:?}");
        }
    }

    #[test]
    fn an_invalid_issuer_is_rejected_with_a_reason() {
        for ((key, value), expected) in [
            (("issuer", r#""login.example.org""#), "the issuer `login.example.org` is not a URL"),
            (("issuer", r#""https://""#), "the issuer `https://` is not a URL"),
            (("issuer", r#""https://a b""#), "the issuer `https://a b` is not a URL"),
            (("audiences", "[]"), "has 0 `audiences`"),
            (("audiences", r#"[""]"#), "has 1 `audiences`"),
            (("algorithms", "[]"), "has 0 `algorithms`"),
            (("algorithms", r#"["none"]"#), "unknown variant `none`"),
            (("algorithms", r#"["HS256"]"#), "unknown variant `HS256`"),
            (("algorithms", r#"["rs256"]"#), "unknown variant `rs256`"),
            (("discovery-url", r#""https://example.org/a""#), "may have only one of"),
            (("jwks-proxy", r#""socks5://a:b@example.org""#), "`jwks-proxy` `…@example.org`"),
            (("jwks-file", r#""/etc/keys.json""#), "may have only one of"),
            (("jwks-url", r#""http://login.example.org/keys""#), "`jwks-url` `http://login.example.org/keys`"),
            (("jwks-url", r#""http://127.0.0.1.example.org/keys""#), "`jwks-url` `http://127"),
            (("jwks-url", r#""http://localhost@example.org/keys""#), "`jwks-url` `…@example.org/keys`"),
            (("jwks-url", r#""https://a:b@example.org/keys""#), "`jwks-url` `…@example.org/keys`"),
            (("jwks-url", r#""file:///etc/passwd""#), "`jwks-url` `file:"),
            (("jwks-url", r#""/keys""#), "`jwks-url` `/keys`"),
            (("subject", r#""user:everybody""#), "maps every caller to the subject `user:everybody`"),
            (("subject", r#""{sub}""#), "the template `{sub}` does not begin with a type"),
            (("groups", r#"{ claim = "groups", object = "group:{name}" }"#), "the group `group:{name}`"),
            (("groups", r#"{ claim = "groups", object = "group:all" }"#), "the group `group:all`"),
            (("groups", r#"{ claim = "groups", object = "group:{}", x = 1 }"#), "unknown field `x`"),
            (("context", r#"[""]"#), "has 1 `context`"),
            (("console", r#"{ client-id = "web" }"#), "the console client `web`"),
            (("console", r#"{ client-id = "portcullis", secret = "x" }"#), "unknown field `secret`"),
            (("max-age", r#""0s""#), "`max-age` `0s`"),
            (("max-age", r#""soon""#), "`max-age` `soon`"),
            (("agent", r#"{ claim = "azp", object = "user:{}" }"#), "`user:{}` in its `agent`"),
            (("agent", r#"{ claim = "azp", object = "agent:all" }"#), "`agent:all` in its `agent`"),
            (("agent", r#"{ claim = "{azp}", object = "agent:{}" }"#), "names the current actor"),
            (("agent", r#"{ claim = "", object = "agent:{}" }"#), "names the current actor"),
            (("agent", r#"{ claim = "act.act.sub", object = "agent:{}" }"#), "names the current actor"),
            (("agent", r#"{ claim = "azp", object = "agent:{}", except = [""] }"#), "has 1 `agent.except`"),
            (("agent", r#"{ claim = "azp", object = "agent:{}", except = ["agent:web"] }"#), "without a type"),
            (("agent", r#"{ claim = "azp", object = "agent:{}", except = ["*"] }"#), "has `*` in its `agent`"),
            (("leeway", r#""60s""#), "unknown field `leeway`"),
        ] {
            let refused = read(&[(key, value)]).unwrap_err();
            assert!(refused.contains(expected), "{key} = {value}: {refused}");
        }
        let by_client = ("agent", r#"{ claim = "azp", object = "agent:{}" }"#);
        let console = read(&[by_client, ("console", r#"{ client-id = "portcullis" }"#)]);
        assert!(console.unwrap_err().contains("add it to `agent.except`"));
        let plain = read(&[("jwks-url", r#""http://localhost/keys""#), ("jwks-proxy", r#""http://proxy:3128""#)]);
        assert!(plain.unwrap_err().contains("a proxy could replace"));
        let undiscoverable = read(&[("jwks-url", ""), ("issuer", r#""http://login.example.org""#)]);
        assert!(undiscoverable.unwrap_err().contains("has `issuer` `http://login.example.org/.well-known/"));
        let lines: Vec<String> = GOOD.iter().map(|(key, value)| format!("{key} = {value}")).collect();
        let one = format!("[[issuers]]\n{}\n", lines.join("\n"));
        let refused = toml::from_str::<File>(&one.repeat(2)).unwrap_err().to_string();
        assert!(refused.contains("the issuer `https://login.example.org` is configured twice"), "{refused}");
        let many: String = (0..65).map(|index| one.replace("login", &format!("login{index}"))).collect();
        assert!(toml::from_str::<File>(&many).unwrap_err().to_string().contains("there are 65 issuers"));
    }
}
