//! The option FPHA of JSON.SET. Redis then stores arrays of numbers in a binary format, which
//! rounds them. Documents are text here, so only the rounding remains.

use piccolo_json::{Number, Text, Type, Value, write_string};

use crate::arguments::match_keyword;
use crate::bad_argument::json::BadJson;

/// A binary floating-point format.
#[derive(Clone, Copy)]
pub(super) struct Precision {
    name: &'static str,
    fraction_bits: i32,
    exponent_max: i32,
}

impl Precision {
    const DOUBLE: Self = Self { name: "F64", fraction_bits: 52, exponent_max: 1023 };
    const SINGLE: Self = Self { name: "F32", fraction_bits: 23, exponent_max: 127 };

    pub(super) fn parse(word: &[u8]) -> Result<Self, BadJson> {
        let formats = [
            ("fp16", Self { name: "F16", fraction_bits: 10, exponent_max: 15 }),
            ("bf16", Self { name: "BF16", fraction_bits: 7, exponent_max: 127 }),
            ("fp32", Self::SINGLE),
            ("fp64", Self::DOUBLE),
        ];
        match_keyword(word, formats).or(Err(BadJson::Precision))
    }

    /// Rounds the numbers of each array, up to its first element of another type.
    pub(super) fn round_arrays(self, text: &Text) -> Result<Text, BadJson> {
        let mut out = Vec::new();
        self.append(text.root(), &mut out)?;
        Text::parse(&out).map_err(BadJson::Text)
    }

    fn append(self, value: Value<'_>, out: &mut Vec<u8>) -> Result<(), BadJson> {
        match value.value_type() {
            Type::Array => self.append_array(value, out)?,
            Type::Object => {
                out.push(b'{');
                for (index, (name, member)) in value.members().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    write_string(&name, out);
                    out.push(b':');
                    self.append(member, out)?;
                }
                out.push(b'}');
            }
            _ => value.write(out),
        }
        Ok(())
    }

    fn append_array(self, array: Value<'_>, out: &mut Vec<u8>) -> Result<(), BadJson> {
        let is_other = |it: Value<'_>| !matches!(it.value_type(), Type::Integer | Type::Float);
        let first_other = array.children().position(is_other);
        out.push(b'[');
        for (index, element) in array.children().enumerate() {
            out.extend((index > 0).then_some(b','));
            if first_other.is_none_or(|other| index < other)
                && let Some(number) = element.as_number()
            {
                let exact = self.round(number.to_f64()).ok_or(BadJson::OutOfRange(self.name))?;
                let shown = if first_other.is_none() { self.shorten(exact) } else { exact };
                Number::Float(shown).write(out);
            } else {
                self.append(element, out)?;
            }
        }
        out.push(b']');
        Ok(())
    }

    /// The nearest number of this format; `None` if that is infinite.
    fn round(self, number: f64) -> Option<f64> {
        if self.fraction_bits == Self::DOUBLE.fraction_bits {
            return Some(number);
        }
        let biased_exponent = (number.abs().to_bits() >> Self::DOUBLE.fraction_bits) as i32;
        let exponent = (biased_exponent - Self::DOUBLE.exponent_max).max(1 - self.exponent_max);
        let step = 2_f64.powi(exponent - self.fraction_bits);
        let rounded = (number / step).round_ties_even() * step;
        (rounded.abs() < 2_f64.powi(self.exponent_max + 1)).then_some(rounded)
    }

    /// The number with the fewest digits that rounds to `exact`. In the 16-bit formats, Redis
    /// prints all digits of an integer, and rounds a tie away from zero.
    fn shorten(self, exact: f64) -> f64 {
        let with_digits = |number: f64, digits: usize| {
            format!("{number:.digits$e}").parse().ok().filter(|it| self.round(*it) == Some(exact))
        };
        let shortest = if self.fraction_bits == Self::SINGLE.fraction_bits {
            // Only with a given number of digits does Rust round a tie to even.
            let shortest = format!("{:e}", exact.abs() as f32);
            let digits = shortest.find('e').unwrap_or(0).saturating_sub("0.".len());
            (digits..digits + 2).find_map(|digits| with_digits(exact, digits))
        } else if self.fraction_bits < Self::SINGLE.fraction_bits && exact.fract() != 0.0 {
            let beyond_tie = exact * (1.0 + f64::EPSILON);
            (0..f32::DIGITS as usize).find_map(|digits| with_digits(beyond_tie, digits))
        } else {
            None
        };
        shortest.unwrap_or(exact)
    }
}
