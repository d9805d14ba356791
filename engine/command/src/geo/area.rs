//! The area of a search: which points are in it, and which cells cover it. The cells are those that
//! Valkey visits, because they decide the order of an unsorted reply.

use std::f64::consts::FRAC_PI_2;

use smallvec::SmallVec;

use super::cell::{Bounds, Cell, PRECISION_MAX};
use super::point::{EARTH_RADIUS_METERS, LATITUDE_MAX, LONGITUDE_MAX, Origin, Point, degrees};

/// Half the width of the Mercator projection, as Redis has it.
const HALF_EQUATOR_METERS: f64 = 20_037_726.37;
/// The steps east and north from the central cell, in the order of a search.
const NEIGHBORS: [(i32, i32); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
/// Keeps rounding errors from excluding a point before the exact test.
const MARGIN_DEGREES: f64 = 1e-5;

/// Lengths are in meters.
#[derive(Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { half_width: f64, half_height: f64 },
    Polygon(Vec<Point>),
}

/// A shape at a position.
#[derive(Debug)]
pub(super) struct Area<'a> {
    shape: &'a Shape,
    center: Origin,
    /// Valkey's bounding box, which is inexact near the poles.
    bounds: Bounds,
    /// The distance from the center to the farthest corner or edge.
    radius_meters: f64,
    /// No point of the area differs from the center by more. This excludes most candidates
    /// without trigonometry.
    offset_max: Point,
}

impl<'a> Area<'a> {
    /// A polygon ignores `center`, and uses its centroid.
    pub(super) fn new(shape: &'a Shape, center: Point) -> Self {
        let (half_width, half_height, radius_meters) = match *shape {
            Shape::Circle { radius } => (radius, radius, radius),
            Shape::Box { half_width, half_height } => {
                (half_width, half_height, half_width.hypot(half_height))
            }
            Shape::Polygon(ref vertices) => return Self::of_polygon(shape, vertices),
        };
        let (angle, north) =
            (half_width / EARTH_RADIUS_METERS, degrees(half_height / EARTH_RADIUS_METERS));
        let polar_edge = center.latitude.abs() + north;
        let east = degrees(angle / polar_edge.to_radians().cos());
        let bounds = Bounds {
            west: center.longitude - east,
            east: center.longitude + east,
            south: center.latitude - north,
            north: center.latitude + north,
        };
        let cosine_min = polar_edge.min(LATITUDE_MAX).to_radians().cos();
        let half_sine_max = ((angle / 2.0).min(FRAC_PI_2).sin() / cosine_min).min(1.0);
        let offset_max = Point { longitude: degrees(2.0 * half_sine_max.asin()), latitude: north };
        Self { shape, center: Origin::new(center), bounds, radius_meters, offset_max }
    }

    fn of_polygon(shape: &'a Shape, vertices: &[Point]) -> Self {
        let range = |of: fn(&Point) -> f64| {
            let widen = |(min, max): (f64, f64), it| (min.min(it), max.max(it));
            vertices.iter().map(of).fold((f64::MAX, f64::MIN), widen)
        };
        let ((west, east), (south, north)) = (range(|it| it.longitude), range(|it| it.latitude));
        let center = Origin::new(Point::centroid(vertices));
        let corners = [(west, south), (west, north), (east, south), (east, north)];
        let meters =
            corners.map(|(longitude, latitude)| center.meters_to(Point { longitude, latitude }));
        let Point { longitude, latitude } = center.point;
        Self {
            shape,
            center,
            bounds: Bounds { west, east, south, north },
            radius_meters: meters.into_iter().fold(0.0, f64::max),
            offset_max: Point {
                longitude: (east - longitude).max(longitude - west),
                latitude: (north - latitude).max(latitude - south),
            },
        }
    }

    /// A cheap test that every point of the area passes.
    #[inline]
    pub(super) fn may_contain(&self, point: Point) -> bool {
        let east = (point.longitude - self.center.point.longitude).abs();
        let north = (point.latitude - self.center.point.latitude).abs();
        north <= self.offset_max.latitude + MARGIN_DEGREES
            && east.min(2.0 * LONGITUDE_MAX - east) <= self.offset_max.longitude + MARGIN_DEGREES
    }

    /// The distance from the center; `None` if the point is outside of the area.
    pub(super) fn meters_if_inside(&self, point: Point) -> Option<f64> {
        let meters = || self.center.meters_to(point);
        match *self.shape {
            Shape::Circle { radius } => Some(meters()).filter(|meters| *meters <= radius),
            Shape::Box { half_width, half_height } => {
                let on_central_meridian = Point { latitude: point.latitude, ..self.center.point };
                (self.center.point.meters_to_latitude_of(point) <= half_height
                    && Origin::new(point).meters_to(on_central_meridian) <= half_width)
                    .then(meters)
            }
            Shape::Polygon(ref vertices) => is_in_polygon(point, vertices).then(meters),
        }
    }

    /// The central cell, and those of its neighbors that the area may reach.
    pub(super) fn cells(&self) -> SmallVec<[Cell; 9]> {
        let central = self.central_cell();
        let (own, wanted) = (central.bounds(), self.bounds);
        let is_beyond_area = |east: i32, north: i32| {
            east < 0 && own.west < wanted.west
                || east > 0 && own.east > wanted.east
                || north < 0 && own.south < wanted.south
                || north > 0 && own.north > wanted.north
        };
        let mut cells: SmallVec<_> = NEIGHBORS
            .into_iter()
            .filter(|(east, north)| central.precision == 1 || !is_beyond_area(*east, *north))
            .map(|(east, north)| central.neighbor(east, north))
            .collect();
        // In the coarsest grid, opposite neighbors are the same cell.
        cells.dedup();
        cells
    }

    /// The cell of the center, in a grid so coarse that the cell's neighbors cover the area.
    fn central_cell(&self) -> Cell {
        let mut center = self.center.point;
        if center.latitude.abs() > LATITUDE_MAX {
            // A centroid can be closer to a pole than any vertex.
            center.latitude = (LATITUDE_MAX - MARGIN_DEGREES).copysign(center.latitude);
        }
        let fits = |bits: &u32| self.radius_meters * f64::from(1 << bits) < HALF_EQUATOR_METERS;
        let at_equator = (1..PRECISION_MAX + 3).take_while(fits).count();
        // Cells get narrower toward the poles.
        let halvings = [66.0, 80.0].iter().filter(|it| center.latitude.abs() > **it).count();
        let precision = (at_equator.saturating_sub(halvings) as u32).clamp(1, PRECISION_MAX);
        let cell = Cell::containing(center, precision);
        let (lower, upper) = (cell.neighbor(-1, -1).bounds(), cell.neighbor(1, 1).bounds());
        let is_too_small = lower.west > self.bounds.west
            || lower.south > self.bounds.south
            || upper.east < self.bounds.east
            || upper.north < self.bounds.north;
        if is_too_small && precision > 1 { Cell::containing(center, precision - 1) } else { cell }
    }
}

/// The even-odd rule, with edges that are straight in longitude and latitude.
fn is_in_polygon(point: Point, vertices: &[Point]) -> bool {
    let crosses_ray_to_east = |(from, to): &(&Point, &Point)| {
        let (east, north) = (to.longitude - from.longitude, to.latitude - from.latitude);
        (from.latitude > point.latitude) != (to.latitude > point.latitude)
            && point.longitude < east * (point.latitude - from.latitude) / north + from.longitude
    };
    let previous = vertices.last().into_iter().chain(vertices);
    vertices.iter().zip(previous).filter(crosses_ray_to_east).count() % 2 == 1
}
