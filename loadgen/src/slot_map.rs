//! The slot map: the leader of each slot, learned from CLUSTER SLOTS and MOVED.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use piccolo_resp::value::{array_items, bulk, integer};
use piccolo_schema::key_slot::slot_of;

use crate::protocol::HandshakeSettings;
use crate::query::{self, error_text};

/// A leader for every slot.
#[derive(Clone, Debug)]
pub(crate) struct SlotMap {
    /// Every node seen so far. Indexes are stable.
    nodes: Vec<SocketAddr>,
    /// For each slot, the index of its leader.
    leader_index_by_slot: Vec<u16>,
    /// Each `HOST:PORT` that was resolved since the last refresh. A node has thousands of ranges.
    address_by_endpoint: BTreeMap<String, SocketAddr>,
}

impl SlotMap {
    /// A map in which the first node leads every slot, for targets that need no client routing.
    pub(crate) fn with_first_node_as_leader(nodes: Vec<SocketAddr>) -> Self {
        Self {
            nodes,
            leader_index_by_slot: vec![0; SLOT_COUNT],
            address_by_endpoint: BTreeMap::new(),
        }
    }

    /// Fetches the map from the first of the `addresses` that answers.
    ///
    /// # Errors
    ///
    /// Describes the unexpected reply of the first, and what to do.
    pub(crate) fn query_any(
        addresses: &[SocketAddr],
        setup: &HandshakeSettings,
    ) -> Result<Self, String> {
        let mut first_error = None;
        for address in addresses {
            let mut slots = Self::with_first_node_as_leader(Vec::new());
            match slots.refresh(*address, setup) {
                Ok(()) => return Ok(slots),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_default())
    }

    /// Fetches the map again from `address`. A node that is no longer listed keeps its index.
    pub(crate) fn refresh(
        &mut self,
        address: SocketAddr,
        setup: &HandshakeSettings,
    ) -> Result<(), String> {
        let reply = query::call(address, setup, &[b"CLUSTER", b"SLOTS"], QUERY_TIMEOUT)?;
        let outcome = self.apply_cluster_slots_reply(&reply, address);
        if let Some(guard) = &setup.guard {
            let leaders: BTreeSet<_> = self.leader_index_by_slot.iter().collect();
            let leaders = leaders.into_iter().filter_map(|it| self.nodes.get(usize::from(*it)));
            guard.set_members(leaders.map(ToString::to_string));
        }
        outcome.map_err(|error| format!("CLUSTER SLOTS of {address}: {error}"))
    }

    pub(crate) fn nodes(&self) -> &[SocketAddr] {
        &self.nodes
    }

    /// The index in `nodes` of the leader of the slot of `key`.
    #[inline]
    pub(crate) fn leader_of(&self, key: &[u8]) -> usize {
        usize::from(self.leader_index_by_slot[usize::from(slot_of(key).number())])
    }

    /// Applies a MOVED redirect, `SLOT HOST:PORT`, adding the node if it is new. Returns the new
    /// leader's index, or `None` if the text cannot be parsed or resolved.
    pub(crate) fn apply_moved(&mut self, text: &[u8]) -> Option<usize> {
        let (slot, to) = str::from_utf8(text).ok()?.split_once(' ')?;
        let slot = slot.parse::<usize>().ok().filter(|slot| *slot < SLOT_COUNT)?;
        let address = self.resolve(to.trim(), None)?;
        let index = self.find_or_add_node(address);
        self.leader_index_by_slot[slot] = index;
        Some(usize::from(index))
    }

    /// Prefers the `announced` address among those of a `HOST:PORT`: the node may have no other.
    fn resolve(&mut self, endpoint: &str, announced: Option<SocketAddr>) -> Option<SocketAddr> {
        if let Some(known) = self.address_by_endpoint.get(endpoint) {
            return Some(*known);
        }
        let found = endpoint.to_socket_addrs().into_iter().flatten();
        let address = found.min_by_key(|it| Some(*it) != announced).or(announced)?;
        self.address_by_endpoint.insert(endpoint.to_owned(), address);
        Some(address)
    }

    fn find_or_add_node(&mut self, address: SocketAddr) -> u16 {
        let known = self.nodes.iter().position(|node| *node == address);
        let index = known.unwrap_or_else(|| {
            self.nodes.push(address);
            self.nodes.len() - 1
        });
        index as u16
    }

    /// Sets the leader of each listed range, adding new nodes. Fails if the reply is malformed or
    /// covers too few slots; the ranges applied until then stay.
    fn apply_cluster_slots_reply(
        &mut self,
        reply: &[u8],
        queried: SocketAddr,
    ) -> Result<(), String> {
        let ranges = array_items(reply).ok_or_else(|| match error_text(reply) {
            Some(why) => format!(
                "answered {why:?}; connect to the port for cluster clients (piccolo \
                 --cluster-client), or use resp:// for a standalone server"
            ),
            None => format!("answered {:.60}", reply.escape_ascii().to_string()),
        })?;
        self.address_by_endpoint.clear();
        let mut covered = 0;
        for range in ranges {
            let (first, last, leader) =
                self.parse_slot_range(range, queried).ok_or("a range is malformed")?;
            let index = self.find_or_add_node(leader);
            self.leader_index_by_slot[first..=last].fill(index);
            covered += last + 1 - first;
        }
        if covered < SLOT_COUNT {
            return Err(format!(
                "only {covered} of {SLOT_COUNT} slots have a leader: wait for the rest"
            ));
        }
        Ok(())
    }

    /// First slot, last slot and leader of one range. `None` if it is invalid. An empty host stands
    /// for the `queried` node's.
    fn parse_slot_range(
        &mut self,
        range: &[u8],
        queried: SocketAddr,
    ) -> Option<(usize, usize, SocketAddr)> {
        let mut parts = array_items(range)?;
        let mut slot = || usize::try_from(integer(parts.next()?)?).ok();
        let (first, last) = (slot()?, slot()?);
        let mut node = array_items(parts.next()?)?;
        let host = str::from_utf8(bulk(node.next()?)?).ok()?;
        let port = u16::try_from(integer(node.next()?)?).ok()?;
        // An empty host means the node that was queried.
        let leader = if host.is_empty() {
            SocketAddr::new(queried.ip(), port)
        } else {
            let announced = node.nth(1).and_then(announced_ip).map(|ip| SocketAddr::new(ip, port));
            self.resolve(&format!("{host}:{port}"), announced)?
        };
        (first <= last && last < SLOT_COUNT).then_some((first, last, leader))
    }
}

/// Slots of a cluster (source: Redis Cluster specification).
const SLOT_COUNT: usize = 16384;

/// The IP address in the metadata of a node that is listed by its host name.
fn announced_ip(metadata: &[u8]) -> Option<IpAddr> {
    let value = array_items(metadata)?.skip_while(|it| bulk(it) != Some(b"ip")).nth(1)?;
    str::from_utf8(bulk(value)?).ok()?.parse().ok()
}

/// How long a node may take to answer.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    const REPLY: &str = "*2 *4 :0 :8191 *3 $9 127.0.0.1 :7001 $1 a *3 $9 127.0.0.1 :7002 $1 b \
        *3 :8192 :16383 *4 $0  :7002 $1 b *0 ";

