//! How a link is opened: hello, where the cluster has a key a challenge and its proof, welcome.
//!
//! With a key each side proves that it has it, over numbers that both have just drawn: what was
//! said when another link was opened proves nothing. What travels on the link afterwards is
//! neither hidden nor sealed.

use piccolo_gossip::Keys;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::link::{Challenge, Hello, Item, Welcome};
use piccolo_schema::{features, link};

use super::link::{Direction, Inlink, Link, Outlink};
use super::strangers::quoted;
use crate::shard::context::Context;
use crate::shard::mesh::work::Source;

/// What MACs are made for, so that none passes for another.
const NONCE: u8 = b'n';
const CHALLENGE: u8 = b'c';
const PROOF: u8 = b'p';

/// Parts of refusals, the same in all versions: the other side recognizes them by their text.
const REFUSED: &str = "refused: ";
const OTHER_NODE: &str = "this is node ";
const GONE: &str = " is known to be gone";

/// With what a shard opens links.
#[derive(Debug)]
pub(crate) struct Handshake {
    /// Of the cluster, if it has one. Links that are open stay so when they change.
    pub(crate) keys: Option<Keys>,
    /// Oldest and newest version of the protocol spoken here.
    pub(crate) protocol: (u16, u16),
    /// Nonces drawn so far.
    drawn: u64,
}

impl Default for Handshake {
    fn default() -> Self {
        Self { keys: None, protocol: PROTOCOL, drawn: 0 }
    }
}

impl Handshake {
    /// The first word on a link that this shard opens.
    pub(super) fn hello(&mut self, context: &Context, to: NodeId, lane: Lane) -> Hello {
        Hello {
            cluster: context.cluster,
            from: context.me,
            to,
            shard: context.index,
            bulk: lane == Lane::Bulk,
            protocol: self.protocol,
            features: features::SPOKEN,
            nonce: self.nonce(context.me, context.index),
        }
    }

    /// Takes in a word of the handshake and answers it, or says why the link is to be closed.
    pub(super) fn hear(
        &mut self,
        context: &Context,
        link: &mut Link,
        item: &Item<'_>,
    ) -> Result<(), String> {
        let out = &mut link.outbox.bytes;
        match (&mut link.direction, item) {
            (Direction::In(link), Item::Hello(hello))
                if link.source.is_none() && link.challenged.is_none() =>
            {
                self.greet(context, link, hello, out)
            }
            (Direction::In(link), Item::Proof(mac)) if link.source.is_none() => {
                let hello = self.proved(link, *mac)?;
                self.welcome(link, &hello, out)
            }
            (Direction::Out(link), Item::Challenge(challenge)) if !link.proved && !link.welcome => {
                self.prove(link, challenge, out)
            }
            (Direction::Out(link), Item::Welcome(welcome)) if !link.welcome => {
                self.welcomed(link, welcome)
            }
            (Direction::Out(_), Item::Refuse(why)) => Err(format!("{REFUSED}{}", quoted(why))),
            _ => Err("something said out of turn".into()),
        }
    }

    /// Takes in the first word on a link of a peer.
    fn greet(
        &mut self,
        context: &Context,
        link: &mut Inlink,
        hello: &Hello,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        if hello.cluster != context.cluster {
            return Err(format!("this is {}, not {}", context.cluster, hello.cluster));
        }
        if hello.to != context.me {
            return Err(format!("{OTHER_NODE}{}, not {}", context.me, hello.to));
        }
        self.version(hello.protocol)?;
        if context.members.gone.contains(&hello.from) {
            return Err(format!("node {}{GONE}", hello.from));
        }
        let nonce = self.nonce(context.me, context.index);
        let Some(keys) = &self.keys else { return self.welcome(link, hello, out) };
        let mac = u128::from_le_bytes(keys.mac(CHALLENGE, &transcript(hello, nonce)));
        link::write_challenge(&Challenge { nonce, mac }, out);
        link.challenged = Some(Box::new((*hello, nonce)));
        Ok(())
    }

