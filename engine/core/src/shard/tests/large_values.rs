//! Counts the copies of large values between a socket and the store.

use piccolo_schema::time::Now;

use crate::shard::protocol::encode_command;
use crate::shard::testing::{connect, leader};
use crate::shard::{ConnectionId, Shard};

const SCRATCH_BYTES: usize = 64 << 10;

/// How some input has reached the shard.
#[derive(Default)]
struct Reads {
    count: usize,
    copied_bytes: usize,
    /// The address after the last byte that was read directly.
    end_address: usize,
}

/// Passes in `input` as the event loop does, if up to `available` bytes arrive for each turn.
fn send(shard: &mut Shard, client: ConnectionId, mut input: &[u8], available: usize) -> Reads {
    let mut reads = Reads::default();
    while !input.is_empty() {
        let arrived = &input[..input.len().min(available)];
        let wanted = shard.read_capacity(client);
        let direct = shard.receive_directly(client, |buffer| {
            let bytes = arrived.len().min(buffer.capacity() - buffer.len());
            buffer.extend_from_slice(&arrived[..bytes]);
            reads.end_address = buffer.as_ptr_range().end.addr();
            bytes
        });
        let bytes = direct.unwrap_or_else(|| {
            let bytes = arrived.len().min(wanted).min(SCRATCH_BYTES);
            shard.received(client, &arrived[..bytes]);
            reads.copied_bytes += bytes;
            bytes
        });
        assert!((1..=wanted.min(1100 << 10)).contains(&bytes), "{bytes} bytes");
        (input, reads.count) = (&input[bytes..], reads.count + 1);
        shard.turn();
    }
    reads
}

fn take_output(shard: &mut Shard, client: ConnectionId) -> Vec<u8> {
    let mut output = Vec::new();
    while let bytes @ 1.. = shard.output(client).len() {
        output.extend_from_slice(shard.output(client));
        shard.sent(client, bytes);
    }
    output
}

fn shard_with_client() -> (Shard, ConnectionId) {
    let mut shard = leader(Now::default());
    let client = connect(&mut shard);
    shard.use_vectored_writes(client);
    (shard, client)
}

fn set(bytes: usize) -> Vec<u8> {
    encode_command(&[b"SET", b"k", &vec![b'x'; bytes]])
}

#[test]
fn only_the_start_of_the_first_large_command_is_copied() {
    for (bytes, count) in [(70_000, 1), (600_000, 2)] {
        let (mut shard, client) = shard_with_client();
        let [first, second] = [(); 2].map(|()| send(&mut shard, client, &set(bytes), usize::MAX));
        assert_eq!((first.copied_bytes, first.count), (SCRATCH_BYTES, 2));
        assert_eq!((second.copied_bytes, second.count), (0, count));
        assert_eq!(take_output(&mut shard, client), b"+OK\r\n+OK\r\n");
    }
}

#[test]
fn a_long_value_is_sent_from_where_it_was_read() {
    let (mut shard, client) = shard_with_client();
    let reads = send(&mut shard, client, &set(600_000), usize::MAX);
    send(&mut shard, client, b"GET k\r\n", usize::MAX);
    let [before, value, after] = shard.output_slices(client);
    assert_eq!((before, after), (&b"+OK\r\n$600000\r\n"[..], &b"\r\n"[..]));
    assert_eq!(value.as_ptr_range().end.addr() + after.len(), reads.end_address);
}

#[test]
fn clients_with_vectored_writes_share_a_value_of_70_kb() {
    let (mut shard, first) = shard_with_client();
    let [second, plain] = [(); 2].map(|()| connect(&mut shard));
    shard.use_vectored_writes(second);
    send(&mut shard, first, &set(70_000), usize::MAX);
    for client in [first, second, plain] {
        send(&mut shard, client, b"GET k\r\n", usize::MAX);
    }
    let [first, second, plain] = [first, second, plain].map(|it| shard.output_slices(it)[1]);
    assert_eq!((first.as_ptr(), first.len(), plain.len()), (second.as_ptr(), 70_000, 0));
}

#[test]
fn no_capacity_is_kept_for_a_large_command_that_does_not_come() {
    let (mut shard, client) = shard_with_client();
    send(&mut shard, client, &set(200_000), usize::MAX);
    assert_eq!(shard.receive_directly(client, |_| ()), Some(()));
    assert_eq!(shard.clients.connections.get(client).unwrap().inbox.capacity(), 8 << 10);
    assert_eq!(shard.receive_directly(client, |_| ()), None);
}

#[test]
fn values_of_changing_sizes_arrive_intact() {
    let sizes = [70_000, 600_000, 9, 300_000, 32_768, 250_000, 20_000, 2_000_000, 262_144];
    let values = sizes.map(|bytes| "0123456789a".repeat(bytes / 11 + 1)[..bytes].to_owned());
    let sets = values.each_ref().map(|it| encode_command(&[b"SET", b"k", it.as_bytes(), b"GET"]));
    let replies = values.map(|it| format!("${}\r\n{it}\r\n", it.len())).concat();
    for (available, pipeline) in
        [(5000, 1), (100_000, 1), (100_000, 9), (usize::MAX, 1), (usize::MAX, 9)]
    {
        let (mut shard, client) = shard_with_client();
        for commands in sets.chunks(pipeline) {
            send(&mut shard, client, &commands.concat(), available);
        }
        send(&mut shard, client, b"GET k\r\n", available);
        let is_intact = take_output(&mut shard, client) == format!("$-1\r\n{replies}").as_bytes();
        assert!(is_intact, "{available} bytes a turn, pipeline {pipeline}");
    }
}
