//! The metrics of the WAL and its disk.

use piccolo_core::shard::SharedCounters;

use super::families::Families;

/// Adds the WAL metrics. Without a data directory they report a healthy state.
pub(super) fn log(shared: &[SharedCounters], out: &mut Families) {
    let Some(SharedCounters { wal_writer, .. }) = shared.first() else { return };
    let wal_buffers = || shared.iter().map(|shared| &shared.wal);
    out.gauge("piccolo_log_bytes", "Size of the WAL on disk.").set(wal_writer.bytes.get());
    out.counter("piccolo_log_written_bytes_total", "Bytes written to the WAL, by kind.")
        .with(&[("kind", "change")], wal_writer.change_bytes.get() as f64)
        .with(&[("kind", "image")], wal_writer.checkpoint_bytes.get() as f64);
    let lag = wal_buffers().map(|journal| journal.lag_micros.get()).max().unwrap_or(0);
    out.gauge("piccolo_log_unsynced_seconds", "Age of the oldest change that is not durable.")
        .set_f64(lag as f64 / 1e6);
    out.histogram("piccolo_log_sync_seconds", "Duration of WAL fsync calls.")
        .durations(&[], [&wal_writer.syncs].into_iter());
    out.counter("piccolo_log_failures_total", "Failed WAL writes and fsyncs.")
        .set(wal_writer.failures.get());
    out.gauge("piccolo_log_state", "Disk state: 0 healthy, 1 slow, 2 full, 3 failing.")
        .set(SharedCounters::disk_fault(shared));
    out.gauge("piccolo_log_read_ratio", "Progress of WAL replay at startup, from 0 to 1.")
        .set_f64(wal_writer.read_ratio());
    out.gauge("piccolo_disk_free_bytes", "Bytes free on the disk of the data directory.")
        .set(wal_writer.free_bytes.get());
}
