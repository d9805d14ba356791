//! The texts of warnings that tell the operator how to fix membership problems.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::{Gossip, Member, NameFault, NameRefusal};
use piccolo_schema::ids::ClusterId;
use piccolo_text::plural::{count_phrase, names_phrase};

use crate::node::Persistence;

/// Maximum number of names or addresses in one line.
const NAMES_PER_LINE_MAX: usize = 8;

/// Advises `--bootstrap` only if no node has `--expect`, beside which it would create a second
/// cluster.
const NO_EXPECT_FLAG_ADVICE: &str = "with --expect, list this node's --host in --join; if there is \
    no cluster and no node has --expect, give one node --bootstrap";

/// The warning that no cluster was found for a while, with what to check.
pub(crate) fn no_cluster_warning(gossip: &Gossip) -> String {
    let found: Vec<&str> = gossip.bootstrap_nodes().collect();
    no_cluster_text(gossip.seeds(), usize::from(gossip.expect()), &found)
}

/// `expect` is the number of nodes needed to bootstrap, or zero; `found` are the others found.
fn no_cluster_text(seeds: &[SocketAddr], expect: usize, found: &[&str]) -> String {
    let seeds: Vec<_> = seeds.iter().map(SocketAddr::to_string).collect();
    let asked = if seeds.is_empty() {
        "--join gives no other address that resolves".to_owned()
    } else {
        format!("no cluster member answers at {} (--join)", format_names(&seeds))
    };
    let bootstrap = match (expect, found) {
        (0, _) => NO_EXPECT_FLAG_ADVICE.to_owned(),
        (_, []) => format!("--expect needs {expect} nodes, and this node has found no other"),
        _ => format!(
            "--expect needs {expect} nodes, and {} have found each other: this node and {}",
            found.len() + 1,
            format_names(found)
        ),
    };
    format!(
        "no cluster found yet: {asked}; {bootstrap} (check the --peer addresses, UDP, and \
         --cluster-key or --requirepass)"
    )
}

/// Joins the first `NAMES_PER_LINE_MAX` names with commas, and adds "N more" for the rest.
fn format_names<T: AsRef<str>>(names: &[T]) -> String {
    let mut named: Vec<&str> = names.iter().take(NAMES_PER_LINE_MAX).map(AsRef::as_ref).collect();
    let more = format!("{} more", names.len() - named.len());
    if names.len() > NAMES_PER_LINE_MAX {
        named.push(&more);
    }
    named.join(", ")
}

/// The warning that this node exits as the last member. It holds `held` slots, and the only replica
/// of `sole` of them. `None` if it holds no slot.
pub(crate) fn last_member_warning(sole: usize, held: usize) -> Option<String> {
    let slots = count_phrase(held, "slot", "slots");
    let with = if sole < held { "once all nodes with replicas are gone" } else { "with it" };
    (held > 0).then(|| {
        format!("no other member remains to take this node's {slots}: the keys are lost {with}")
    })
}

/// The warning of a node without a disk whose drain ends with `held` slots, of which `sole` have no
/// other member. The rest may be lost too: their other members may be learners, or down.
pub(crate) fn unfinished_drain_warning(sole: usize, held: usize) -> Option<String> {
    let loss = if sole > 0 {
        let slots = count_phrase(sole, "slot has", "slots have");
        format!("at least {slots} no other replica: the keys are lost with this node")
    } else {
        "the keys are lost unless a running node has a complete replica".to_owned()
    };
    let slots = count_phrase(held, "slot was", "slots were");
    (held > 0).then(|| format!("{slots} not handed over within --drain, and {loss}"))
}

/// The warning that so many members are gone that the rest are not a majority.
pub(crate) fn minority_warning(absent: usize) -> String {
    let gone = count_phrase(absent, "member is gone", "members are gone");
    let what_to_do = if absent == 1 {
        "restart it under the same name, with its data directory if it has one; only if it is \
         permanently gone, not just partitioned, remove it"
    } else {
        "restart them under the same names, with their data directories if they have any; only if \
         they are permanently gone, not just partitioned, remove them"
    };
    format!(
        "{gone}, and the rest are not a majority, so slots without a majority of their replicas \
         are unavailable: {what_to_do} with `piccolo recover`"
    )
}

/// The warning that leaderless slots cannot recover without these members.
pub(crate) fn awaited_members_warning(names: &[String]) -> String {
    format!(
        "{} missing, and may hold later writes or still be serving elsewhere: start missing \
         nodes on their directories until every slot is served; only if that is impossible, see \
         `piccolo recover`",
        names_phrase(names, "is", "are")
    )
}

/// The warning that the node at `address` is refused the name of a durable voter.
pub(crate) fn name_refusal_warning(address: SocketAddr, refusal: &NameRefusal) -> String {
    let Member { name, state, peer, .. } = &refusal.holder;
    if refusal.fault == NameFault::RolledBack {
        format!(
            "the node at {address} is refused, because it runs on an old copy or a clone of the \
             data directory of {name}: start it on the current directory, on an empty one, or on \
             a backup made of the copy"
        )
    } else if refusal.holder.is_cache() {
        format!(
            "the node at {address} waits for the name {name} until a majority has excluded the \
             process at {peer}, which may still serve keys: repair the network; only if that \
             process has ended, run the command `remove {name} --force` on a remaining member"
        )
    } else if state.is_live() && *peer != address {
        format!(
            "the node at {address} waits for the name {name}, which the member at {peer} has with \
             another data directory: stop one of the two"
        )
    } else {
        // `piccolo status` would complete a whole command with the address of the waiting node.
        format!(
            "the node at {address} waits for the name {name} until every slot is served without \
             that member's data directory: wait if all other members run, or else start them on \
             their directories; only if those are lost too, run the command `recover` on a \
             remaining member"
        )
    }
}

