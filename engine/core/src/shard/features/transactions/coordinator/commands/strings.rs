//! BITOP, PFMERGE, PFCOUNT and LCS.

use piccolo_command::cross_slot::{BitOperation, Copies};
use piccolo_schema::shard_message::{Selection, ValueRead};

use super::{Call, Outcome, count_reply};
use crate::shard::features::keyspace::gather::too_large;
use crate::shard::features::transactions::coordinator::attempt::AttemptError;
use crate::shard::features::transactions::coordinator::values::{
    Lookup, MESSAGE_BYTES, STRING_SET, Value, Values,
};
use crate::shard::protocol::slot_request::is_error;
use crate::simulation::{Path, Threshold};

/// The first round reads strings up to this size, which includes every HyperLogLog.
const SMALL_STRING_BYTES: Threshold = Threshold { normal: 16 << 10, low: 8 };

impl Call<'_> {
    /// Reads only those bytes of the sources that can change the destination.
    pub(super) async fn bitop(&mut self) -> Outcome {
        Path::Bitop.count();
        let args = self.args;
        let Some(operation) = BitOperation::parse(args.get(1)) else {
            return Ok(self.run_on_copies(&mut self.empty_copies()));
        };
        let (key, keys) = (args.get(2), args.iter().skip(3).collect::<Vec<_>>());
        let sources = self.values().open(&keys, SMALL_STRING_BYTES.get(), Lookup::Counted).await?;
        if let Some(error) = self.find_error(&sources) {
            return Ok(error);
        }
        let mut lengths: Vec<_> = sources.iter().map(|source| source.part.len).collect();
        let len = lengths.iter().copied().max().unwrap_or(0);
        let is_patchable = |source: &Value| {
            source.key == key
                && !source.is_complete()
                && source.string().is_some_and(|string| string.meta.is_empty())
        };
        let patched =
            sources.iter().position(is_patchable).filter(|at| operation.keeps_rest_of(*at));
        let mut values = self.values();
        let end = operation.significant_bytes(lengths.iter().copied());
        if let Some(index) = patched
            && lengths.remove(index) / 2 >= lengths.iter().copied().max().unwrap_or(0)
        {
            Path::BitopInPlace.count();
            let end = lengths.into_iter().max().unwrap_or(0);
            let prefix = combine_prefixes(&mut values, operation, &sources, end).await?;
            values.patch(key, 0, &prefix, None).await?;
            values.notify(key, &[STRING_SET]).await?;
        } else {
            let mut result = combine_prefixes(&mut values, operation, &sources, end).await?;
            result.resize(len, 0);
            values.store_string(key, &result).await?;
        }
        Ok(count_reply(len))
    }

    /// Runs PFCOUNT or LCS.
    pub(super) async fn read_copies(&mut self) -> Outcome {
        let mut copies = self.copy_strings().await?;
        Ok(self.run_on_copies(&mut copies))
    }

    pub(super) async fn merge_hyperloglogs(&mut self) -> Outcome {
        let (key, mut copies) = (self.args.get(1), self.copy_strings().await?);
        let reply = self.run_on_copies(&mut copies);
        if !is_error(&reply) {
            self.put(key, &copies.dump(key).ok_or_else(too_large)?, b"pfadd").await?;
        }
        Ok(reply)
    }

    /// Copies the command's keys, which should hold strings.
    async fn copy_strings(&mut self) -> Result<Copies, AttemptError> {
        let read =
            |at| ValueRead::new(self.args.get(at), Selection::Whole, SMALL_STRING_BYTES.get());
        let reads = self.command.keys(&self.args).map(read).collect();
        let mut copies = self.empty_copies();
        for value in self.values().read_strings(reads).await? {
            let dump = if value.is_complete() { value.part.record } else { value.placeholder() };
            copies.insert(&value.key, &dump);
        }
        Ok(copies)
    }
}

/// The result's bytes before `end`. Each round reads the same range of all sources.
async fn combine_prefixes(
    values: &mut Values<'_>,
    operation: BitOperation,
    sources: &[Value],
    end: usize,
) -> Result<Vec<u8>, AttemptError> {
    let (mut result, mut start) = (Vec::with_capacity(end), 0);
    while start < end {
        let is_read = |source: &Value| !source.is_complete() && source.part.len > start;
        let read: Vec<_> = sources.iter().filter(|source| is_read(source)).collect();
        let bytes = (MESSAGE_BYTES.get() / read.len().max(1))
            .max(SMALL_STRING_BYTES.get())
            .min(end - start);
        let page =
            |source: &Value| ValueRead::new(&source.key, Selection::Page(start as u64), bytes);
        let reads = read.into_iter().map(page).collect();
        let pages = values.read(reads).await?;
        let mut pages = pages.iter().map(Value::bytes);
        result.extend(operation.combine(sources.iter().map(|source| {
            let rest = if is_read(source) { pages.next() } else { source.bytes().get(start..) };
            rest.map_or(&[][..], |rest| &rest[..bytes.min(rest.len())])
        })));
        start += bytes;
    }
    Ok(result)
}
