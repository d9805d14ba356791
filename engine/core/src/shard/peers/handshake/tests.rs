use piccolo_gossip::{Keyring, Keys};
use piccolo_ring::group::Lane;
use piccolo_schema::arena::Arena;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::link;
use piccolo_schema::link::Item;
use piccolo_schema::time::{Moment, Now};

use crate::shard::Shard;
use crate::shard::context::control::{Action, Control};
use crate::shard::context::members::{Members, PeerView};
use crate::shard::testing::{show_members, single_shard};
use crate::shard::transport::ConnectionId;

const ONE: &str = "00112233445566778899aabbccddeeff";
const OTHER: &str = "ffeeddccbbaa99887766554433221100";
const OPENER: NodeId = NodeId(1);
const HOST: NodeId = NodeId(2);

fn now() -> Now {
    Now { moment: Moment(1_000_000), ..Now::default() }
}

/// A shard in a cluster of two, with these keys.
fn shard(me: NodeId, peer: NodeId, keys: Option<&str>) -> Shard {
    shard_with(me, peer, Keyring::new(keys.map(|text| Keys::parse(text).unwrap())))
}

fn shard_with(me: NodeId, peer: NodeId, keyring: Keyring) -> Shard {
    let mut shard = single_shard(me, now());
    shard.control(Control::Keys(keyring));
    shard.control(Control::Enter { cluster: ClusterId(7), create: false });
    let address = ([127, 0, 0, 1], 7380).into();
    let peers = vec![PeerView { id: peer, address }];
    show_members(&mut shard, Members { peers, ..Members::default() });
    shard
}

/// The connections that a shard wants opened: an ordinary link and a bulk link.
fn connecting(shard: &mut Shard) -> Vec<ConnectionId> {
    std::iter::from_fn(|| shard.next_action())
        .filter_map(|action| match action {
            Action::Connect { stream, .. } => Some(stream),
            _ => None,
        })
        .collect()
}

fn take_output(shard: &mut Shard, connection_id: ConnectionId) -> Vec<u8> {
    let bytes = shard.output(connection_id).to_vec();
    shard.sent(connection_id, bytes.len());
    bytes
}

/// Relays bytes until neither side sends more. Returns every frame with its sender.
fn relay(
    opener: &mut Shard,
    connection_id: ConnectionId,
    host: &mut Shard,
    inlink: ConnectionId,
) -> Vec<(NodeId, Vec<u8>)> {
    let mut frames = Vec::new();
    loop {
        let from_opener = take_output(opener, connection_id);
        host.received(inlink, &from_opener);
        let from_host = take_output(host, inlink);
        opener.received(connection_id, &from_host);
        if from_opener.is_empty() && from_host.is_empty() {
            return frames;
        }
        frames.extend([(OPENER, from_opener), (HOST, from_host)]);
    }
}

/// The warnings of both shards.
fn warnings(shards: [&mut Shard; 2]) -> Vec<String> {
    let mut texts = Vec::new();
    for shard in shards {
        while let Some(action) = shard.next_action() {
            if let Action::Warn(text) = action {
                texts.push(text);
            }
        }
    }
    texts
}

/// Opens one link between two nodes with these keys. Returns whether it opened, and the warnings.
fn open(opener: Option<&str>, host: Option<&str>) -> (bool, Vec<String>) {
    let (mut a, mut b) = (shard(OPENER, HOST, opener), shard(HOST, OPENER, host));
    let (connection_id, inlink) = (connecting(&mut a)[0], b.accept_link());
    drop(connecting(&mut b));
    relay(&mut a, connection_id, &mut b, inlink);
    let open = a.env.peers.outbound_batch(HOST, Lane::Ordinary).is_some();
    (open, warnings([&mut a, &mut b]))
}

#[test]
fn nodes_with_a_key_in_common_open_links() {
    let (old_first, new_first) = (format!("{ONE}\n{OTHER}"), format!("{OTHER}\n{ONE}"));
    let stages = [ONE, &old_first, &new_first, OTHER].map(Some);
    let neighbours = stages.windows(2).flat_map(|pair| [(pair[0], pair[1]), (pair[1], pair[0])]);
    for (opener, host) in neighbours.chain([(None, None), (Some(ONE), Some(ONE))]) {
        assert_eq!(open(opener, host), (true, Vec::new()), "{opener:?} to {host:?}");
    }
}

