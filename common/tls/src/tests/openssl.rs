//! Files as the `openssl` program makes them.

use std::process::Command;

use super::*;
use crate::LinkConfigs;

const NEW: &str = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
const NAMED: &str = "-subj /CN=a -addext subjectAltName=DNS:localhost";

impl Directory {
    #[track_caller]
    fn run(&self, script: &str) {
        let output =
            Command::new("sh").args(["-ec", script]).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    }

    fn load(&self, names: [&str; 3]) -> Result<Credentials, String> {
        let [cert, key, ca] = names.map(|name| Some(self.0.join(name)));
        Credentials::load(&Files { cert, key, ca }).map_err(|error| error.to_string())
    }
}

fn connect_as_client_and_as_node(both: &Credentials, auth: AuthClients) {
    Pair::of(both, both, auth).unwrap();
    let links = LinkConfigs::new(both, &[]).unwrap();
    Pair::connect(links.outbound, links.inbound).unwrap();
}

#[test]
#[ignore = "needs openssl"]
fn a_self_signed_certificate_is_its_own_authority_with_every_kind_of_key() {
    let directory = Directory::new();
    for key in [
        "genrsa -traditional 2048",
        "genpkey -algorithm RSA",
        "ecparam -genkey -name prime256v1",
        "ecparam -genkey -name secp384r1",
        "genpkey -algorithm ED25519",
    ] {
        directory.run(&format!("openssl {key} >key; openssl req -x509 -key key {NAMED} >crt"));
        let both = directory.load(["crt", "key", "crt"]).unwrap();
        connect_as_client_and_as_node(&both, AuthClients::Yes);
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_chain_without_client_auth_works_in_any_order() {
    let directory = Directory::new();
    directory.run(&format!(
        "{NEW} -subj /CN=root -keyout root.key >root
         {NEW} -subj /CN=middle -keyout middle.key -CA root -CAkey root.key >middle
         {NEW} {NAMED} -keyout key -CA middle -CAkey middle.key \
           -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth >leaf"
    ));
    for order in ["leaf middle", "root middle leaf", "middle leaf root leaf"] {
        directory.run(&format!("cat {order} >crt"));
        let both = directory.load(["crt", "key", "root"]).unwrap();
        connect_as_client_and_as_node(&both, AuthClients::Optional);
        assert_fails_with(Pair::of(&both, &both, AuthClients::Yes), &["lacks clientAuth"]);
        assert_eq!(both.identity.unwrap().chain[1].common_name().unwrap(), "middle");
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_listed_certificate_that_is_no_authority_is_trusted_but_cannot_issue() {
    let directory = Directory::new();
    let new = format!("{NEW} -addext basicConstraints=CA:FALSE");
    directory.run(&format!(
        "{new} {NAMED} -keyout key >crt
         {new} {NAMED} -subj /CN=admin -keyout issued.key -CA crt -CAkey key >issued"
    ));
    let listed = directory.load(["crt", "key", "crt"]).unwrap();
    let issued = directory.load(["issued", "issued.key", "crt"]).unwrap();
    connect_as_client_and_as_node(&listed, AuthClients::Yes);
    assert_fails_with(Pair::of(&issued, &listed, AuthClients::Yes), &["unknown authority"]);
    assert_fails_with(Pair::of(&listed, &issued, AuthClients::Yes), &["unknown authority"]);
}

#[test]
#[ignore = "needs openssl"]
fn unsupported_files_are_explained() {
    let directory = Directory::new();
    directory.run(&format!("{NEW} {NAMED} -keyout key >crt"));
    let (bad_key, bad_cert) = (["crt", "bad", "crt"], ["bad", "key", "crt"]);
    for (command, files, cause) in [
        ("pkey -in key -aes128 -passout pass:word", bad_key, "is encrypted"),
        ("ec -in key -aes128 -passout pass:word", bad_key, "is encrypted"),
        ("genrsa 1024", bad_key, "unsupported key"),
        ("x509 -in crt -outform der", bad_cert, "not PEM"),
        ("pkcs12 -export -in crt -inkey key -passout pass:", bad_cert, "not PEM"),
        // From OpenSSL 3.2 on, version 1 needs a flag.
        (
            "req -x509v1 -config /dev/null -key key -subj /CN=a || \
             openssl x509 -new -key key -subj /CN=a",
            bad_cert,
            "version 1",
        ),
        ("req -x509 -key key -subj /CN=localhost", ["bad", "key", "bad"], "no subjectAltName"),
        ("req -x509 -key key -subj /CN=other", bad_cert, "is self-signed"),
    ] {
        directory.run(&format!("(openssl {command}) >bad"));
        let result = directory.load(files).and_then(|both| Pair::of(&both, &both, AuthClients::No));
        assert_fails_with(result, &[cause]);
    }
}

#[test]
#[ignore = "needs openssl"]
fn an_authority_with_an_unsupported_key_is_explained() {
    let directory = Directory::new();
    for digest in ["sha256", "sha512"] {
        directory.run(&format!(
            "{NEW} -pkeyopt ec_paramgen_curve:P-521 -subj /CN=root -keyout root.key >root
             {NEW} {NAMED} -{digest} -keyout key -CA root -CAkey root.key \
               -addext basicConstraints=CA:FALSE >crt"
        ));
        let both = directory.load(["crt", "key", "root"]).unwrap();
        assert_fails_with(Pair::of(&both, &both, AuthClients::No), &["P-521"]);
        assert_eq!(LinkConfigs::refusal_of(&both), crate::Error::UnsupportedSignature);
    }
}

#[test]
#[ignore = "needs openssl"]
fn two_common_names_name_no_user() {
    let directory = Directory::new();
    directory.run(&format!("{NEW} -subj /CN=alice/CN=admin -keyout key >crt"));
    let loaded = directory.load(["crt", "key", "crt"]).unwrap();
    assert_eq!(loaded.certificate().unwrap().common_name(), None);
}

#[test]
#[ignore = "needs openssl"]
fn throwaway_certificates_pass_strict_verification() {
    let (authority, directory) = (authority(), Directory::new());
    node_of(&authority).write(&directory.0, "server").unwrap();
    authority.issue("alice", &[]).unwrap().write(&directory.0, "client").unwrap();
    for side in ["server", "client"] {
        let verify = "openssl verify -x509_strict -CAfile ca.crt";
        directory.run(&format!("{verify} -purpose ssl{side} {side}.crt"));
    }
}
