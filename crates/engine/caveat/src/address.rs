//! IPv4 and IPv6 addresses and CIDR ranges.

use core::fmt;
use core::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net};

use crate::edition::Edition;

const ZONED_BYTES_MAX: usize = 64;

/// The length of the prefix that IPv4-mapped addresses share.
const MAPPED_BITS: u8 = 96;

/// An IP address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    Plain(IpAddr),
    /// An IPv6 address with a zone, as canonical text. As in OpenFGA, it is in no range.
    Zoned(Arc<str>),
}

impl Address {
    pub(crate) fn parse(edition: Edition, text: &str) -> Option<Self> {
        let Some((address, zone)) = text.split_once('%') else {
            let address: IpAddr = text.parse().ok()?;
            let unmaps = edition.is_openfga() || edition >= Edition::V11;
            return Some(Self::Plain(if unmaps { address.to_canonical() } else { address }));
        };
        // Other tenants reject a zone, because it would take an address past a list of blocked ranges.
        // The cost of an expression assumes that an address is small.
        if zone.is_empty() || text.len() > ZONED_BYTES_MAX || !edition.is_openfga() || edition < Edition::V11 {
            return None;
        }
        let address: Ipv6Addr = address.parse().ok()?;
        Some(match address.to_ipv4_mapped() {
            Some(address) => Self::Plain(address.into()),
            None => Self::Zoned(format!("{address}%{zone}").into()),
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(address) => address.fmt(f),
            Self::Zoned(text) => text.fmt(f),
        }
    }
}

/// A CIDR range: the addresses that share a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range(IpNet);

impl Range {
    /// Parses `ADDRESS/BITS`. Address bits beyond the prefix length are ignored.
    ///
    /// The parser of `ipnet` is not used, because it accepts leading zeros.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let plain = bits.bytes().all(|digit| digit.is_ascii_digit()) && (bits == "0" || !bits.starts_with('0'));
        if !plain {
            return None;
        }
        IpNet::new(address, bits.parse().ok()?).ok().map(Self)
    }

    /// Returns whether the range contains `address`. An address never matches a range of the other IP version.
    pub(crate) fn contains(self, edition: Edition, address: &Address) -> bool {
        let Address::Plain(address) = address else { return false };
        match self.unmapped() {
            Some(range) if edition >= Edition::V11 => IpNet::V4(range).contains(address),
            Some(_) | None => self.0.contains(address),
        }
    }

    /// Returns the IPv4 range, if this one has only IPv4-mapped addresses.
    fn unmapped(self) -> Option<Ipv4Net> {
        let IpNet::V6(range) = self.0 else { return None };
        Ipv4Net::new(range.addr().to_ipv4_mapped()?, range.prefix_len().checked_sub(MAPPED_BITS)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_contain_addresses_with_the_same_prefix() {
        for (range, address, contained) in [
            ("10.0.0.0/8", "10.255.1.2", true),
            ("10.0.0.0/8", "11.0.0.0", false),
            ("10.1.2.3/8", "10.9.9.9", true),
            ("0.0.0.0/0", "255.255.255.255", true),
            ("10.0.0.1/32", "10.0.0.1", true),
            ("10.0.0.1/32", "10.0.0.0", false),
            ("2001:db8::/32", "2001:db8:ffff::1", true),
            ("2001:db8::/32", "2001:db9::1", false),
            ("::/0", "::1", true),
            ("::1/128", "::1", true),
            ("::/0", "10.0.0.1", false),
            ("10.0.0.0/8", "::ffff:10.0.0.1", false),
        ] {
            assert_eq!(
                Range::parse(range).unwrap().contains(Edition::V10, &Address::Plain(address.parse().unwrap())),
                contained,
                "{address} in {range}"
            );
        }
        for bad in [
            "",
            "10.0.0.0",
            "10.0.0.0/33",
            "10.0.0.0/08",
            "10.0.0.0/+8",
            "10.0.0/8",
            "::/129",
            "::/",
            "a/1",
            "010.0.0.0/8",
        ] {
            assert_eq!(Range::parse(bad), None, "{bad}");
        }
    }
}
