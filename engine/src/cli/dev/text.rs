//! The longer texts of `piccolo dev`: the greeting, the help, and what the loss of a node means.

use std::fmt::Write;
use std::io::{IsTerminal, stdin, stdout};

use piccolo_text::plural::{count_phrase, join_names, names_phrase};

use super::node::{self, Node, State};
use super::plan::CACHE_MEMORY;
use super::ports::Ports;
use super::{Cluster, NODES_MAX};

/// Appends a line; writing to a string cannot fail.
macro_rules! put {
    ($text:expr, $($format:tt)*) => {
        writeln!($text, $($format)*).unwrap_or_default()
    };
}

/// Where the nodes are and what to try, on one screen. Scripts wait for its last line.
pub(super) fn greeting(cluster: &Cluster) -> String {
    let nodes = &cluster.nodes;
    let mut text = String::new();
    put!(text, "{}:", count_phrase(nodes.len(), "node is ready", "nodes are ready"));
    for node in nodes {
        put!(text, "  {}  {}", node.name(), format_node_addresses(node.ports));
    }
    let (first, last) = (nodes[0].ports, nodes[nodes.len() - 1].ports);
    let transport = &cluster.planner.transport;
    let call = cluster.planner.call_command_line();
    let redis_cli = transport.client_command("redis-cli", "--tls --cacert");
    if transport.is_tls() {
        put!(text, "The certificate is deleted at exit. Browsers do not know its authority.");
    }
    put!(text, "\nOpen {}, and try in another terminal:", transport.url(first.admin()));
    put!(text, "  {call} -p {} set greeting hello", first.client().port());
    put!(text, "  {call} -p {} get greeting", last.client().port());
    put!(text, "  {redis_cli} -c -p {} get greeting", first.cluster_client().port());
    if let Some(rest) = cluster.planner.rest_address().filter(|_| cluster.rest_gateway.is_some()) {
        let curl = transport.client_command("curl", "--cacert");
        put!(text, "  {curl} {}v1/kv/greeting", transport.url(rest));
    }
    let admin_line = |command| cluster.planner.admin_command_line(command, first.admin());
    put!(text, "  {}", admin_line("status"));
    if cluster.planner.flags.cache {
        put!(
            text,
            "This is a cache, and each node evicts at {CACHE_MEMORY}. To change that limit:"
        );
        put!(text, "  {}", admin_line("config set max-memory 1g"));
    } else {
        put!(text, "For a cache, use `dev --cache`. To evict in this cluster, set a memory limit:");
        put!(text, "  {}", admin_line("config set max-memory 100m"));
        put!(text, "  {}", admin_line("config set evict allkeys-lru"));
    }
    if let Some(path) = &cluster.planner.flags.data_dir {
        let path = piccolo_program::text::escaped(&path.to_string_lossy());
        put!(text, "Keys are kept in {path}; every node with a subdirectory there is started.");
    }
    text + &failover_demo_instructions(cluster) + "Ctrl-C ends it."
}

/// The part of the greeting that says which commands to type.
fn failover_demo_instructions(cluster: &Cluster) -> String {
    let mut text = String::new();
    // Not the first node, whose web page the user is watching.
    let victim = cluster.nodes.get(1).and_then(|node| Some((node, node.pid()?)));
    let next = next_node_to_add(cluster);
    let heading = match cluster.nodes.len() {
        1 => "A failover needs three nodes, and dev exits with its last node. Type here:",
        2 => "A failover needs three nodes; with two, a crash makes keys unavailable. Type here:",
        _ => "To experiment, type here:",
    };
    put!(text, "\n{heading}");
    put!(text, "  load        start clients, which report errors and lost writes");
    if victim.is_some() {
        put!(text, "  kill 2      crash node-2; `restart 2` starts it again");
    }
    if victim.is_some() && cluster.planner.has_proxy() {
        put!(text, "  cut 2       cut node-2 off from the other nodes; `heal` ends that");
    }
    if let Some((index, _)) = next {
        put!(text, "  add         add {}; `help` lists all commands", node::name(index));
    }
    let mut shell_lines = Vec::from_iter(victim.map(|(_, pid)| format!("kill -9 {pid}")));
    if prints_serve_commands() {
        let nodes = victim.map(|(node, _)| (node.index, node.ports)).into_iter().chain(next);
        shell_lines.extend(nodes.map(|(index, ports)| serve_command_line(cluster, index, ports)));
    }
    if !shell_lines.is_empty() {
        put!(text, "Or in another terminal:\n  {}", shell_lines.join("\n  "));
    }
    text
}

