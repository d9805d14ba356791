//! Stores and looks up script texts. They are keys in a database of their own, so they are
//! replicated, migrated and written to the WAL like other keys. In a cache, each node also has a
//! [copy](super::leader::code_copy).

use std::sync::Arc;

use piccolo_command::script::cache::ScriptSha;
use piccolo_resp::{Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::link::RequestKind;
use piccolo_schema::locator::Locator;
use piccolo_schema::shard_message::code::CodeMessage;

use super::code_exchange::{change_scripts, find_script};
use crate::shard::features::keyspace::sweep::{Sweep, SweepKind};
use crate::shard::protocol::failure::{Cause, Failure, Reason, cause_of};
use crate::shard::protocol::{SlotRequest, encode_command};
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task};

/// An operation on script texts.
#[derive(Debug)]
pub(crate) enum ScriptSourceOperation {
    /// SCRIPT LOAD: stores this text in the cluster under its SHA-1.
    Load(ScriptSha, Arc<[u8]>),
    /// SCRIPT EXISTS: whether each script is known, and the name to look up if that is undecided.
    Exists(Vec<(bool, Option<ScriptSha>)>),
}

impl ScriptSourceOperation {
    /// Writes the client's reply: the SHA-1 for `Load`, 1 or 0 per script for `Exists`.
    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Self::Load(name, _) => reply.bulk(&name.0),
            Self::Exists(all) => {
                reply.array(all.len());
                for (is_known, _) in all {
                    reply.integer((*is_known).into());
                }
            }
        }
    }

    pub(crate) fn into_task(mut self) -> Task {
        Task::new(OnDisconnect::Cancel, async move {
            match &mut self {
                Self::Load(name, text) => store(name, text).await?,
                Self::Exists(all) => look_up(all).await,
            }
            Ok(task::reply(|reply| self.write(reply)))
        })
    }
}

/// Fetches a text into the shard's cache, for a command that waits for it. There is no reply.
pub(crate) fn fetch_script_task(name: ScriptSha) -> Task {
    Task::new(OnDisconnect::Cancel, async move {
        let mut text = find_script(name).await;
        if text.is_none() {
            let answer = call::slot(request(0, &[b"GET", &name.0])).await.unwrap_or_default();
            text = value::bulk(&answer).map(<[u8]>::to_vec);
        }
        if let Some(text) = text {
            with_shard(|shard| shard.slots.scripts.cache_script(name, &text.into()));
        }
        Ok(Vec::new())
    })
}

/// Deletes the texts in all slots and copies.
pub(super) fn flush_task() -> Task {
    Task::new(OnDisconnect::Continue, async {
        change_scripts(|| CodeMessage::FlushScripts(task::now().wall)).await;
        Sweep::new(SweepKind::FlushDb, Locator::plain(), Database::SCRIPTS, None)
            .into_task()
            .run()
            .await
    })
}

/// Stores a text, and tries once more after an unknown outcome.
async fn store(name: &ScriptSha, text: &[u8]) -> Result<(), Failure> {
    let is_copied = change_scripts(|| CodeMessage::Script(text.to_vec())).await;
    let set = || SlotRequest { is_write: true, ..request(0, &[b"SETNX", &name.0, text]) };
    let mut answer = call::slot(set()).await;
    if cause_of(&answer) == Some(Cause::Unknown) {
        answer = call::slot(set()).await;
    }
    match cause_of(&answer) {
        // This node has cached the script, and a full store must not prevent a lock's release.
        Some(Cause::Refused(Reason::Memory | Reason::Disk | Reason::ReadOnly)) => Ok(()),
        Some(Cause::Refused(Reason::Unreachable)) if is_copied => Ok(()),
        _ => answer.map(drop),
    }
}

/// A text whose lookup fails counts as unknown: clients then send it again.
async fn look_up(scripts: &mut [(bool, Option<ScriptSha>)]) {
    for script in &mut *scripts {
        if let Some(name) = script.1
            && find_script(name).await.is_some()
        {
            *script = (true, None);
        }
    }
    for (part, (_, name)) in (0..).zip(&*scripts) {
        call::send(name.map(|name| request(part, &[b"EXISTS", &name.0])));
    }
    while let Some((part, answer)) = call::next_answer().await {
        scripts[part as usize].0 = answer.is_ok_and(|reply| value::integer(&reply) == Some(1));
    }
}

/// The request for a command whose first argument is the name of a script.
fn request(task_part_id: u32, words: &[&[u8]]) -> SlotRequest<'static> {
    let (database, kind) = (Database::SCRIPTS, RequestKind::Command);
    let (slot, body) = (Locator::plain().slot(database, words[1]), encode_command(words).into());
    SlotRequest { task_part_id, slot, database, kind, is_write: false, body }
}
