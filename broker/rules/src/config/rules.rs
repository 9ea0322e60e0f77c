//! Checks constraints between configuration values, and derives the values that depend on other keys or on the machine.
use super::{AsyncFlushAck, BrokerConfig, BrokerRole, FlushDiskType, HostPort, Machine};
use std::path::Path;
use uringmq_config::settings::listed::Fault;
use uringmq_filter::bloom::Bloom;
use uringmq_proto::queue_extension::EXTENSION_FILE_BYTES_MIN;
use uringmq_proto::queue_extension::MAP_BYTES_MAX;
use uringmq_proto::store_files;

/// The maximum file size. Apache's formats keep file offsets in a Java `int`.
const FILE_BYTES_MAX: u64 = i32::MAX as u64;
const PAGE_BYTES: u64 = 4096;
const QUEUE_ENTRY_BYTES: u64 = 20;
const BATCH_ENTRY_BYTES: u64 = 46;

impl BrokerConfig {
    /// Fills in the settings whose defaults depend on other keys or on the machine, and rounds sizes.
    pub(super) fn complete(&mut self, machine: &Machine, warnings: &mut Vec<String>) -> Result<(), Fault> {
        if self.broker_name.is_empty() {
            self.broker_name = machine.host_name.clone();
        }
        self.complete_implied();
        self.complete_addresses(machine, warnings)?;
        if self.ha_listen_port == 0 && self.listen_port != 0 {
            self.ha_listen_port =
                self.listen_port.checked_add(1).ok_or(("listenPort", "leaves no port for haListenPort".to_owned()))?;
        }
        if self.store_root.as_os_str().is_empty() {
            self.store_root = machine.home.join("store");
        }
        if self.commit_log_dir.as_os_str().is_empty() {
            if self.store_root.to_string_lossy().contains(',') {
                let why = "contains a comma, which would split the default of storePathCommitLog; set that key";
                return Err(("storePathRootDir", why.to_owned()));
            }
            self.commit_log_dir = store_files::COMMIT_LOG.path(&self.store_root);
        }
        if !self.read_only_log_dirs.as_os_str().is_empty() && !self.commit_log_dir.to_string_lossy().contains(',') {
            warnings.push(
                "the Apache broker ignores readOnlyCommitLogStorePaths unless storePathCommitLog contains a comma; end \
                 storePathCommitLog with one, so that both brokers read the whole log"
                    .to_owned(),
            );
        }
        if self.controller_mode {
            // A placeholder: the controller assigns the real role and broker id during startup.
            (self.role, self.broker_id) = (BrokerRole::SyncMaster, 0);
        }
        if self.role != BrokerRole::Slave && self.broker_id != 0 {
            warnings.push(format!("brokerId {} is ignored: a master always uses brokerId 0", self.broker_id));
            self.broker_id = 0;
        }
        if self.namesrv_by_address_server && !self.namesrv_addr.0.is_empty() {
            warnings.push(
                "the address server is not asked while namesrvAddr is set (fetchNamesrvAddrByAddressServer)".to_owned(),
            );
        }
        self.round_sizes();
        Ok(())
    }

    /// Gives a key that is not written the value that the written ones need to keep their meaning.
    fn complete_implied(&mut self) {
        if !self.is_given("authorizationEnabled") {
            self.security.authorization = self.security.authentication;
        }
        if !self.is_given("flushDiskType") && self.async_flush_ack == AsyncFlushAck::Memory {
            self.flush_disk_type = FlushDiskType::AsyncFlush;
        }
        if !self.is_given("inSyncReplicas") {
            if self.role == BrokerRole::SyncMaster && !self.controller_mode {
                self.in_sync_replicas = 2;
            }
        } else if self.controller_mode && !self.is_given("allAckInSyncStateSet") {
            self.all_ack_in_sync_state_set = self.in_sync_replicas > 1;
            // The SyncStateSet could otherwise shrink below the written number of copies.
            if !self.is_given("minInSyncReplicas") {
                self.min_in_sync_replicas = self.in_sync_replicas;
            }
        }
    }

    fn round_sizes(&mut self) {
        self.queue_file_bytes = self.queue_file_bytes.next_multiple_of(QUEUE_ENTRY_BYTES).max(QUEUE_ENTRY_BYTES);
        self.batch_file_bytes = self.batch_file_bytes.next_multiple_of(BATCH_ENTRY_BYTES).max(BATCH_ENTRY_BYTES);
        self.batch_bytes_max = self.batch_bytes_max.next_multiple_of(PAGE_BYTES as usize).max(PAGE_BYTES as usize);
    }

