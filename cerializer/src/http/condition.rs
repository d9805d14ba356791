//! Preconditions: `If-Match` and `If-None-Match` (RFC 9110, 13.1), and which of them a node can
//! check atomically.

use hyper::Request;
use hyper::header::{HeaderMap, IF_MATCH, IF_NONE_MATCH};
use piccolo_schema::kv::Condition;

use super::problem::Problem;
use super::tag::{BadTags, Compare, Tag, Tags, parse};

/// The condition that the key is still at version `current`, or still absent.
pub(crate) fn unchanged(current: Option<u64>) -> Condition {
    current.map_or(Condition::Absent, Condition::Version)
}

/// The `If-Match` and `If-None-Match` headers of a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Conditions {
    /// `If-None-Match: *`
    pub(crate) const ABSENT: Self = Self { if_match: None, if_none_match: Some(Tags::Any) };

    /// The conditions in `headers`.
    ///
    /// # Errors
    ///
    /// A header is not a list of entity tags. The error holds the header's name.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, (&'static str, BadTags)> {
        let read = |name: &'static str, header, compare| {
            parse(headers.get_all(header), compare).map_err(|error| (name, error))
        };
        Ok(Self {
            if_match: read("If-Match", IF_MATCH, Compare::Strong)?,
            if_none_match: read("If-None-Match", IF_NONE_MATCH, Compare::Weak)?,
        })
    }

    pub(crate) fn of_request<B>(request: &Request<B>) -> Result<Self, Problem> {
        Self::of(request.headers())
            .map_err(|(name, error)| Problem::bad_request(format!("{name}: {error}")))
    }

    /// Both headers as the options of a `PICCOLO.JSON.*` command.
    pub(crate) fn to_options(&self) -> Vec<String> {
        [("IFMATCH", &self.if_match), ("IFNONEMATCH", &self.if_none_match)]
            .into_iter()
            .filter_map(|(name, tags)| Some([name.to_owned(), tags.as_ref()?.to_argument()]))
            .flatten()
            .collect()
    }

    /// Both headers as one condition that a node can check. `None` if the current version must be
    /// read first: for a list of versions, both headers together, or `If-None-Match` with versions.
    pub(crate) fn single(&self) -> Option<Condition> {
        match (&self.if_match, &self.if_none_match) {
            (None, None) => Some(Condition::Always),
            (Some(Tags::Any), None) => Some(Condition::Present),
            (None, Some(Tags::Any)) => Some(Condition::Absent),
            (Some(Tags::Listed(tags)), None) => match tags.as_slice() {
                [tag] => Some(Condition::Version(tag.version)),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether `If-Match` holds for the `current` version, which is `None` for a missing key.
    pub(crate) fn match_holds(&self, current: Option<u64>) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.matches_version(current))
    }

    /// Whether `If-None-Match` holds for the `current` version, which is `None` for a missing key.
    pub(crate) fn none_match_holds(&self, current: Option<u64>) -> bool {
        !self.if_none_match.as_ref().is_some_and(|tags| tags.matches_version(current))
    }

    /// Whether `If-None-Match` shows that the client has cached this exact representation. The tag
    /// of the raw value does not match that of its JSON envelope.
    pub(crate) fn is_cached(&self, tag: Tag) -> bool {
        self.if_none_match.as_ref().is_some_and(|tags| match tags {
            Tags::Any => true,
            Tags::Listed(listed) => listed.contains(&tag),
        })
    }
}

impl Tags {
    fn to_argument(&self) -> String {
        let Self::Listed(tags) = self else { return "*".to_owned() };
        tags.iter().map(|tag| tag.version.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Whether the tags name the `current` version, in any of its representations.
    fn matches_version(&self, current: Option<u64>) -> bool {
        match (self, current) {
            (_, None) => false,
            (Self::Any, Some(_)) => true,
            (Self::Listed(tags), Some(version)) => tags.iter().any(|tag| tag.version == version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tag::Form;
    use super::*;
    use proptest::prelude::*;

    fn met(condition: Condition, current: Option<u64>) -> bool {
        match condition {
            Condition::Always => true,
            Condition::Absent => current.is_none(),
            Condition::Present => current.is_some(),
            Condition::Version(version) => current == Some(version),
        }
    }

    fn of(lines: &[(&'static str, &str)]) -> Result<Conditions, (&'static str, BadTags)> {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, value.parse().unwrap());
        }
        Conditions::of(&headers)
    }

    const ONE: &str = "\"0000000000000001\"";
    const TWO: &str = "\"0000000000000001\", \"0000000000000002\"";

    #[test]
    fn single_conditions_are_for_the_store_to_check() {
        let single = |lines: &[(&'static str, &str)]| of(lines).unwrap().single();
        assert_eq!(single(&[]), Some(Condition::Always));
        assert_eq!(single(&[("if-match", "*")]), Some(Condition::Present));
        assert_eq!(single(&[("if-none-match", "*")]), Some(Condition::Absent));
        assert_eq!(single(&[("if-match", ONE)]), Some(Condition::Version(1)));
        assert_eq!(single(&[("if-match", TWO)]), None);
        assert_eq!(single(&[("if-match", "\"foreign\"")]), None);
        assert_eq!(single(&[("if-none-match", ONE)]), None);
        assert_eq!(single(&[("if-match", ONE), ("if-none-match", "*")]), None);
    }

    #[test]
    fn each_representation_has_its_own_tag_and_either_matches_the_version() {
        let (as_is, json) = (Form::AsIs, Form::Json(None));
        for (has, other) in [(as_is, json), (json, as_is), (Form::Json(Some(7)), json)] {
            let tag = |form| Tag { version: 1, form };
            let text = tag(has).value().to_str().unwrap().to_owned();
            let reads = of(&[("if-none-match", &text)]).unwrap();
            assert!(reads.is_cached(tag(has)) && !reads.is_cached(tag(other)), "{text}");
            let writes = of(&[("if-match", &text)]).unwrap();
            assert_eq!(writes.single(), Some(Condition::Version(1)), "{text}");
        }
        assert!(of(&[("if-none-match", "*")]).unwrap().is_cached(Tag { version: 1, form: json }));
    }

    #[test]
    fn a_broken_header_is_named() {
        assert_eq!(of(&[("if-match", "1")]), Err(("If-Match", BadTags)));
        assert_eq!(of(&[("if-none-match", "1")]), Err(("If-None-Match", BadTags)));
    }

    fn form() -> impl Strategy<Value = Form> {
        prop_oneof![
            Just(Form::AsIs),
            Just(Form::Json(None)),
            (0_u64..3).prop_map(|ms| Form::Json(Some(ms)))
        ]
    }

    fn tags() -> impl Strategy<Value = Option<Tags>> {
        prop_oneof![
            Just(None),
            Just(Some(Tags::Any)),
            prop::collection::vec((1_u64..5, form()), 0..4).prop_map(|list| {
                let tags = list.into_iter().map(|(version, form)| Tag { version, form });
                Some(Tags::Listed(tags.collect()))
            }),
        ]
    }

    proptest! {
        #[test]
        fn one_condition_means_what_the_headers_mean(
            if_match in tags(), if_none_match in tags(), current in prop::option::of(1_u64..5),
        ) {
            let conditions = Conditions { if_match, if_none_match };
            let holds = conditions.match_holds(current) && conditions.none_match_holds(current);
            if let Some(single) = conditions.single() {
                prop_assert_eq!(met(single, current), holds);
            }
            prop_assert!(met(unchanged(current), current));
        }
    }
}
