//! Who is accepted, what the others are told, and the bounds of a session.

use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use rustls::pki_types::UnixTime;

use super::*;
use crate::session::HANDSHAKE_BYTES_MAX;
use crate::{LinkConfigs, blocking, peer_common_name};

#[test]
fn a_refused_handshake_is_explained_on_both_sides() {
    let ours = authority();
    let named = |names| load(&ours.issue("a", names).unwrap()).unwrap();
    let (good, misnamed) = (named(LOOPBACK_NAMES), named(&["db\n1", "10.0.0.1"]));
    let anonymous =
        Credentials { identity: None, ca: good.ca.clone(), suites: good.suites.clone() };
    let foreign = load(&Issued { ca: ours.pem(), ..node_of(&authority()) }).unwrap();
    let directory = Directory::new();
    let files = ours.issue_for_days("a", LOOPBACK_NAMES, -9..-1).unwrap().write(&directory.0, "a");
    let earlier = Duration::from_secs(UnixTime::now().as_secs() - 2 * 86_400);
    let contents = files.unwrap().read().unwrap();
    let expired = Credentials::parse(&contents, UnixTime::since_unix_epoch(earlier)).unwrap();
    for (client, server, parts) in [
        (&good, &misnamed, [r"for db\n1, 10.0.0.1, not for localhost", "server: the peer refused"]),
        (&good, &foreign, ["unknown authority", "server: the peer does not trust"]),
        (&foreign, &good, ["unknown authority", "client: the peer does not trust"]),
        (&good, &expired, ["expired on 2", "server: the peer finds --tls-cert expired"]),
        (&expired, &good, ["expired on 2", "client: the peer finds --tls-cert expired"]),
        (&anonymous, &good, ["requires a client certificate", "presented no certificate"]),
    ] {
        assert_fails_with(Pair::of(client, server, AuthClients::Yes), &parts);
    }
}

#[test]
fn an_optional_certificate_may_be_missing_but_not_invalid() {
    let ours = authority();
    let server = load(&node_of(&ours)).unwrap();
    let user_of = |client: Credentials| {
        let client = Credentials { ca: server.ca.clone(), ..client };
        let pair = Pair::of(&client, &server, AuthClients::Optional);
        pair.map(|pair| peer_common_name(pair.server.state()))
    };
    let alice = |authority: &Authority| load(&authority.issue("alice", &[]).unwrap()).unwrap();
    assert_eq!(user_of(alice(&ours)), Ok(Some("alice".into())));
    assert_eq!(
        user_of(Credentials { identity: None, ca: None, suites: server.suites.clone() }),
        Ok(None)
    );
    assert_fails_with(user_of(alice(&authority())), &["unknown authority"]);
}

#[test]
fn a_link_checks_the_peer_names_in_both_directions() {
    let ours = authority();
    let node = |name, peer_names: &[String]| {
        LinkConfigs::new(&load(&ours.issue("a", &[name]).unwrap()).unwrap(), peer_names).unwrap()
    };
    let strict = node("a.db.test", &["*.DB.test".into(), "other.test".into()]);
    let accepted = ["b.db.test", "*.db.test", "other.test"];
    for name in accepted.into_iter().chain(["db.test", "a.b.db.test", "a.xdb.test", "*.test"]) {
        let peer = node(name, &[]);
        for (from, to) in [(&strict, &peer), (&peer, &strict)] {
            let result = Pair::connect(from.outbound.clone(), to.inbound.clone());
            if accepted.contains(&name) {
                result.unwrap();
            } else {
                assert_fails_with(result, &[name, "--tls-peer-name"]);
            }
        }
    }
}

#[test]
fn a_client_cannot_open_a_link() {
    let ours = authority();
    let node = LinkConfigs::new(&load(&node_of(&ours)).unwrap(), &[]).unwrap();
    let connect =
        |client: &Credentials| Pair::connect(client.client_config(), node.inbound.clone());
    let client = load(&ours.issue("alice", &[]).unwrap()).unwrap();
    assert_fails_with(connect(&client), &["is not for server authentication"]);
    assert_fails_with(connect(&Credentials { identity: None, ..client }), &["no certificate"]);
}

#[test]
fn data_arrives_however_records_and_handshake_messages_are_split() {
    let both = load(&node_of(&authority())).unwrap();
    let mut config = both.client_config();
    config.max_fragment_size = Some(100);
    let Pair { mut client, mut server } =
        Pair::connect(config, both.server_config(AuthClients::Yes, &[]).unwrap()).unwrap();
    let (sent, mut wire) = ((0..=255).collect::<Vec<u8>>(), [0; 2048]);
    for piece_bytes in 1..300 {
        let (length, mut received) = (client.encrypt(&sent, &mut wire).unwrap(), Vec::<u8>::new());
        for piece in wire[..length].chunks_mut(piece_bytes) {
            server.receive(piece, &mut Vec::new(), |data| received.extend(data)).unwrap();
            server.encrypt(b"a reply in the middle of a record", &mut [0; 2048]).unwrap();
        }
        assert_eq!(received, sent);
    }
}

#[test]
fn a_changed_record_ends_the_session() {
    let both = load(&node_of(&authority())).unwrap();
    let Pair { mut client, mut server } = Pair::of(&both, &both, AuthClients::No).unwrap();
    let mut wire = [0; 2048];
    let length = client.encrypt(b"PING", &mut wire).unwrap();
    wire[6] ^= 1;
    server.receive(&mut wire[..length], &mut Vec::new(), |_| panic!("delivered")).unwrap_err();
    assert_eq!(server.encrypt(b"PONG", &mut wire), None);
}

#[test]
fn an_endless_handshake_is_ended() {
    let config = load(&node_of(&authority())).unwrap().server_config(AuthClients::No, &[]);
    let mut server = Session::server(config.unwrap().into()).unwrap();
    // Each record holds a part of a hello that announces 65,000 bytes.
    let record = [&[22, 3, 1, 4, 0, 1, 0, 0xfd, 0xe8][..], &[0; 1020]].concat();
    let result = (0..=HANDSHAKE_BYTES_MAX / record.len())
        .try_for_each(|_| server.receive(&mut record.clone(), &mut Vec::new(), |_| {}));
    assert_fails_with(result.map_err(|error| explain(&error)), &["exceeds 32768 bytes"]);
}

/// A panic would abort a node.
#[test]
fn damaged_and_fragmented_hellos_cause_no_panic() {
    let both = load(&node_of(&authority())).unwrap();
    let server = Arc::new(both.server_config(AuthClients::No, &[]).unwrap());
    let (mut client, mut hello) = (both.client_config(), Vec::new());
    client.max_fragment_size = Some(64);
    Session::client(client.into(), server_name("a").unwrap(), &mut hello).unwrap();
    for (at, byte) in (0..hello.len()).flat_map(|at| [(at, 0), (at, 21)]) {
        let mut session = Session::server(server.clone()).unwrap();
        let mut input = [&hello[..at], &[byte], &hello[at + 1..], &hello].concat();
        for piece in input.chunks_mut(at + 1) {
            drop(session.receive(piece, &mut Vec::new(), |_| panic!("delivered")));
        }
        assert!(session.state().is_handshaking());
    }
}

#[test]
fn a_blocking_handshake_with_a_silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let config = load(&node_of(&authority())).unwrap().client_config().into();
    let result = blocking::handshake(&socket, config, "[::1]", Duration::from_millis(20));
    assert_fails_with(result.map_err(|error| error.to_string()), &["timed out", "serves TLS"]);
}