    pub(super) fn check_identity(&self) -> Result<(), Fault> {
        let fault = |key, why: &str| Err((key, why.to_owned()));
        if self.broker_name.is_empty() {
            return fault("brokerName", "is blank");
        }
        if self.cluster_name.is_empty() {
            return fault("brokerClusterName", "is blank");
        }
        if matches!(self.listen_port, 1 | 2) {
            return fault("listenPort", "leaves no port for the fast listener, which takes listenPort - 2");
        }
        if self.role == BrokerRole::Slave && self.broker_id <= 0 && !self.controller_mode {
            return fault("brokerId", "must be above 0 when brokerRole is SLAVE");
        }
        if self.controller_mode && self.controller_addr.0.is_empty() {
            return fault("controllerAddr", "is blank; enableControllerMode requires the controller addresses");
        }
        if !self.ha_master_address.is_empty()
            && let Err(why) = self.ha_master_address.parse::<HostPort>()
        {
            return Err(("haMasterAddress", why.to_string()));
        }
        if self.namesrv_by_address_server {
            self.address_server_url()?;
        }
        self.check_outside_address().map_err(|why| ("outsideAddress", why))
    }

    pub(super) fn check_store(&self) -> Result<(), Fault> {
        let fault = |key, why: &str| Err((key, why.to_owned()));
        self.check_log_dirs()?;
        if !self.segment_bytes.is_multiple_of(PAGE_BYTES) {
            return fault("mappedFileSizeCommitLog", "is not a multiple of 4096, which direct I/O needs");
        }
        if self.verify_prop_crc && !self.append_prop_crc {
            let why = "needs enabledAppendPropCRC=true, or an Apache broker with this key would truncate the log at the \
                       first record without that checksum";
            return fault("forceVerifyPropCRC", why);
        }
        self.check_extension()
    }

    fn check_log_dirs(&self) -> Result<(), Fault> {
        const WRITABLE: &str = "storePathCommitLog";
        const READ_ONLY: &str = "readOnlyCommitLogStorePaths";
        for (key, list) in [(WRITABLE, &self.commit_log_dir), (READ_ONLY, &self.read_only_log_dirs)] {
            let list = list.to_string_lossy();
            if list.contains(',') && list.trim().split(',').any(|dir| dir != dir.trim()) {
                let why = "has a blank beside a comma, which the Apache broker takes as part of a name; remove it";
                return Err((key, why.to_owned()));
            }
        }
        let dirs = self.log_dirs();
        let key_of = |dir: &Path| if dirs.writable().iter().any(|it| it == dir) { WRITABLE } else { READ_ONLY };
        if dirs.writable().is_empty() {
            return Err((WRITABLE, format!("needs at least one directory that is not in {READ_ONLY}")));
        }
        if let Some(dir) = dirs.all().iter().find(|dir| same_dir(dir, &self.store_root)) {
            let why = "is storePathRootDir itself; use a separate directory, such as its commitlog subdirectory";
            return Err((key_of(dir), why.to_owned()));
        }
        if let Some((dir, owner)) = dirs.clash() {
            let (name, owner) = (dir.display(), owner.display());
            return Err((key_of(dir), format!("lists {name}, where the segments of {owner} are prepared; rename it")));
        }
        Ok(())
    }

    fn check_extension(&self) -> Result<(), Fault> {
        let Some(bloom) = Bloom::new(self.filter_groups, self.filter_error_percent) else {
            return Err(("expectConsumerNumUseFilter", "is 0 or too large for a filter bitmap".to_owned()));
        };
        let range = EXTENSION_FILE_BYTES_MIN..=FILE_BYTES_MAX;
        if self.extended && !range.contains(&self.extension_file_bytes) {
            let least = range.start();
            let most = range.end();
            return Err(("mappedFileSizeConsumeQueueExt", format!("must be from {least} to {most}")));
        }
        if self.extended && bloom.map_bytes() > MAP_BYTES_MAX {
            let bytes = bloom.map_bytes();
            let most = MAP_BYTES_MAX;
            let why = format!("needs a bitmap of {bytes} bytes per message; an extension unit holds at most {most}");
            return Err(("expectConsumerNumUseFilter", why));
        }
        Ok(())
    }
}

/// Whether two paths name the same directory. The comparison is lexical, because the directories may not exist yet.
fn same_dir(a: &Path, b: &Path) -> bool {
    let plain = |path: &Path| path.components().collect::<std::path::PathBuf>();
    plain(a) == plain(b)
}

#[cfg(test)]
mod tests;
