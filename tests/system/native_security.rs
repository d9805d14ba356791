//! The native client with an ACL user, and over TLS.

use piccolo_client::kv::Reason;
use piccolo_client::pubsub::{self, Topic};
use piccolo_client::tls::Files;
use piccolo_client::{Client, Error, Options, Security, asynchronous, watch};
use piccolo_tls::authority::Authority;

use crate::harness::process::folder;
use crate::harness::{HANG_TIMEOUT, Node};
use crate::native_async::runtime;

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
    let seed = format!("rediss://localhost:{}", node.client.port());
    use_async_client(&seed, "", Security::default().tls(files.clone())).unwrap();
    let error = use_async_client(&seed, "", Security::default()).unwrap_err();
    assert!(error.to_string().contains("unknown authority"), "{error}");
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
    let use_async = |password| {
        use_async_client(&node.client.to_string(), password, Security::default().user("ada"))
    };
    use_async("hush").unwrap();
    assert!(client.command(&["GET", "other"]).unwrap_err().to_string().starts_with("NOPERM"));
    for error in [
        use_async("wrong").err(),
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
    client.select(piccolo_client::Database::new(1).unwrap());
    assert!(matches!(client.command(&["SET", "own1", "v"]), Err(Error::Refused { .. })));
    client.select(piccolo_client::Database::FIRST);
    assert_eq!(client.get(b"own1"), Ok(None), "a command ran behind a refused SELECT");
}

#[test]
fn every_connection_logs_in_with_the_password() {
    let node = Node::start_single("native-password", &[]);
    node.connect().call(&["CONFIG", "SET", "requirepass", "hush"]);
    let seed = node.client.to_string();
    use_every_kind_of_connection(&mut Client::connect(&[&seed], patient("hush")).unwrap());
    use_async_client(&seed, "hush", Security::default()).unwrap();
}

fn use_async_client(seed: &str, password: &str, security: Security) -> Result<(), Error> {
    runtime().block_on(async {
        let client =
            asynchronous::Client::connect_with(&[seed], patient(password), security).await?;
        let value = vec![b'v'; 300_000];
        client.set(b"own", &value).await?;
        let old = client.command(&[b"SET", &b"own"[..], &value[1..], b"GET"]).await?;
        assert!(old.as_bytes().is_some_and(|old| old == value));
        assert!(client.get(b"own").await?.is_some_and(|entry| entry.value == value[1..]));
        Ok(())
    })
}

pub(crate) fn patient(password: &str) -> Options {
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
    assert!(
        client.command(&["GET", "own"]).expect("read").as_bytes().is_some_and(|read| read == value)
    );
    let mut messages = client.subscribe(&[Topic::Channel(b"own".into())]).expect("subscribed");
    assert_eq!(client.publish(b"own", &value), Ok(1));
    let notice = messages.wait_for(HANG_TIMEOUT).expect("a subscription");
    assert!(matches!(notice, Some(pubsub::Notice::Message(message)) if message.payload == value));
}
