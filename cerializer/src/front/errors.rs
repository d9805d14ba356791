//! Maps a node's refusals, error replies and failures to problems.

use piccolo_resp::client::{Cause, ServerError, abort_cause};
use piccolo_schema::kv::Reason;

use crate::http::problem::{Kind, Problem};
use crate::resp::{self, Token};
use crate::upstream::answer::{Answer, Failure, is_permission_denied};

/// The problem for an answer other than the expected one.
pub(super) fn problem_from_answer(answer: Answer) -> Problem {
    match answer {
        Answer::Unmet(current) => Problem::version_mismatch(current),
        Answer::Absent => Problem::no_such_key(),
        Answer::Unknown(why) => Problem::unknown_at_node(why),
        Answer::Refused { detail, .. } if ServerError::of(&detail) == ServerError::WrongType => {
            let detail = "the key holds a collection, stream, document or Bloom filter: use \
                          /v1/hash, /v1/list, /v1/set, /v1/zset or /v1/json, or POST a command \
                          to / or /v1/db/N, such as [\"TYPE\",KEY] or [\"HGETALL\",KEY]";
            Problem::new(Kind::WrongType, detail)
        }
        Answer::Refused { reason, detail } => {
            let kind = match reason {
                Reason::Malformed => Kind::BadRequest,
                Reason::TooLarge => Kind::BodyTooLarge,
                Reason::OutOfMemory => Kind::OutOfMemory,
                Reason::NotServed | Reason::Leaving => Kind::NotServed,
                Reason::Busy => return busy_problem(detail.as_bytes()),
                Reason::WrongType => Kind::WrongType,
                Reason::Unauthorised if is_permission_denied(&detail) => Kind::Forbidden,
                Reason::Unauthorised => Kind::BadGateway,
            };
            Problem::new(kind, detail)
        }
        other => {
            Problem::new(Kind::BadGateway, format!("unexpected reply from the node: {other:?}"))
        }
    }
}

/// The problem for a request that got no answer.
pub(super) fn problem_from_failure(failure: &Failure, is_write: bool) -> Problem {
    if is_write && failure.may_have_happened() {
        let detail = format!(
            "the write may have been executed, or may still be: retry it only with a precondition \
             or a request id ({failure})"
        );
        return Problem::new(Kind::OutcomeUnknown, detail);
    }
    let kind = match failure {
        Failure::Refused { detail, .. } if failure.is_permission_denied() => {
            return Problem::new(Kind::Forbidden, detail);
        }
        Failure::Timeout => Kind::Timeout,
        Failure::Full { .. } => Kind::Busy,
        Failure::TooLong { what: "a value", .. } => Kind::BodyTooLarge,
        Failure::TooLong { .. } => Kind::BadRequest,
        Failure::Refused { reason: Reason::Leaving | Reason::Busy, .. } => Kind::NotServed,
        Failure::Refused { .. } => Kind::BadGateway,
        Failure::Connect(_) | Failure::Lost { .. } => Kind::NoNode,
    };
    Problem::new(kind, failure)
}

/// Returns `replies`, or the problem for the first error among them.
pub(super) fn fail_on_error_reply(replies: Vec<u8>) -> Result<Vec<u8>, Problem> {
    let error = resp::tokens(&replies).find(|token| matches!(token, Token::Error(_)));
    let Some(Token::Error(why)) = error else { return Ok(replies) };
    Err(problem_from_error_reply(why, Kind::BadRequest))
}

/// A node closes the connection at an oversized argument, so the command and any EXEC never run.
pub(super) fn explain_long_argument(what: &str, problem: Problem) -> Problem {
    if !ServerError::Generic(Cause::ArgumentTooLong).is_quoted_in(&problem.detail) {
        return problem;
    }
    let detail = format!("{what} exceeds the node's --value-bytes-max: nothing was written");
    Problem::new(Kind::BodyTooLarge, detail)
}

