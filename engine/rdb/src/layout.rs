//! The layouts of the RDB types that are not imported: streams, arrays and module types. No value
//! states its length, so skipping one means parsing it.

use std::io::BufRead;

use self::Part::{ArrayElements, Bytes, Element, Module, Numbers, Repeated, Text};
use super::error::RdbError;
use super::header::Format;
use super::input::Input;

const TIME: Part = Bytes(8);
const PAIRS: Part = Repeated(&[Text, Text]);

// A stream consists of its nodes, some counters, and its groups. Each RDB version added fields.
const IDS: Part = Repeated(&[Bytes(16)]);
const PENDING: Part = Repeated(&[Bytes(16), TIME, Numbers(1)]);
const CONSUMERS_V1: Part = Repeated(&[Text, TIME, IDS]);
const CONSUMERS_V3: Part = Repeated(&[Text, TIME, TIME, IDS]);
const GROUPS_V1: Part = Repeated(&[Text, Numbers(2), PENDING, CONSUMERS_V1]);
const GROUPS_V2: Part = Repeated(&[Text, Numbers(3), PENDING, CONSUMERS_V1]);
const GROUPS_V3: Part = Repeated(&[Text, Numbers(3), PENDING, CONSUMERS_V3]);
const GROUPS_V5: Part = Repeated(&[Text, Numbers(3), PENDING, CONSUMERS_V3, IDS]);
const PRODUCERS: Part = Repeated(&[Text, Repeated(&[Text, Numbers(2)])]);

/// A part of a record. Each takes at least one byte, so the end of the file bounds a corrupt count.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    Bytes(u64),
    Numbers(u8),
    /// A string.
    Text,
    /// A count, then that many repetitions of these parts.
    Repeated(&'static [Part]),
    /// A module's data: tagged fields, terminated by the tag zero.
    Module,
    /// The contents of an array: a count, an optional cursor, then that many indexed elements.
    ArrayElements,
    /// A tagged string or number.
    Element,
}

/// The name and the layout of the RDB type `code`.
pub(super) fn layout_of_type(code: u8, format: Format) -> Option<(&'static str, &'static [Part])> {
    Some(match code {
        7 => ("module", &[Numbers(1), Module]),
        15 => ("stream", &[PAIRS, Numbers(3), GROUPS_V1]),
        19 => ("stream", &[PAIRS, Numbers(8), GROUPS_V2]),
        21 => ("stream", &[PAIRS, Numbers(8), GROUPS_V3]),
        _ if format == Format::Valkey => return None,
        26 => ("stream", &[PAIRS, Numbers(8), GROUPS_V3, Numbers(2), PRODUCERS, Numbers(2)]),
        27 => ("stream", &[PAIRS, Numbers(8), GROUPS_V5, Numbers(2), PRODUCERS, Numbers(2)]),
        28 => ("array", &[ArrayElements]),
        _ => return None,
    })
}

/// Reads and discards `parts`.
pub(super) fn skip(input: &mut Input<impl BufRead>, parts: &[Part]) -> Result<(), RdbError> {
    parts.iter().try_for_each(|part| match *part {
        Bytes(count) => input.skip(count),
        Numbers(count) => (0..count).try_for_each(|_| input.number().map(drop)),
        Text => input.string(0).map(drop),
        Repeated(parts) => (0..input.number()?).try_for_each(|_| skip(input, parts)),
        Module => skip_module(input),
        ArrayElements => {
            let (count, has_cursor) = (input.number()?, input.number()? != 0);
            skip(input, &[Numbers(has_cursor.into())])?;
            (0..count).try_for_each(|_| skip(input, &[Numbers(1), Element]))
        }
        Element => match input.number()? {
            0 | 3 => skip(input, &[Text]),
            1 | 2 => input.skip(8),
            _ => Err(input.damage_error("expected an array element")),
        },
    })
}

fn skip_module(input: &mut Input<impl BufRead>) -> Result<(), RdbError> {
    loop {
        let field = match input.number()? {
            0 => return Ok(()),
            1 | 2 => Numbers(1),
            3 => Bytes(4),
            4 => Bytes(8),
            5 => Text,
            _ => return Err(input.damage_error("expected a module field")),
        };
        skip(input, &[field])?;
    }
}
