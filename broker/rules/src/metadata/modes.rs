//! The request mode (pull or pop) of each group on each topic, set by `SET_MESSAGE_REQUEST_MODE` and returned by
//! `QUERY_ASSIGNMENT`. The control role persists this state in `messageRequestMode.json`.

use crate::unlogged::Unlogged;
use uringmq_proto::body::BodyError;
use uringmq_proto::body::pop::{MessageRequestMode, MessageRequestModeTable, SetMessageRequestMode};
use uringmq_proto::fastjson;
use uringmq_proto::names::RETRY_PREFIX;

#[derive(Debug, Default)]
pub struct Modes {
    table: MessageRequestModeTable,
    /// The `(topic, group)` entries whose changes are not yet in the state log.
    pub unlogged: Unlogged<(String, String)>,
}

/// Decodes `messageRequestMode.json`.
pub fn decode_file(text: &[u8]) -> Result<MessageRequestModeTable, BodyError> {
    uringmq_proto::body::parse(text)
}

impl Modes {
    pub fn load(file: Option<MessageRequestModeTable>) -> Self {
        Modes { table: file.unwrap_or_default(), unlogged: Unlogged::default() }
    }

    pub fn table(&self) -> &MessageRequestModeTable {
        &self.table
    }

    pub fn file_text(&self) -> Vec<u8> {
        fastjson::to_vec_pretty(&self.table)
    }

    /// Replaces the table with the master's. Returns whether anything changed.
    pub fn copy(&mut self, table: MessageRequestModeTable) -> bool {
        let changed = self.table != table;
        self.table = table;
        changed
    }

    pub fn set(&mut self, mode: SetMessageRequestMode) {
        self.unlogged.add(|| (mode.topic.clone(), mode.consumer_group.clone()));
        let groups = self.table.message_request_mode_map.entry(mode.topic.clone()).or_default();
        groups.insert(mode.consumer_group.clone(), mode);
    }

    /// Removes the modes that `is_gone` selects by topic and group. Returns whether there were any.
    pub fn remove(&mut self, is_gone: impl Fn(&str, &str) -> bool) -> bool {
        let mut removed = false;
        self.table.message_request_mode_map.retain(|topic, groups| {
            let before = groups.len();
            groups.retain(|group, _| {
                let is_gone = is_gone(topic, group);
                if is_gone {
                    self.unlogged.add(|| (topic.clone(), group.clone()));
                }
                !is_gone
            });
            removed |= groups.len() < before;
            !groups.is_empty()
        });
        removed
    }

    pub fn track_all(&mut self) {
        let topics = self.table.message_request_mode_map.iter();
        self.unlogged
            .track(topics.flat_map(|(topic, groups)| groups.keys().map(|group| (topic.clone(), group.clone()))));
    }

    pub fn logged(&self, (topic, group): &(String, String)) -> Option<SetMessageRequestMode> {
        self.table.message_request_mode_map.get(topic)?.get(group).cloned()
    }

    /// Applies a replicated change from the state log: sets a request mode, or removes it for `None`. Returns whether
    /// it changed.
    pub fn apply(&mut self, key: &(String, String), mode: Option<SetMessageRequestMode>) -> bool {
        let (differs, (topic, group)) = (self.logged(key) != mode, key);
        let groups = self.table.message_request_mode_map.entry(topic.clone()).or_default();
        groups.remove(group);
        groups.extend(mode.map(|mode| (group.clone(), mode)));
        if groups.is_empty() {
            self.table.message_request_mode_map.remove(topic);
        }
        self.unlogged.remove(key);
        differs
    }

    /// The mode of a group on a topic and its popShareQueueNum. Retry topics are always pulled.
    pub fn get(&self, topic: &str, group: &str) -> (MessageRequestMode, i32) {
        let stored = self.table.message_request_mode_map.get(topic).and_then(|groups| groups.get(group));
        match stored {
            Some(mode) if !topic.starts_with(RETRY_PREFIX) => (mode.mode, mode.pop_share_queue_num),
            _ => (MessageRequestMode::Pull, -1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_set_is_found_and_survives_a_restart() {
        let mut modes = Modes::default();
        assert_eq!(modes.get("t", "g"), (MessageRequestMode::Pull, -1));
        for topic in ["t", "%RETRY%g"] {
            modes.set(SetMessageRequestMode {
                consumer_group: "g".into(),
                mode: MessageRequestMode::Pop,
                pop_share_queue_num: 2,
                topic: topic.into(),
            });
        }
        let modes = Modes::load(Some(decode_file(&modes.file_text()).unwrap()));
        assert_eq!(modes.get("t", "g"), (MessageRequestMode::Pop, 2));
        assert_eq!(modes.get("t", "h"), (MessageRequestMode::Pull, -1));
        assert_eq!(modes.get("%RETRY%g", "g"), (MessageRequestMode::Pull, -1));
        assert!(decode_file(b"[]").is_err());
    }

    fn popped(topic: &str, group: &str, pop_share_queue_num: i32) -> SetMessageRequestMode {
        let mode = MessageRequestMode::Pop;
        SetMessageRequestMode { consumer_group: group.into(), mode, pop_share_queue_num, topic: topic.into() }
    }

    #[test]
    fn a_deletion_removes_and_logs_the_modes_of_its_topic_or_group() {
        let pairs = [("A", "g"), ("A", "h"), ("B", "g")];
        for (deleted, are_gone) in [("A", [true, true, false]), ("g", [true, false, true]), ("other", [false; 3])] {
            let mut modes = Modes::default();
            for (topic, group) in pairs {
                modes.set(popped(topic, group, 0));
            }
            modes.unlogged.track([]);
            assert_eq!(modes.remove(|topic, group| topic == deleted || group == deleted), are_gone.contains(&true));
            let unlogged = modes.unlogged.take();
            let keys = pairs.map(|(topic, group)| (topic.to_owned(), group.to_owned()));
            assert_eq!(keys.each_ref().map(|key| modes.logged(key).is_none()), are_gone, "{deleted}");
            assert_eq!(keys.each_ref().map(|key| unlogged.contains(key)), are_gone, "{deleted}");
        }
    }

    #[test]
    fn a_row_of_the_state_log_sets_or_removes_a_mode() {
        let key = ("A".to_owned(), "g".to_owned());
        let mut modes = Modes::default();
        for (shared, has_changed) in [(Some(1), true), (Some(1), false), (Some(2), true), (None, true), (None, false)] {
            let mode = shared.map(|queues| popped("A", "g", queues));
            assert_eq!(modes.apply(&key, mode.clone()), has_changed, "{shared:?}");
            assert_eq!(modes.logged(&key), mode);
        }
        assert_eq!(modes.file_text(), Modes::default().file_text(), "no empty row is left");
    }
}