#[test]
fn nodes_without_a_common_key_open_no_link_and_log_why() {
    for (opener, host, why) in [
        (Some(ONE), Some(OTHER), "has another secret"),
        (Some(ONE), None, "has no secret"),
        (None, Some(ONE), "requires a secret"),
    ] {
        let (open, warned) = open(opener, host);
        assert!(!open, "{opener:?} to {host:?}");
        assert!(warned.iter().any(|text| text.contains(why)), "{warned:?}");
    }
}

/// Each node accepts `former`, or else no secret. Then both stop accepting that.
#[test]
fn only_links_with_the_new_secret_outlast_a_change() {
    let [new, old, third] = [1, 2, 3].map(|byte| Some(Keys::from_bytes([byte; 16])));
    let changing = |own: &Option<Keys>, former: &Option<Keys>| Keyring {
        own: own.clone(),
        former: former.clone(),
        is_open: former.is_none(),
    };
    for former in [None, old] {
        for (other, has_new_secret) in [
            (changing(&new, &former), true),
            (changing(&third, &former), false),
            (Keyring::new(former.clone()), false),
        ] {
            for closing in [0, 1] {
                let mut keyrings = [changing(&new, &former), other.clone()];
                keyrings.rotate_left(closing);
                let [of_a, of_b] = keyrings;
                let (mut a, mut b) =
                    (shard_with(OPENER, HOST, of_a), shard_with(HOST, OPENER, of_b));
                let (outlink, inlink) = (connecting(&mut a)[0], b.accept_link());
                relay(&mut a, outlink, &mut b, inlink);
                assert!(a.env.peers.outbound_batch(HOST, Lane::Ordinary).is_some(), "{other:?}");
                let (shard, link) = if closing == 0 { (&mut a, outlink) } else { (&mut b, inlink) };
                shard.control(Control::Keys(Keyring::new(new.clone())));
                let is_closed =
                    std::iter::from_fn(|| shard.next_action()).any(|it| it == Action::Close(link));
                assert_eq!(is_closed, !has_new_secret, "{other:?}, side {closing}");
            }
        }
    }
}

/// The peers of a restarted node's former instance connect before the node has joined the cluster.
/// Neither side should warn.
#[test]
fn links_to_a_node_without_a_cluster_are_refused_without_a_warning() {
    let (mut a, mut b) = (shard(OPENER, HOST, None), single_shard(NodeId(3), now()));
    let (connection_id, inlink) = (connecting(&mut a)[0], b.accept_link());
    relay(&mut a, connection_id, &mut b, inlink);
    assert!(a.env.peers.outbound_batch(HOST, Lane::Ordinary).is_none());
    assert_eq!(b.env.context.counters.links_closed_for_peer_fault, 1, "it is counted");
    assert_eq!(warnings([&mut a, &mut b]), Vec::<String>::new());
}

/// Peers keep connecting to the former id of a restarted node until gossip tells them the new one.
#[test]
fn a_link_to_a_former_instance_of_a_member_is_refused_without_a_warning() {
    let (mut a, mut b) = (shard(OPENER, HOST, None), shard(NodeId(3), OPENER, None));
    let (connection_id, inlink) = (connecting(&mut a)[0], b.accept_link());
    relay(&mut a, connection_id, &mut b, inlink);
    assert!(a.env.peers.outbound_batch(HOST, Lane::Ordinary).is_none());
    assert_eq!(warnings([&mut a, &mut b]), Vec::<String>::new());
}

/// A node of another cluster deserves a warning.
#[test]
fn a_link_to_another_cluster_is_logged_on_both_sides() {
    let (mut a, mut b) = (shard(OPENER, HOST, None), single_shard(HOST, now()));
    b.control(Control::Enter { cluster: ClusterId(8 << 96), create: false });
    let (connection_id, inlink) = (connecting(&mut a)[0], b.accept_link());
    relay(&mut a, connection_id, &mut b, inlink);
    assert!(a.env.peers.outbound_batch(HOST, Lane::Ordinary).is_none());
    let warned = warnings([&mut a, &mut b]);
    assert_eq!(warned.len(), 2, "{warned:?}");
    assert!(warned.iter().all(|text| text.contains("this is 00000008, not")), "{warned:?}");
}