    fn slot_map_from(text: &str) -> Result<SlotMap, String> {
        let bytes = text.replace(' ', "\r\n");
        let mut slots = SlotMap::with_first_node_as_leader(Vec::new());
        slots
            .apply_cluster_slots_reply(bytes.as_bytes(), "127.0.0.1:1".parse().unwrap())
            .map(|()| slots)
    }

    #[test]
    fn cluster_slots_name_a_leader_for_every_key() {
        let mut slots = slot_map_from(REPLY).unwrap();
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(slots.nodes(), [address(7001), address(7002)]);
        // Slots 5061 and 12182.
        assert_eq!((slots.leader_of(b"bar"), slots.leader_of(b"foo")), (0, 1));
        assert_eq!(slots.apply_moved(b"12182 127.0.0.1:7003"), Some(2));
        assert_eq!((slots.leader_of(b"foo"), slots.nodes()[2]), (2, address(7003)));
        assert_eq!(slots.apply_moved(b"99999 127.0.0.1:7003"), None);
        assert_eq!(slots.apply_moved(b"1"), None);
    }

    #[test]
    fn a_host_name_that_does_not_resolve_stands_for_the_announced_address() {
        // The null byte fails the lookup without a query.
        let reply = "*1 *3 :0 :16383 *4 $2 a\0 :7 $1 a *2 $2 ip $9 127.0.0.2 ";
        let mut slots = slot_map_from(reply).unwrap();
        assert_eq!(slots.apply_moved(b"1 a\0:7"), Some(0));
        assert_eq!(slots.nodes(), [SocketAddr::from(([127, 0, 0, 2], 7))]);
    }

    #[test]
    fn an_ipv6_address_needs_no_brackets() {
        let slots = slot_map_from("*1 *3 :0 :16383 *2 $3 ::1 :7 ").unwrap();
        assert_eq!(slots.nodes(), ["[::1]:7".parse().unwrap()]);
    }

    #[test]
    fn every_cut_of_the_reply_is_incomplete_and_gaps_are_named() {
        for cut in 0..REPLY.len() {
            assert!(slot_map_from(&REPLY[..cut]).is_err(), "cut at {cut}");
        }
        let gap = slot_map_from("*1 *3 :0 :8191 *2 $9 127.0.0.1 :1 ").unwrap_err();
        assert!(gap.contains("8192 of 16384"), "{gap}");
        let none = slot_map_from("-ERR ");
        assert!(none.unwrap_err().contains("ERR"));
    }
}
