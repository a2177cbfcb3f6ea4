//! Which addresses the gateway connects to when a server, and not the operator, has named them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A part of the network. Each is closer to this machine than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Zone {
    Public,
    Private,
    Loopback,
}

impl Zone {
    /// `None`: no authorization server is at such an address. Clouds keep their machines' credentials at link-local ones.
    pub fn of(address: IpAddr) -> Option<Self> {
        match address.to_canonical() {
            IpAddr::V4(address) => Self::of_v4(address),
            IpAddr::V6(address) => Self::of_v6(address),
        }
    }

    /// Whether a server in this zone may send the gateway to an address.
    pub fn admits(self, address: IpAddr) -> bool {
        Self::of(address).is_some_and(|zone| zone <= self)
    }

    fn of_v4(address: Ipv4Addr) -> Option<Self> {
        match address.octets() {
            [127, ..] => Some(Self::Loopback),
            [0 | 224..=255, ..] | [169, 254, ..] | [192, 0, 0, _] => None,
            // The metadata services of Alibaba Cloud and Azure.
            [100, 100, 100, 200] | [168, 63, 129, 16] => None,
            [10, ..] | [172, 16..=31, ..] | [192, 168, ..] => Some(Self::Private),
            // Shared address space, and that for benchmarks.
            [100, 64..=127, ..] | [198, 18..=19, ..] => Some(Self::Private),
            _ => Some(Self::Public),
        }
    }

    fn of_v6(address: Ipv6Addr) -> Option<Self> {
        let inner = |high: u16, low: u16| {
            Self::of_v4((u32::from(high) << 16 | u32::from(low)).into())
                .filter(|zone| *zone != Self::Loopback)
        };
        match address.segments() {
            _ if address.is_loopback() => Some(Self::Loopback),
            // NAT64 and 6to4 lead to the IPv4 address inside.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => inner(high, low),
            // The metadata service of EC2.
            [0xfd00, 0xec2, ..] => None,
            [0xfc00..=0xfdff | 0xfec0..=0xfeff, ..] | [0x64, 0xff9b, 1, ..] => Some(Self::Private),
            // Teredo.
            [0x2001, 0, ..] => None,
            [0x2000..=0x3fff, ..] => Some(Self::Public),
            _ => None,
        }
    }
}
