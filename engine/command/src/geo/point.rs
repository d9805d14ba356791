//! Positions and distances on a sphere.

pub(super) const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
pub(super) const LATITUDE_MAX: f64 = 85.051_128_78;
/// The radius that Redis uses.
pub(super) const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;
/// Up to this sine of half the difference in longitude, Valkey ignores that difference.
const SAME_MERIDIAN_SINE_MAX: f64 = 1e-15;

/// A position in degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Point {
    /// The distance along a meridian to the latitude of `other`.
    pub(super) fn meters_to_latitude_of(self, other: Self) -> f64 {
        EARTH_RADIUS_METERS * (other.latitude.to_radians() - self.latitude.to_radians()).abs()
    }

    /// The direction of the sum of the points' unit vectors.
    pub(super) fn centroid(points: &[Self]) -> Self {
        let [x, y, z] = points.iter().fold([0.0; 3], |[x, y, z], point| {
            let (height, radius) = point.latitude.to_radians().sin_cos();
            let (sine, cosine) = point.longitude.to_radians().sin_cos();
            [x + radius * cosine, y + radius * sine, z + height]
        });
        Self { longitude: degrees(y.atan2(x)), latitude: degrees(z.atan2((x * x + y * y).sqrt())) }
    }
}

/// A point from which distances are measured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) point: Point,
    latitude_cosine: f64,
}

impl Origin {
    pub(super) fn new(point: Point) -> Self {
        Self { point, latitude_cosine: point.latitude.to_radians().cos() }
    }

    /// The great-circle distance, by the haversine formula.
    pub(super) fn meters_to(self, to: Point) -> f64 {
        let half_sine = |from: f64, to: f64| ((to.to_radians() - from.to_radians()) / 2.0).sin();
        let east = half_sine(self.point.longitude, to.longitude);
        if east.abs() <= SAME_MERIDIAN_SINE_MAX {
            return self.point.meters_to_latitude_of(to);
        }
        let north = half_sine(self.point.latitude, to.latitude);
        let cosines = self.latitude_cosine * to.latitude.to_radians().cos();
        // Rounding must not turn the distance between antipodes into NaN.
        2.0 * EARTH_RADIUS_METERS * (north * north + cosines * east * east).min(1.0).sqrt().asin()
    }
}

/// Unlike `f64::to_degrees`, this rounds as Valkey does.
pub(super) fn degrees(radians: f64) -> f64 {
    radians / 1_f64.to_radians()
}
