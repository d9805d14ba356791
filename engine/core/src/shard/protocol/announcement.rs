//! What a node tells all others, so that every node gives clients the same addresses.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU16;

use piccolo_schema::ids::NodeId;

use super::codec::{Field, Reader, Writer};

/// The latest announcement of each node.
pub(crate) type Announcements = BTreeMap<NodeId, Announcement>;

/// The node that Sentinel clients use. The greater of two choices wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct MasterChoice {
    /// Rises with each new master; 0 until there is one.
    pub(crate) epoch: u64,
    /// The first choice of an epoch wins, because votes can reach a returning node late.
    pub(crate) chosen_at_millis: Reverse<u64>,
    pub(crate) node: NodeId,
}

/// How clients reach a node, beyond the IP addresses and ports that gossip spreads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Endpoints {
    /// The host names of the client port and of the cluster port.
    pub(crate) client_host: Option<String>,
    pub(crate) cluster_host: Option<String>,
    /// The Sentinel port, at the host of the client port.
    pub(crate) sentinel_port: Option<NonZeroU16>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Announcement {
    /// Orders the announcements of one node: a broken link can deliver after its replacement.
    pub(crate) seq: u64,
    pub(crate) master: MasterChoice,
    /// The sender's vote to replace `master`.
    pub(crate) is_master_down: bool,
    pub(crate) endpoints: Endpoints,
}

impl Field<'_> for Announcement {
    fn write(&self, words: &mut Writer<'_>) {
        (self.seq, (self.master.epoch, self.master.chosen_at_millis.0)).write(words);
        words.word(&self.master.node.0.to_le_bytes());
        u64::from(self.is_master_down).write(words);
        self.endpoints.write(words);
    }

    fn read(words: &mut Reader<'_>) -> Option<Self> {
        let (seq, (epoch, millis)) = Field::read(words)?;
        let node = NodeId(u128::from_le_bytes(words.word()?.try_into().ok()?));
        let master = MasterChoice { epoch, chosen_at_millis: Reverse(millis), node };
        let is_master_down = u64::read(words)? != 0;
        let endpoints = Endpoints::read(words)?;
        Some(Self { seq, master, is_master_down, endpoints })
    }
}

impl Field<'_> for Endpoints {
    fn write(&self, words: &mut Writer<'_>) {
        for host in [&self.client_host, &self.cluster_host] {
            words.word(host.as_deref().unwrap_or_default().as_bytes());
        }
        u64::from(self.sentinel_port.map_or(0, NonZeroU16::get)).write(words);
    }

    fn read(words: &mut Reader<'_>) -> Option<Self> {
        let mut host = || {
            // A name becomes one word in a line of a reply.
            let word = words.word().filter(|it| it.iter().all(u8::is_ascii_graphic))?;
            Some((!word.is_empty()).then(|| String::from_utf8_lossy(word).into_owned()))
        };
        let (client_host, cluster_host) = (host()?, host()?);
        let sentinel_port = NonZeroU16::new(u64::read(words)?.try_into().ok()?);
        Some(Self { client_host, cluster_host, sentinel_port })
    }
}
