//! Restricts the addresses that events may be sent to, to limit server-side request forgery.
//!
//! A tenant administrator chooses the endpoint, but the node connects to it from inside the operator's network.
//! Loopback, link-local, cloud metadata and unspecified addresses are therefore forbidden unless the operator allows
//! them. The check applies to the address that is connected to, whichever name resolved to it.

use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::str::FromStr;

use ipnet::IpNet;

/// An address range in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range(IpNet);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid address range: give one such as `10.1.0.0/16`, `127.0.0.1/32` or `::1/128`")]
pub struct RangeError(String);

impl FromStr for Range {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, RangeError> {
        // The parser of `ipnet` is not used, because it accepts addresses with leading zeros, which are ambiguous.
        let parse = || {
            let (address, bits) = text.split_once('/')?;
            IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok().map(Self)
        };
        parse().ok_or_else(|| RangeError(text.to_owned()))
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The address ranges that the operator allows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowed(Vec<Range>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// The address is reachable only from the node's machine or network.
    #[error(
        "the address {address} is forbidden to webhooks, because it is {what}: give another, or start the nodes with \
         `--webhook-allow {address}/{}`",
        if .address.is_ipv4() { 32 } else { 128 }
    )]
    Inside {
        address: IpAddr,
        /// The kind of address.
        what: &'static str,
    },
    /// Plain HTTP would expose events to eavesdroppers.
    #[error("events are sent over `https` only, except to addresses that `--webhook-allow` names: give such a URL")]
    Plain,
}

/// Cloud metadata service addresses other than the link-local one that most providers use.
const METADATA: [IpAddr; 5] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

impl Allowed {
    pub fn new(ranges: impl IntoIterator<Item = Range>) -> Self {
        Self(ranges.into_iter().collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks that events may be sent to the address being connected to. `is_plain` is true without TLS.
    pub fn check(&self, address: IpAddr, is_plain: bool) -> Result<(), Forbidden> {
        let within = within(address);
        if self.0.iter().any(|Range(range)| range.contains(&address) || range.contains(&within)) {
            return Ok(());
        }
        match what(within) {
            Some(what) => Err(Forbidden::Inside { address, what }),
            None if is_plain => Err(Forbidden::Plain),
            None => Ok(()),
        }
    }
}

/// Describes a forbidden address, or returns `None` if it is not forbidden.
fn what(address: IpAddr) -> Option<&'static str> {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    // All of `0.0.0.0/8` is "this host on this network".
    let is_nobody = address.is_unspecified() || matches!(address, IpAddr::V4(address) if address.octets()[0] == 0);
    if address.is_loopback() {
        Some("a loopback address")
    } else if is_link_local {
        Some("link-local")
    } else if METADATA.contains(&address) {
        Some("a cloud metadata address")
    } else if is_nobody {
        Some("unspecified")
    } else {
        None
    }
}

/// Returns the IPv4 address embedded in an IPv6 address (mapped, compatible, RFC 6052 translated, or 6to4), or else the
/// address itself.
fn within(address: IpAddr) -> IpAddr {
    let IpAddr::V6(whole) = address else { return address };
    let [first @ .., high, low] = whole.segments();
    let v4 = |high: u16, low: u16| IpAddr::V4(Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)));
    match first {
        [0, 0, 0, 0, 0, 0xffff] | [0x64, 0xff9b, 0, 0, 0, 0] => v4(high, low),
        // `::` and `::1` embed no IPv4 address.
        [0, 0, 0, 0, 0, 0] if high != 0 => v4(high, low),
        [0x2002, high, low, ..] => v4(high, low),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(ranges: &[&str]) -> Allowed {
        Allowed::new(ranges.iter().map(|range| range.parse().unwrap()))
    }

    fn checked(allowed: &Allowed, address: &str, is_plain: bool) -> &'static str {
        match allowed.check(address.parse().unwrap(), is_plain) {
            Ok(()) => "fine",
            Err(Forbidden::Plain) => "plain",
            Err(Forbidden::Inside { what, .. }) => what,
        }
    }

    #[test]
    fn node_local_addresses_are_forbidden_in_every_notation() {
        let (own, link, metadata, nobody) =
            ("a loopback address", "link-local", "a cloud metadata address", "unspecified");
        for (address, expected) in [
            ("127.0.0.1", own),
            ("127.9.8.7", own),
            ("::1", own),
            ("::ffff:127.0.0.1", own),
            ("::127.0.0.1", own),
            ("64:ff9b::7f00:1", own),
            ("2002:7f00:1::", own),
            ("169.254.169.254", link),
            ("::ffff:169.254.169.254", link),
            ("fe80::1", link),
            ("100.100.100.200", metadata),
            ("168.63.129.16", metadata),
            ("::ffff:168.63.129.16", metadata),
            ("fd00:ec2::254", metadata),
            ("0.0.0.0", nobody),
            ("0.1.2.3", nobody),
            ("::", nobody),
            ("::ffff:0.0.0.0", nobody),
            ("10.1.2.3", "fine"),
            ("192.0.2.7", "fine"),
            ("2001:db8::7", "fine"),
            ("::ffff:192.0.2.7", "fine"),
        ] {
            assert_eq!(checked(&Allowed::default(), address, false), expected, "{address}");
        }
    }

    #[test]
    fn allowed_ranges_also_permit_plain_http() {
        let allowed = allowed(&["127.0.0.0/8", "10.0.0.0/8", "::1/128"]);
        for (address, expected) in
            [("127.0.0.1", "fine"), ("::ffff:127.0.0.1", "fine"), ("::1", "fine"), ("10.9.9.9", "fine")]
        {
            assert_eq!(checked(&allowed, address, true), expected, "{address}");
        }
        assert_eq!(checked(&allowed, "192.0.2.7", true), "plain");
        assert_eq!(checked(&allowed, "169.254.169.254", true), "link-local");
        assert_eq!(checked(&self::allowed(&["0.0.0.0/0"]), "169.254.169.254", true), "fine");
    }

    #[test]
    fn ranges_are_parsed_in_cidr_notation() {
        for good in ["10.0.0.0/8", "::/0", "127.0.0.1/32"] {
            assert_eq!(good.parse::<Range>().unwrap().to_string(), good);
        }
        for bad in ["", "10.0.0.0", "10.0.0.0/33", "::/129", "localhost/8", "10.0.0.0/-1", "010.0.0.0/8"] {
            assert!(bad.parse::<Range>().is_err(), "{bad}");
        }
        let says = Forbidden::Inside { address: "::1".parse().unwrap(), what: "a loopback address" }.to_string();
        assert!(says.contains("the address ::1 is forbidden") && says.ends_with("`--webhook-allow ::1/128`"), "{says}");
    }
}
