//! Asks a server for its cluster, on a connection that has logged in.

use piccolo_schema::identity::Identity;
use piccolo_schema::ids::ClusterId;

use super::{Cause, Commands, ServerError, error_text};
use crate::value::{array_items, bulk};

/// A command whose reply may name the server's cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IdentityQuery {
    /// `HELLO` needs no permission, but only Piccolo knows its option.
    #[default]
    Hello,
    /// `INFO` also identifies other servers, but many users may not run it.
    Info,
}

/// What a reply to an [`IdentityQuery`] means.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IdentityStep {
    /// The server has said all that it will.
    Done(Identity),
    /// This query is to be sent next.
    Ask(IdentityQuery),
    /// The server cannot tell now, so the connection is unusable. Holds the text of its error.
    Refused(Vec<u8>),
}

impl IdentityQuery {
    /// The option of `HELLO` that adds the two fields below to its reply.
    pub const HELLO_OPTION: &str = "CLUSTERID";
    /// The id as 32 hex digits, also in `INFO`.
    pub const CLUSTER_FIELD: &str = "piccolo_cluster";
    /// The node's `--cluster-name`; empty for none.
    pub const CLUSTER_NAME_FIELD: &str = "piccolo_cluster_name";

    /// What to send: one command.
    pub fn command(self) -> Commands {
        match self {
            Self::Hello => Commands::of(&["HELLO", "2", Self::HELLO_OPTION]),
            Self::Info => Commands::of(&["INFO", "server"]),
        }
    }

    /// Interprets the encoded reply to [`Self::command`].
    pub fn on_reply(self, reply: &[u8]) -> IdentityStep {
        if let Some(text) = error_text(reply).filter(|it| is_refusal(ServerError::of(it))) {
            return IdentityStep::Refused(text.to_vec());
        }
        match self {
            Self::Hello => {
                from_hello(reply).map_or(IdentityStep::Ask(Self::Info), IdentityStep::Done)
            }
            Self::Info => IdentityStep::Done(from_info(reply).unwrap_or(Identity::Unknown)),
        }
    }

    /// Runs this query and any that follow it through `call`, which returns the encoded reply to a
    /// command. The inner error is the text of [`IdentityStep::Refused`].
    ///
    /// # Errors
    ///
    /// Those of `call`.
    pub fn run<E>(
        mut self,
        mut call: impl FnMut(&Commands) -> Result<Vec<u8>, E>,
    ) -> Result<Result<Identity, Vec<u8>>, E> {
        loop {
            match self.on_reply(&call(&self.command())?) {
                IdentityStep::Done(identity) => return Ok(Ok(identity)),
                IdentityStep::Ask(next) => self = next,
                IdentityStep::Refused(text) => return Ok(Err(text)),
            }
        }
    }
}

/// After such an error, the server closes the connection, or might serve requests without ever
/// having been checked.
fn is_refusal(error: ServerError) -> bool {
    use ServerError::{Busy, ClusterDown, Denied, Generic, Loading, TryAgain};
    matches!(
        error,
        Busy | ClusterDown
            | Denied
            | Loading
            | TryAgain
            | Generic(Cause::TooManyClients | Cause::Leaving)
    )
}

fn from_hello(reply: &[u8]) -> Option<Identity> {
    let field = |name: &str| {
        let items: Vec<_> = array_items(reply)?.collect();
        let pair = items.chunks_exact(2).find(|pair| bulk(pair[0]) == Some(name.as_bytes()))?;
        str::from_utf8(bulk(pair[1])?).ok()
    };
    let name = field(IdentityQuery::CLUSTER_NAME_FIELD).filter(|it| !it.is_empty());
    node(field(IdentityQuery::CLUSTER_FIELD)?, name)
}

fn from_info(reply: &[u8]) -> Option<Identity> {
    let text = String::from_utf8_lossy(bulk(reply)?);
    let field = |name: &str| text.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix(':'));
    if field("piccolo_version").is_none() {
        return Some(Identity::OtherServer);
    }
    node(field(IdentityQuery::CLUSTER_FIELD)?, None)
}

fn node(id: &str, name: Option<&str>) -> Option<Identity> {
    let cluster = ClusterId(u128::from_str_radix(id, 16).ok()?);
    Some(Identity::Node { cluster, cluster_name: name.map(str::to_owned) })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REDIS_HELLO: &str = "-ERR Syntax error in HELLO option 'CLUSTERID'\r\n";

    fn identify(replies: &[&str]) -> Result<Identity, Vec<u8>> {
        let mut replies = replies.iter().map(|it| it.as_bytes().to_vec());
        let outcome = IdentityQuery::default().run(|_| replies.next().ok_or(())).unwrap();
        assert_eq!(replies.next(), None);
        outcome
    }

    fn info(text: &str) -> String {
        format!("${}\r\n{text}\r\n", text.len())
    }

    #[test]
    fn hello_names_the_cluster_without_info() {
        let reply = Commands::of(&["piccolo_cluster", "1f", "piccolo_cluster_name", "shop"]).bytes;
        assert_eq!(identify(&[str::from_utf8(&reply).unwrap()]).ok(), node("1f", Some("shop")));
    }

    #[test]
    fn a_server_that_refuses_the_option_of_hello_is_known_by_info() {
        for (reply, identity) in [
            (info("piccolo_version:0.7.0\r\npiccolo_cluster:1f\r\n"), node("1f", None).unwrap()),
            (info("redis_version:7.0.15\r\n"), Identity::OtherServer),
            ("-NOPERM no\r\n".to_owned(), Identity::Unknown),
        ] {
            assert_eq!(identify(&[REDIS_HELLO, &reply]), Ok(identity));
        }
    }

    #[test]
    fn a_server_that_cannot_tell_now_is_not_taken_for_one_that_never_tells() {
        assert_eq!(identify(&[REDIS_HELLO, "-BUSY script\r\n"]), Err(b"BUSY script".to_vec()));
        assert_eq!(identify(&["-DENIED protected\r\n"]), Err(b"DENIED protected".to_vec()));
    }
}
