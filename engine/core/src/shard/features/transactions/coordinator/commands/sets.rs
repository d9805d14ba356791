//! Intersections, unions and differences. The sources that bound the result are read in pages, and
//! larger ones are only probed for the members of each page.

use std::collections::BTreeMap;

use piccolo_command::combine::gathering::result_event;
use piccolo_command::cross_slot::{Operator, SetCommand};
use piccolo_store::collection::{
    Editor, Element, Kind, Operation, OwnedCollection, PackedElements,
};

use super::{Call, Outcome, count_reply};
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::shard::features::transactions::coordinator::values::{
    Lookup, PAGE_BYTES, Pages, SMALL_COLLECTION_BYTES, Value, Values, pack_names,
};
use crate::simulation::Path;

/// A source with its number among the command's sources.
type Source<'a> = (usize, &'a Value);

impl Call<'_> {
    pub(super) async fn combine_sets(&mut self, set: &SetCommand, lookup: Lookup) -> Outcome {
        Path::SetOperation.count();
        let Self { command, args, options, .. } = *self;
        let keys: Vec<_> = set.sources.clone().map(|index| args.get(index)).collect();
        let opened = self.values().open(&keys, SMALL_COLLECTION_BYTES.get(), lookup).await?;
        let mut sources: Vec<Source<'_>> = opened.iter().enumerate().collect();

        // As in Redis, only the missing keys before the first one of a wrong type cause events.
        for (_, source) in &sources {
            if !source.exists() {
                if lookup == Lookup::Counted {
                    self.values().notify(&source.key, &[(b'm', "keymiss")]).await?;
                }
            } else if !source.holds(Kind::Set) && !source.holds(set.kind) {
                break;
            }
        }
        if let Some(error) = self.find_error(&opened) {
            return Ok(error);
        }
        // Redis adds scores in this order, which affects the rounding.
        sources[usize::from(set.operator == Operator::Difference)..]
            .sort_by_key(|(_, source)| source.part.len);

        // If a large destination is also a source, and mostly stays, editing it in its slot spares
        // copying it twice.
        let destination = command.is_write().then(|| args.get(1));
        let total_len = opened.iter().map(|source| source.part.len).sum();
        let edited = sources.iter().position(|&(number, source)| {
            destination == Some(&source.key[..])
                && !source.is_complete()
                && source.holds(set.kind)
                && set.keeps_most_of(number, source.part.len, total_len)
        });
        let is_stored = destination.is_some();
        let mut combination = Combination { values: self.values(), set, is_stored };
        if let Some(position) = edited {
            let target = sources.remove(position);
            let len = combination.edit_in_place(target, &sources).await?;
            combination.values.notify(&target.1.key, &[result_event(command)]).await?;
            return Ok(count_reply(len));
        }

        // Otherwise the coordinator builds the result from pages of the sources.
        let result = match set.operator {
            Operator::Union => combination.union(&sources).await?,
            _ => combination.filter(sources[0], &sources[1..]).await?,
        };
        if let Some(key) = destination {
            combination.values.store_result(command, key, &result).await?;
        } else if set.count_max.is_none() {
            let mut reply = Vec::new();
            set.write_members(result.read(), &mut options.format.writer(&mut reply));
            // A script needs a turn of its own to read a long reply.
            combination.values.spend(reply.len()).await?;
            return Ok(reply);
        }
        Ok(count_reply(result.read().len().min(set.count_max.unwrap_or(usize::MAX))))
    }
}

/// The computation of one result.
struct Combination<'a> {
    values: Values<'a>,
    set: &'a SetCommand,
    is_stored: bool,
}

