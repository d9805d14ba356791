//! Zero-copy access to long values in the buffers of the commands being executed.

use bytes::Bytes;

use crate::limits::LONG_VALUE_BYTES_MIN;

/// A stack of the buffers that hold the long commands being executed. A long value in one of them
/// can be kept by reference count instead of being copied.
#[derive(Debug, Default)]
pub struct Lender(Vec<Bytes>);

impl Lender {
    /// Registers the buffer of what is executed next. Returns the handle for [`Self::close`].
    pub fn open(&mut self, buffer: Bytes) -> usize {
        self.0.push(buffer);
        self.0.len() - 1
    }

    /// Releases that buffer and all buffers registered after it.
    pub fn close(&mut self, opened: usize) {
        self.0.truncate(opened);
    }

    /// A shared reference to the given slice. `None` if the slice is short, is in no registered
    /// buffer, or would keep more than an eighth of its size alive as unaccounted memory.
    #[inline]
    pub fn lend(&self, slice: &[u8]) -> Option<Bytes> {
        if slice.len() < LONG_VALUE_BYTES_MIN { None } else { self.lend_long(slice) }
    }

    #[cold]
    fn lend_long(&self, slice: &[u8]) -> Option<Bytes> {
        let wanted = slice.as_ptr_range();
        let contains_slice = |buffer: &&Bytes| {
            let range = buffer.as_ptr_range();
            range.start <= wanted.start && wanted.end <= range.end
        };
        let buffer = self.0.iter().find(contains_slice)?;
        (buffer.len() - slice.len() <= slice.len() / 8).then(|| buffer.slice_ref(slice))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_slice_that_fills_most_of_its_buffer_is_shared() {
        let buffer = Bytes::from(vec![7; 9 * LONG_VALUE_BYTES_MIN]);
        let mut lender = Lender::default();
        let slice = |from: usize, bytes: usize| &buffer[from..from + bytes];
        assert_eq!(lender.lend(slice(0, 8 * LONG_VALUE_BYTES_MIN)), None, "nothing is open");
        assert_eq!(lender.open(buffer.clone()), 0);
        let lent = lender.lend(slice(9, 8 * LONG_VALUE_BYTES_MIN)).unwrap();
        assert_eq!(lent.as_ptr(), slice(9, 1).as_ptr());
        assert_eq!(
            lender.lend(slice(0, 8 * LONG_VALUE_BYTES_MIN - 1)),
            None,
            "more than an eighth"
        );
        assert_eq!(lender.lend(&vec![7; 9 * LONG_VALUE_BYTES_MIN]), None, "equal, and elsewhere");
        let short = Bytes::from(vec![7; LONG_VALUE_BYTES_MIN - 1]);
        assert_eq!(lender.open(short.clone()), 1);
        assert_eq!(lender.lend(&short), None);
        lender.close(1);
        assert!(lender.lend(&buffer).is_some());
        lender.close(0);
        assert_eq!(lender.lend(&buffer), None);
    }
}
