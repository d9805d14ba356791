//! Keeps the target equal to all masters of the source, and knows how far it is behind.

use std::fs::File;
use std::time::{Duration, Instant};

use super::activity::Activity;
use super::applier::Applier;
use super::decoder::Decoder;
use super::history::History;
use super::link::{LinkFlags, Position};
use super::modules::SourceModules;
use super::now;
use super::receiver::{Received, Receiver, Sample};
use super::snapshot::Snapshot;
use super::topology::SourceShard;
use super::translate::{Action, Translator, Write};
use super::writer::describe;
use crate::deadline::{Deadline, pause};
use crate::import::error::FollowError;
use crate::import::sides::Sides;
use crate::import::signals::Signals;
use crate::import::source::slots::Slots;
use crate::import::verify::CLOCK_SKEW_MILLIS_MAX;
use crate::transfer::progress::{print_line, unix_millis};
use crate::transfer::remote::connection::RetryingConnection;

const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(10);
const TARGET_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How writes of the source's clients are treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// They are applied.
    Following,
    /// They are applied, and the time of the last one is recorded.
    Draining,
    /// Only those are applied that complete a transaction.
    Stopping,
    /// They are an error, since the target expires keys by itself.
    Finished,
}

/// The replication from one set of masters.
pub(super) struct Replica<'a> {
    pub(super) applier: &'a mut Applier,
    pub(super) phase: Phase,
    pub(super) last_client_write_at: Instant,
    /// The command and key of a recent write that has delayed the cut-over.
    pub(super) delaying_write: Option<String>,
    sides: Sides,
    signals: &'a Signals,
    masters: Vec<Master>,
    earlier: History,
    are_libraries_stale: bool,
    target_check: Deadline,
}

struct Master {
    receiver: Receiver,
    slots: Slots,
    decoder: Decoder,
    translator: Translator,
    activity: Activity,
    /// The last sample whose writes the target has all acknowledged.
    applied: Option<Sample>,
    /// Whether the target may have keys in these slots.
    has_keys: bool,
    /// The end of the last snapshot or write that has added data to the target.
    data_offset: Option<u64>,
}

impl<'a> Replica<'a> {
    pub(super) fn start(
        sides: &Sides,
        link: &LinkFlags,
        applier: &'a mut Applier,
        signals: &'a Signals,
        earlier: History,
    ) -> Result<Self, FollowError> {
        let masters = SourceShard::discover(sides, &earlier)?.into_iter().map(|(shard, copied)| {
            print_line(&format!("requesting a snapshot from {}", shard.master));
            let known = copied.as_ref().filter(|it| earlier.positions.contains(it));
            let mut source =
                RetryingConnection::to_known_server(shard.master.clone(), sides.timeout);
            let modules = SourceModules::fetch(&mut source)?;
            Ok(Master {
                slots: shard.slots(),
                data_offset: known.map(|it| it.offset),
                receiver: Receiver::start(shard, sides, link, copied),
                decoder: Decoder::default(),
                translator: Translator::new(sides.databases(), modules),
                activity: Activity::default(),
                applied: None,
                has_keys: applier.has_written,
            })
        });
        Ok(Self {
            masters: masters.collect::<Result<_, FollowError>>()?,
            earlier,
            applier,
            phase: Phase::Following,
            last_client_write_at: now(),
            delaying_write: None,
            sides: sides.clone(),
            signals,
            are_libraries_stale: false,
            target_check: Deadline::after(TARGET_CHECK_INTERVAL),
        })
    }

