//! Detection of this machine's fault-injection capabilities.

use super::namespaces::PacketFilter;
use super::shell;

/// The detected capabilities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// Whether the harness runs as root.
    pub root: bool,
    /// Whether `ip` is installed.
    pub ip: bool,
    /// The available packet filter.
    pub cutter: Option<PacketFilter>,
}

impl Machine {
    /// Inspects the machine.
    pub fn look() -> Self {
        Self { root: nix::unistd::geteuid().is_root(), ip: shell::has("ip"), cutter: PacketFilter::find() }
    }

    /// Returns the packet filter to use between namespaces, or the reason why namespaces are unavailable.
    pub fn namespaces(&self) -> Result<PacketFilter, String> {
        if !self.root {
            return Err("network namespaces need root".to_owned());
        }
        if !self.ip {
            return Err("`ip` not found: install iproute2".to_owned());
        }
        self.cutter.ok_or_else(|| "neither `nft` nor `iptables` was found: install nftables".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_missing_prerequisite() {
        let all = Machine { root: true, ip: true, cutter: Some(PacketFilter::Iptables) };
        assert_eq!(all.namespaces(), Ok(PacketFilter::Iptables));
        assert!(Machine { root: false, ..all }.namespaces().unwrap_err().contains("root"));
        assert!(Machine { ip: false, ..all }.namespaces().unwrap_err().contains("iproute2"));
        assert!(Machine { cutter: None, ..all }.namespaces().unwrap_err().contains("nftables"));
    }
}
