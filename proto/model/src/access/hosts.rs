//! The client hosts that an ACL applies to.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::net::IpAddr;
use core::str::FromStr;

/// The hosts that an ACL applies to: `*`, an address, or a range such as `10.0.0.0/8` (KIP-1276). The original text is kept,
/// because Kafka's tools match on it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hosts {
    written: String,
    /// An address in the range, and the number of low bits in which a matching address may differ from it. `None`
    /// matches any host.
    range: Option<(IpAddr, u32)>,
}

impl Hosts {
    /// Returns whether the address matches. An IPv4-mapped IPv6 address is compared as IPv4. An unknown address matches only
    /// `*`.
    #[must_use]
    pub fn contain(&self, address: Option<IpAddr>) -> bool {
        let Some((base, free)) = self.range else {
            return true;
        };

        let differing = match (base, address.map(|address| address.to_canonical())) {
            (IpAddr::V4(base), Some(IpAddr::V4(address))) => {
                u128::from(base.to_bits() ^ address.to_bits())
            }
            (IpAddr::V6(base), Some(IpAddr::V6(address))) => base.to_bits() ^ address.to_bits(),
            _ => return false,
        };
        differing.unbounded_shr(free) == 0
    }

    /// Returns an address in the range and the number of its low bits that may differ, or `None` for `*`.
    #[must_use]
    pub const fn range(&self) -> Option<(IpAddr, u32)> {
        self.range
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.written
    }
}

impl FromStr for Hosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "*" {
            return Ok(Self {
                written: text.into(),
                range: None,
            });
        }

        let range = range(text).ok_or_else(|| {
            format!("the host `{text:.64}` would match no client: write *, an IP address, or a range such as 10.0.0.0/8 \
             or fd00::/8")
        })?;

        Ok(Self {
            written: text.into(),
            range: Some(range),
        })
    }
}

fn range(text: &str) -> Option<(IpAddr, u32)> {
    let Some((base, prefix)) = text.split_once('/') else {
        return Some((text.parse::<IpAddr>().ok()?.to_canonical(), 0));
    };

    let base = base
        .parse()
        .ok()
        .filter(|base: &IpAddr| base.to_canonical() == *base)?;
    let prefix = prefix
        .parse()
        .ok()
        .filter(|bits: &u32| format!("{bits}") == prefix)?;

    Some((
        base,
        if base.is_ipv4() { 32_u32 } else { 128 }.checked_sub(prefix)?,
    ))
}

impl fmt::Display for Hosts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_match_exactly_their_prefix() {
        for (hosts, inside, outside) in [
            ("10.0.0.7", "::ffff:10.0.0.7", "10.0.0.6"),
            ("192.168.1.128/25", "192.168.1.255", "192.168.1.127"),
            ("10.1.2.3/8", "10.0.0.0", "11.0.0.0"),
            ("0.0.0.0/0", "255.0.0.1", "::1"),
            ("::/0", "fd00::1", "10.0.0.1"),
            ("0:0:0:0:0:0:0:1", "::1", "::2"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::"),
        ] {
            let hosts: Hosts = hosts.parse().unwrap();
            assert!(hosts.contain(inside.parse().ok()), "{hosts}");
            assert!(
                !hosts.contain(Some(outside.parse().unwrap())) && !hosts.contain(None),
                "{hosts}"
            );
        }
    }

    #[test]
    fn invalid_hosts_are_rejected() {
        for text in [
            "",
            "localhost",
            "10.*",
            "10.0.0.0/33",
            "::/129",
            "10.0.0.0/",
            "10.0.0.0/+8",
            "10.0.0/8",
            "::ffff:10.0.0.0/104",
        ] {
            assert!(text.parse::<Hosts>().is_err(), "{text}");
        }
    }
}
