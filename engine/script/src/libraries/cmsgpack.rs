//! The `cmsgpack` library: MessagePack encoding and decoding.

use super::arguments::{
    RESULTS_MAX, ResultCount, check_argument, count_keys, integer_argument, integer_argument_or,
    return_one_value, text,
};
use crate::luau::{Stack, Value};
use crate::number::exact_integer;
use crate::run::{NativeError, ScriptRun, TABLE_NESTING_DEPTH_MAX};

/// A table nested more deeply is packed as nil (source: lua-cmsgpack).
const PACK_DEPTH_MAX: usize = 16;

/// `cmsgpack.pack`: returns all arguments packed into one string, each in its shortest form.
pub(super) fn pack(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    check_argument(stack.top_index() > 0, 0, "MessagePack pack needs input.")?;
    let mut packer = Packer { run, out: Vec::new() };
    (1..=stack.top_index()).try_for_each(|index| packer.pack_value(stack, index, 0))?;
    return_one_value(stack, Value::Text(&packer.out))
}

/// Writes Lua values in the `MessagePack` format, for `cmsgpack.pack`.
struct Packer<'a, 'r> {
    run: &'a mut ScriptRun<'r>,
    out: Vec<u8>,
}

impl Packer<'_, '_> {
    /// Appends the Lua value at the stack index `index` to the output. A type that MessagePack
    /// lacks, or a table nested too deeply, is packed as nil.
    fn pack_value(
        &mut self,
        stack: &mut Stack,
        index: usize,
        depth: usize,
    ) -> Result<(), NativeError> {
        self.run.check_limits(stack, self.out.len())?;
        match stack.at(index) {
            Value::Boolean(boolean) => self.out.push(0xc2 + u8::from(boolean)),
            Value::Number(number) => self.pack_number(number),
            Value::Text(text) => {
                match text.len() {
                    bytes @ ..32 => self.out.push(0xa0 + bytes as u8),
                    bytes => self.write_narrowest(0xd9, &[1, 2, 4], bytes as i64),
                }
                self.out.extend_from_slice(text);
            }
            Value::Table if depth < PACK_DEPTH_MAX => self.pack_table(stack, index, depth + 1)?,
            _ => self.out.push(0xc0),
        }
        Ok(())
    }

    /// Packs the shortest integer, or else a 32-bit float if that is exact, or else a 64-bit float.
    fn pack_number(&mut self, number: f64) {
        match exact_integer(number) {
            Some(small @ -32..128) => self.out.push(small as u8),
            Some(integer) => {
                self.write_narrowest(if integer < 0 { 0xd0 } else { 0xcc }, &[1, 2, 4, 8], integer);
            }
            None if !number.is_nan() && f64::from(number as f32).to_bits() == number.to_bits() => {
                self.out.push(0xca);
                self.out.extend((number as f32).to_be_bytes());
            }
            None => {
                self.out.push(0xcb);
                self.out.extend(number.to_be_bytes());
            }
        }
    }

    /// Packs a table that is empty or has exactly the keys 1 to n as an array, and any other as a
    /// map.
    fn pack_table(
        &mut self,
        stack: &mut Stack,
        table: usize,
        depth: usize,
    ) -> Result<(), NativeError> {
        let (top, (keys, highest)) = (stack.top_index(), count_keys(stack, table, self.run)?);
        let is_array = highest == Some(keys);
        let (short, long) = if is_array { (0x90, 0xdc) } else { (0x80, 0xde) };
        match keys {
            ..16 => self.out.push(short + keys as u8),
            _ => self.write_narrowest(long, &[2, 4], keys as i64),
        }
        if !is_array {
            return stack.for_pairs(table, |stack, key| {
                self.pack_value(stack, key, depth)?;
                self.pack_value(stack, key + 1, depth)
            });
        }
        for number in 1..=keys {
            stack.push_table_element(table, number);
            self.pack_value(stack, top + 1, depth)?;
            stack.truncate(top);
        }
        Ok(())
    }

    /// Writes a number in the smallest of these widths that holds it. Their tags count up from
    /// `first`.
    fn write_narrowest(&mut self, first: u8, widths: &[usize], number: i64) {
        let bits =
            if number < 0 { 65 - number.leading_ones() } else { 64 - number.leading_zeros() };
        let chosen = widths.partition_point(|bytes| 8 * bytes < bits as usize);
        self.out.push(first + chosen as u8);
        self.out.extend_from_slice(&number.to_be_bytes()[8 - widths[chosen]..]);
    }
}

/// `cmsgpack.unpack`: returns every value that is packed in the string argument.
pub(super) fn unpack(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    unpack_values(0, 0, stack, run)
}

/// Returns the next offset, or -1 at the end, and the value at the offset in argument 2.
pub(super) fn unpack_one(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    unpack_values(1, integer_argument_or(stack, 2, 0)?, stack, run)
}