/// An eavesdropper replays the frames of an authenticated opener: no link opens.
#[test]
fn a_replayed_handshake_opens_no_link() {
    let (mut a, mut b) = (shard(OPENER, HOST, Some(ONE)), shard(HOST, OPENER, Some(ONE)));
    let (connection_id, inlink) = (connecting(&mut a)[0], b.accept_link());
    let frames = relay(&mut a, connection_id, &mut b, inlink);
    assert!(a.env.peers.outbound_batch(HOST, Lane::Ordinary).is_some());
    let again = b.accept_link();
    for (_, frame) in frames.iter().filter(|(by, _)| *by == OPENER) {
        b.received(again, frame);
    }
    let answer = take_output(&mut b, again);
    let mut welcome = false;
    let mut rest = &answer[..];
    while let Ok(Some(bytes)) = piccolo_schema::framing::frame_bytes(rest) {
        link::read(&rest[..bytes], &mut Arena::default(), |item| {
            welcome |= matches!(item, Item::Welcome(_));
        })
        .unwrap();
        rest = &rest[bytes..];
    }
    assert!(!welcome);
    assert!(warnings([&mut a, &mut b]).iter().any(|text| text.contains("another secret")));
}

/// After a challenge, only the proof is accepted.
#[test]
fn only_a_proof_is_accepted_after_a_challenge() {
    let mut b = shard(HOST, OPENER, Some(ONE));
    drop(connecting(&mut b));
    let inlink = b.accept_link();
    let mut a = shard(OPENER, HOST, Some(ONE));
    let mut hello = Vec::new();
    link::write_hello(
        &a.env.peers.handshake.hello(&a.env.context, HOST, Lane::Ordinary),
        &mut hello,
    );
    b.received(inlink, &hello);
    b.received(inlink, &hello);
    assert!(warnings([&mut a, &mut b]).iter().any(|text| text.contains("unexpected handshake")));
}

/// A node of one version and one of the next open links; two versions apart they log a warning.
#[test]
fn versions_overlap_or_the_link_is_refused() {
    for (opener, host, opens) in
        [((1, 1), (1, 2), true), ((2, 3), (1, 2), true), ((1, 1), (2, 3), false)]
    {
        let (mut a, mut b) = (single_shard(OPENER, now()), single_shard(HOST, now()));
        a.env.peers.handshake.protocol_version_range = opener;
        b.env.peers.handshake.protocol_version_range = host;
        for shard in [&mut a, &mut b] {
            shard.control(Control::Enter { cluster: ClusterId(7), create: false });
        }
        let address = ([127, 0, 0, 1], 7380).into();
        let peers = vec![PeerView { id: HOST, address }];
        show_members(&mut a, Members { peers, ..Members::default() });
        let (connection_id, inlink) = (connecting(&mut a)[0], b.accept_link());
        relay(&mut a, connection_id, &mut b, inlink);
        assert_eq!(
            a.env.peers.outbound_batch(HOST, Lane::Ordinary).is_some(),
            opens,
            "{opener:?} to {host:?}"
        );
        let warned = warnings([&mut a, &mut b]);
        let logged = warned.iter().any(|text| text.contains("versions 2 to 3"));
        assert_eq!(logged, !opens, "{warned:?}");
    }
}

/// Any host that reaches the peer port can open links. Their number, the bytes read before they
/// authenticate, and the log lines about them are all bounded.
#[test]
fn unauthenticated_links_get_little_memory_and_one_log_line() {
    let mut host = shard(HOST, OPENER, Some(ONE));
    let links: Vec<_> = (0..1000).map(|_| host.accept_link()).collect();
    let closed: Vec<_> = std::iter::from_fn(|| host.next_action())
        .filter_map(|action| match action {
            Action::Close(connection_id) => Some(connection_id),
            _ => None,
        })
        .collect();
    assert_eq!(closed, links[..744], "256 stay");
    let mut long = Vec::new();
    link::write_refusal(&"x".repeat(5000), &mut long);
    for link in &links[744..] {
        host.received(*link, &long);
    }
    let logged = warnings([&mut host, &mut shard(OPENER, HOST, None)]);
    assert_eq!(logged.len(), 1, "{logged:?}");
    assert!(logged[0].contains("too long for a handshake"), "{logged:?}");
}

/// The same frame limit applies to a peer until it sends its welcome, and its text is truncated in
/// the log.
#[test]
fn a_peer_is_unauthenticated_until_its_welcome() {
    for (chars, expected) in [(5000, "too long for a handshake"), (1000, "refused: xx")] {
        let mut opener = shard(OPENER, HOST, None);
        let connection_id = connecting(&mut opener)[0];
        let mut refusal = Vec::new();
        link::write_refusal(&format!("xx\n{}", "y".repeat(chars)), &mut refusal);
        opener.received(connection_id, &refusal);
        let logged = warnings([&mut opener, &mut shard(HOST, OPENER, None)]);
        assert!(logged.len() == 1 && logged[0].contains(expected), "{logged:?}");
        assert!(logged[0].len() < 400 && !logged[0].contains('\n'), "{logged:?}");
    }
}
