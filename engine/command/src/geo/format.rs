//! Writes distances and coordinates with Valkey's digits. Integer arithmetic is used, because
//! formatting floats would take most of a search's time.

use piccolo_resp::Reply;
use piccolo_resp::reply::bulk_bytes;

use super::point::Point;

const DISTANCE_DECIMALS: u32 = 4;
const COORDINATE_DECIMALS: u32 = 17;
/// A sign, the digits of a `u64`, and a decimal point.
const NUMBER_BYTES_MAX: usize = 22;
/// The most that [`write_point`] writes.
pub(super) const POINT_BYTES_MAX: usize = "*2\r\n".len() + 2 * bulk_bytes(NUMBER_BYTES_MAX);

pub(super) fn write_distance(distance: f64, reply: &mut Reply<'_>) {
    let scaled = (distance * f64::from(10_u32.pow(DISTANCE_DECIMALS))).round_ties_even();
    let (text, start) = fixed_point(scaled as u64, DISTANCE_DECIMALS);
    reply.bulk(&text[start..]);
}

pub(super) fn write_point(point: Point, reply: &mut Reply<'_>) {
    reply.array(2);
    write_coordinate(point.longitude, reply);
    write_coordinate(point.latitude, reply);
}

/// Writes 17 decimals, without trailing zeros.
fn write_coordinate(degrees: f64, reply: &mut Reply<'_>) {
    let (mut text, mut start) = fixed_point(scale_coordinate(degrees.abs()), COORDINATE_DECIMALS);
    if degrees < 0.0 {
        start -= 1;
        text[start] = b'-';
    }
    let zeros = text.iter().rev().take_while(|digit| **digit == b'0').count();
    let text = &text[start..text.len() - zeros];
    let text = text.strip_suffix(b".").unwrap_or(text);
    if reply.resp3() {
        for part in [b",", text, b"\r\n"] {
            reply.raw(part);
        }
    } else {
        reply.bulk(text);
    }
}

/// Multiplies 0 to 180 degrees exactly by 10^17, and rounds half to even.
fn scale_coordinate(degrees: f64) -> u64 {
    let bits = degrees.to_bits();
    let (mantissa, shift) = (bits % (1 << 52) + (1 << 52), (1075 - (bits >> 52)).min(127));
    let exact = u128::from(mantissa) * 10_u128.pow(COORDINATE_DECIMALS);
    let is_odd = exact >> shift & 1;
    ((exact + (1 << (shift - 1)) - 1 + is_odd) >> shift) as u64
}

/// The text of `scaled` / 10^`decimals` at the end of a buffer, and where it starts.
#[inline]
fn fixed_point(scaled: u64, decimals: u32) -> ([u8; NUMBER_BYTES_MAX], usize) {
    let (mut text, mut buffer) = ([b'0'; NUMBER_BYTES_MAX], itoa::Buffer::new());
    let digits = buffer.format(scaled).as_bytes();
    text[NUMBER_BYTES_MAX - digits.len()..].copy_from_slice(digits);
    let point = NUMBER_BYTES_MAX - 1 - decimals as usize;
    text.copy_within(1..=point, 0);
    text[point] = b'.';
    (text, (NUMBER_BYTES_MAX - digits.len()).min(point) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinates_have_the_digits_of_the_standard_formatter() {
        let ties = (1..9).map(|it| f64::from(it) / f64::from(1 << 18));
        let others = (0..2000).map(|it| 180.0 * (-0.99_f64).powi(it));
        for degrees in ties.chain(others).chain([0.0, -180.0, 100.0]) {
            let (mut written, text) = (Vec::new(), format!("{degrees:.17}"));
            write_coordinate(degrees, &mut Reply::new(&mut written, true));
            let expected = format!(",{}\r\n", text.trim_end_matches('0').trim_end_matches('.'));
            assert_eq!(String::from_utf8(written).unwrap(), expected);
        }
    }
}
