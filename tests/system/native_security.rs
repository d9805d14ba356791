//! The native client with an ACL user, and over TLS.

use piccolo_client::kv::Reason;
use piccolo_client::pubsub::{self, Topic};
use piccolo_client::tls::Files;
use piccolo_client::{Client, Error, Options, Security, watch};
use piccolo_tls::authority::Authority;

use crate::harness::process::folder;
use crate::harness::{HANG_TIMEOUT, Node};

#[test]
fn tls_reaches_a_node_whose_certificate_lacks_its_advertised_address() {
    let directory = folder("native-tls-files");
    let issued = Authority::new("test").unwrap().issue("node", &["localhost"]).unwrap();
    let files = issued.write(&directory, "node").unwrap();
    let [cert, key, ca] = [("cert", &files.cert), ("key", &files.key), ("ca", &files.ca)]
        .map(|(flag, path)| format!("--tls-{flag}={}", path.as_ref().unwrap().display()));
    let node = Node::start_single(
        "native-tls",
        &[&cert, &key, &ca, "--tls-mode=prefer", "--tls-auth-clients=yes"],
    );
    let connect = |host: &str, files: &Files| {
        let seed = format!("rediss://{host}:{}", node.client.port());
        Client::connect_with(&[seed], patient(""), Security::default().tls(files.clone()))
    };
    use_every_kind_of_connection(&mut connect("localhost", &files).unwrap());
    for (host, files, cause) in [
        ("127.0.0.1", &files, "not for 127.0.0.1"),
        ("localhost", &Files::default(), "unknown authority"),
        ("localhost", &Files { ca: files.ca.clone(), ..Files::default() }, "client certificate"),
    ] {
        let error = connect(host, files).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn calls_watches_and_messages_run_as_the_user() {
    let node = Node::start_single("native-user", &[]);
    let rules = "ACL SETUSER ada on >hush ~own* &own +get +set +publish +subscribe";
    node.connect().call(&rules.split(' ').collect::<Vec<_>>());
    let connect = |password| {
        Client::connect_with(
            &[node.client.to_string()],
            patient(password),
            Security::default().user("ada"),
        )
    };
    let mut client = connect("hush").unwrap();
    for error in [
        connect("wrong").err(),
        client.get(b"other").err(),
        client.delete(b"own").err(),
        client.watch(b"").wait_for(HANG_TIMEOUT).err(),
        client.publish(b"other", b"m").err(),
        client.subscribe(&[Topic::Channel(b"other".into())]).err(),
    ] {
        assert!(
            matches!(error, Some(Error::Refused { reason: Reason::Unauthorised, .. })),
            "{error:?}"
        );
    }
    use_every_kind_of_connection(&mut client);
}

fn patient(password: &str) -> Options {
    Options { password: password.into(), timeout: HANG_TIMEOUT, ..Options::default() }
}

/// The values are longer than the buffers of TLS.
fn use_every_kind_of_connection(client: &mut Client) {
    let value = vec![b'v'; 300_000];
    let mut changes = client.watch(b"own");
    assert_eq!(changes.wait_for(HANG_TIMEOUT), Ok(Some(watch::Notice::Ready)));
    client.set(b"own", &value).expect("written");
    assert!(client.get(b"own").expect("read").is_some_and(|entry| entry.value == value));
    assert!(matches!(changes.wait_for(HANG_TIMEOUT), Ok(Some(watch::Notice::Change(_)))));
    let mut messages = client.subscribe(&[Topic::Channel(b"own".into())]).expect("subscribed");
    assert_eq!(client.publish(b"own", &value), Ok(1));
    let notice = messages.wait_for(HANG_TIMEOUT).expect("a subscription");
    assert!(matches!(notice, Some(pubsub::Notice::Message(message)) if message.payload == value));
}
