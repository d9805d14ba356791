//! A stable external merge sort of keys and values. Little data never touches the disk, and a merge
//! has only one value in memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, BufRead};
use std::ops::Range;
use std::path::Path;

use super::spool::{Spool, read_item};

const RUN_BYTES_MAX: usize = if cfg!(test) { 2048 } else { 8 << 20 };

pub(super) struct Sorter<'a> {
    /// The keys and values that are in no run yet.
    bytes: Vec<u8>,
    /// For each of them, the offsets of its key, its value and its end.
    offsets: Vec<[usize; 3]>,
    spool: Spool<'a>,
    runs: Vec<Range<u64>>,
}

impl<'a> Sorter<'a> {
    pub(super) fn new(directory: &'a Path) -> Self {
        let (bytes, offsets, runs) = Default::default();
        Self { bytes, offsets, spool: Spool::new(directory), runs }
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let length = key.len() + value.len();
        if self.bytes.len() + size_of_val(&self.offsets[..]) + length > RUN_BYTES_MAX {
            self.spill()?;
        }
        if length > RUN_BYTES_MAX {
            self.runs.push(write_run([[key, value]].into_iter(), &mut self.spool)?);
        } else {
            let start = self.bytes.len();
            self.bytes.extend_from_slice(key);
            self.bytes.extend_from_slice(value);
            self.offsets.push([start, start + key.len(), start + length]);
        }
        Ok(())
    }

    /// Passes all items to `visit`, by key and then in the order of their arrival.
    pub(super) fn visit(
        &mut self,
        mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.runs.is_empty() {
            return sorted(&self.bytes, &mut self.offsets).try_for_each(|[key, it]| visit(key, it));
        }
        self.spill()?;
        let mut runs: Vec<_> = self.runs.iter().map(|it| self.spool.reader(it.clone())).collect();
        let (mut next_keys, mut value) = (BinaryHeap::new(), Vec::new());
        for (index, run) in runs.iter_mut().enumerate() {
            next_keys.extend(read_key(run, Vec::new())?.map(|key| Reverse((key, index))));
        }
        while let Some(Reverse((key, index))) = next_keys.pop() {
            read_item(&mut runs[index], &mut value)?;
            visit(&key, &value)?;
            next_keys.extend(read_key(&mut runs[index], key)?.map(|key| Reverse((key, index))));
        }
        Ok(())
    }

    fn spill(&mut self) -> io::Result<()> {
        self.runs.push(write_run(sorted(&self.bytes, &mut self.offsets), &mut self.spool)?);
        self.bytes.clear();
        self.offsets.clear();
        Ok(())
    }
}

fn sorted<'a>(bytes: &'a [u8], offsets: &mut [[usize; 3]]) -> impl Iterator<Item = [&'a [u8]; 2]> {
    offsets.sort_by_key(|&[key, value, _]| &bytes[key..value]);
    offsets.iter().map(|&[key, value, end]| [&bytes[key..value], &bytes[value..end]])
}

fn write_run<'a>(
    items: impl Iterator<Item = [&'a [u8]; 2]>,
    to: &mut Spool<'_>,
) -> io::Result<Range<u64>> {
    let start = to.len();
    items.flatten().try_for_each(|bytes| to.append_item(bytes))?;
    Ok(start..to.len())
}

/// The run's next key, in `buffer`; `None` at its end.
fn read_key(run: &mut impl BufRead, mut buffer: Vec<u8>) -> io::Result<Option<Vec<u8>>> {
    if run.fill_buf()?.is_empty() {
        return Ok(None);
    }
    read_item(run, &mut buffer).map(|()| Some(buffer))
}
