//! Which targets a worker's clients are connected to, and when they connect again.

use std::ops::Range;

use super::Worker;
use crate::bench::generator::Generator;
use crate::bench::plan::Plan;
use crate::link::LinkError;
use crate::pool::LinkEventHandler as _;
use crate::spread::STALL_NANOS_MAX;
use crate::target::ProtocolKind;

/// The number of a thread's client among the clients of all threads.
pub(super) fn client_number(plan: &Plan, thread: usize, client: usize) -> usize {
    client * plan.thread_count + plan.thread_count - 1 - thread
}

impl<G: Generator> Worker<'_, G> {
    /// The nodes to which a client needs a connection.
    pub(super) fn nodes_of(&self, client: usize) -> Range<usize> {
        match self.plan.target.protocol {
            ProtocolKind::RespCluster => 0..self.pool.slots.nodes().len(),
            _ => self.client_targets[client]..self.client_targets[client] + 1,
        }
    }

    /// Gives a client without a connection the best target. It connects at once, unless all
    /// targets have failed: then it waits for `delay`.
    pub(super) fn move_client(&mut self, client: usize, now: u64, delay: u64) {
        let number = client_number(self.plan, self.thread_index, client);
        let (target, may_work) = self.spread.choose(number, now);
        self.client_targets[client] = target;
        let known = self.pool.find_link(client, target);
        let link = known.unwrap_or_else(|| self.pool.add_link(client, target));
        self.pending_reconnects.retain(|(_, other)| self.pool.client_of(*other) != client);
        self.pending_reconnects.push((if may_work { now } else { now + delay }, link));
    }

    /// A machine that is frozen or cut off does not close its connections. A client that routes
    /// by slot has nowhere else to go.
    pub(super) fn leave_stalled_targets(&mut self, now: u64) -> Result<(), String> {
        if self.pool.slots.nodes().len() == 1
            || self.plan.target.protocol == ProtocolKind::RespCluster
        {
            return Ok(());
        }
        for link in 0..self.pool.links.len() {
            let oldest = self.pool.links[link].in_flight().front();
            if oldest.is_some_and(|request| now > request.sent_at + STALL_NANOS_MAX) {
                self.on_link_error(link, &LinkError::Stalled)?;
            }
        }
        Ok(())
    }

    /// `--reconnect-every`: replaces the connections that have had all their requests.
    pub(super) fn renew_connections(&mut self, now: u64) {
        while let Some(client) = self.clients_to_reconnect.pop() {
            self.client_requests_left[client] =
                self.plan.requests_per_connection.unwrap_or(u64::MAX);
            self.has_room_since.get_or_insert(now);
            let mut links = self.pool.links_of(client);
            links.retain(|link| self.pool.links[*link].is_open_or_connecting());
            for link in &links {
                self.pool.close(*link, |_, _| ());
            }
            if self.plan.target.protocol == ProtocolKind::RespCluster {
                self.pending_reconnects.extend(links.into_iter().map(|link| (now, link)));
            } else if !links.is_empty() {
                self.move_client(client, now, 0);
            }
        }
    }

    /// Reconnects the links whose delay has passed. In a closed loop, refills their clients'
    /// pipelines.
    pub(super) fn reconnect(&mut self, now: u64) -> Result<(), String> {
        while let Some(at) = self.pending_reconnects.iter().position(|(due, _)| *due <= now) {
            let (_, link) = self.pending_reconnects.swap_remove(at);
            if !self.pool.links[link].is_open_or_connecting()
                && let Err(error) = self.pool.connect(link)
            {
                self.on_link_error(link, &error.into())?;
                continue;
            }
            if self.schedule.is_none() {
                self.fill_pipeline(self.pool.client_of(link), now);
            }
        }
        Ok(())
    }
}