/// The typed commands, and the same for a shell as the cluster is now.
pub(super) fn help(cluster: &Cluster) -> String {
    let mut text = String::new();
    put!(text, "\nCommands; N is a node's number or name:\n");
    put!(text, "  load [RATE]        start or stop clients, or set their requests per second");
    put!(text, "  kill N             crash a node (SIGKILL), or cerializer with `kill rest`");
    put!(text, "  stop N             stop it (SIGTERM): a node transfers its leadership first");
    put!(text, "  restart N          start it again, after stopping it if it runs");
    put!(text, "  pause N [SECONDS]  suspend a node (SIGSTOP)");
    put!(text, "  cut N [M]          cut a node off from all other nodes, or from node M");
    put!(text, "  heal [N]           end all cuts and pauses, or those of one node");
    put!(text, "  add                add a node");
    put!(text, "  leave N            decommission a node: it hands its slots over, and exits");
    put!(text, "  remove N           remove a dead node permanently");
    put!(text, "  quit               stop everything, as Ctrl-C does");
    put!(text, "\nNodes:\n");
    for node in &cluster.nodes {
        let state = match &node.state {
            State::Child(child) if child.is_paused() => format!("pid {}, paused", child.pid()),
            State::Child(child) => format!("pid {}", child.pid()),
            State::External => "started outside dev".to_owned(),
            State::Down { .. } => "down".to_owned(),
        };
        let cut = if cluster.cuts.isolates(node.index) { ", cut off" } else { "" };
        put!(text, "  {}  {}  {state}{cut}", node.name(), format_node_addresses(node.ports));
    }
    for (one, other) in cluster.cuts.links() {
        put!(text, "  The link between {} and {} is cut.", node::name(one), node::name(other));
    }
    if let (Some(listen), Some(child)) = (cluster.planner.rest_address(), &cluster.rest_gateway) {
        put!(text, "  cerializer  {}  pid {}", cluster.planner.transport.url(listen), child.pid());
    }
    if let Some(&admin) = cluster.admin_addresses().first() {
        put!(text, "\nTo look at the cluster from another terminal:\n");
        for command in ["status", "top", "ring", "locate greeting"] {
            put!(text, "  {}", cluster.planner.admin_command_line(command, admin));
        }
    }
    let down = cluster.nodes.iter().filter(|node| !node.is_up());
    let startable: Vec<_> =
        down.map(|node| (node.index, node.ports)).chain(next_node_to_add(cluster)).collect();
    if !startable.is_empty() {
        put!(text, "\nTo start a node in another terminal:\n");
    }
    for (index, ports) in startable {
        put!(text, "  {}", serve_command_line(cluster, index, ports));
    }
    text
}

/// How to start a node that is down.
pub(super) fn how_to_restart(cluster: &Cluster, node: &Node) -> String {
    let advice = format!("To start {} again, type `restart {}`", node.name(), node.index + 1);
    if !prints_serve_commands() {
        return advice + ".";
    }
    let command = serve_command_line(cluster, node.index, node.ports);
    format!("{advice}, or run in another terminal:\n\n  {command}\n")
}

/// What a crash means for the keys. `down` are the members that are expected back, the crashed
/// one included.
pub(super) fn describe_crash_effect(up: &[String], down: &[String], is_cache: bool) -> String {
    let (survivors, absent) = (join_names(up), names_phrase(down, "is", "are"));
    match (up.len(), down.len()) {
        (1, 0..=1) => format!(
            "Two nodes have no failover, since {survivors} cannot tell a crash from a partition: \
             the slots that the other node led are unavailable until it is restarted."
        ),
        _ if is_cache => format!(
            "Its keys are lost. Its slots continue empty on {survivors}, if more than half of the \
             active nodes remain."
        ),
        (1, _) => format!(
            "Quorum is lost: only {survivors} is up. Slots without a quorum answer CLUSTERDOWN \
             until {absent} back."
        ),
        (_, 0..=1) => format!("{survivors} take over its slots."),
        _ => format!(
            "{survivors} take over its slots, except those that have lost their quorum: these are \
             unavailable until {absent} back."
        ),
    }
}

pub(super) fn format_node_addresses(ports: Ports) -> String {
    let (client, cluster_client) = (ports.client(), ports.cluster_client().port());
    format!("clients {client}  cluster port {cluster_client}  admin {}", ports.admin())
}

/// Whether `piccolo serve` lines are printed unasked. They are long, and a terminal has `help`.
fn prints_serve_commands() -> bool {
    !stdin().is_terminal() || !stdout().is_terminal()
}

fn serve_command_line(cluster: &Cluster, index: usize, ports: Ports) -> String {
    cluster.planner.node_command_line(index, ports, &cluster.seeds(index))
}

/// The node that `add` would start.
fn next_node_to_add(cluster: &Cluster) -> Option<(usize, Ports)> {
    let index = Some(cluster.nodes.len()).filter(|count| *count < NODES_MAX as usize)?;
    Some((index, Ports::of_node(cluster.planner.flags.base_port, index).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_is_promised_only_where_there_is_a_quorum() {
        let names: Vec<String> = (0..5).map(node::name).collect();
        let message =
            |up: usize, all: usize| describe_crash_effect(&names[..up], &names[up..all], false);
        assert_eq!(message(2, 3), "node-1 and node-2 take over its slots.");
        assert!(message(1, 2).starts_with("Two nodes have no failover"));
        assert!(message(1, 3).starts_with("Quorum is lost: only node-1 is up."));
        assert!(message(3, 5).ends_with("unavailable until node-4 and node-5 are back."));
    }
}