    /// Proves on a link that this shard opens that it has the key, once the peer has.
    fn prove(
        &self,
        link: &mut Outlink,
        challenge: &Challenge,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let Some(keys) = &self.keys else {
            return Err("the peer asks for the cluster's key: give this node --cluster-key".into());
        };
        let text = transcript(&link.hello, challenge.nonce);
        if !keys.verify(CHALLENGE, &text, &challenge.mac.to_le_bytes()) {
            return Err("the peer has another key: its --cluster-key differs".into());
        }
        link.proved = true;
        link::write_proof(u128::from_le_bytes(keys.mac(PROOF, &text)), out);
        Ok(())
    }

    /// Takes in what a peer proves, and returns its hello.
    fn proved(&self, link: &mut Inlink, mac: u128) -> Result<Hello, String> {
        let (hello, nonce) = *link.challenged.take().ok_or("a proof that nobody asked for")?;
        let text = transcript(&hello, nonce);
        if self.keys.as_ref().is_none_or(|keys| !keys.verify(PROOF, &text, &mac.to_le_bytes())) {
            return Err(format!("node {} has another key: its --cluster-key differs", hello.from));
        }
        Ok(hello)
    }

    /// Opens a link of a peer.
    fn welcome(&self, link: &mut Inlink, hello: &Hello, out: &mut Vec<u8>) -> Result<(), String> {
        let protocol = self.version(hello.protocol)?;
        link::write_welcome(&Welcome { from: hello.to, protocol, features: features::SPOKEN }, out);
        link.source = Some(Source { node: hello.from, shard: hello.shard });
        Ok(())
    }

    /// Takes in that a peer has opened the link that this shard asked for.
    fn welcomed(&self, link: &mut Outlink, welcome: &Welcome) -> Result<(), String> {
        self.version((welcome.protocol, welcome.protocol))?;
        if self.keys.is_some() && !link.proved {
            return Err("the peer does not ask for the cluster's key: give it --cluster-key".into());
        }
        link.welcome = true;
        Ok(())
    }

    /// A number that nobody without the key can foretell, and that no life of a node draws twice:
    /// its id is in it. Zero without a key.
    fn nonce(&mut self, me: NodeId, shard: u16) -> u128 {
        let Some(keys) = &self.keys else { return 0 };
        self.drawn += 1;
        let mut text = me.0.to_le_bytes().to_vec();
        text.extend(shard.to_le_bytes());
        text.extend(self.drawn.to_le_bytes());
        u128::from_le_bytes(keys.mac(NONCE, &text))
    }

    /// The newest version that both speak.
    fn version(&self, other: (u16, u16)) -> Result<u16, String> {
        let (oldest, newest) = self.protocol;
        let common = newest.min(other.1);
        if common < oldest.max(other.0) {
            return Err(format!(
                "versions {oldest} to {newest} of the protocol are spoken here, {} to {} there: \
                 upgrade one version at a time",
                other.0, other.1
            ));
        }
        Ok(common)
    }
}

/// Whether a link is refused, by either side, because gossip has not yet told one of the two about
/// a restart. That is part of every restart, and no reason for a warning.
pub(super) fn is_about_a_former_life(why: &str) -> bool {
    why.strip_prefix(REFUSED).unwrap_or(why).starts_with(OTHER_NODE) || why.ends_with(GONE)
}

/// What both sides of a link have said before it is open; they make the MACs over it.
fn transcript(hello: &Hello, challenge_nonce: u128) -> Vec<u8> {
    let mut text = Vec::new();
    for long in [hello.cluster.0, hello.from.0, hello.to.0, hello.nonce, challenge_nonce] {
        text.extend(long.to_le_bytes());
    }
    for short in [hello.shard, u16::from(hello.bulk), hello.protocol.0, hello.protocol.1] {
        text.extend(short.to_le_bytes());
    }
    text.extend(hello.features.to_le_bytes());
    text
}

#[cfg(test)]
mod tests;
