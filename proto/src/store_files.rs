//! The files and folders of a store, each declared once. Code takes a name from its row, and a list of names from a
//! column. `state/small_file.rs` reads and saves a file as its row says.
//!
//! A *row* is one line of the `store_files!` call below, which becomes a constant [`StoreFile`]. Its *columns* are the
//! constant's name, the path (`and` that of a second copy), the [`Format`], [`Follows`] and [`Backup`].
//!
//! A new file needs a row, or the rigs fail: see [`unlisted`]. The row's comment goes into the manual, with
//! `UPDATE=1 cargo test --test integration lists_the_files`.
use crate::small_file::Envelope::{self, FirstField, LastField, LastLine, Wrapper};
use Format::{Folder, Journaled, Plain, PrivateTable, Sealed, SharedTable};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::path::{Path, PathBuf};

/// How a file is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A folder whose module names the files in it.
    Folder,
    /// JSON without a checksum, or a format that the file's module defines.
    Plain,
    /// JSON that includes its checksum.
    Sealed(Envelope),
    /// JSON with a `.bak` and a `.sum` file. Only UringMQ writes it, so any other change is damage.
    PrivateTable,
    /// Such a table that operators and Apache's broker may write too.
    SharedTable,
    /// A shared table whose latest changes may be in a journal.
    Journaled,
}

/// What a file must agree with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Follows {
    Nothing,
    /// The state log has its rows, and records which version of the file covers them.
    StateLog,
    /// It describes this commit log, so a replica that sets its log aside deletes it.
    Log,
    /// As `Log`, and `store rebuild` replaces it.
    Records,
}

/// Whether the tier's snapshots copy a file of `config/`, and `store restore` writes it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backup {
    Yes,
    No,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreFile {
    /// The path from the store's root.
    pub relative: &'static str,
    /// The path of the second copy.
    pub second: Option<&'static str>,
    pub format: Format,
    pub follows: Follows,
    pub backup: Backup,
    /// The manual's description.
    pub contents: &'static str,
}

macro_rules! store_files {
    (@second) => { None };
    (@second $path:literal) => { Some($path) };
    ($(
        #[doc = $contents:literal]
        $row:ident => $path:literal $(and $second:literal)?, $format:expr, $follows:expr, $backup:expr;
    )*) => {
        $(
            #[doc = $contents]
            pub const $row: StoreFile = StoreFile {
                relative: $path,
                second: store_files!(@second $($second)?),
                format: $format,
                follows: $follows,
                backup: $backup,
                contents: $contents.trim_ascii(),
            };
        )*
        /// All rows. A snapshot reads its files in this order.
        pub const ALL: &[StoreFile] = &[$($row),*];
    };
}