    /// Applies a part of what each master has sent, or waits a moment if there is nothing.
    pub(super) fn step(&mut self) -> Result<(), FollowError> {
        if self.signals.is_stopped() {
            return Err(FollowError::Interrupted);
        }
        if self.target_check.remaining().is_none() {
            self.applier.check()?;
            self.target_check = Deadline::after(TARGET_CHECK_INTERVAL);
        }
        let mut is_idle = true;
        for at in 0..self.masters.len() {
            let received = self.masters[at].receiver.take()?;
            is_idle &= received.is_none();
            match received {
                Some(Received::Snapshot(file, offset)) => self.load(at, file, offset)?,
                Some(Received::Stream(bytes)) => self.replay(at, &bytes)?,
                None => {}
            }
            let Master { receiver, decoder, applied, .. } = &mut self.masters[at];
            *applied = receiver.take_sample(decoder.offset()).or(*applied);
        }
        if is_idle {
            pause(IDLE_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Applies the rest of each transaction that the target has in part, and no further writes.
    pub(super) fn stop_between_transactions(&mut self) -> Result<(), FollowError> {
        self.phase = Phase::Stopping;
        while self.masters.iter().any(|master| master.translator.is_in_transaction) {
            self.step()?;
        }
        Ok(())
    }

    /// Copies the function libraries if they may have changed. All masters must be reachable.
    pub(super) fn update_libraries(&mut self) -> Result<(), FollowError> {
        if std::mem::take(&mut self.are_libraries_stale) {
            let masters: Vec<_> = self.masters.iter().map(|it| it.receiver.master()).collect();
            self.applier.copy_libraries(&masters)?;
        }
        Ok(())
    }

    /// The target has every write that the source executed before this instant. `None` until all
    /// snapshots are loaded.
    pub(super) fn applied_until(&self) -> Option<Instant> {
        self.masters.iter().map(|master| master.applied.map(|sample| sample.taken_at)).min()?
    }

    /// The number of the source's keys, no earlier than [`Self::applied_until`].
    pub(super) fn source_key_count(&self) -> usize {
        self.masters.iter().filter_map(|master| master.applied).map(|it| it.key_count).sum()
    }

    /// The sides, with the address of a current master.
    pub(super) fn sides(&self) -> Sides {
        Sides { source: self.masters[0].receiver.master(), ..self.sides.clone() }
    }

    /// What has been followed since the command started.
    pub(super) fn history(&self) -> History {
        let position =
            |it: &Master| Some(Position { offset: it.data_offset?, ..it.receiver.position()? });
        History {
            positions: self.masters.iter().filter_map(position).collect(),
            complete_at: self.applied_until().unwrap_or(self.earlier.complete_at),
            replicas: &self.earlier.replicas | &self.masters[0].receiver.replicas(),
        }
    }

    fn load(&mut self, at: usize, file: File, offset: u64) -> Result<(), FollowError> {
        self.record_client_write()?;
        let master = &mut self.masters[at];
        let (source, mut target) = (master.receiver.master(), self.sides.open_target()?);
        let databases = self.sides.databases();
        let snapshot = Snapshot { file, source: &source, databases, signals: self.signals };
        snapshot.check(&mut target, &master.slots)?;
        self.applier.has_written = true;
        master.data_offset = Some(offset);
        if std::mem::replace(&mut master.has_keys, true) {
            self.applier.flush(self.sides.databases().targets(), &master.slots)?;
        }
        snapshot.load(&mut target, &mut self.applier.has_field_expiry)?;
        (master.decoder, master.applied) = (Decoder::at(offset), None);
        master.translator.reset();
        self.are_libraries_stale = true;
        Ok(())
    }

    fn replay(&mut self, at: usize, bytes: &[u8]) -> Result<(), FollowError> {
        self.masters[at].decoder.extend(bytes);
        let (mut writes, time) = (Vec::new(), unix_millis());
        while (self.phase != Phase::Stopping || self.masters[at].translator.is_in_transaction)
            && let Some(words) = self.masters[at].decoder.command()?
        {
            // A migration that is rolled back between two samples shows only here.
            if self.masters.len() > 1 && words[0].eq_ignore_ascii_case(b"RESTORE-ASKING") {
                return Err(FollowError::migration());
            }
            match self.masters[at].translator.translate(words, time)? {
                Action::Write(more) => {
                    if !more.iter().all(is_deletion) {
                        self.masters[at].data_offset = Some(self.masters[at].decoder.offset());
                    }
                    writes.extend(more);
                }
                Action::Flush(databases) => {
                    self.record_client_write()?;
                    self.apply(at, &std::mem::take(&mut writes))?;
                    self.applier.flush(databases, &self.masters[at].slots)?;
                }
                Action::CopyLibraries => {
                    self.record_client_write()?;
                    self.are_libraries_stale = true;
                }
                Action::None => {}
            }
        }
        self.apply(at, &writes)
    }

    fn apply(&mut self, at: usize, writes: &[Write]) -> Result<(), FollowError> {
        if writes.is_empty() {
            return Ok(());
        }
        let Master { activity, applied, .. } = &mut self.masters[at];
        let source_time = applied
            .map_or(0, |sample| sample.unix_millis + (now() - sample.taken_at).as_millis() as i64);
        let expired_until = source_time + CLOCK_SKEW_MILLIS_MAX;
        if self.phase == Phase::Following
            || activity.has_client_write(writes, &mut self.applier.control, expired_until)?
        {
            self.record_client_write()?;
            self.delaying_write =
                writes.last().filter(|_| self.phase == Phase::Draining).map(describe);
        }
        self.applier.apply(writes)
    }

    fn record_client_write(&mut self) -> Result<(), FollowError> {
        self.last_client_write_at = now();
        if self.phase == Phase::Finished { Err(FollowError::WrittenLate) } else { Ok(()) }
    }
}

/// A master sends these when keys or fields expire, even if it has no clients.
fn is_deletion(write: &Write) -> bool {
    matches!(&write.words[0][..], b"DEL" | b"UNLINK" | b"HDEL")
}
