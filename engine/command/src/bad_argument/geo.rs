//! Error replies for invalid arguments of geo commands, with the error texts of Valkey.

use super::BadArgument;

/// A client error in a geo command.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum BadGeoArgument {
    #[error("ERR invalid longitude,latitude pair {0}")]
    InvalidPoint(String),
    #[error("ERR member {0} does not exist")]
    NoSuchMember(String),
    #[error("ERR unsupported unit provided. please use M, KM, FT, MI")]
    InvalidUnit,
    #[error("ERR need numeric {0}")]
    NotNumeric(&'static str),
    #[error("ERR {0} cannot be negative")]
    Negative(&'static str),
    #[error("ERR COUNT must be > 0")]
    CountNotPositive,
    #[error("ERR the ANY argument requires COUNT argument")]
    AnyWithoutCount,
    #[error("ERR invalid number of vertices")]
    InvalidVertexCount,
    #[error("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")]
    TooFewVertices,
    #[error("ERR {0} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")]
    StoreWithDetails(&'static str),
    /// Holds the alternatives, and the command's name.
    #[error("ERR exactly one of {0} can be specified for {1}")]
    MissingOption(&'static str, String),
    #[error(
        "ERR the polygon's vertices times the members near it exceed {0}: use fewer vertices, or \
         split the polygon"
    )]
    PolygonTooComplex(usize),
}

impl From<BadGeoArgument> for BadArgument {
    #[cold]
    fn from(bad: BadGeoArgument) -> Self {
        Self::Geo(Box::new(bad))
    }
}
