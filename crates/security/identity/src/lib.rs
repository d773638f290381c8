//! Authentication: maps a credential (a certificate, an API key or a signed token) to an [`Identity`].
//!
//! This crate does not authorize. An identity is one subject, plus any groups and condition claims that the issuer
//! asserts. A caller's permissions are ordinary grants.
//!
//! ```text
//! certificate (verified by TLS) ── certificate::Names ── certificate::Rules ──┐
//! pcl_… ── api_key::ApiKey ── the record of its id, by whoever stores them ───┼── Identity
//! header.claims.signature ── jwt::Verifier, with the keys of jwt::Keys ───────┘
//!                                                         └── fetched by jwt::Keeper
//! failures ── limiter::Limiter
//! ```
//!
//! # Design rules
//!
//! * **Fail closed.** A certificate or token that two programs could interpret differently is rejected: a duplicate
//!   name, a second URI, unexpected padding. So is one that may have expired, within the clock's error bound.
//!   A group that cannot be mapped rejects the whole token, because skipping it could allow access
//!   that is denied to its members.
//! * **Callers cannot choose another caller's name.** A [`template::Template`] has a fixed type and never maps two
//!   callers to the same subject. A subject is a single object, never a wildcard or a userset.
//! * **Caller input is only data.** A key ID is compared with the IDs of the issuer's keys and is never used as a path
//!   or URL. Keys and key URLs embedded in a token are ignored.
//! * **No secrets in messages.** `Debug`, `Display` and errors never contain an API key's secret or a token.
//!   Caller-supplied text is truncated and escaped to printable ASCII ([`Sanitized`]).
//! * **Time, randomness and input are arguments.** Only `jwt/agent.rs`, `jwt/fetch.rs` and `jwt/sign_in.rs` perform I/O;
//!   a table in `xtask/src/layering.rs` enforces this for the other files. The crate as a whole is not listed as pure,
//!   because its cryptography and TLS dependencies read randomness and clocks.
//! * **Everything has a limit:** tokens, key sets, certificates, the token cache and the table of failures.
//!
//! # Signatures
//!
//! This crate splits and decodes the compact form of a token, and ring, the project's cryptography provider, verifies
//! the signature. The JWT libraries that were considered accept duplicate names, and add a second implementation of RSA
//! and elliptic curves, or one in C. The remaining logic is small: the algorithm must be on the issuer's list *and* fit
//! the key's type, which prevents algorithm confusion (RFC 8725, 3.1 and 3.2). Shared-secret algorithms and `none` are
//! not supported.
//!
//! # Sources
//!
//! * RFC 7515 (signatures), 7517 (keys), 7518 and 8037 (algorithms), 7519 (tokens), 8725 (best practice), 9068 (access
//!   tokens); `OpenID` Connect Core 1.0 for `acr`, `amr`, `auth_time` and `_claim_names`.
//! * RFC 5280 (certificates); the standards
//!   [SPIFFE-ID](https://github.com/spiffe/spiffe/blob/main/standards/SPIFFE-ID.md) and
//!   [X509-SVID](https://github.com/spiffe/spiffe/blob/main/standards/X509-SVID.md).
//!
//! This crate is internal: its API may change in any release.

pub mod api_key;
pub mod certificate;
pub mod jwt;
pub mod limiter;
pub mod template;

mod identity;
mod sanitized;
mod spiffe;

pub use identity::{Identity, Method, Presenter};
pub use sanitized::Sanitized;
pub use spiffe::{SpiffeError, SpiffeId};