impl Combination<'_> {
    async fn union(&mut self, sources: &[Source<'_>]) -> Result<OwnedCollection, AttemptError> {
        let Self { ref mut values, set, is_stored } = *self;
        let mut union = OwnedCollection::new(set.kind);
        for &source in sources {
            let (mut pages, source) = (Pages::of(source.1), number_and_kind(source));
            while let Some(page) = values.next_page(&mut pages).await? {
                values.edit(&mut union, |editor| {
                    for element in page.elements() {
                        let earlier =
                            (set.kind != Kind::Set).then(|| editor.read().score(element.name));
                        add(
                            editor,
                            element.name,
                            set.score(earlier.flatten(), source, element),
                            is_stored,
                        );
                    }
                })?;
            }
        }
        Ok(union)
    }

    /// The members of `first` that are in all `others`, or for a difference in none of them.
    async fn filter(
        &mut self,
        first: Source<'_>,
        others: &[Source<'_>],
    ) -> Result<OwnedCollection, AttemptError> {
        let Self { set, is_stored, .. } = *self;
        let is_difference = set.operator == Operator::Difference;
        let is_read = |source: &Source<'_>| is_difference && source.1.part.len < first.1.part.len;
        let (read, probed) = others.split_at(others.partition_point(is_read));
        let (excluded, mut result) = (self.union(read).await?, OwnedCollection::new(set.kind));
        let (mut pages, first) = (Pages::growing(first.1), number_and_kind(first));
        while set.count_max.is_none_or(|count| result.read().len() < count)
            && let Some(page) = self.values.next_page(&mut pages).await?
        {
            let mut members: Vec<_> = page
                .elements()
                .map(|element| (element.name, set.score(None, first, element)))
                .collect();
            members.retain(|(name, _)| excluded.read().get(name).is_none());
            for &other in probed {
                if members.is_empty() {
                    break;
                }
                let names = pack_names(members.iter().map(|(name, _)| *name));
                let found = self.values.probe(other.1, names).await?;
                let (found, other) = (by_name(&found), number_and_kind(other));
                members.retain_mut(|(name, score)| {
                    let Some(element) = found.get(name) else { return is_difference };
                    *score = set.score(Some(*score), other, *element);
                    !is_difference
                });
            }
            self.values.edit(&mut result, |editor| {
                for (name, score) in members {
                    add(editor, name, score, is_stored);
                }
            })?;
        }
        Ok(result)
    }

    /// Adds the `others` to the destination, which is a source too, or removes them from it.
    /// Returns its new length.
    async fn edit_in_place(
        &mut self,
        target: Source<'_>,
        others: &[Source<'_>],
    ) -> Result<usize, AttemptError> {
        Path::SetEditedInPlace.count();
        let (set, members) = (self.set, self.union(others).await?);
        let (mut len, mut next) = (target.1.part.len, Some(0));
        while let Some(cursor) = next {
            let page;
            (page, next) = members.read().dump_page(cursor, PAGE_BYTES.get());
            let (mut rest, mut elements) = (PackedElements(&page), Vec::new());
            while let Some(Operation::Set(element)) = Operation::read(set.kind, &mut rest) {
                elements.push(element);
            }
            let names = pack_names(elements.iter().map(|element| element.name));
            let found = self.values.probe(target.1, names).await?;
            // The edits of a partial copy are those of the destination.
            let mut copy = self.values.load(Pages::of(&found)).await?;
            len = len.saturating_sub(copy.read().len());
            let (found, mut operations) = (by_name(&found), Vec::new());
            let mut editor = Editor::new(&mut copy, self.values.hasher(), Some(&mut operations));
            for element in elements {
                if set.operator == Operator::Difference {
                    editor.remove(element.name);
                } else {
                    let join = |old: &Element<'_>| {
                        set.score(Some(element.score()), (target.0, set.kind), *old)
                    };
                    add(
                        &mut editor,
                        element.name,
                        found.get(element.name).map_or(element.score(), join),
                        true,
                    );
                }
            }
            len += copy.read().len();
            self.values.alter(&target.1.key, set.kind.into(), &operations, None).await?;
        }
        Ok(len)
    }
}

fn number_and_kind(source: Source<'_>) -> (usize, Kind) {
    let (number, value) = source;
    (number, if value.holds(Kind::SortedSet) { Kind::SortedSet } else { Kind::Set })
}

fn by_name(value: &Value) -> BTreeMap<&[u8], Element<'_>> {
    value.elements().map(|element| (element.name, element)).collect()
}

fn add(result: &mut Editor<'_>, name: &[u8], score: f64, is_stored: bool) {
    match result.read().layout() {
        Kind::Set => _ = result.add(name),
        _ if is_stored => _ = result.set_score(name, score),
        // A reply shows the score -0, which a small sorted set does not store.
        _ => _ = result.set(name, &score.to_be_bytes()),
    }
}
