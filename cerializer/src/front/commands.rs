//! Redis commands, passed to a node as they are.

use hyper::Request;

use super::body::no_answer;
use super::budget::{DOCUMENT_BYTES_MAX, Share};
use super::inbound::Inbound;
use super::service::Service;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, whole};
use crate::http::upstash::{Call, Shape};
use crate::http::{query, route};
use crate::key::Key;
use crate::resp::Commands;
use crate::upstream::answer::Failure;

impl Service {
    /// What Upstash's clients send.
    pub(super) async fn commands(
        &self,
        shape: Shape,
        mut request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let database = route::database(request.uri().path())?;
        let [] = query::parse(request.uri().query(), []).map_err(Problem::bad_request)?;
        let bytes_max = DOCUMENT_BYTES_MAX.min(self.body_bytes_max as usize);
        let body = self.document(request.body_mut(), bytes_max).await?;
        let call = Call::of(shape, request.headers(), &body)?;
        let mut share = self.budget.share();
        let key = Key { database, name: &call.key };
        let replies = self.execute(key, &call.commands, &mut share).await?;
        let (status, text) = call.answer(&replies);
        share.cover(text.len()).map_err(|_| no_room())?;
        Ok(whole(status, "application/json", share.holding(text)))
    }

    /// The replies to `commands`, which are sent once, if possible to the owner of `key`. They
    /// run in its database, and must not select another.
    pub(super) async fn execute(
        &self,
        key: Key<'_>,
        commands: &Commands,
        share: &mut Share<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let _permit = self.room().await?;
        let connection = self.cluster.redis(key).await;
        let connection = connection.map_err(|failure| no_answer(&failure, true))?;
        let fits = |bytes| bytes <= DOCUMENT_BYTES_MAX && share.cover(bytes).is_ok();
        let replies = tokio::time::timeout(self.node_timeout, connection.exchange(commands, fits));
        let failure = match replies.await {
            Ok(Ok(Some(replies))) => {
                self.cluster.idle.put_back(connection);
                return Ok(replies);
            }
            Ok(Ok(None)) => return Err(no_room()),
            Ok(Err(error)) => Failure::Lost { sent: true, why: error.to_string() },
            Err(_) => Failure::Timeout,
        };
        self.cluster.note(&failure);
        Err(no_answer(&failure, true))
    }
}

fn no_room() -> Problem {
    let detail = "the commands may have been executed, but their replies pass 16 MiB, or the \
                  memory that other requests have left: ask for less at once";
    Problem::new(Kind::OutcomeUnknown, detail)
}
