//! Geohashes: the cells of a grid, numbered by interleaving the bits of their column and row.

use std::ops::Range;

use super::point::{LATITUDE_MAX, LONGITUDE_MAX, Point};

/// The bits of each coordinate in a score.
pub(super) const PRECISION_MAX: u32 = 26;

/// `MASKS[n]` selects every other group of 2^n bits.
const MASKS: [u64; 6] = [
    u64::MAX / 0x3,
    u64::MAX / 0x5,
    u64::MAX / 0x11,
    u64::MAX / 0x101,
    u64::MAX / 0x1_0001,
    u64::MAX / 0x1_0000_0001,
];

/// A rectangle of longitudes and latitudes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) west: f64,
    pub(super) east: f64,
    pub(super) south: f64,
    pub(super) north: f64,
}

/// A cell in a grid of 2^`precision` columns and rows. As in Redis, the greatest longitude and
/// latitude are in an additional column and row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Cell {
    column: u32,
    row: u32,
    pub(super) precision: u32,
}

impl Cell {
    pub(super) fn containing(point: Point, precision: u32) -> Self {
        let column = grid_index(point.longitude, LONGITUDE_MAX, precision);
        Self { column, row: grid_index(point.latitude, LATITUDE_MAX, precision), precision }
    }

    /// The cell that is this many columns and rows away. The grid wraps around.
    pub(super) fn neighbor(self, east: i32, north: i32) -> Self {
        let moved = |index: u32, by| match by {
            0 => index,
            _ => index.wrapping_add_signed(by) % (1 << self.precision),
        };
        Self { column: moved(self.column, east), row: moved(self.row, north), ..self }
    }

    #[inline]
    pub(super) fn bounds(self) -> Bounds {
        let edges = |index: u32, limit: f64| {
            let edge = |at| f64::from(at) / f64::from(1 << self.precision) * (2.0 * limit) - limit;
            (edge(index), edge(index.wrapping_add(1)))
        };
        let (west, east) = edges(self.column, LONGITUDE_MAX);
        let (south, north) = edges(self.row, LATITUDE_MAX);
        Bounds { west, east, south, north }
    }

    /// The scores of the points in the cell.
    pub(super) fn scores(self) -> Range<f64> {
        let (hash, shift) = (self.hash(), 2 * (PRECISION_MAX - self.precision));
        (hash << shift) as f64..((hash + 1) << shift) as f64
    }

    fn hash(self) -> u64 {
        to_even_bits(self.column) << 1 | to_even_bits(self.row)
    }
}

pub(super) fn score_of(point: Point) -> f64 {
    Cell::containing(point, PRECISION_MAX).hash() as f64
}

/// The center of the cell with this score. Any score of a sorted set gives a valid point.
#[inline]
pub(super) fn point_of(score: f64) -> Point {
    let hash = score as i64 as u64;
    let (column, row) = (from_even_bits(hash >> 1), from_even_bits(hash));
    let cell = Cell { column, row, precision: PRECISION_MAX }.bounds();
    Point {
        longitude: cell.west.midpoint(cell.east).min(LONGITUDE_MAX),
        latitude: cell.south.midpoint(cell.north).min(LATITUDE_MAX),
    }
}

/// The usual base-32 geohash, whose grid reaches the poles. As in Redis, the last digit is 0.
pub(super) fn standard_geohash(point: Point) -> [u8; 11] {
    const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
    let row = grid_index(point.latitude, 90.0, PRECISION_MAX);
    let bits = Cell { row, ..Cell::containing(point, PRECISION_MAX) }.hash() >> 2 << 5;
    std::array::from_fn(|at| DIGITS[(bits >> (50 - 5 * at)) as usize % DIGITS.len()])
}

fn grid_index(degrees: f64, limit: f64, precision: u32) -> u32 {
    ((degrees + limit) / (2.0 * limit) * f64::from(1 << precision)) as u32
}

fn to_even_bits(number: u32) -> u64 {
    (0..5).rfold(number.into(), |bits: u64, level| (bits | bits << (1 << level)) & MASKS[level])
}

#[inline]
fn from_even_bits(bits: u64) -> u32 {
    let gather = |bits: u64, level: usize| (bits | bits >> (1 << level)) & MASKS[level + 1];
    (0..5).fold(bits & MASKS[0], gather) as u32
}
