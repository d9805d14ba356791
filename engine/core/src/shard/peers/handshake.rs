//! The link handshake: hello, then challenge and proof if the cluster has a key, then welcome.
//!
//! With a key, each side authenticates with a MAC over fresh nonces from both sides, so a replayed
//! handshake fails. Traffic after the handshake is neither encrypted nor authenticated.
//!
//! While a cluster changes its secret, both sides use the best one that they share. So only the
//! links of strangers have to end when the nodes stop accepting the former secret.
//!
//! Padding precedes the hello and the welcome, so a link opens only if packets of the full size
//! pass in both directions.

use piccolo_gossip::{Keyring, Signature};
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::link::{Challenge, Hello, Item, Welcome};
use piccolo_schema::release::Release;
use piccolo_schema::{features, link};

use super::link::{Direction, InboundLink, Link, OutboundLink, Path};
use super::unauthenticated::{UNAUTHENTICATED_FRAME_BYTES_MAX, truncate_and_escape_for_log};
use crate::shard::context::Context;
use crate::shard::mesh::work::RequestingShard;

/// Domain separation tags, so that a MAC for one purpose is invalid for another.
const NONCE_MAC_TAG: u8 = b'n';
const CHALLENGE_MAC_TAG: u8 = b'c';
const PROOF_MAC_TAG: u8 = b'p';

/// Parts of refusal texts. They must be the same in all versions: the other side matches on them.
const REFUSAL_PREFIX: &str = "refused: ";
const WRONG_NODE_REFUSAL_PREFIX: &str = "this is node ";
const GONE_NODE_REFUSAL_SUFFIX: &str = " is known to be gone";

const SAME_SECRET_ADVICE: &str = "give both nodes the same --cluster-key, or else --requirepass";

/// Together, the frames of padding exceed a jumbo frame of 9216 bytes.
const PADDING_FRAME_BYTES: u32 = 3072;
const PADDING_FRAMES: usize = 3;
const _: () = assert!((PADDING_FRAME_BYTES as usize) < UNAUTHENTICATED_FRAME_BYTES_MAX - 256);

/// A shard's keys, protocol versions and nonce counter for handshakes.
#[derive(Debug)]
pub(crate) struct Handshake {
    pub(crate) keyring: Keyring,
    /// Oldest and newest supported protocol version.
    pub(crate) protocol_version_range: (u16, u16),
    /// The capabilities that this node advertises.
    pub(crate) features: u64,
    /// Only in the simulator: the features that this node lacks, as an older release would.
    pub(crate) hidden_features: Option<u64>,
    /// Number of nonces generated so far.
    nonce_count: u64,
}

impl Default for Handshake {
    fn default() -> Self {
        Self {
            keyring: Keyring::default(),
            protocol_version_range: PROTOCOL,
            features: features::SUPPORTED,
            hidden_features: None,
            nonce_count: 0,
        }
    }
}

impl Handshake {
    /// The first message on an outbound link.
    pub(super) fn hello(&mut self, context: &Context, to: NodeId, lane: Lane) -> Hello {
        Hello {
            cluster: context.cluster,
            from: context.me,
            to,
            shard: context.index,
            bulk: lane == Lane::Bulk,
            protocol: self.protocol_version_range,
            features: self.advertised_features(),
            nonce: self.nonce(context.me, context.index),
        }
    }

