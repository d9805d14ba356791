//! Conversion between RESP and Lua: command replies to Lua values, and a script's result to a
//! reply.

use std::ffi::CStr;

use piccolo_resp::double::Shortest;

use crate::MemoryLimit;
use crate::luau::{Stack, Value};
use crate::number::{parse_leading_number, truncated};
use crate::run::{NativeError, ScriptRun, TABLE_NESTING_DEPTH_MAX};

/// Pushes a table with one field.
pub(crate) fn push_single_field_table(stack: &mut Stack, tag: &str, value: Value<'_>) {
    for part in [Value::Table, Value::Text(tag.as_bytes()), value] {
        stack.push(part);
    }
    stack.raw_set();
}

/// Pushes the first value of a RESP reply, and returns the remaining bytes; `None` if out of
/// memory, or if the reply is malformed.
pub(crate) fn push_reply<'a>(
    stack: &mut Stack,
    reply: &'a [u8],
    limit: MemoryLimit,
) -> Option<&'a [u8]> {
    let end = reply.iter().position(|byte| *byte == b'\r')?;
    let (line, mut rest) = (reply.get(1..end)?, reply.get(end + 2..)?);
    let integer = || std::str::from_utf8(line).ok()?.parse::<i64>().ok();
    match reply[0] {
        b'+' => push_single_field_table(stack, "ok", Value::Text(line)),
        b'-' => push_single_field_table(stack, "err", Value::Text(line)),
        b',' => {
            push_single_field_table(stack, "double", Value::Number(parse_leading_number(line)?.0));
        }
        b':' => stack.push(Value::Number(integer()? as f64)),
        b'#' => stack.push(Value::Boolean(line == b"t")),
        b'$' | b'*' if line == b"-1" => stack.push(Value::Boolean(false)),
        b'$' => {
            let (text, after) = rest.split_at_checked(integer()? as usize)?;
            stack.push(Value::Text(text));
            rest = after.get(2..)?;
        }
        b'=' => {
            let (text, after) = rest.split_at_checked(integer()? as usize)?;
            push_verbatim(stack, text.get(..3)?, text.get(4..)?);
            rest = after.get(2..)?;
        }
        b'*' => rest = push_items(stack, b'*', integer()?, rest, limit)?,
        kind @ (b'%' | b'~') => {
            stack.push(Value::Table);
            stack.push(Value::Text(if kind == b'%' { b"map" } else { b"set" }));
            rest = push_items(stack, kind, integer()?, rest, limit)?;
            stack.raw_set();
        }
        kind => {
            debug_assert_eq!(kind, b'_', "unexpected reply type in a script");
            stack.push(Value::Nil);
        }
    }
    Some(rest)
}

/// Pushes `{verbatim_string = {format = ..., string = ...}}`.
fn push_verbatim(stack: &mut Stack, format: &[u8], text: &[u8]) {
    stack.push(Value::Table);
    stack.push(Value::Text(b"verbatim_string"));
    push_single_field_table(stack, "format", Value::Text(format));
    stack.push(Value::Text(b"string"));
    stack.push(Value::Text(text));
    stack.raw_set();
    stack.raw_set();
}

/// Pushes a table of the items of an array, a map or a set, as [`push_reply`] does.
fn push_items<'a>(
    stack: &mut Stack,
    kind: u8,
    count: i64,
    mut rest: &'a [u8],
    limit: MemoryLimit,
) -> Option<&'a [u8]> {
    stack.push(Value::Table);
    for number in 1..=count {
        match kind {
            b'*' => stack.push(Value::Number(number as f64)),
            _ => rest = push_reply(stack, rest, limit)?,
        }
        match kind {
            b'~' => stack.push(Value::Boolean(true)),
            _ => rest = push_reply(stack, rest, limit)?,
        }
        if stack.memory_bytes() > limit.heap_bytes_max() {
            return None;
        }
        stack.raw_set();
    }
    Some(rest)
}

/// Appends a single-line RESP value. Line breaks become spaces, and it is cut off at a NUL byte,
/// like a C string.
pub(crate) fn write_line(kind: u8, text: &[u8], out: &mut Vec<u8>) {
    out.push(kind);
    out.extend(replace_line_breaks(text).take_while(|byte| *byte != 0));
    out.extend_from_slice(b"\r\n");
}

fn replace_line_breaks(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte })
}

/// Fields that give a table a RESP type other than array, in order of precedence.
const REPLY_TYPE_FIELDS: [&CStr; 7] =
    [c"err", c"ok", c"double", c"big_number", c"verbatim_string", c"map", c"set"];

/// Writes a script's result as RESP.
pub(crate) struct ReplyWriter<'a, 'r> {
    pub(crate) run: &'a mut ScriptRun<'r>,
    /// Whether the client uses RESP3.
    pub(crate) resp3: bool,
    pub(crate) out: &'a mut Vec<u8>,
}