store_files! {
    // The log, and what is built from it
    /// The records, in Apache's format, unless `storePathCommitLog` names other directories
    COMMIT_LOG => "commitlog", Folder, Follows::Nothing, Backup::No;
    /// Segments that are being created or deleted
    NEXT_SEGMENTS => "commitlog-next", Folder, Follows::Nothing, Backup::No;
    /// The bytes that truncations removed from the log
    CUT => "cut", Folder, Follows::Nothing, Backup::No;
    /// Apache's consume queues
    QUEUES => "consumequeue", Folder, Follows::Records, Backup::No;
    /// Apache's filter bitmaps; a rebuild only removes them
    QUEUE_EXTENSIONS => "consumequeue_ext", Folder, Follows::Records, Backup::No;
    /// Apache's batch consume queues
    BATCH_QUEUES => "batchconsumequeue", Folder, Follows::Records, Backup::No;
    /// Apache's key index
    INDEX => "index", Folder, Follows::Records, Backup::No;
    /// Checksums of the queues, and the inventory of queues and index files
    QUEUE_SUMS => "queuesums", Folder, Follows::Log, Backup::No;
    /// The messages that outlive their segment
    COMPACTED => "compacted", Folder, Follows::Log, Backup::No;
    /// The queues that have messages in `compacted/`
    KEPT_LIST => "config/keptFiles.json", Plain, Follows::Log, Backup::No;
    /// Apache's timer log
    TIMER_LOG => "timerlog", Folder, Follows::Log, Backup::No;
    /// Apache's timer wheel
    TIMER_WHEEL => "timerwheel", Plain, Follows::Log, Backup::No;

    // Starts and stops
    /// Apache's lock against a second broker
    LOCK => "lock", Plain, Follows::Nothing, Backup::No;
    /// Apache's marker of a broker that has not stopped cleanly
    ABORT => "abort" and "abort.copy", Plain, Follows::Nothing, Backup::No;
    /// Apache's record of how far the log, queues and index are synced
    CHECKPOINT => "checkpoint", Plain, Follows::Log, Backup::No;
    /// The end of each queue at a clean stop
    QUEUE_ENDS => "config/queueEnds.json", PrivateTable, Follows::Log, Backup::No;
    /// The ends of queues whose files a recovery or restore has yet to write
    KEPT_QUEUE_ENDS => "config/keptQueueEnds.json", Plain, Follows::Log, Backup::No;
    /// The shared-memory ring of `asyncFlushAck=MEMORY`
    RING => "config/ring.json", Plain, Follows::Log, Backup::No;
    /// The directories of a log that has several
    LOG_DIRS => "config/commitLogDirs.json", Plain, Follows::Nothing, Backup::No;
    /// An operator's consent to start without one of them
    ACCEPT_MISSING_SEGMENTS => "config/acceptMissingSegments", Plain, Follows::Nothing, Backup::No;
    /// The log offset at which each topic was deleted
    DELETED_TOPICS => "config/deletedTopics.json", PrivateTable, Follows::Nothing, Backup::No;
    /// The latest changes of a large `deletedTopics.json`
    DELETED_TOPICS_JOURNAL => "config/deletedTopics.json.journal", Plain, Follows::Nothing, Backup::No;
    /// What a recovery repaired
    REPAIR_REPORT => "config/repairReport.json", Plain, Follows::Nothing, Backup::No;
    /// The new files of an unfinished `store rebuild`
    REBUILD_NEW => "rebuild.new", Folder, Follows::Nothing, Backup::No;
    /// The files that `store rebuild` has replaced
    REBUILD_OLD => "rebuild.old", Folder, Follows::Nothing, Backup::No;

    // Metadata
    /// Apache's topics
    TOPICS => "config/topics.json", Journaled, Follows::StateLog, Backup::Yes;
    /// Apache's consumer groups
    GROUPS => "config/subscriptionGroup.json", Journaled, Follows::StateLog, Backup::Yes;
    /// Apache's consumer offsets
    OFFSETS => "config/consumerOffset.json", SharedTable, Follows::StateLog, Backup::Yes;
    /// Apache's consumer offsets while light queues are enabled
    LIGHT_OFFSETS => "config/lmqConsumerOffset.json", SharedTable, Follows::StateLog, Backup::Yes;
    /// Offset resets that no consumer has received
    PENDING_RESETS => "config/pendingResets.json", PrivateTable, Follows::StateLog, Backup::Yes;
    /// Apache's ordered pops in flight
    POP_ORDERS => "config/consumerOrderInfo.json", SharedTable, Follows::StateLog, Backup::Yes;
    /// Apache's choice of pull or POP for each group and topic
    REQUEST_MODES => "config/messageRequestMode.json", SharedTable, Follows::StateLog, Backup::Yes;
    /// Apache's static topics
    MAPPINGS => "config/topicQueueMapping.json", SharedTable, Follows::StateLog, Backup::Yes;
    /// Apache's SQL92 subscriptions
    FILTERS => "config/consumerFilter.json", SharedTable, Follows::Nothing, Backup::Yes;
    /// What tells a deleted topic or group from its successor
    GENERATIONS => "config/generations.json", PrivateTable, Follows::StateLog, Backup::Yes;
    /// The latest changes of a large `generations.json`
    GENERATIONS_JOURNAL => "config/generations.json.journal", Plain, Follows::Nothing, Backup::No;
    /// The consumers that the next start awaits
    MEMBERS => "config/consumerMembers.json", PrivateTable, Follows::Nothing, Backup::No;
    /// Users and policies
    USERS => "config/accessControl.json" and "accessControl.json", Sealed(FirstField), Follows::Nothing, Backup::No;
    /// The console's generated password
    CONSOLE_PASSWORD => "config/consolePassword", Plain, Follows::Nothing, Backup::No;

    // Delivery
    /// The steps of the wall clock
    CLOCK => "config/clock.json" and "clock.json", PrivateTable, Follows::Nothing, Backup::Yes;
    /// Apache's progress of each delay level
    DELAY_OFFSETS => "config/delayOffset.json", SharedTable, Follows::StateLog, Backup::No;
    /// Apache's progress of the timers
    TIMER_CHECK => "config/timercheck", Plain, Follows::Nothing, Backup::No;
    /// Apache's count of waiting timers for each topic
    TIMER_METRICS => "config/timermetrics", SharedTable, Follows::Nothing, Backup::No;
    /// The timers that were copied out of expiring segments
    TIMERS_CARRIED => "config/timerCarried.json", PrivateTable, Follows::Nothing, Backup::No;
    /// The progress within timer slots at a clean stop
    TIMER_STOPS => "config/timerStops.json", PrivateTable, Follows::Nothing, Backup::No;
    /// Popped messages in flight
    POP_LEASES => "config/popLeases.json", PrivateTable, Follows::Nothing, Backup::No;
    /// The messages that gRPC push consumers held at a clean stop, and the subscriptions of lite consumers
    GRPC_HOLDERS => "config/grpcHolders.json", Plain, Follows::Nothing, Backup::No;

    // Replication
    /// The id of the broker's group
    GROUP_ID => "config/groupId" and "groupId", Sealed(LastLine), Follows::Nothing, Backup::Yes;
    /// The settings that the replicas share
    GROUP_SETTINGS => "config/groupSettings.json" and "groupSettings.json",
        Sealed(Wrapper), Follows::Nothing, Backup::No;
    /// Where a start replays the state log from, and the queue locks
    STATE_LOG_POSITION => "config/stateLog.json", PrivateTable, Follows::Nothing, Backup::No;
    /// Apache's list of which master wrote each part of the log
    EPOCHS => "epochFileCheckpoint" and "epochFileCheckpoint.bak", Plain, Follows::Log, Backup::No;
    /// Apache's broker id from the controllers
    BROKER_IDENTITY => "brokerIdentity", Plain, Follows::Nothing, Backup::No;
    /// Apache's broker id while it is being requested
    REQUESTED_IDENTITY => "brokerIdentity-temp", Plain, Follows::Nothing, Backup::No;
    /// The controllers that their leader last listed
    CONTROLLER_MEMBERS => "controllerMembers", Plain, Follows::Nothing, Backup::No;
    /// The store's serial, and the controllers' record of the group
    REGISTRATION => "config/registration", Sealed(LastLine), Follows::Nothing, Backup::No;
    /// How far this replica's log is confirmed, and whether it is complete
    REPLICA_STATE => "config/replicaState.json", Sealed(LastField), Follows::Nothing, Backup::No;
    /// The peers, and the segments that the log should have
    LOG_EXTENT => "config/logExtent.json", Sealed(LastField), Follows::Nothing, Backup::No;
    /// A slave's master, for a start while the controllers are down
    LAST_MASTER => "config/lastMaster.json", Plain, Follows::Nothing, Backup::No;
    /// Marks a replica that has been a master without the controllers
    LED_WITHOUT_CONTROLLER => "config/ledWithoutController", Plain, Follows::Nothing, Backup::No;
    /// Makes the next start truncate the log
    CUT_ORDER => "config/cutOrder.json", Plain, Follows::Nothing, Backup::No;
    /// Makes the next start set aside the log that ends at this offset
    FRESH_START => "config/freshStart.json", Plain, Follows::Nothing, Backup::No;
    /// Offset resets that slaves may lack
    OFFSET_RESETS => "config/offsetResets.json", PrivateTable, Follows::Nothing, Backup::No;
    /// Offsets that were committed on a slave, and that its master may lack
    SLAVE_COMMITS => "config/slaveCommits.json", PrivateTable, Follows::Nothing, Backup::No;
    /// What a slave delivered while it acted as master
    ESCAPED => "config/escaped.json", PrivateTable, Follows::Nothing, Backup::No;

    // The tier
    /// The last known state of the tier's manifest
    TIER_STATE => "config/tierState", Plain, Follows::Nothing, Backup::No;
    /// The store's part in the last claim of the tier
    TIER_MEMBER => "tierMember", Plain, Follows::Nothing, Backup::No;
    /// Marks an unfinished `store restore`
    RESTORING => "restoring", Plain, Follows::Nothing, Backup::No;
    /// Marks a store from `store restore --read-only`
    READ_ONLY => "readOnly" and "config/readOnly", Plain, Follows::Nothing, Backup::No;

    // The other servers of `standalone` and `node`
    /// The files of the NameServer of `standalone` or a node
    NAMESRV => "namesrv", Folder, Follows::Nothing, Backup::No;
    /// The files of a node's controller
    CONTROLLER => "controller", Folder, Follows::Nothing, Backup::No;
    /// A node's description of itself
    NODE_CARD => "node.json", Sealed(LastLine), Follows::Nothing, Backup::No;
    /// The lock against a second node
    NODE_LOCK => "node.lock", Plain, Follows::Nothing, Backup::No;
    /// A node's settings
    NODE_CONF => "node.conf", Plain, Follows::Nothing, Backup::No;
    /// The NameServers of the cluster's other groups
    NAME_SERVERS => "nameServers", Sealed(LastLine), Follows::Nothing, Backup::No;
    /// A node's finding that it has met another cluster
    TWO_CLUSTERS => "twoClusters", Sealed(LastLine), Follows::Nothing, Backup::No;
    /// An operator's consent to go on without the data of lost nodes
    ACCEPT_LOSS => "acceptLoss", Plain, Follows::Nothing, Backup::No;

    // Only Apache's broker writes these
    /// Apache's compaction logs, which UringMQ only reads
    APACHE_COMPACTION => "compaction", Folder, Follows::Nothing, Backup::No;
    /// Apache's count of half messages, which UringMQ ignores
    TRANSACTION_METRICS => "config/transactionMetrics", Plain, Follows::Nothing, Backup::No;
    /// Apache's popped messages in RocksDB, which UringMQ only checks
    ROCKSDB_POPS => "kvStore", Folder, Follows::Nothing, Backup::No;
    /// The same of its timers, transactions and key index
    ROCKSDB_MESSAGES => "rocksdbstore", Folder, Follows::Nothing, Backup::No;
    /// The same of its topics
    ROCKSDB_TOPICS => "config/topics", Folder, Follows::Nothing, Backup::No;
    /// The same of its consumer groups
    ROCKSDB_GROUPS => "config/subscriptionGroups", Folder, Follows::Nothing, Backup::No;
    /// The same of its consumer offsets
    ROCKSDB_OFFSETS => "config/consumerOffsets", Folder, Follows::Nothing, Backup::No;
    /// Those three tables with `useSingleRocksDBForAllConfigs`
    ROCKSDB_TABLES => "config/metadata", Folder, Follows::Nothing, Backup::No;
    /// Those three tables with `configManagerVersion=v2`
    ROCKSDB_TABLES_V2 => "config/rdb", Folder, Follows::Nothing, Backup::No;
}

