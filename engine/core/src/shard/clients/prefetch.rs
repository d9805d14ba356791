//! Prefetches the elements of hashes, lists, sets and sorted sets for the commands of a pipeline.

use piccolo_command::spec::{Flags, Group};
use piccolo_resp::{Args, Span};
use piccolo_store::collection::Collection;
use smallvec::SmallVec;

use super::Clients;
use super::batch::ParsedCommand;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;

/// A smaller sorted set is likely to be in the CPU's cache, where a prefetch only repeats a search.
const PREFETCHED_INDEX_MEMBERS_MIN: usize = 16 << 10;

impl Clients {
    /// Only a pipeline that begins with such a command is examined, so that others cost nothing per
    /// command.
    #[inline]
    pub(crate) fn prefetch_elements(
        &self,
        slots: &Slots,
        connection_id: ConnectionId,
        items: &[ParsedCommand],
        spans: &[Span],
    ) {
        if let [ParsedCommand { command: Ok(first), .. }, _, ..] = items
            && matches!(
                first.group.layout(),
                Group::Hash | Group::List | Group::Set | Group::SortedSet
            )
            && let Some(connection) = self.connections.get(connection_id)
        {
            prefetch_for_commands(slots, connection.inbox.unread(), items, spans);
        }
    }
}

fn has_named_elements(group: Group) -> bool {
    matches!(group, Group::Hash | Group::Set | Group::SortedSet)
}

/// Guesses which arguments are the key and the element. A wrong guess only wastes a prefetch.
#[inline(never)]
fn prefetch_for_commands(slots: &Slots, input: &[u8], items: &[ParsedCommand], spans: &[Span]) {
    let lists = items
        .iter()
        .filter(|it| it.command.as_ref().is_ok_and(|it| it.group.layout() == Group::List));
    let keys = lists.filter_map(|item| item.key_location);
    slots.prefetch_collections(keys.filter_map(|it| Some((it.slot_index? as usize, it.hash))));
    let mut members = SmallVec::<[_; 16]>::new();
    Collection::prefetch_all(items.iter().filter_map(|item| {
        let command =
            item.command.as_ref().ok().filter(|it| has_named_elements(it.group.layout()))?;
        let (key, args) = (item.key_location?, Args::new(input, item.spans_of(spans)));
        let table = &slots.local_slots[key.slot_index? as usize].table.selected;
        let collection = table.collection(key.hash, args.get(1)).ok()??;
        // Options and scores come before the members, and `FIELDS count` before the fields.
        let at = if command.group.layout() == Group::SortedSet || command.arity < -4 {
            args.len() - 1 - usize::from(command.name == "hsetex")
        } else {
            2
        };
        let names_element =
            command.flags.contains(Flags::FAST) && args.len() > 2 || command.name == "geoadd";
        if command.group.layout() == Group::SortedSet
            && names_element
            && collection.len() >= PREFETCHED_INDEX_MEMBERS_MIN
            && (command.is_write() || command.name.ends_with("rank"))
        {
            let score = || str::from_utf8(args.get(at - 1)).ok()?.parse().ok();
            members.push((
                collection,
                args.get(at),
                (command.name == "zadd").then(score).flatten(),
            ));
        }
        Some((collection, names_element.then(|| args.get(at))))
    }));
    if !members.is_empty() {
        Collection::prefetch_scores(members.drain(..));
    }
}
