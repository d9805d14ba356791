//! Auctions, which show whether transactions are strictly serializable with reads at followers.
//!
//! A bidder's transaction reads an auction's state in one slot, and uses its count of bids in
//! another. A second client closes the auction at about the same time. As soon as that is
//! acknowledged, the count is read at every node. If the transaction has found the auction open, it
//! precedes those reads, so none may return a lower count.

use super::{CONNECTIONS_MAX, RANDOM_CONNECTIONS_MAX};
use crate::client::Expected;
use crate::reply::Value;
use crate::world::World;

/// Spaces would separate the arguments of the command.
const BID_SCRIPT: &str = "return(not(redis.call('GET',KEYS[1]))and(redis.call('INCR',KEYS[2])))";

/// What a command does in its auction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AuctionStep {
    /// `WATCH` of the state.
    Watch,
    /// The `GET` of the state that follows.
    ReadState,
    /// A script or an `EXEC`, which returns the count if the auction is open.
    Transaction,
    /// The `SET` of the state.
    Close,
    /// A `GET` of the count after the close.
    ReadCount,
}

/// An auction is open while its state does not exist.
#[derive(Debug, Default)]
struct Auction {
    state_key: String,
    count_key: String,
    /// The faults before its start that may have lost writes. A further one ends the auction.
    loss_count: usize,
    is_watched: bool,
    count_while_open: i64,
    count_after_close_min: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct Auctions {
    all: Vec<Auction>,
    /// The auction whose transaction has just been sent.
    pub(super) to_close: Option<usize>,
}

impl World {
    /// Uses new keys. The count is in the slot of a register, whose readers keep the permits
    /// coming.
    pub(super) fn start_auction(&mut self) {
        let load = &mut self.local_reads;
        let (number, tags) =
            (load.auctions.all.len(), load.registers.tags_of_auction(&mut self.time));
        let state = format!("{{{}}}state{number}", tags[0]);
        let count = format!("{{{}}}bids{number}", tags[1]);
        load.auctions.all.push(Auction {
            state_key: state.clone(),
            count_key: count.clone(),
            loss_count: load.registers.loss_count,
            ..Auction::default()
        });
        load.auctions.to_close = Some(number);
        let step = |words, step| (words, Expected::Auction(number, step));
        let commands = match self.time.random_below(3) {
            0 => {
                vec![step(format!("EVAL {BID_SCRIPT} 2 {state} {count}"), AuctionStep::Transaction)]
            }
            1 => vec![
                step(format!("WATCH {state}"), AuctionStep::Watch),
                step(format!("GET {state}"), AuctionStep::ReadState),
            ],
            // The transaction only reads, and may see a bid that is not committed yet.
            _ => {
                let bid = unchecked(format!("INCR {count}"));
                self.send_to_random_host(RANDOM_CONNECTIONS_MAX, vec![bid]);
                transaction(number, [format!("GET {state}"), format!("GET {count}")])
            }
        };
        self.send_to_random_host(RANDOM_CONNECTIONS_MAX + 1, commands);
    }

    pub(super) fn close_auction(&mut self, number: usize) {
        let words = format!("SET {} closed", self.local_reads.auctions.all[number].state_key);
        let close = (words, Expected::Auction(number, AuctionStep::Close));
        self.send_to_random_host(RANDOM_CONNECTIONS_MAX + 2, vec![close]);
    }

    /// Reacts to the reply to an [`Expected::Auction`]. Returns a message for an anomaly.
    pub(crate) fn on_auction_reply(
        &mut self,
        client: usize,
        (number, step): (usize, AuctionStep),
        reply: &Value,
    ) -> Option<String> {
        let auction = &mut self.local_reads.auctions.all[number];
        match (step, reply) {
            (AuctionStep::Watch, Value::Status(_)) => auction.is_watched = true,
            (AuctionStep::ReadState, Value::Bulk(None)) if auction.is_watched => {
                let bid = transaction(number, [format!("INCR {}", auction.count_key)]);
                self.send_pipeline_now(client, bid);
            }
            // The connection's next transaction must not depend on this auction.
            (AuctionStep::ReadState, _) => {
                self.send_pipeline_now(client, vec![unchecked("UNWATCH".to_owned())]);
            }
            (AuctionStep::Transaction, Value::Integer(count)) => auction.count_while_open = *count,
            (AuctionStep::Transaction, Value::Array(Some(items))) => {
                if let [count] | [Value::Bulk(None), count] = &items[..] {
                    auction.count_while_open = count.number().unwrap_or(0);
                }
            }
            (AuctionStep::Close, Value::Status(_)) => {
                let expected = Expected::Auction(number, AuctionStep::ReadCount);
                let read = (format!("GET {}", auction.count_key), expected);
                for host in 0..self.hosts.len() {
                    if let Some(reader) = self.idle_client(host, CONNECTIONS_MAX) {
                        self.send_pipeline_now(reader, vec![read.clone()]);
                    }
                }
            }
            (AuctionStep::ReadCount, Value::Bulk(_)) => {
                let count = reply.number().unwrap_or(0);
                let lowest = auction.count_after_close_min.get_or_insert(count);
                *lowest = count.min(*lowest);
            }
            _ => {}
        }
        let auction = &self.local_reads.auctions.all[number];
        (auction.loss_count == self.local_reads.registers.loss_count
            && auction.count_after_close_min? < auction.count_while_open)
            .then(|| format!("not strictly serializable: a read misses a bid in {auction:?}"))
    }

    fn send_to_random_host(&mut self, connections_max: usize, commands: Vec<(String, Expected)>) {
        let host = self.time.random_below(self.hosts.len());
        if let Some(client) = self.idle_client(host, connections_max) {
            self.send_pipeline_now(client, commands);
        }
    }
}

fn transaction(number: usize, queued: impl IntoIterator<Item = String>) -> Vec<(String, Expected)> {
    let exec = ("EXEC".to_owned(), Expected::Auction(number, AuctionStep::Transaction));
    std::iter::once("MULTI".to_owned()).chain(queued).map(unchecked).chain([exec]).collect()
}

fn unchecked(words: String) -> (String, Expected) {
    (words, Expected::Calls(Vec::new()))
}
