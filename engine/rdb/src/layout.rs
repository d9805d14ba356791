//! The layouts of the RDB types that can be skipped: streams, arrays and module types. No value
//! states its length, so skipping one means parsing it.

use std::io::BufRead;

use self::FieldLayout::{ArrayElements, Bytes, Element, Group, Module, Numbers, Repeated, Text};
use super::error::RdbError;
use super::header::RdbDialect;
use super::input::Input;
use super::module::{TAG_DOUBLE, TAG_END, TAG_FLOAT, TAG_SIGNED, TAG_STRING, TAG_UNSIGNED};

const TIMESTAMP_LAYOUT: FieldLayout = Bytes(8);
const STRING_PAIRS_LAYOUT: FieldLayout = Repeated(&[Text, Text]);

// A stream consists of its nodes, some counters, and its groups. Each RDB version added fields.
const STREAM_IDS_LAYOUT: FieldLayout = Repeated(&[Bytes(16)]);
const STREAM_PENDING_ENTRIES: FieldLayout = Repeated(&[Bytes(16), TIMESTAMP_LAYOUT, Numbers(1)]);
/// The consumers of a stream's group: each has a name, a time and the ids of its pending entries.
const CONSUMERS_V1: FieldLayout = Repeated(&[Text, TIMESTAMP_LAYOUT, STREAM_IDS_LAYOUT]);
/// The consumers of a stream's group from version 3 on, which adds a second time to each.
const CONSUMERS_V3: FieldLayout =
    Repeated(&[Text, TIMESTAMP_LAYOUT, TIMESTAMP_LAYOUT, STREAM_IDS_LAYOUT]);
/// The consumer groups of a stream, in the first version of its RDB type. Later versions follow.
const GROUPS_V1: FieldLayout = Repeated(&[Text, Numbers(2), STREAM_PENDING_ENTRIES, CONSUMERS_V1]);
/// The consumer groups of a stream in version 2, which adds a count of the entries read.
const GROUPS_V2: FieldLayout = Repeated(&[Text, Numbers(3), STREAM_PENDING_ENTRIES, CONSUMERS_V1]);
/// The consumer groups of a stream in version 3, whose consumers have a second time.
const GROUPS_V3: FieldLayout = Repeated(&[Text, Numbers(3), STREAM_PENDING_ENTRIES, CONSUMERS_V3]);
/// The consumer groups of a stream in version 5, which adds a list of ids to each.
const GROUPS_V5: FieldLayout =
    Repeated(&[Text, Numbers(3), STREAM_PENDING_ENTRIES, CONSUMERS_V3, STREAM_IDS_LAYOUT]);
const STREAM_PRODUCERS_LAYOUT: FieldLayout = Repeated(&[Text, Repeated(&[Text, Numbers(2)])]);
const IDEMPOTENCE_LAYOUT: FieldLayout = Group(&[Numbers(2), STREAM_PRODUCERS_LAYOUT, Numbers(2)]);

/// A part of a record. Each takes at least one byte, so the end of the file bounds a corrupt count.
#[derive(Clone, Copy, Debug)]
pub(super) enum FieldLayout {
    /// This many raw bytes.
    Bytes(u64),
    /// This many length-encoded numbers.
    Numbers(u8),
    /// A string.
    Text,
    /// These parts, in order.
    Group(&'static [FieldLayout]),
    /// A count, then that many repetitions of these parts.
    Repeated(&'static [FieldLayout]),
    /// A module's data: tagged fields, terminated by the tag zero.
    Module,
    /// The contents of an array: a count, an optional cursor, then that many indexed elements.
    ArrayElements,
    /// A tagged string or number.
    Element,
}

/// The name and the layout of the RDB type `code`; `None` unless it is a type that is skipped.
pub(super) fn layout_of_type(
    code: u8,
    format: RdbDialect,
) -> Option<(&'static str, &'static [FieldLayout])> {
    Some(match code {
        7 => ("module", &[Numbers(1), Module]),
        15 => ("stream", &[STRING_PAIRS_LAYOUT, Numbers(3), GROUPS_V1]),
        19 => ("stream", &[STRING_PAIRS_LAYOUT, Numbers(8), GROUPS_V2]),
        21 => ("stream", &[STRING_PAIRS_LAYOUT, Numbers(8), GROUPS_V3]),
        _ if format == RdbDialect::Valkey => return None,
        26 => ("stream", &[STRING_PAIRS_LAYOUT, Numbers(8), GROUPS_V3, IDEMPOTENCE_LAYOUT]),
        27 => ("stream", &[STRING_PAIRS_LAYOUT, Numbers(8), GROUPS_V5, IDEMPOTENCE_LAYOUT]),
        28 => ("array", &[ArrayElements]),
        _ => return None,
    })
}

/// Reads and discards `parts`.
pub(super) fn skip(input: &mut Input<impl BufRead>, parts: &[FieldLayout]) -> Result<(), RdbError> {
    parts.iter().try_for_each(|part| match *part {
        Bytes(count) => input.skip(count),
        Numbers(count) => (0..count).try_for_each(|_| input.read_length_encoded().map(drop)),
        Text => input.read_string(0).map(drop),
        Repeated(parts) => (0..input.read_length_encoded()?).try_for_each(|_| skip(input, parts)),
        Group(parts) => skip(input, parts),
        Module => skip_module(input),
        ArrayElements => {
            let (count, has_cursor) =
                (input.read_length_encoded()?, input.read_length_encoded()? != 0);
            skip(input, &[Numbers(has_cursor.into())])?;
            (0..count).try_for_each(|_| skip(input, &[Numbers(1), Element]))
        }
        Element => match input.read_length_encoded()? {
            0 | 3 => skip(input, &[Text]),
            1 | 2 => input.skip(8),
            _ => Err(input.corruption_error("expected an array element")),
        },
    })
}

fn skip_module(input: &mut Input<impl BufRead>) -> Result<(), RdbError> {
    loop {
        let field = match input.read_length_encoded()? {
            TAG_END => return Ok(()),
            TAG_SIGNED | TAG_UNSIGNED => Numbers(1),
            TAG_FLOAT => Bytes(4),
            TAG_DOUBLE => Bytes(8),
            TAG_STRING => Text,
            _ => return Err(input.corruption_error("expected a module field")),
        };
        skip(input, &[field])?;
    }
}