    /// Handles a handshake message and answers it, or returns the reason to close the link.
    pub(super) fn handle_message(
        &mut self,
        context: &Context,
        link: &mut Link,
        item: &Item<'_>,
    ) -> Result<(), String> {
        let (out, signature) = (&mut link.outbox.bytes, &mut link.signature);
        match (&mut link.direction, item) {
            (Direction::In(link), Item::Hello { hello, .. })
                if link.source.is_none() && link.pending_challenge.is_none() =>
            {
                self.on_hello(context, link, hello, out)
            }
            (Direction::In(link), Item::Proof(mac)) if link.source.is_none() => {
                let hello;
                (hello, *signature) = self.verify_proof(link, *mac)?;
                self.welcome(context, link, &hello, out)
            }
            (Direction::Out(link), Item::Challenge(challenge))
                if !link.is_challenged && !link.is_welcomed =>
            {
                *signature = self.on_challenge(link, challenge, out)?;
                Ok(())
            }
            (Direction::Out(link), Item::Welcome(welcome)) if !link.is_welcomed => {
                self.on_welcome(link, welcome, *signature)?;
                if link.path == Path::ToRelay {
                    // That was the relay's welcome. The handshake with the peer follows.
                    let hello = self.hello(context, link.node, link.lane);
                    write_padding(out);
                    link::write_hello(&hello, out);
                    *link = OutboundLink::new(link.node, link.lane, hello, Path::Relayed);
                    *signature = Signature::Missing;
                }
                Ok(())
            }
            (Direction::Out(_), Item::Refuse(why)) => {
                Err(format!("{REFUSAL_PREFIX}{}", truncate_and_escape_for_log(why)))
            }
            _ => Err("unexpected handshake message".into()),
        }
    }

    /// Checks a hello's cluster, addressee and version, and that its sender is not gone. Answers
    /// with a challenge if this node needs or can get a proof, and otherwise with the welcome.
    fn on_hello(
        &mut self,
        context: &Context,
        link: &mut InboundLink,
        hello: &Hello,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        if hello.cluster != context.cluster {
            return Err(format!("this is {}, not {}", context.cluster, hello.cluster));
        }
        if hello.to != context.me {
            return Err(format!("{WRONG_NODE_REFUSAL_PREFIX}{}, not {}", context.me, hello.to));
        }
        self.negotiate_version(hello.protocol)?;
        self.check_release(hello.from, hello.features)?;
        if context.members.gone.contains(&hello.from) {
            return Err(format!("node {}{GONE_NODE_REFUSAL_SUFFIX}", hello.from));
        }
        if self.keyring.own.is_none() || self.keyring.is_open && hello.nonce == 0 {
            return self.welcome(context, link, hello, out);
        }
        let nonce = self.nonce(context.me, context.index);
        let text = transcript(hello, nonce);
        let [mac, former_mac] =
            [Signature::Own, Signature::Former].map(|it| self.mac(it, CHALLENGE_MAC_TAG, &text));
        link::write_challenge(&Challenge { nonce, mac, former_mac }, out);
        link.pending_challenge = Some(Box::new((*hello, nonce)));
        Ok(())
    }

    /// On an outbound link, verifies the peer's MAC, proves that this node has the same secret, and
    /// returns which one that is.
    fn on_challenge(
        &self,
        link: &mut OutboundLink,
        challenge: &Challenge,
        out: &mut Vec<u8>,
    ) -> Result<Signature, String> {
        if self.keyring.own.is_none() {
            return Err(format!("the peer requires a secret: {SAME_SECRET_ADVICE}"));
        }
        let text = transcript(&link.hello, challenge.nonce);
        let verify = |mac: u128| self.keyring.verify(CHALLENGE_MAC_TAG, &text, &mac.to_le_bytes());
        let signature = match verify(challenge.mac) {
            Signature::Missing => verify(challenge.former_mac),
            signature => signature,
        };
        if !self.keyring.accepts(signature) {
            return Err(format!("the peer has another secret: {SAME_SECRET_ADVICE}"));
        }
        link.is_challenged = true;
        link::write_proof(self.mac(signature, PROOF_MAC_TAG, &text), out);
        Ok(signature)
    }

    /// Verifies a peer's proof. Returns its hello, and the secret that it has proved.
    fn verify_proof(
        &self,
        link: &mut InboundLink,
        mac: u128,
    ) -> Result<(Hello, Signature), String> {
        let (hello, nonce) =
            *link.pending_challenge.take().ok_or("a key proof without a challenge")?;
        let text = transcript(&hello, nonce);
        let signature = self.keyring.verify(PROOF_MAC_TAG, &text, &mac.to_le_bytes());
        if !self.keyring.accepts(signature) {
            return Err(format!("node {} has another secret: {SAME_SECRET_ADVICE}", hello.from));
        }
        Ok((hello, signature))
    }

