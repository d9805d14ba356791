//! SORT whose patterns name keys in other slots, or whose result is too large for one message.

use piccolo_command::combine::gathering;
use piccolo_command::combine::packed::TransferSize;
use piccolo_command::cross_slot::{SortLookup, Sorting, sorts_across_slots};
use piccolo_resp::value;
use piccolo_schema::shard_message::{Selection, ValueRead};
use piccolo_store::collection::{CollectionType, Kind, OwnedCollection};

use super::super::attempt::RunOptions;
use super::{Call, Outcome, count_reply};
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::shard::features::transactions::coordinator::values::{
    Lookup, Pages, SMALL_COLLECTION_BYTES, Value, Values, pack_names,
};
use crate::shard::protocol::fields::{Encoded, Sources};
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::{encode_command, error_reply, with_args, write_reply};
use crate::simulation::{Path, Threshold};

/// So many lookups are grouped by slot, and so many elements are added to a result in one turn.
const BATCH_LEN: usize = 32 << 10;
/// A longer value that a pattern names takes a second round.
const SMALL_VALUE_BYTES: Threshold = Threshold { normal: 1 << 10, low: 1 };

impl Call<'_> {
    pub(super) async fn sort(&mut self, lookup: Lookup) -> Outcome {
        Path::Sort.count();
        let Self { command, args, options, .. } = *self;
        let source =
            self.values().open_one(args.get(1), SMALL_COLLECTION_BYTES.get(), lookup).await?;
        let layout = source.collection_type().map_or(Kind::List, CollectionType::layout);
        let sorting = Sorting::new(&args, layout, options.format.is_for_script);
        let mut sorting = match (self.find_error(std::slice::from_ref(&source)), sorting) {
            (None, Some(sorting)) => sorting,
            (error, _) => return error.ok_or(AttemptError::Lost),
        };

        // The source's slot may be able to sort and limit the elements. Otherwise they come here,
        // and so do their weights for BY.
        let selected = self.select_in_slot(&source, &sorting).await?;
        let mut values = self.values();
        if let Some(elements) = selected {
            Path::SortInSourceSlot.count();
            sorting.set_selected(elements);
        } else {
            sorting.set_source(values.load(Pages::of(&source)).await?.read());
            look_up(&mut values, &mut sorting).await?;
            if let Err(text) = sorting.sort() {
                return Ok(error_reply(&text));
            }
        }

        // Only the elements within LIMIT need their values for GET.
        look_up(&mut values, &mut sorting).await?;
        let result = match sorting.result() {
            Ok(result) => result,
            Err(text) => return Ok(error_reply(&text)),
        };
        let Some(destination) = gathering::destination(command, &args) else {
            let mut reply = Vec::new();
            Sorting::write_result(&result, &mut options.format.writer(&mut reply));
            values.spend(reply.len()).await?;
            return Ok(reply);
        };

        // With STORE, the list is built in parts, between which the shard serves other clients.
        let mut list = OwnedCollection::new(Kind::List);
        for batch in result.chunks(BATCH_LEN) {
            values.edit(&mut list, |editor| {
                for value in batch {
                    editor.insert(editor.read().len(), value.unwrap_or_default());
                }
            })?;
            values.spend(size_of_val(batch)).await?;
        }
        values.store_result(command, args.get(destination), &list).await?;
        Ok(count_reply(result.len()))
    }

    /// Lets the slot of a large source sort it and apply LIMIT. `None` if the slot cannot do that,
    /// or if the selected elements are too large for one message.
    async fn select_in_slot(
        &mut self,
        source: &Value,
        sorting: &Sorting<'_>,
    ) -> Result<Option<Vec<Vec<u8>>>, AttemptError> {
        let (len, locator) = (source.part.len, &self.coordinator.locator);
        let bytes = source.part.bytes.div_ceil(len.max(1)) * sorting.selected_count(len);
        if source.is_complete() || bytes > TransferSize::MAX.bytes {
            return Ok(None);
        }
        let options = sorting.selecting_options(len);
        let mut words = vec![&b"SORT_RO"[..], &source.key];
        words.extend(options.iter().map(Vec::as_slice));
        if with_args(&encode_command(&words), |args| {
            sorts_across_slots(locator, self.command, args, self.database)
        }) != Some(false)
        {
            return Ok(None);
        }
        // Listed as fetched, without elements, the source counts no second hit.
        let items = &write_reply(false, |reply| {
            reply.bulk(&source.key);
            reply.bulk(&[Kind::List as u8]);
        });
        let (sources, command) =
            (Sources(Encoded { count: 2, items }), words.into_iter().collect());
        let request = self.to_slot_of(&source.key, &Internal::ReadWithSources { sources, command });
        let replies = self.attempt.run(vec![request], RunOptions::INTERNAL).await?;
        let items = value::array_items(&replies[0]);
        Ok(items.map(|items| items.filter_map(value::bulk).map(<[u8]>::to_vec).collect()))
    }
}

/// Fetches the values that the current phase needs.
async fn look_up(values: &mut Values<'_>, sorting: &mut Sorting<'_>) -> Result<(), AttemptError> {
    while let Some(lookups) = sorting.next_lookups(BATCH_LEN) {
        let reads = lookups.iter().map(read_of).collect();
        let found = values.read_strings(reads).await?;
        for (lookup, value) in lookups.iter().zip(found) {
            let bytes = match (lookup.1, value.collection_type()) {
                (None, _) => value.string().map(|string| string.value),
                (Some(field), Some(CollectionType::Hash)) => value
                    .elements()
                    .find(|element| element.name == field)
                    .map(|element| element.value),
                _ => None,
            };
            if let Some(bytes) = bytes {
                sorting.add_value(lookup, bytes);
            }
        }
    }
    Ok(())
}

fn read_of(lookup: &SortLookup<'_>) -> ValueRead {
    let (key, field) = lookup;
    let selection = field.map_or(Selection::Whole, |field| Selection::Named(pack_names([field])));
    ValueRead::new(key, selection, SMALL_VALUE_BYTES.get())
}