/// The warning that this node was to leave permanently, but still holds `held` slots.
pub(crate) fn unfinished_leave_warning(held: usize) -> String {
    format!(
        "{} not known to be on another disk, so this node stays a member: start it again, and \
         repeat `piccolo leave`",
        count_phrase(held, "slot is", "slots are")
    )
}

/// The warning that this node cannot join, because the cluster has reached its member limit.
pub(crate) fn cluster_full_warning(by: SocketAddr, members_max: u32) -> String {
    format!(
        "the cluster at {by} is at its limit of {members_max} members: remove dead members with \
         `piccolo remove NAME`; this node keeps retrying"
    )
}

/// The warning that two clusters list the same node. `name` is set if the node at `by` is one of
/// our members.
pub(crate) fn cluster_conflict_warning(
    cluster: ClusterId,
    by: SocketAddr,
    name: Option<&str>,
) -> String {
    match name {
        Some(name) => format!(
            "{name} at {by}, a member here, runs in another cluster, {cluster:?}: if it belongs \
             here, restart it with --join and a member of this cluster; if not, remove it here \
             with `piccolo remove {name}`"
        ),
        None => format!(
            "{cluster:?} (at {by}) and this node's cluster list the same node: find it with \
             `piccolo members` on both sides, and restart it with --join and a member of the \
             cluster that it belongs to"
        ),
    }
}

/// The warning that this node's process did not run for `late`.
pub(crate) fn process_paused_warning(late: Duration) -> String {
    format!(
        "this node was paused for {:.1} s: the process was stopped, or the machine is overloaded; \
         other nodes may have led its slots meanwhile",
        late.as_secs_f64()
    )
}

/// The warning that no member has replied since this node joined the cluster.
pub(crate) fn no_replies_warning(peer: SocketAddr) -> String {
    format!(
        "no member answers this node, which advertises {peer} (--advertise-peer): check that the \
         other nodes can reach that address over TCP and UDP"
    )
}

/// The warning that the seed at `by` is in another cluster.
pub(crate) fn foreign_seed_warning(
    cluster: ClusterId,
    by: SocketAddr,
    keeps: Persistence,
) -> String {
    let own = if keeps == Persistence::Nothing {
        ""
    } else {
        " on an empty directory. This node's directory ties it to this cluster: never empty the \
         directory that has your keys"
    };
    format!(
        "--join names {by}, which is in {cluster:?}, not in this node's cluster: if it belongs \
         there, remove it from --join; if it belongs here, restart it{own}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_no_cluster_warning_names_seeds_and_bootstrap_nodes() {
        let seeds: Vec<SocketAddr> = (1..=10).map(|port| ([10, 0, 0, 1], port).into()).collect();
        let none = no_cluster_text(&[], 0, &[]);
        assert_eq!(
            none,
            "no cluster found yet: --join gives no other address that resolves; with --expect, \
             list this node's --host in --join; if there is no cluster and no node has --expect, \
             give one node --bootstrap (check the --peer addresses, UDP, \
             and --cluster-key or --requirepass)"
        );
        let two = no_cluster_text(&seeds[..2], 3, &[]);
        assert!(two.contains("at 10.0.0.1:1, 10.0.0.1:2 (--join); --expect needs 3"), "{two}");
        assert!(!two.contains("--create"), "it would make a second one: {two}");
        let many = no_cluster_text(&seeds, 4, &["b", "c"]);
        assert!(many.contains("10.0.0.1:8, 2 more (--join)"), "{many}");
        assert!(many.contains("and 3 have found each other: this node and b, c (check"), "{many}");
    }

    #[test]
    fn the_last_member_warns_of_the_data_loss() {
        assert_eq!(last_member_warning(0, 0), None);
        let alone = last_member_warning(16384, 16384).unwrap();
        assert!(alone.ends_with(" 16384 slots: the keys are lost with it"), "{alone}");
        let together = last_member_warning(243, 16384).unwrap();
        assert!(together.contains("16384 slots: the keys are lost once all nodes"), "{together}");
    }

    /// An operator who follows the advice must not stop a healthy cluster for one misconfigured
    /// node.
    #[test]
    fn a_member_that_runs_elsewhere_is_named() {
        let (cluster, by) = (ClusterId(7 << 96), SocketAddr::from(([10, 0, 0, 1], 7380)));
        let warning = cluster_conflict_warning(cluster, by, Some("f"));
        assert!(
            warning.starts_with("f at 10.0.0.1:7380, a member here, runs in another"),
            "{warning}"
        );
        assert!(warning.ends_with("`piccolo remove f`"), "{warning}");
        assert!(
            cluster_conflict_warning(cluster, by, None).contains("list the same node: find it")
        );
    }

    #[test]
    fn the_minority_warning_has_a_singular_and_a_plural_form() {
        let one = minority_warning(1);
        assert!(one.starts_with("1 member is gone, and the rest are not a majority"), "{one}");
        assert!(one.contains("restart it under the same name"), "{one}");
        let two = minority_warning(2);
        assert!(two.starts_with("2 members are gone"), "{two}");
        assert!(two.contains("under the same names"), "{two}");
        assert!(two.ends_with("with `piccolo recover`"), "{two}");
    }
}