/// The first error among `replies` that reports a missing permission.
pub(super) fn permission_problem(replies: &[u8]) -> Option<Problem> {
    let mut problems = resp::tokens(replies).filter_map(|token| match token {
        Token::Error(why) => Some(problem_from_error_reply(why, Kind::BadRequest)),
        _ => None,
    });
    problems.find(|problem| problem.kind == Kind::Forbidden)
}

/// The problem for an error reply to `PUBLISH` or `SUBSCRIBE`. Their arguments are validated, so an
/// error without a specific code is the cluster's.
pub(super) fn problem_from_pubsub_error(why: &[u8]) -> Problem {
    problem_from_error_reply(why, Kind::BadGateway)
}

/// Maps a RESP error to a problem by its code, such as `OOM`. Any other code gets `default`.
fn problem_from_error_reply(why: &[u8], default: Kind) -> Problem {
    let why = abort_cause(why);
    let kind = match ServerError::of(why) {
        ServerError::OutcomeUnknown => {
            return Problem::unknown_at_node(String::from_utf8_lossy(why));
        }
        ServerError::ClusterDown | ServerError::Loading => Kind::NotServed,
        ServerError::Busy | ServerError::Disk | ServerError::ReadOnly => return busy_problem(why),
        ServerError::NoPermission { .. } => Kind::Forbidden,
        ServerError::OutOfMemory { .. } => Kind::OutOfMemory,
        _ => default,
    };
    Problem::new(kind, String::from_utf8_lossy(why))
}

/// The problem of type `busy`, with a title that names the cause.
fn busy_problem(why: &[u8]) -> Problem {
    let detail = String::from_utf8_lossy(why);
    match ServerError::of(why) {
        ServerError::ReadOnly => Problem::new(Kind::ReadOnly, detail),
        ServerError::Disk => Problem::new(Kind::DiskFault, detail),
        _ => Problem::new(Kind::Busy, detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_write_keeps_the_type_busy_but_is_titled_by_its_cause() {
        for (detail, title) in [
            ("READONLY the cluster is read-only", "Read-only"),
            ("MISCONF the disk is full", "A disk is full or failing"),
            ("BUSY too many requests wait", "Overloaded"),
        ] {
            let native = Answer::Refused { reason: Reason::Busy, detail: detail.into() };
            let resp = problem_from_error_reply(detail.as_bytes(), Kind::BadRequest);
            for problem in [problem_from_answer(native), resp] {
                let response = String::from_utf8(problem.to_closing_response()).unwrap();
                let members = format!(r#"problem:busy","title":"{title}","status":503"#);
                assert!(response.contains(&members), "{response}");
            }
        }
    }

    #[test]
    fn only_a_write_can_have_an_unknown_outcome() {
        let lost = |sent| Failure::Lost { sent, why: String::new() };
        assert_eq!(problem_from_failure(&lost(true), true).kind, Kind::OutcomeUnknown);
        assert_eq!(problem_from_failure(&Failure::Timeout, true).kind, Kind::OutcomeUnknown);
        assert_eq!(problem_from_failure(&lost(false), true).kind, Kind::NoNode);
        assert_eq!(problem_from_failure(&lost(true), false).kind, Kind::NoNode);
        assert_eq!(problem_from_failure(&Failure::Timeout, false).kind, Kind::Timeout);
        let unknown = problem_from_answer(Answer::Unknown("why".into()));
        assert_eq!(unknown.kind, Kind::OutcomeUnknown);
    }

    #[test]
    fn refusals_have_their_status() {
        for (reason, status) in [
            (Reason::Malformed, 400),
            (Reason::TooLarge, 413),
            (Reason::OutOfMemory, 507),
            (Reason::NotServed, 503),
            (Reason::Leaving, 503),
            (Reason::Busy, 503),
            (Reason::Unauthorised, 502),
            (Reason::WrongType, 409),
        ] {
            let problem = problem_from_answer(Answer::Refused { reason, detail: String::new() });
            assert_eq!(problem.kind.parts().1.as_u16(), status, "{reason:?}");
        }
        assert_eq!(problem_from_answer(Answer::Unmet(None)).kind, Kind::VersionMismatch);
    }
}
