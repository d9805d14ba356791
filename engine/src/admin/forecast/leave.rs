//! The memory of each node after a leave or a change of `placement`, and what must be copied.

use std::collections::BTreeSet;

use piccolo_admin_api::forecast::{LeaveForecast, NodeForecast};
use piccolo_admin_api::shortage::PLACEMENT_PERCENT_MAX;
use piccolo_ring::placement::{Candidate, Placement};
use piccolo_ring::teams::{TeamRules, Teams};
use piccolo_ring::workers::{Workers, enlarged_shares, usage_percent};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_text::plural::{count_phrase, join_names};

use super::{Forecast, Node, Size};

impl Forecast<'_> {
    /// The cluster once these members, and those that are leaving already, have left.
    pub(in crate::admin) fn after_leave(&self, names: &[String]) -> LeaveForecast {
        self.after_change(names, self.nodes.iter().any(|node| node.team.is_some()))
    }

    /// The same, with or without teams from then on.
    pub(in crate::admin) fn after_change(
        &self,
        names: &[String],
        has_teams: bool,
    ) -> LeaveForecast {
        let (staying, leaving): (Vec<_>, Vec<_>) =
            self.nodes.iter().partition(|node| node.stays() && !names.contains(&node.member.name));
        let (placement, held) = self.place_on(&staying, has_teams);
        let after: Vec<_> = staying.iter().copied().zip(held).collect();
        let mut forecast = LeaveForecast::default();
        (forecast.copied_percent, forecast.copied_bytes) = self.copied(&staying, &placement);
        forecast.leaving = leaving.iter().map(|node| node.member.name.clone()).collect();
        forecast.nodes = after.iter().map(|&(node, held)| node_forecast(node, held)).collect();
        if staying.iter().all(|node| node.member.weight == 0) {
            forecast.refused_because = Some("no node would remain to hold the keys".into());
            return forecast;
        }
        forecast.refused_because = describe_lack_of_room(&after, leaving.len());
        forecast.warnings.extend(self.redundancy_warning(&staying));
        forecast.warnings.extend(eviction_warning(&after));
        forecast
    }

    /// The placement if these were the only members, and what each would hold. Their indexes are
    /// their ids.
    fn place_on(&self, nodes: &[&Node<'_>], has_teams: bool) -> (Placement, Vec<Size>) {
        let candidate = |(Node { member, .. }, index): (&Node<'_>, u128)| Candidate {
            name: member.name.clone(),
            id: NodeId(index),
            zone: member.zone.clone(),
            weight: member.weight,
        };
        let candidates: Vec<_> = nodes.iter().copied().zip(0..).map(candidate).collect();
        let claims =
            nodes.iter().filter_map(|it| Some((it.member.name.clone(), it.team?))).collect();
        let zones = count_zones(nodes.iter().copied());
        let place = |workers: &Workers| {
            let rules = TeamRules::new(&candidates, self.replicas(), zones, workers);
            let teams = if has_teams {
                rules.assign(&Vec::from_iter(&candidates), &[], &claims)
            } else {
                Teams::new()
            };
            let mut held = vec![Size::default(); nodes.len()];
            let placement = Placement::with_teams(&candidates, self.replicas(), workers, &teams);
            for (slots, owners) in placement.ranges() {
                let size = self.sizes.of(slots.start().number()..=slots.end().number());
                for owner in owners {
                    held[owner.0 as usize] += size;
                }
            }
            (placement, held)
        };
        let workers = nodes.iter().zip(&candidates);
        let workers: Workers =
            workers.filter_map(|(node, it)| Some((it.id, node.worker.clone()?))).collect();
        let (placement, held) = place(&workers);
        let is_vetoed =
            enlarged_shares(&candidates, self.replicas(), &workers).iter().any(|(id, _)| {
                let (node, held) = (nodes[id.0 as usize], held[id.0 as usize]);
                usage_percent(node.bytes_with(held), node.health.memory_limit_bytes) >= 100
            });
        if is_vetoed { place(&Workers::new()) } else { (placement, held) }
    }

    /// The replicas that `placement` gives to other nodes than the present one: their share in
    /// percent, and their bytes.
    fn copied(&self, nodes: &[&Node<'_>], placement: &Placement) -> (u32, u64) {
        let (mut copied, mut all, mut bytes) = (0_u32, 0, 0_u64);
        for range in &self.status.ring {
            for number in range.first..=range.last {
                let owners = placement.owners(Slot::of_hash(number));
                let is_new =
                    |it: &&NodeId| !range.owners.contains(&nodes[it.0 as usize].member.name);
                let new = owners.iter().filter(is_new).count() as u32;
                (copied, all) = (copied + new, all + owners.len() as u32);
                let size = self.sizes.of(number..=number).bytes;
                bytes = bytes.saturating_add(size.saturating_mul(new.into()));
            }
        }
        ((100 * copied).div_ceil(all.max(1)), bytes)
    }

    /// A warning if fewer nodes than replicas would remain, or else fewer zones.
    fn redundancy_warning(&self, staying: &[&Node<'_>]) -> Option<String> {
        let replicas = self.replicas();
        let holders = staying.iter().filter(|node| node.member.weight > 0).count();
        if holders < replicas {
            return Some(format!(
                "only {} would remain, so slots would have fewer than the {replicas} replicas \
                 configured",
                count_phrase(holders, "node", "nodes")
            ));
        }
        let zones = count_zones(staying.iter().copied());
        (zones < count_zones(self.nodes.iter()).min(replicas)).then(|| {
            let zones = count_phrase(zones, "zone", "zones");
            format!("only {zones} would remain, so replicas of a slot would share a zone")
        })
    }
}

fn count_zones<'a>(nodes: impl Iterator<Item = &'a Node<'a>>) -> usize {
    let holders = nodes.filter(|node| node.member.weight > 0);
    holders.map(|node| &node.member.zone).collect::<BTreeSet<_>>().len()
}

fn node_forecast(node: &Node<'_>, held: Size) -> NodeForecast {
    let mut forecast = NodeForecast::default();
    forecast.name.clone_from(&node.member.name);
    forecast.memory_used_bytes = node.health.memory_used_bytes;
    forecast.memory_after_bytes = node.bytes_with(held);
    forecast.memory_limit_bytes = node.health.memory_limit_bytes;
    forecast
}

/// Whether the node would receive data. If not, the leave is harmless however full the node is.
fn grows(node: &Node<'_>, held: Size) -> bool {
    node.bytes_with(held) > node.health.memory_used_bytes
}

/// Names the fullest of the nodes that would lack room, and their zones, if there are any.
fn describe_lack_of_room(after: &[(&Node<'_>, Size)], leaving: usize) -> Option<String> {
    let full =
        after.iter().filter(|(node, held)| grows(node, *held) && node.room_with(*held).is_none());
    let percents = full.clone().map(|(node, held)| {
        let required = node.required_bytes_with(*held).saturating_mul(100);
        (required.div_ceil(node.health.memory_limit_bytes), &node.member.name)
    });
    let (percent, name) = percents.max()?;
    let zones: BTreeSet<_> = full.clone().map(|(node, _)| node.member.zone.clone()).collect();
    let zones: Vec<_> = zones.into_iter().filter(|zone| !zone.is_empty()).collect();
    let to_add = match &zones[..] {
        [] => "a node".to_owned(),
        [zone] => format!("a node in zone {zone}"),
        _ => format!("nodes in zones {}", join_names(&zones)),
    };
    let change = match leaving {
        0 => "with that placement".to_owned(),
        _ => format!("with {} fewer", count_phrase(leaving, "node", "nodes")),
    };
    Some(format!(
        "{change}, {} would exceed {PLACEMENT_PERCENT_MAX} % of --max-memory ({name} would \
         reach {percent} %): add {to_add}, raise the limit or delete keys",
        count_phrase(full.count(), "node", "nodes"),
    ))
}

fn eviction_warning(after: &[(&Node<'_>, Size)]) -> Option<String> {
    let evicting = after.iter().filter(|(node, held)| {
        let exceeds_limit = (1..node.bytes_with(*held)).contains(&node.health.memory_limit_bytes);
        node.health.evicts && exceeds_limit && grows(node, *held)
    });
    let count = evicting.count();
    (count > 0)
        .then(|| format!("{} would evict keys to make room", count_phrase(count, "node", "nodes")))
}
