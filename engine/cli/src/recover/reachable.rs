//! Looks for the dead members from the operator's machine, since the node that calls them dead may
//! be the one that is cut off. Their addresses come from gossip, so they get no credentials.

use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use piccolo_admin_api::identity::{IDENTITY_PATH, Identity, IdentityReply};
use piccolo_admin_api::status::{MemberStatus, Status};

use crate::error::CliError;
use crate::http::{self, HttpResponse};
use crate::nodes::Nodes;

/// A member that takes longer to reply counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails if one of the `dead` members answers.
pub(super) fn refuse_if_running(admin: &Nodes, dead: &[String]) -> Result<(), CliError> {
    let asked: Status = http::fetch(admin, "/v1/node")?;
    let members = crate::members::fetch_all(admin)?;
    let uses_tls = admin.endpoint()?.1.is_some();
    let probes: Vec<_> = (members.iter().filter(|member| dead.contains(&member.name)))
        .flat_map(|member| {
            admin_addresses(member, &asked.name, &members).into_iter().map(move |it| (member, it))
        })
        .collect();
    let cluster = &asked.cluster.unwrap_or_default();
    let running = thread::scope(|scope| {
        let spawn = |&(member, address): &(&MemberStatus, SocketAddr)| {
            let (cluster, name, id) = (cluster.clone(), member.name.clone(), member.id.clone());
            let member = Identity { cluster, name, id };
            scope.spawn(move || is_at(address, uses_tls, &member).then_some((member.name, address)))
        };
        let threads: Vec<_> = probes.iter().map(spawn).collect();
        let join = |thread: thread::ScopedJoinHandle<'_, _>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().filter_map(join).min()
    });
    running.map_or(Ok(()), |(name, address)| Err(CliError::MemberIsRunning { name, address }))
}

/// Where the admin port of `member` may be. The roster has only its peer address: then the port is
/// taken to be that of the `asked` node, or as far from the peer port as on that node.
fn admin_addresses(member: &MemberStatus, asked: &str, all: &[MemberStatus]) -> Vec<SocketAddr> {
    let addresses = |it: &MemberStatus| {
        Some((it.peer.parse::<SocketAddr>().ok()?, it.admin.parse::<SocketAddr>().ok()?))
    };
    let Some(peer) = member.peer.parse::<SocketAddr>().ok() else { return Vec::new() };
    let listed = member.admin.parse::<SocketAddr>().ok().filter(|admin| admin.port() != 0);
    let mut candidates = match (listed, all.iter().find(|it| it.name == asked).and_then(addresses))
    {
        // A loopback address would lead to the operator's machine.
        (Some(admin), _) if admin.ip().is_loopback() && !peer.ip().is_loopback() => {
            vec![SocketAddr::new(peer.ip(), admin.port())]
        }
        (Some(admin), _) => vec![admin],
        (None, Some((own_peer, own_admin))) => {
            let shifted = peer.port().wrapping_add(own_admin.port().wrapping_sub(own_peer.port()));
            [own_admin.port(), shifted].map(|port| SocketAddr::new(peer.ip(), port)).into()
        }
        (None, None) => Vec::new(),
    };
    candidates.dedup();
    let live: Vec<_> =
        all.iter().filter(|it| !it.state.is_silent()).filter_map(addresses).collect();
    candidates.retain(|candidate| live.iter().all(|(_, admin)| admin != candidate));
    candidates
}

/// Tries TLS first if `uses_tls`. Nodes may differ in that while a cluster switches to TLS.
fn is_at(address: SocketAddr, uses_tls: bool, member: &Identity) -> bool {
    let [cluster, name, id] =
        [&member.cluster, &member.name, &member.id].map(|it| http::percent_encoded(it.as_bytes()));
    let path = format!("{IDENTITY_PATH}?cluster={cluster}&name={name}&id={id}");
    let get = |over_tls| {
        http::exchange_with(&Nodes::unverified(address, over_tls), "GET", &path, PROBE_TIMEOUT).ok()
    };
    let reply = match get(uses_tls) {
        None if uses_tls => get(false),
        Some(HttpResponse { status: 400, .. }) if !uses_tls => get(true),
        reply => reply,
    };
    let Some(HttpResponse { status: 200, body }) = reply else { return false };
    serde_json::from_slice(&body).is_ok_and(|reply: IdentityReply| reply.matches)
}

#[cfg(test)]
mod tests {
    use piccolo_admin_api::status::MemberState;

    use super::*;

    fn member(name: &str, state: MemberState, peer: &str, admin: &str) -> MemberStatus {
        MemberStatus {
            name: name.into(),
            id: String::new(),
            state,
            lapsed: false,
            peer: peer.into(),
            client: String::new(),
            cluster_client: String::new(),
            admin: admin.into(),
            zone: String::new(),
            weight: 1,
            shards: 1,
        }
    }

    #[test]
    fn an_admin_address_is_derived_if_only_the_roster_lists_the_member() {
        let asked = member("anna", MemberState::Alive, "10.0.0.1:7380", "10.0.0.1:7385");
        for (peer, admin, expected) in [
            ("10.0.0.2:7380", "10.0.0.2:9000", "10.0.0.2:9000"),
            ("10.0.0.2:7380", "127.0.0.1:9000", "10.0.0.2:9000"),
            ("10.0.0.2:7380", "", "10.0.0.2:7385"),
            ("10.0.0.2:7390", "10.0.0.2:0", "10.0.0.2:7385 10.0.0.2:7395"),
            ("10.0.0.1:7390", "", "10.0.0.1:7395"),
            ("10.0.0.1:7380", "10.0.0.1:7385", ""),
        ] {
            let all = [asked.clone(), member("ben", MemberState::Dead, peer, admin)];
            let found = admin_addresses(&all[1], "anna", &all);
            let found: Vec<_> = found.iter().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), expected);
        }
    }
}
