//! The ACLs of one resource pattern, indexed by client. A pattern such as `*` can have thousands.

use super::{UserGroups, put};
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use raftline_proto::access::{Acl, EVERYBODY};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PatternAcls {
    all: RedBlackTreeSetSync<Acl>,
    /// The pattern's ACLs, indexed by principal and host range. Invariant: every list is sorted and not empty.
    by_client: RedBlackTreeMapSync<(String, Subnet), Vec<Acl>>,
}

/// A range of IP addresses, used as an index key. An IPv4 and an IPv6 range may get the same key, which is harmless: a
/// lookup then returns extra ACLs, which are checked anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subnet {
    host_bits: u32,
    prefix: u128,
}

impl Subnet {
    fn around(address: Option<IpAddr>, host_bits: u32) -> Self {
        let bits = match address.map(|address| address.to_canonical()) {
            Some(IpAddr::V4(address)) => address.to_bits().into(),
            Some(IpAddr::V6(address)) => address.to_bits(),
            None => 0,
        };
        Self {
            host_bits,
            prefix: bits.unbounded_shr(host_bits),
        }
    }
}

fn client_key(acl: &Acl) -> (String, Subnet) {
    let (base, host_bits) = acl.hosts.range().unzip();
    (
        acl.principal.clone(),
        Subnet::around(base, host_bits.unwrap_or(u128::BITS)),
    )
}

impl PatternAcls {
    pub(super) fn contains(&self, acl: &Acl) -> bool {
        self.all.contains(acl)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.all.iter()
    }

    pub(super) fn of_principal<'a>(&'a self, principal: &'a str) -> impl Iterator<Item = &'a Acl> {
        let clients = self
            .by_client
            .range((principal.into(), Subnet::around(None, 0))..);
        clients
            .take_while(move |((name, _), _)| name == principal)
            .flat_map(|(_, acls)| acls)
    }

    pub(super) fn count(&self) -> usize {
        self.all.size()
    }

    pub(super) fn insert(&mut self, acl: &Acl) {
        let key = client_key(acl);
        let mut acls = self.by_client.get(&key).cloned().unwrap_or_default();
        if let Err(at) = acls.binary_search(acl) {
            acls.insert(at, acl.clone());
            self.by_client.insert_mut(key, acls);
            self.all.insert_mut(acl.clone());
        }
    }

    pub(super) fn remove(&mut self, acl: &Acl) {
        let key = client_key(acl);
        let mut acls = self.by_client.get(&key).cloned().unwrap_or_default();
        acls.retain(|other| other != acl);
        put(
            &mut self.by_client,
            key,
            Some(acls).filter(|acls| !acls.is_empty()),
        );
        self.all.remove_mut(acl);
    }

    /// Returns, in ascending order, a superset of the ACLs that apply to this client.
    ///
    /// The cost is two tree searches for each of its principals and each subnet size in use, however many ACLs name
    /// other clients.
    pub(super) fn naming(
        &self,
        principal: &str,
        groups: &UserGroups,
        address: Option<IpAddr>,
    ) -> Vec<&Acl> {
        let mut found = Vec::new();
        for name in [principal, EVERYBODY] {
            self.collect_named(name, address, &mut found);
        }

        // Most of a user's groups have no ACL here. The groups are sorted too, so one search can rule out many.
        let mut next_named = "";
        for group in groups.principals() {
            if group < next_named {
                continue;
            }

            match self.collect_named(group, address, &mut found) {
                Some(next) => next_named = next,
                None => break,
            }
        }

        found.sort_unstable();
        found
    }

    /// Adds one principal's ACLs for an address to `found`. Returns the next higher principal that has ACLs.
    fn collect_named<'a>(
        &'a self,
        name: &str,
        address: Option<IpAddr>,
        found: &mut Vec<&'a Acl>,
    ) -> Option<&'a str> {
        let mut key = (String::from(name), Subnet::around(None, 0));
        loop {
            let ((next, subnet), _) = self.by_client.range(key.clone()..).next()?;
            if next != name {
                return Some(next.as_str());
            }

            key.1 = Subnet::around(address, subnet.host_bits);
            found.extend(self.by_client.get(&key).into_iter().flatten());
            key.1 = Subnet::around(None, subnet.host_bits + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use raftline_proto::access::Operation;

    fn allow_read(principal: &str, host: &str) -> Acl {
        Acl::from_parts([2, 3, 3, 3], ["*", principal, host]).expect("a valid ACL")
    }

    #[test]
    fn only_the_clients_own_acls_are_examined() {
        let mut acls = PatternAcls::default();
        for n in 0..1000 {
            acls.insert(&allow_read(&format!("User:{n}"), "*"));
            acls.insert(&allow_read(
                EVERYBODY,
                &format!("10.0.{}.{}", n / 256, n % 256),
            ));
            acls.insert(&allow_read("User:7", &format!("fd00:{n}::/32")));
        }

        acls.insert(&allow_read(EVERYBODY, "10.9.9.9/8"));
        let clients = [
            ("User:7", "10.0.1.1", 3),
            ("User:7", "fd00:5::1", 2),
            ("User:x", "::ffff:10.0.0.1", 2),
            ("User:x", "", 0),
        ];

        for (principal, address, count) in clients {
            let address = address.parse().ok();
            let applying: Vec<_> = acls
                .iter()
                .filter(|acl| acl.applies(principal, address, Operation::Read))
                .collect();
            assert_eq!(applying.len(), count, "{principal} at {address:?}");
            assert_eq!(
                acls.naming(principal, &UserGroups::default(), address),
                applying
            );
        }

        for acl in acls.clone().iter() {
            acls.remove(acl);
        }
        assert_eq!(acls, PatternAcls::default());
    }
}
