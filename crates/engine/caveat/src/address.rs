//! IPv4 and IPv6 addresses and CIDR ranges.

use core::net::IpAddr;

use ipnet::IpNet;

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
        IpNet::new(address, bits.parse().ok().filter(|_| plain)?).ok().map(Self)
    }

    /// Returns whether the range contains `address`. An address never matches a range of the other IP version, even if
    /// it is an IPv4-mapped IPv6 address.
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address)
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
                Range::parse(range).unwrap().contains(address.parse().unwrap()),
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
