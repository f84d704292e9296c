//! Reserves loopback addresses for brokers on one machine, which must know each other's addresses before they start.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;

use parking_lot::Mutex;

/// Loopback ports that are reserved like those of [`free_ports`], but only until this value is dropped.
#[derive(Debug, Default)]
pub struct PortReservations {
    /// A caller skips a TCP port if the UDP port with the same number is bound.
    sockets: Vec<UdpSocket>,
}

impl PortReservations {
    /// Reserves `count` more ports, and returns their addresses as `host:port`.
    ///
    /// # Errors
    /// Fails if fewer than `count` ports are free.
    pub fn reserve_addresses(&mut self, count: usize) -> io::Result<Vec<String>> {
        let ports = self.reserve_ports(count)?;
        Ok(ports
            .into_iter()
            .map(|port| format!("{}:{port}", Ipv4Addr::LOCALHOST))
            .collect())
    }

    fn reserve_ports(&mut self, count: usize) -> io::Result<Vec<u16>> {
        let rng = RandomState::new().hash_one(std::process::id()) % PORTS.len() as u64;
        let first = PORTS.start + u16::try_from(rng).unwrap_or_default();
        let (free, sockets): (Vec<u16>, Vec<UdpSocket>) = (first..PORTS.end)
            .chain(PORTS.start..first)
            .filter_map(take)
            .take(count)
            .collect();
        if free.len() < count {
            let text = format!(
                "only {} of {count} loopback ports could be opened. Check the limit on open files (ulimit -n)",
                free.len()
            );
            return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, text));
        }

        self.sockets.extend(sockets);
        Ok(free)
    }
}

/// Returns unused loopback addresses as `host:port`. See [`free_ports`].
///
/// # Errors
/// Fails if fewer than `count` ports are free.
pub fn free_addresses(count: usize) -> io::Result<Vec<String>> {
    TAKEN.lock().reserve_addresses(count)
}

/// Returns distinct unused loopback ports.
///
/// Until this process exits, no other caller of this function in any process gets the same ports. The ports lie below
/// the ephemeral range, so outgoing connections do not take them either. A port obtained by binding port 0 has no such
/// protection.
///
/// # Errors
/// Fails if fewer than `count` ports are free.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    TAKEN.lock().reserve_ports(count)
}

/// A range below the ephemeral ports that systems use for outgoing connections.
const PORTS: Range<u16> = 10_000..32_000;

/// The reservations that last until the process exits.
static TAKEN: Mutex<PortReservations> = Mutex::new(PortReservations {
    sockets: Vec::new(),
});

fn take(port: u16) -> Option<(u16, UdpSocket)> {
    let address = (Ipv4Addr::LOCALHOST, port);
    let twin = UdpSocket::bind(address).ok()?;
    TcpListener::bind(address).ok()?;
    Some((port, twin))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_reservation_ends_when_it_is_dropped() {
        let mut reservations = PortReservations::default();
        let port = reservations.reserve_ports(1).unwrap()[0];
        assert!(take(port).is_none());

        drop(reservations);
        raftline_wait::eventually("the port to be free", || take(port));
    }

    #[test]
    fn reserved_addresses_are_distinct_and_can_be_bound() {
        let mut all = BTreeSet::new();
        for _ in 0..20 {
            all.extend(free_addresses(5).unwrap());
        }
        assert_eq!(all.len(), 100);
        let listeners: io::Result<Vec<TcpListener>> = all.iter().map(TcpListener::bind).collect();
        assert!(listeners.is_ok(), "{listeners:?}");
    }
}