/// The folder of most small files.
pub const CONFIG_DIR: &str = "config";

/// The folders that the store at `root` can have. The root itself may hold other files too.
pub fn folders(root: &Path) -> impl Iterator<Item = PathBuf> {
    let rows = ALL.iter().filter(|file| file.format == Folder);
    rows.map(|folder| folder.relative).chain([CONFIG_DIR]).map(|folder| root.join(folder))
}

impl StoreFile {
    /// Returns the contents of a file that holds `value`.
    pub fn encode(&self, value: &impl Serialize) -> io::Result<Vec<u8>> {
        match self.format {
            Format::Sealed(envelope) => envelope.seal(value),
            _ => Ok(serde_json::to_vec(value)?),
        }
    }

    /// Returns the value in a file. Fails if it is damaged.
    pub fn decode<T: DeserializeOwned>(&self, file: &[u8]) -> io::Result<T> {
        match self.format {
            Format::Sealed(envelope) => envelope.open(file),
            _ => Ok(serde_json::from_slice(file)?),
        }
    }

    /// The last part of the path.
    pub const fn name(&self) -> &'static str {
        let mut start = self.relative.len();
        while start > 0 && self.relative.as_bytes()[start - 1] != b'/' {
            start -= 1;
        }
        self.relative.split_at(start).1
    }

    pub fn path(&self, root: &Path) -> PathBuf {
        root.join(self.relative)
    }

    /// The path of the main copy, and then that of the second, if the file has one.
    pub fn copies(&self, root: &Path) -> Vec<PathBuf> {
        [self.relative].into_iter().chain(self.second).map(|copy| root.join(copy)).collect()
    }

    /// The copies, and all files that saving or repairing them can leave.
    pub fn with_companions(&self, root: &Path) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for copy in [self.relative].into_iter().chain(self.second) {
            let path = root.join(copy);
            paths.extend(self.format.endings().iter().map(|ending| root.join(format!("{copy}{ending}"))));
            if matches!(self.format, Plain | Sealed(_)) {
                // A blocking save replaces the extension instead of adding one.
                paths.extend(["tmp", "new", "reserve"].map(|extension| path.with_extension(extension)));
            }
            paths.push(path);
        }
        paths
    }

    /// The name of the file's journal, if it can have one.
    pub fn journal(&self) -> Option<String> {
        (self.format == Journaled).then(|| format!("{}.journal", self.name()))
    }

    /// Whether it is a table that operators or Apache's broker may write.
    pub fn is_editable(&self) -> bool {
        matches!(self.format, SharedTable | Journaled)
    }
}

impl Format {
    fn endings(self) -> Vec<&'static str> {
        const OF_FILE: &[&str] = &[".tmp", ".bak", ".bak.tmp", ".broken"];
        const OF_TABLE: &[&str] = &[".sum", ".bak.broken"];
        const OF_JOURNAL: &[&str] = &[".journal", ".journal.tmp", ".journal.outdated"];
        match self {
            Folder => Vec::new(),
            Plain | Sealed(_) => OF_FILE.to_vec(),
            PrivateTable | SharedTable => [OF_FILE, OF_TABLE].concat(),
            Journaled => [OF_FILE, OF_TABLE, OF_JOURNAL].concat(),
        }
    }
}

/// The rows with this value in their column [`Follows`].
pub fn following(what: Follows) -> impl Iterator<Item = &'static StoreFile> {
    ALL.iter().filter(move |file| file.follows == what)
}

/// What to do with a store whose tables are in RocksDB.
pub const ROCKSDB_ADVICE: &str = "tables are read from JSON files, not from RocksDB. Export them while the Apache broker runs: with \
    `mqadmin rocksDBConfigToJson`, or with `mqadmin exportMetadata` for configManagerVersion=v2 (see docs/migrate/migration.md)";