impl ReplyWriter<'_, '_> {
    /// Writes the value at `index` by Redis' rules: a number is truncated to an integer, and unless
    /// the script chose RESP3, true is 1 and false is null. A table nested too deeply becomes an
    /// error reply. Fails only if the run is aborted.
    pub(crate) fn write_value(
        &mut self,
        stack: &mut Stack,
        index: usize,
        depth: usize,
    ) -> Result<(), NativeError> {
        self.run.check_limits(stack, self.out.len())?;
        match stack.at(index) {
            Value::Text(text) => self.write_bulk(b'$', text),
            Value::Number(number) => self.write_header(b':', truncated(number)),
            Value::Boolean(boolean) if self.run.resp3 && self.resp3 => {
                write_line(b'#', if boolean { b"t" } else { b"f" }, self.out);
            }
            Value::Boolean(boolean) if boolean || self.run.resp3 => {
                self.write_header(b':', boolean.into());
            }
            Value::Table if depth >= TABLE_NESTING_DEPTH_MAX => {
                write_line(b'-', b"ERR reached lua stack limit", self.out);
            }
            Value::Table => {
                let top = stack.top_index();
                self.write_table(stack, index, depth + 1)?;
                stack.truncate(top);
            }
            _ if self.resp3 => write_line(b'_', b"", self.out),
            _ => self.write_header(b'$', -1),
        }
        Ok(())
    }

    /// Writes a table as the RESP type that a field such as `err` or `map` selects, or else as an
    /// array of its items up to the first nil.
    fn write_table(
        &mut self,
        stack: &mut Stack,
        table: usize,
        depth: usize,
    ) -> Result<(), NativeError> {
        let top = stack.top_index();
        for tag in REPLY_TYPE_FIELDS {
            let is_there = stack.push_table_field(table, tag) != Value::Nil;
            if is_there && self.try_write_as_tagged_type(stack, tag.to_bytes(), depth)? {
                return Ok(());
            }
            stack.truncate(top);
        }
        let mut items = 0;
        while stack.push_table_element(table, items + 1) != Value::Nil {
            self.run.check_limits(stack, 0)?;
            stack.truncate(top);
            items += 1;
        }
        self.write_header(b'*', items as i64);
        (1..=items).try_for_each(|number| {
            stack.truncate(top);
            stack.push_table_element(table, number);
            self.write_value(stack, top + 1, depth)
        })
    }

    /// Writes the top value as the RESP type of its tag. Returns false if its Lua type does not
    /// match.
    fn try_write_as_tagged_type(
        &mut self,
        stack: &mut Stack,
        tag: &[u8],
        depth: usize,
    ) -> Result<bool, NativeError> {
        match (tag, stack.top_value()) {
            (b"err", Value::Text(text)) => {
                let ends = text.iter().rev().take_while(|byte| b"\r\n".contains(byte)).count();
                write_line(b'-', &text[..text.len() - ends], self.out);
            }
            (b"ok", Value::Text(text)) => write_line(b'+', text, self.out),
            (b"double", Value::Number(number)) => {
                self.write_double_or_big_number(b',', &Shortest::of(number));
            }
            (b"big_number", Value::Text(text)) => self.write_double_or_big_number(b'(', text),
            (b"verbatim_string", Value::Table) => return Ok(self.try_write_verbatim_string(stack)),
            (b"map" | b"set", Value::Table) => {
                self.write_map_or_set(stack, tag == b"map", depth)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Writes the top table's pairs as a map, or its keys as a set. RESP2 gets a flat array.
    fn write_map_or_set(
        &mut self,
        stack: &mut Stack,
        is_map: bool,
        depth: usize,
    ) -> Result<(), NativeError> {
        let (table, mut pairs, each) = (stack.top_index(), 0, 1 + usize::from(is_map));
        stack.for_pairs(table, |stack, _| {
            pairs += 1;
            self.run.check_limits(stack, 0)
        })?;
        match (self.resp3, is_map) {
            (true, true) => self.write_header(b'%', pairs),
            (true, false) => self.write_header(b'~', pairs),
            (false, _) => self.write_header(b'*', pairs * each as i64),
        }
        stack.for_pairs(table, |stack, key| {
            (key..key + each).try_for_each(|index| self.write_value(stack, index, depth))
        })
    }

    /// Writes the top table's `string`, in RESP3 with its `format`. Returns false, and writes
    /// nothing, unless both fields are strings.
    fn try_write_verbatim_string(&mut self, stack: &mut Stack) -> bool {
        let table = stack.top_index();
        stack.push_table_field(table, c"format");
        stack.push_table_field(table, c"string");
        let (Value::Text(format), Value::Text(text)) = (stack.at(table + 1), stack.top_value())
        else {
            return false;
        };
        if self.resp3 {
            self.write_bulk(b'=', &[&[format, b"   "].concat()[..3], b":", text].concat());
        } else {
            self.write_bulk(b'$', text);
        }
        true
    }

    /// Writes a double or a big number, which RESP2 represents as a bulk string.
    fn write_double_or_big_number(&mut self, kind: u8, text: &[u8]) {
        if self.resp3 {
            write_line(kind, text, self.out);
        } else {
            self.write_bulk(b'$', &replace_line_breaks(text).collect::<Vec<u8>>());
        }
    }

    /// Writes a length-prefixed RESP string with the type byte `kind`: bulk or verbatim.
    fn write_bulk(&mut self, kind: u8, bytes: &[u8]) {
        self.write_header(kind, bytes.len() as i64);
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes a RESP line of the type byte `kind` and a number: a length, a count or an integer.
    fn write_header(&mut self, kind: u8, number: i64) {
        write_line(kind, itoa::Buffer::new().format(number).as_bytes(), self.out);
    }
}
