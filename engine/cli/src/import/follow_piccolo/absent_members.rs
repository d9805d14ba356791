//! The source's unreachable members that delay a cut-over, because they may hold popped elements.

use std::time::Duration;

use piccolo_resp::value;
use piccolo_text::shell::quoted;
use piccolo_wal::cluster_backup::message::POP_HOLDERS_QUERY;

use crate::deadline::Deadline;
use crate::import::error::FollowError;
use crate::transfer::error::ImportError;
use crate::transfer::progress::print_line;
use crate::transfer::remote::connection::RetryingConnection;

/// The wait of one cut-over.
#[derive(Default)]
pub(super) struct AbsentMembers {
    /// The members that the operator was last told about.
    names: Vec<String>,
    deadline: Option<Deadline>,
}

impl AbsentMembers {
    /// Names the members that the source waits for. Fails once they have taken `timeout`.
    pub(super) fn check(
        &mut self,
        source: &mut RetryingConnection,
        timeout: Duration,
    ) -> Result<(), FollowError> {
        let Some(names) = query(source)?.filter(|it| !it.is_empty()) else { return Ok(()) };
        if self.deadline.get_or_insert_with(|| Deadline::after(timeout)).remaining().is_none() {
            return Err(FollowError::AbsentMembers(describe(&names)));
        }
        if names != self.names {
            let (seconds, why) = (timeout.as_secs(), describe(&names));
            print_line(&format!("the cut-over waits up to {seconds} s (--wait), because {why}"));
            self.names = names;
        }
        Ok(())
    }
}

/// The members' names; `None` if the node replies with an error.
fn query(source: &mut RetryingConnection) -> Result<Option<Vec<String>>, ImportError> {
    let reply = source.call(&[b"PICCOLO.BACKUP", POP_HOLDERS_QUERY[0], POP_HOLDERS_QUERY[1]])?;
    let name = |item| Some(String::from_utf8_lossy(value::bulk(item)?).into_owned());
    Ok(value::array_items(&reply).and_then(|items| items.map(name).collect()))
}

fn describe(names: &[String]) -> String {
    let removals: Vec<_> =
        names.iter().map(|it| format!("`piccolo remove {}`", quoted(it))).collect();
    let (subject, pronoun) = if names.len() == 1 { ("node", "it") } else { ("nodes", "them") };
    format!(
        "the source's unreachable {subject} {} may hold elements that blocking commands have \
         popped and no client has received: reconnect or restart {pronoun}, or give up those \
         elements with {}",
        names.join(", "),
        removals.join(" and ")
    )
}
