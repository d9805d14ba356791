//! Tests with real files, and with both sides of a handshake in memory.

mod files;
mod handshakes;
mod openssl;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use rustls::{ClientConfig, ServerConfig};

use crate::authority::{Authority, Issued, LOOPBACK_NAMES};
use crate::session::Session;
use crate::{AuthClients, Credentials, Files, explain, server_name};

/// A temporary directory, which is removed on drop.
struct Directory(PathBuf);

impl Directory {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(format!("piccolo-tls-{process}-{number}"));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Both sides of a connection.
#[derive(Debug)]
struct Pair {
    client: Session,
    server: Session,
}

impl Pair {
    /// Completes a handshake. The error has the explanations of both sides.
    fn connect(
        client: impl Into<Arc<ClientConfig>>,
        server: impl Into<Arc<ServerConfig>>,
    ) -> Result<Self, String> {
        let (mut wire, name) = (Vec::new(), server_name("localhost").unwrap());
        let mut client = Session::client(client.into(), name, &mut wire).unwrap();
        let mut server = Session::server(server.into()).unwrap();
        while !wire.is_empty() {
            for side in [&mut server, &mut client] {
                for piece in std::mem::take(&mut wire).chunks_mut(61) {
                    drop(side.receive(piece, &mut wire, |_| panic!("data in a handshake")));
                }
            }
        }
        if client.error().or(server.error()).is_some() {
            let [client, server] = [client, server].map(|side| side.error().map(explain));
            let (client, server) = (client.unwrap_or_default(), server.unwrap_or_default());
            return Err(format!("client: {client}; server: {server}"));
        }
        assert!(!client.state().is_handshaking() && !server.state().is_handshaking());
        Ok(Self { client, server })
    }

    fn of(client: &Credentials, server: &Credentials, auth: AuthClients) -> Result<Self, String> {
        Self::connect(client.client_config(), server.server_config(auth, &[]).unwrap())
    }
}

fn authority() -> Authority {
    Authority::new("test authority").unwrap()
}

fn node_of(authority: &Authority) -> Issued {
    authority.issue("node", LOOPBACK_NAMES).unwrap()
}

fn load(issued: &Issued) -> Result<Credentials, String> {
    let directory = Directory::new();
    Credentials::load(&issued.write(&directory.0, "a").unwrap()).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_fails_with<T>(result: Result<T, String>, parts: &[&str]) {
    let Err(message) = result else { panic!("no error, instead of {parts:?}") };
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    assert!(!message.contains('\n'), "{message}");
}
