//! Without an admin token, a change needs the login of a user who may run CONFIG SET.

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::header::AUTHORIZATION;
use hyper::{Request, StatusCode};
use piccolo_command::acl::DEFAULT_USER;
use piccolo_core::users::{LoginFault, SharedUsers};

use super::reply::{Reply, problem};

/// The user and the password in `Authorization: Basic`.
pub(super) fn credentials<B>(request: &Request<B>) -> Option<(Vec<u8>, Vec<u8>)> {
    let header = request.headers().get(AUTHORIZATION)?.to_str().ok()?;
    let (_, encoded) = header.split_once(' ').filter(|it| it.0.eq_ignore_ascii_case("Basic"))?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let (user, password) = decoded.split_at(decoded.iter().position(|byte| *byte == b':')?);
    Some((if user.is_empty() { DEFAULT_USER } else { user }.to_vec(), password[1..].to_vec()))
}

/// The reply has no challenge, so that a browser neither asks for the password nor remembers it.
pub(super) fn refusal<B>(request: &Request<B>, users: &SharedUsers) -> Option<Reply> {
    let given = credentials(request);
    let (user, password) =
        given.as_ref().map_or((DEFAULT_USER, None), |(user, it)| (&user[..], Some(&it[..])));
    let (status, detail) = match users.check_administrator(user, password).err()? {
        _ if given.is_none() => (
            StatusCode::UNAUTHORIZED,
            "a change needs the password: use a loopback address, and set PICCOLO_REQUIREPASS, \
             give --config, or send Basic credentials",
        ),
        LoginFault::WrongCredentials => (
            StatusCode::UNAUTHORIZED,
            "wrong password, or the user is off: correct PICCOLO_REQUIREPASS, or name another user \
             with --admin-user",
        ),
        LoginFault::NoPermission => (
            StatusCode::FORBIDDEN,
            "a change needs a user who may run CONFIG SET: name one with --admin-user",
        ),
    };
    Some(problem(status, detail))
}
