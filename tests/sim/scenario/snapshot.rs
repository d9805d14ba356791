//! The current state of the nodes, as the parts of `State` in `docs/player/trace.d.ts`.

use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use serde_json::{Value, json};

use super::messages::Names;
use super::observer::Observer;
use super::{letter, state};
use crate::cluster::Instance;
use crate::world::World;

/// The player has room only for the start of a value.
const VALUE_BYTES_MAX: usize = 16;
const NOBODY: char = '-';

pub(super) fn nodes(world: &World) -> Value {
    let hosts = world.hosts.iter().filter(|host| host.instance_count > 0);
    hosts
        .map(|host| {
            let node = json!({ "runs": host.instance.is_some(), "starts": host.instance_count });
            (letter(host.index), node)
        })
        .collect()
}

pub(super) fn cuts(world: &World) -> Value {
    let links = world.network.cuts.iter().filter(|(from, to)| from < to);
    links.map(|(from, to)| format!("{}{}", letter(*from), letter(*to))).collect()
}

pub(super) fn views(world: &World, names: &Names) -> Value {
    let view = |instance: &Instance| -> Value {
        let members = instance.node.members();
        let entry = |state: &str, number| json!({ "state": state, "incarnation": number });
        members.map(|it| (names.of(it.id), entry(it.state.as_str(), it.incarnation))).collect()
    };
    state::nodes(world).map(|(node, instance)| (node, view(instance))).collect()
}

pub(super) fn keys(world: &World, observer: &Observer, began_at: Moment) -> Value {
    let describe = |(key, slot): &(String, Slot)| {
        let replicas: Value = state::nodes(world)
            .filter_map(|(node, instance)| {
                let mut replica = replica(instance, &observer.names, key, *slot)?;
                replica["lease"] = lease(instance, *slot, world.time.now, began_at);
                Some((node, replica))
            })
            .collect();
        let owners = state::owners(world, &observer.names, *slot);
        json!({ "name": key, "slot": slot.number(), "owners": owners, "replicas": replicas })
    };
    observer.watched.iter().map(describe).collect()
}

fn replica(instance: &Instance, names: &Names, key: &str, slot: Slot) -> Option<Value> {
    let probe = instance.shard_probe(slot);
    let replica = probe.slot(slot)?;
    let role = match replica.config.voters.contains(&instance.node.me()) {
        _ if replica.leads => "leader",
        true => "follower",
        false => "learner",
    };
    let value = probe.entry(slot, key.as_bytes()).map(|entry| match entry.value {
        _ if entry.is_collection => "(a collection)".into(),
        value if value.len() <= VALUE_BYTES_MAX => value.escape_ascii().to_string(),
        value => format!("{}...", value[..VALUE_BYTES_MAX].escape_ascii()),
    });
    Some(json!({
        "role": role,
        "term": names.term(slot, replica.term),
        "version": names.version(slot, replica.last),
        "committed": replica.committed >= replica.last,
        "value": value,
        "locked": probe.has_locked_keys(slot),
    }))
}

fn lease(instance: &Instance, slot: Slot, now: Moment, began_at: Moment) -> Value {
    let Some(replica) = instance.probe(slot).filter(|it| it.serves) else { return Value::Null };
    match instance.world_time(replica.leased_until) {
        Moment::NEVER => "unlimited".into(),
        end if end <= now => "expired".into(),
        end => json!(end.since(began_at).as_micros()),
    }
}

pub(super) fn ring(world: &World, names: &Names) -> [(&'static str, Value); 3] {
    let primary = |slot| state::owners(world, names, slot).first()?.chars().next();
    // A leader that is cut off goes on serving, in its own view, after its lease has expired.
    let leader = |slot| {
        let has_lease = |it: &Instance| {
            let now = it.clock(world.time.now).moment;
            it.probe(slot).is_some_and(|replica| replica.serves && replica.leased_until > now)
        };
        state::nodes(world).find_map(|(node, instance)| has_lease(instance).then_some(node))
    };
    let letters = |of: &dyn Fn(Slot) -> Option<char>| -> Value {
        Slot::all().map(|slot| of(slot).unwrap_or(NOBODY)).collect::<String>().into()
    };
    let held = state::nodes(world)
        .map(|(node, it)| (node, Slot::all().filter(|slot| it.probe(*slot).is_some()).count()));
    [("primaries", letters(&primary)), ("leaders", letters(&leader)), ("held", held.collect())]
}
