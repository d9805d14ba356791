//! BITFIELD: reads and changes several bit fields of one string in one command.

use super::field::{Field, Overflow};
use crate::arguments::{is_keyword, match_keyword};
use crate::bad_argument::{BadArgument, integer};
use crate::call::{Call, Outcome};

const OVERFLOWS: [(&str, Overflow); 3] =
    [("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];

#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set(i64, Overflow),
    Add(i64, Overflow),
}

/// `key [GET type offset | SET type offset n | INCRBY type offset n | OVERFLOW how ...]`
pub(super) fn bitfield(call: &mut Call<'_, '_, '_>, may_write: bool) -> Outcome {
    let words: Vec<_> = call.args.iter().skip(2).collect();
    let operations = parse(&words, call.keyspace.value_bytes_max())?;
    let written = operations.iter().filter(|(_, operation)| !matches!(operation, Operation::Get));
    let end = written.map(|(field, _)| field.bytes().end).max().unwrap_or(0);
    if end > 0 && !may_write {
        return Err(BadArgument::BitFieldReadOnly);
    }
    // Grow the string once. As in Redis, it grows even for an operation that fails.
    if string_of(call)?.len() < end {
        call.keyspace.patch(call.key, end - 1, &[0]);
    }
    call.reply.array(operations.len());
    for (field, operation) in operations {
        let old = field.read(call.keyspace.peek_string(call.key).unwrap_or_default());
        let new = match operation {
            Operation::Get => Some(old),
            Operation::Set(number, overflow) => {
                field.apply_overflow(field.interpret_set_value(number), overflow)
            }
            Operation::Add(by, overflow) => {
                field.apply_overflow(i128::from(old) + i128::from(by), overflow)
            }
        };
        match (new, operation) {
            (None, _) => call.reply.null(),
            (Some(new), Operation::Add(..)) => call.reply.integer(new),
            (Some(_), _) => call.reply.integer(old),
        }
        if let Some(new) = new.filter(|new| *new != old) {
            write(call, field, new)?;
        }
    }
    Ok(())
}

fn parse(mut words: &[&[u8]], bytes_max: usize) -> Result<Vec<(Field, Operation)>, BadArgument> {
    let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
    loop {
        words = match words {
            [] => return Ok(operations),
            [word, how, rest @ ..] if is_keyword(word, "overflow") => {
                overflow = match_keyword(how, OVERFLOWS).or(Err(BadArgument::OverflowType))?;
                rest
            }
            [word, kind, offset, rest @ ..] if is_keyword(word, "get") => {
                operations.push((Field::parse(kind, offset)?, Operation::Get));
                rest
            }
            [word, kind, offset, number, rest @ ..]
                if is_keyword(word, "set") || is_keyword(word, "incrby") =>
            {
                let operation =
                    if is_keyword(word, "set") { Operation::Set } else { Operation::Add };
                operations.push((
                    Field::parse(kind, offset)?.check_writable(bytes_max)?,
                    operation(integer(number)?, overflow),
                ));
                rest
            }
            _ => return Err(BadArgument::Syntax),
        };
    }
}

/// The string stored at the command's key; empty if the key does not exist.
pub(super) fn string_of<'a>(call: &'a mut Call<'_, '_, '_>) -> Result<&'a [u8], BadArgument> {
    Ok(call.keyspace.string(call.key)?.map_or(&[], |entry| entry.value))
}

/// Sets `field` to `number`. Writes nothing if the string already has those bytes.
pub(super) fn write(call: &mut Call<'_, '_, '_>, field: Field, number: i64) -> Outcome {
    let (string, part) = (string_of(call)?, field.bytes());
    let bytes = &field.bytes_with(string, number)[..part.len()];
    if string.get(part.clone()) != Some(bytes) {
        call.keyspace.patch(call.key, part.start, bytes);
    }
    Ok(())
}