/// Returns the next offset, or -1 at the end, and up to argument 2 values from the offset in
/// argument 3. With both zero it returns all values, and no offset.
pub(super) fn unpack_limit(stack: &mut Stack, run: &mut ScriptRun<'_>) -> ResultCount {
    unpack_values(integer_argument(stack, 2)?, integer_argument_or(stack, 3, 0)?, stack, run)
}

/// Unpacks up to `limit` values of argument 1, from the byte `offset` on. A limit and an offset of
/// zero unpack everything. Otherwise the first result is the next offset, or -1 at the end.
fn unpack_values(
    limit: i64,
    offset: i64,
    stack: &mut Stack,
    run: &mut ScriptRun<'_>,
) -> ResultCount {
    let packed = text(stack, 1)?.into_owned();
    let (bytes, wants_all) = (packed.len(), (limit, offset) == (0, 0));
    if offset < 0 || limit < 0 {
        let what = "Invalid request to unpack";
        return Err(format!("{what} with offset of {offset} and limit of {limit}.").into());
    }
    let beyond = || format!("Start offset {offset} greater than input length {bytes}.");
    let mut unpacker = Unpacker { run, rest: packed.get(offset as usize..).ok_or_else(beyond)? };
    stack.truncate(1);
    while !unpacker.rest.is_empty() && (wants_all || stack.top_index() <= limit as usize) {
        unpacker.unpack_and_push_value(stack, 0)?;
    }
    let next = if unpacker.rest.is_empty() { -1.0 } else { (bytes - unpacker.rest.len()) as f64 };
    stack.replace(1, Value::Number(next));
    Ok(stack.top_index() - usize::from(wants_all))
}

/// Builds Lua values from `MessagePack` bytes, for `cmsgpack.unpack` and its variants.
struct Unpacker<'a, 'r> {
    run: &'a mut ScriptRun<'r>,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a, '_> {
    fn unpack_and_push_value(
        &mut self,
        stack: &mut Stack,
        depth: usize,
    ) -> Result<(), NativeError> {
        self.run.check_limits(stack, 0)?;
        if depth > TABLE_NESTING_DEPTH_MAX || stack.top_index() > RESULTS_MAX {
            return Err("stack overflow (too many values at once, or too deep)".into());
        }
        let tag = self.take(1)?[0];
        let (items, is_map) = match tag {
            0x80..0xa0 => (u64::from(tag & 15), tag < 0x90),
            0xdc..0xe0 => (self.read_big_endian_uint(2 << (tag & 1))?, tag >= 0xde),
            _ => return self.unpack_scalar(tag).map(|value| stack.push(value)),
        };
        stack.push(Value::Table);
        for number in 1..=items {
            if is_map {
                self.unpack_and_push_value(stack, depth + 1)?;
            } else {
                stack.push(Value::Number(number as f64));
            }
            let why = if stack.top_value() == Value::Nil {
                "table index is nil"
            } else {
                "table index is NaN"
            };
            self.unpack_and_push_value(stack, depth + 1)?;
            if !stack.raw_set() {
                stack.push(Value::Text(why.as_bytes()));
                return Err(NativeError::TopOfStack);
            }
        }
        Ok(())
    }

    /// Decodes the value that begins with the type byte `tag`, which is not that of an array or
    /// map.
    fn unpack_scalar(&mut self, tag: u8) -> Result<Value<'a>, NativeError> {
        Ok(match tag {
            ..0x80 | 0xe0.. => Value::Number((tag as i8).into()),
            0xa0..0xc0 => Value::Text(self.take(usize::from(tag & 31))?),
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(tag == 0xc3),
            0xca => Value::Number(f32::from_bits(self.read_big_endian_uint(4)? as u32).into()),
            0xcb => Value::Number(f64::from_bits(self.read_big_endian_uint(8)?)),
            // As in Redis, the highest of 64 bits is read as a sign.
            0xcc..0xd0 => Value::Number(self.read_big_endian_uint(1 << (tag & 3))? as i64 as f64),
            0xd0..0xd4 => {
                let unused = 64 - (8 << (tag & 3));
                Value::Number(
                    ((self.read_big_endian_uint(1 << (tag & 3))? << unused) as i64 >> unused)
                        as f64,
                )
            }
            0xd9..0xdc => {
                let bytes = self.read_big_endian_uint(1 << (tag - 0xd9))?;
                Value::Text(self.take(bytes as usize)?)
            }
            _ => return Err("Bad data format in input.".into()),
        })
    }

    fn read_big_endian_uint(&mut self, bytes: usize) -> Result<u64, NativeError> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], NativeError> {
        Ok(self.rest.split_off(..bytes).ok_or("Missing bytes in input.")?)
    }
}
