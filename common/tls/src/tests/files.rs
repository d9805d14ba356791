//! Loading and reloading.

use std::os::unix::fs::symlink;

use rustls::HandshakeKind;

use super::*;
use crate::ServerTls;

#[test]
fn pem_files_load_as_editors_and_tools_leave_them() {
    let Issued { cert, key, ca } = node_of(&authority());
    let edits: [fn(&str) -> String; 7] = [
        |text| text.chars().flat_map(|letter| [letter, '\0']).collect(),
        |text| text.replace('\n', "\\n"),
        |text| text.replace('\n', "\r\n"),
        |text| format!("\u{feff}{text}"),
        |text| format!("Bag Attributes\n    friendlyName: caf\u{e9}\n{text}"),
        |text| text.replace('\n', "\n    "),
        |text| text.trim_end().to_owned(),
    ];
    for edit in edits {
        let all = edit(&ca) + &edit(&key) + &edit(&cert);
        let directory = Directory::new();
        let files =
            Issued { cert: all, key: String::new(), ca: edit(&ca) }.write(&directory.0, "a");
        let loaded = Credentials::load(&Files { key: None, ..files.unwrap() }).unwrap();
        Pair::of(&loaded, &loaded, AuthClients::Yes).unwrap();
    }
}

#[test]
fn an_unusable_file_is_named_with_the_cause() {
    let authority = authority();
    let good = node_of(&authority);
    let with_cert = |cert: &str| Issued { cert: cert.into(), ..good.clone() };
    let with_key = |key: &str| Issued { key: key.into(), ..good.clone() };
    for (issued, parts) in [
        (with_key(&node_of(&authority).key), ["--tls-key", "does not match"]),
        (with_key(&good.cert), ["--tls-key", "no private key"]),
        (with_cert(&good.key), ["--tls-cert", "no BEGIN CERTIFICATE"]),
        (with_cert(&good.cert[..200]), ["--tls-cert", "truncated"]),
        (with_cert(&" ".repeat(5 << 20)), ["--tls-cert", "too large"]),
        (Issued { ca: String::new(), ..good.clone() }, ["--tls-ca", "no BEGIN CERTIFICATE"]),
        (authority.issue_for_days("a", &[], -9..-1).unwrap(), ["a.crt", "expired on 2"]),
        (authority.issue_for_days("a", &[], 1..9).unwrap(), ["a.crt", "not valid before 2"]),
    ] {
        assert_fails_with(load(&issued), &parts);
    }
}

#[test]
fn a_key_in_place_of_a_path_is_not_quoted() {
    let files = Files { key: Some(node_of(&authority()).key.into()), ..Files::default() };
    let message = Credentials::load(&files).unwrap_err().to_string();
    assert!(message.contains("give the path") && !message.contains("PRIVATE"), "{message}");
}

#[test]
fn a_damaged_certificate_causes_no_panic() {
    let der = load(&node_of(&authority())).unwrap().certificate().unwrap().der.to_vec();
    for at in 0..der.len() {
        assert_eq!(crate::Certificate::parse(&der[..at]), None);
        for byte in [0, b'9', 0x80, 0x88, 0xff] {
            let damaged = [&der[..at], &[byte], &der[at + 1..]].concat();
            crate::Certificate::parse(&damaged).and_then(|parsed| parsed.common_name());
        }
    }
}

#[test]
fn the_expiry_is_that_of_the_authority_if_it_is_earlier() {
    let loaded = load(&authority().issue_for_days("a", &[], 0..5000).unwrap()).unwrap();
    assert_eq!(loaded.expiry(), Some(loaded.ca.unwrap().listed[0].not_after));
}

#[test]
fn a_half_replaced_pair_keeps_the_old_configuration_until_it_is_whole() {
    let (authority, directory) = (authority(), Directory::new());
    let files = node_of(&authority).write(&directory.0, "a").unwrap();
    let tls = ServerTls::load(&files, AuthClients::No, &[]).unwrap();
    let (old, new) = (tls.current(), node_of(&authority));
    let poll = || {
        tls.poll();
        (Arc::ptr_eq(&old, &tls.current()), tls.reload_error().is_some())
    };
    fs::write(files.key.unwrap(), new.key).unwrap();
    assert_eq!([poll(), poll()], [(true, false), (true, true)]);
    fs::write(files.cert.unwrap(), new.cert).unwrap();
    assert_eq!([poll(), poll()], [(true, true), (false, false)]);
}

#[test]
fn a_swapped_symbolic_link_reloads_and_ends_resumption() {
    let (old, new, mount) = (Directory::new(), Directory::new(), Directory::new());
    let (data, next) = (mount.0.join("..data"), mount.0.join("..next"));
    symlink(&old.0, &data).unwrap();
    symlink(&new.0, &next).unwrap();
    let files = node_of(&authority()).write(&data, "a").unwrap();
    node_of(&authority()).write(&next, "a").unwrap();
    let client = Arc::new(Credentials::load(&files).unwrap().client_config());
    let tls = ServerTls::load(&files, AuthClients::No, &[]).unwrap();
    let connect = || Pair::connect(client.clone(), tls.current());
    connect().unwrap();
    assert_eq!(connect().unwrap().client.state().handshake_kind(), Some(HandshakeKind::Resumed));
    fs::rename(next, data).unwrap();
    (0..2).for_each(|_| tls.poll());
    assert_fails_with(connect(), &["unknown authority"]);
}
