//! Parses the arguments of GEOSEARCH, GEORADIUS and their variants.

use piccolo_resp::Args;
use piccolo_store::collection::Collection;

use super::area::Shape;
use super::cell;
use super::point::{LATITUDE_MAX, LONGITUDE_MAX, Point};
use crate::arguments::{is_keyword, match_keyword};
use crate::bad_argument::geo::BadGeoArgument;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::collections::score;

/// An error quotes at most this much of a member.
const QUOTED_MEMBER_BYTES_MAX: usize = 128;

/// How a command gives its area.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Syntax {
    /// `key longitude latitude radius unit`
    Radius,
    /// `key member radius unit`
    RadiusByMember,
    /// By options.
    Search,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Order {
    NearestFirst,
    FarthestFirst,
}

/// A parsed search.
#[derive(Debug, Default)]
pub(super) struct Query<'a> {
    pub(super) center: Point,
    /// `None` only if the key is absent.
    pub(super) shape: Option<Shape>,
    /// The length of the unit in which distances are returned.
    pub(super) unit_meters: f64,
    pub(super) order: Option<Order>,
    pub(super) count: Option<usize>,
    /// ANY: the search ends at `count` matches, which need not be the nearest.
    pub(super) accepts_any: bool,
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_coordinates: bool,
    pub(super) destination: Option<&'a [u8]>,
    /// STOREDIST: the stored scores are distances instead of geohashes.
    pub(super) stores_distance: bool,
}

impl<'a> Query<'a> {
    /// `set` is the searched index, which may hold the center.
    pub(super) fn parse(
        args: Args<'a>,
        syntax: Syntax,
        may_store: bool,
        set: Collection<'_>,
    ) -> Result<Self, BadArgument> {
        let mut parser = Parser { args, at: 2, set, query: Self::default(), from: None, by: None };
        match syntax {
            Syntax::Radius => parser.center_at_point().and_then(|()| parser.circle())?,
            // Valkey does not check these arguments if the key is absent.
            Syntax::RadiusByMember if set.is_empty() => parser.at += 3,
            Syntax::RadiusByMember => parser.center_at_member().and_then(|()| parser.circle())?,
            Syntax::Search if may_store => {
                (parser.query.destination, parser.at) = (Some(args.get(1)), 3);
            }
            Syntax::Search => {}
        }
        while parser.at < args.len() {
            parser.option(syntax, may_store)?;
        }
        parser.check(syntax)?;
        Ok(parser.query)
    }

    /// The number of items that the reply has for each member, besides its name.
    pub(super) fn detail_count(&self) -> usize {
        [self.with_distance, self.with_hash, self.with_coordinates].map(usize::from).iter().sum()
    }
}

pub(super) fn parse_point(words: [&[u8]; 2]) -> Result<Point, BadArgument> {
    let [Some(longitude), Some(latitude)] = words.map(score::parse) else {
        return Err(BadArgument::NotAFloat);
    };
    if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
        return Err(BadGeoArgument::InvalidPoint(format!("{longitude:.6},{latitude:.6}")).into());
    }
    Ok(Point { longitude, latitude })
}

/// The length of a unit in meters.
pub(super) fn parse_unit(word: &[u8]) -> Result<f64, BadGeoArgument> {
    match_keyword(word, [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)])
        .map_err(|_| BadGeoArgument::InvalidUnit)
}

fn parse_length(word: &[u8], name: &'static str) -> Result<f64, BadGeoArgument> {
    score::parse(word).ok_or(BadGeoArgument::NotNumeric(name))
}

struct Parser<'a, 's> {
    args: Args<'a>,
    /// The index of the next argument.
    at: usize,
    set: Collection<'s>,
    query: Query<'a>,
    /// The option that gave the center.
    from: Option<&'static str>,
    /// The option that gave the shape.
    by: Option<&'static str>,
}

