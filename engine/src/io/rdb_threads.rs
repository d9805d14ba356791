//! Starts the threads that write RDB files: one at a time for saves, and one for `redis-cli --rdb`.

mod downloader;
mod saver;
mod space;

use std::sync::Arc;

use piccolo_core::rdb::RdbRequests;
use piccolo_core::rdb::saves::Saves;
use piccolo_core::shard::SharedCounters;
use piccolo_schema::time::Now;

pub(super) use self::downloader::Downloader;
pub(super) use self::saver::Saver;
use self::space::WalSpace;
use super::data_directory::DataDirectory;
use super::redis_directory::DumpFile;
use super::thread_waker::ThreadWaker;
use crate::config::ServeConfig;

/// What both kinds of threads need.
#[derive(Debug)]
pub(super) struct RdbContext {
    shards: Arc<[SharedCounters]>,
    reactor: Arc<ThreadWaker>,
    dump: Option<Arc<DumpFile>>,
    wal: Option<WalSpace>,
}

impl RdbContext {
    /// Lets the shards make requests. The WAL must not have been written yet.
    pub(super) fn new(
        config: &ServeConfig,
        directory: Option<&DataDirectory>,
        shards: Arc<[SharedCounters]>,
        reactor: Arc<ThreadWaker>,
        now: Now,
    ) -> Arc<Self> {
        let (dump, directory) = (DumpFile::of(config), config.disk.as_ref().and(directory));
        let saves = dump.as_ref().map(|dump| {
            let used = directory.filter(|it| it.wal_loader.reader.bytes() > 0);
            Saves::new(now, used.and_then(|_| dump.stale_unix_seconds(now.wall.0 / 1000)))
        });
        RdbRequests::of(&shards).enable(reactor.clone().into(), saves);
        Arc::new(Self {
            shards,
            reactor,
            dump: dump.map(Arc::new),
            wal: directory.map(WalSpace::of),
        })
    }

    fn requests(&self) -> &RdbRequests {
        RdbRequests::of(&self.shards)
    }
}