    /// Zero if this node has no key for that signature.
    fn mac(&self, signature: Signature, tag: u8, text: &[u8]) -> u128 {
        self.keyring.keys(signature).map_or(0, |keys| u128::from_le_bytes(keys.mac(tag, text)))
    }

    /// Accepts an inbound link and sends the welcome.
    fn welcome(
        &self,
        context: &Context,
        link: &mut InboundLink,
        hello: &Hello,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let protocol = self.negotiate_version(hello.protocol)?;
        let features = self.advertised_features();
        write_padding(out);
        if !context.switches.no_link_clocks {
            link.write_clock(context.now.moment, out);
        }
        link::write_welcome(&Welcome { from: hello.to, protocol, features }, out);
        link.source = Some(RequestingShard { node: hello.from, shard: hello.shard });
        Ok(())
    }

    /// Marks an outbound link as welcomed. Fails if the version is unsupported, or if the peer has
    /// not proved a secret that this node demands.
    fn on_welcome(
        &self,
        link: &mut OutboundLink,
        welcome: &Welcome,
        signature: Signature,
    ) -> Result<(), String> {
        self.negotiate_version((welcome.protocol, welcome.protocol))?;
        self.check_release(welcome.from, welcome.features)?;
        if !self.keyring.accepts(signature) {
            return Err(format!("the peer has no secret: {SAME_SECRET_ADVICE}"));
        }
        link.is_welcomed = true;
        Ok(())
    }

    /// A nonce that is unpredictable without the key. It never repeats, even across instances,
    /// because it depends on the node id. Zero without a key.
    fn nonce(&mut self, me: NodeId, shard: u16) -> u128 {
        self.nonce_count += 1;
        let mut text = me.0.to_le_bytes().to_vec();
        text.extend(shard.to_le_bytes());
        text.extend(self.nonce_count.to_le_bytes());
        self.mac(Signature::Own, NONCE_MAC_TAG, &text)
    }

    fn advertised_features(&self) -> u64 {
        self.features & !self.hidden_features.unwrap_or(0)
    }

    /// Fails if the peer's release is too old. A simulated earlier release accepts every peer.
    fn check_release(&self, peer: NodeId, features: u64) -> Result<(), String> {
        if Release::is_too_old(features) && self.hidden_features.unwrap_or(0) == 0 {
            let oldest = Release::OLDEST;
            return Err(format!(
                "node {peer} runs a release before {oldest}: stop it, or restart it with {oldest} \
                 or later and without --compatible-with"
            ));
        }
        Ok(())
    }

    /// The newest protocol version that both sides support.
    fn negotiate_version(&self, other: (u16, u16)) -> Result<u16, String> {
        let (oldest, newest) = self.protocol_version_range;
        let common = newest.min(other.1);
        if common < oldest.max(other.0) {
            return Err(format!(
                "this node supports protocol versions {oldest} to {newest}, its peer {} to {}: \
                 upgrade one version at a time",
                other.0, other.1
            ));
        }
        Ok(common)
    }
}

/// Appends enough bytes to fill a packet. The receiver ignores them.
pub(super) fn write_padding(out: &mut Vec<u8>) {
    for _ in 0..PADDING_FRAMES {
        link::write_padding(PADDING_FRAME_BYTES, out);
    }
}

/// Whether either side refused a link because one of them has not yet learned of a restart by
/// gossip. That happens on every restart and needs no warning.
pub(super) fn is_about_former_instance(why: &str) -> bool {
    why.strip_prefix(REFUSAL_PREFIX).unwrap_or(why).starts_with(WRONG_NODE_REFUSAL_PREFIX)
        || why.ends_with(GONE_NODE_REFUSAL_SUFFIX)
}

/// The handshake fields of both sides that the MACs cover.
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