impl<'a> Parser<'a, '_> {
    fn take<const N: usize>(&mut self) -> Result<[&'a [u8]; N], BadArgument> {
        if self.at + N > self.args.len() {
            return Err(BadArgument::Syntax);
        }
        self.at += N;
        Ok(std::array::from_fn(|index| self.args.get(self.at - N + index)))
    }

    fn option(&mut self, syntax: Syntax, may_store: bool) -> Result<(), BadArgument> {
        let [word] = self.take()?;
        let is = |keyword| is_keyword(word, keyword);
        match syntax {
            _ if is("withdist") => self.query.with_distance = true,
            _ if is("withhash") => self.query.with_hash = true,
            _ if is("withcoord") => self.query.with_coordinates = true,
            _ if is("any") => self.query.accepts_any = true,
            _ if is("asc") => self.query.order = Some(Order::NearestFirst),
            _ if is("desc") => self.query.order = Some(Order::FarthestFirst),
            _ if is("count") => match parse_integer(self.take::<1>()?[0])? {
                count @ 1.. => self.query.count = Some(count as usize),
                _ => return Err(BadGeoArgument::CountNotPositive.into()),
            },
            Syntax::Search if may_store && is("storedist") => self.query.stores_distance = true,
            Syntax::Search => self.area_option(word)?,
            _ if may_store && (is("store") || is("storedist")) => {
                self.query.destination = Some(self.take::<1>()?[0]);
                self.query.stores_distance = is("storedist");
            }
            _ => return Err(BadArgument::Syntax),
        }
        Ok(())
    }

    /// An option may be repeated, but not combined with its alternatives.
    fn area_option(&mut self, word: &[u8]) -> Result<(), BadArgument> {
        let chooses = |chosen: &mut Option<&'static str>, keyword| {
            is_keyword(word, keyword) && chosen.replace(keyword).is_none_or(|old| old == keyword)
        };
        if chooses(&mut self.from, "fromlonlat") {
            self.center_at_point()
        } else if chooses(&mut self.from, "frommember") {
            self.center_at_member()
        } else if chooses(&mut self.by, "byradius") {
            self.circle()
        } else if chooses(&mut self.by, "bybox") {
            self.rectangle()
        } else if chooses(&mut self.by, "bypolygon") && chooses(&mut self.from, "bypolygon") {
            self.polygon()
        } else {
            Err(BadArgument::Syntax)
        }
    }

    fn center_at_point(&mut self) -> Result<(), BadArgument> {
        self.query.center = parse_point(self.take()?)?;
        Ok(())
    }

    fn center_at_member(&mut self) -> Result<(), BadArgument> {
        let [member] = self.take()?;
        if let Some(score) = self.set.score(member) {
            self.query.center = cell::point_of(score);
        } else if !self.set.is_empty() {
            let quoted = &member[..member.len().min(QUOTED_MEMBER_BYTES_MAX)];
            return Err(BadGeoArgument::NoSuchMember(String::from_utf8_lossy(quoted).into()).into());
        }
        Ok(())
    }

    fn circle(&mut self) -> Result<(), BadArgument> {
        let [radius, unit] = self.take()?;
        let radius = parse_length(radius, "radius")?;
        if radius < 0.0 {
            return Err(BadGeoArgument::Negative("radius").into());
        }
        self.query.unit_meters = parse_unit(unit)?;
        self.query.shape = Some(Shape::Circle { radius: radius * self.query.unit_meters });
        Ok(())
    }

    fn rectangle(&mut self) -> Result<(), BadArgument> {
        let [width, height, unit] = self.take()?;
        let sides = [parse_length(width, "width")?, parse_length(height, "height")?];
        if sides.iter().any(|side| *side < 0.0) {
            return Err(BadGeoArgument::Negative("height or width").into());
        }
        self.query.unit_meters = parse_unit(unit)?;
        let [half_width, half_height] = sides.map(|side| side * self.query.unit_meters / 2.0);
        self.query.shape = Some(Shape::Box { half_width, half_height });
        Ok(())
    }

    fn polygon(&mut self) -> Result<(), BadArgument> {
        let [count] = self.take()?;
        let words_left @ 1.. = self.args.len() - self.at else { return Err(BadArgument::Syntax) };
        let count = parse_integer(count).ok().and_then(|count| i32::try_from(count).ok());
        let count = count.ok_or(BadGeoArgument::InvalidVertexCount)?;
        if count < 3 || count as usize > words_left / 2 {
            return Err(BadGeoArgument::TooFewVertices.into());
        }
        let vertices = (0..count).map(|_| parse_point(self.take()?)).collect::<Result<_, _>>()?;
        (self.query.shape, self.query.unit_meters) = (Some(Shape::Polygon(vertices)), 1.0);
        Ok(())
    }

    fn check(&self, syntax: Syntax) -> Result<(), BadGeoArgument> {
        let (query, is_search) = (&self.query, syntax == Syntax::Search);
        let name = || String::from_utf8_lossy(self.args.get(0)).into_owned();
        if query.destination.is_some() && query.detail_count() > 0 {
            let subject = if is_search { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            Err(BadGeoArgument::StoreWithDetails(subject))
        } else if is_search && self.from.is_none() {
            Err(BadGeoArgument::MissingOption("FROMMEMBER or FROMLONLAT", name()))
        } else if is_search && self.by.is_none() {
            Err(BadGeoArgument::MissingOption("BYRADIUS, BYBOX and BYPOLYGON", name()))
        } else if query.accepts_any && query.count.is_none() {
            Err(BadGeoArgument::AnyWithoutCount)
        } else {
            Ok(())
        }
    }
}
