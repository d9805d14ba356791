//! The members of a cluster, read from each of the three ways in which a target lists them. No I/O.

use piccolo_client::kv::Topology;
use serde::Deserialize;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Member {
    /// A member of a Redis Cluster is named by its address.
    pub(crate) name: String,
    pub(crate) state: State,
    /// The slots that it leads.
    pub(crate) slots: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub(crate) enum State {
    Joining,
    Alive,
    Leaving,
    Suspect,
    Dead,
    /// Also a node that is not listed.
    Left,
}

impl State {
    const NAMES: [(Self, &str); 6] = [
        (Self::Joining, "joining"),
        (Self::Alive, "alive"),
        (Self::Leaving, "leaving"),
        (Self::Suspect, "suspect"),
        (Self::Dead, "dead"),
        (Self::Left, "left"),
    ];

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

impl From<String> for State {
    /// A state of a later release is no event.
    fn from(name: String) -> Self {
        let known = Self::NAMES.into_iter().find(|(_, known)| *known == name);
        known.map_or(Self::Alive, |(state, _)| state)
    }
}

/// From a node's reply to the native request for its topology.
pub(super) fn of_topology(topology: &Topology) -> Vec<Member> {
    let nodes = topology.nodes.iter().cloned();
    let mut members: Vec<_> =
        nodes.map(|node| Member { name: node.name, state: node.state.into(), slots: 0 }).collect();
    for range in &topology.leaders {
        if let Some(leader) = members.get_mut(usize::from(range.node)) {
            leader.slots += u32::from(range.last.saturating_sub(range.first)) + 1;
        }
    }
    members
}

/// From a gateway's `/v1/cluster/members`.
pub(super) fn of_json(body: &[u8]) -> Option<Vec<Member>> {
    #[derive(Deserialize)]
    struct List {
        members: Vec<Member>,
    }
    serde_json::from_slice::<List>(body).ok().map(|list| list.members)
}

/// From `CLUSTER NODES`: the id, address and flags of each node, five more fields, and its slots.
pub(super) fn of_cluster_nodes(text: &str) -> Vec<Member> {
    let member = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let (address, flags) = (fields.get(1)?, fields.get(2)?);
        let has = |flag: &str| flags.split(',').any(|other| other == flag);
        let states = [("fail", State::Dead), ("fail?", State::Suspect)];
        let state = states.into_iter().find(|(flag, _)| has(flag)).map(|(_, state)| state);
        // A slot that is being migrated is listed again in brackets, which is no number.
        let count = |range: &&str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some(last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)? + 1)
        };
        (!has("handshake") && !has("noaddr")).then(|| Member {
            name: address.split('@').next().unwrap_or(address).to_owned(),
            state: state.unwrap_or(State::Alive),
            slots: fields.iter().skip(8).filter_map(count).sum(),
        })
    };
    text.lines().filter_map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_of_a_redis_cluster_have_their_states_and_slots() {
        let text = "a h:1@11,name myself,master - 0 0 1 connected 0-99 200 [7->-b]\n\
            b h:2@12 master,fail? - 0 0 2 connected 100-199\n\
            c h:3@13 slave,fail a 0 0 1 disconnected\n\
            d h:4@14 handshake - 0 0 0 connected\n";
        let member = |name: &str, state, slots| Member { name: name.to_owned(), state, slots };
        let expected = [
            member("h:1", State::Alive, 101),
            member("h:2", State::Suspect, 100),
            member("h:3", State::Dead, 0),
        ];
        assert_eq!(of_cluster_nodes(text), expected);
    }
}
