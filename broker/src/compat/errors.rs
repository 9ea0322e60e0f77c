//! Keeps the functions of earlier releases that return `String` errors, for programs outside this workspace.
use crate::config::{BrokerConfig, Effect, HostPort, UpdateError};
use uringmq_proto::settings::update::Update;

impl BrokerConfig {
    #[doc(hidden)]
    #[deprecated(note = "use BrokerConfig::update")]
    pub fn set(&mut self, key: &str, value: &str) -> Result<Option<Effect>, String> {
        let mut update = Update::new(self, &self.pending);
        let effect = update.set(key, value)?;
        update.check().map_err(|error| match error {
            UpdateError::Value { why, .. } => why,
            other => other.to_string(),
        })?;
        *self = Self::after(update).0;
        Ok(effect)
    }
}

impl HostPort {
    #[doc(hidden)]
    #[deprecated(note = "use str::parse")]
    pub fn read(text: &str) -> Result<Self, String> {
        text.parse::<Self>().map_err(|error| error.to_string())
    }
}

pub(crate) mod in_control_persist {
    use crate::Io;
    use crate::config::BrokerConfig;
    use crate::control::table_file;
    use uringmq_store::StoreError;

    #[doc(hidden)]
    #[deprecated(note = "use uringmq_store::json_table::load_or")]
    pub async fn read<T>(
        io: &Io,
        config: &BrokerConfig,
        file: &str,
        parse: impl Fn(&[u8]) -> Result<T, String>,
    ) -> Result<Option<T>, StoreError> {
        table_file::load(io, config, file, parse).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use uringmq_store::json_table::load_or")]
    pub async fn read_if_any<T>(
        io: &Io,
        config: &BrokerConfig,
        file: &str,
        parse: impl Fn(&[u8]) -> Result<T, String>,
    ) -> Result<Option<T>, StoreError> {
        table_file::load_if_readable(io, config, file, parse).await
    }
}

pub(crate) mod in_metadata_filters {
    use uringmq_proto::body::filter::ConsumerFilterFile;

    #[doc(hidden)]
    #[deprecated(note = "use decode_file")]
    pub fn parse_file(text: &[u8]) -> Result<ConsumerFilterFile, String> {
        crate::metadata::filters::decode_file(text).map_err(|error| error.to_string())
    }
}

pub(crate) mod in_metadata_groups {
    use uringmq_proto::body::group::SubscriptionGroupWrapper;

    #[doc(hidden)]
    #[deprecated(note = "use decode_file")]
    pub fn parse_file(text: &[u8]) -> Result<SubscriptionGroupWrapper, String> {
        crate::metadata::groups::decode_file(text).map_err(|error| error.to_string())
    }
}

pub(crate) mod in_metadata_mappings {
    use uringmq_proto::body::mapping::TopicQueueMappingFile;

    #[doc(hidden)]
    #[deprecated(note = "use decode_file")]
    pub fn parse_file(text: &[u8]) -> Result<TopicQueueMappingFile, String> {
        crate::metadata::mappings::decode_file(text).map_err(|error| error.to_string())
    }
}

pub(crate) mod in_metadata_modes {
    use uringmq_proto::body::pop::MessageRequestModeTable;

    #[doc(hidden)]
    #[deprecated(note = "use decode_file")]
    pub fn parse_file(text: &[u8]) -> Result<MessageRequestModeTable, String> {
        crate::metadata::modes::decode_file(text).map_err(|error| error.to_string())
    }
}

pub(crate) mod in_metadata_topics {
    use uringmq_proto::body::topic::TopicConfigSerializeWrapper;

    #[doc(hidden)]
    #[deprecated(note = "use decode_file")]
    pub fn parse_file(text: &[u8]) -> Result<TopicConfigSerializeWrapper, String> {
        crate::metadata::topics::decode_file(text).map_err(|error| error.to_string())
    }
}

pub(crate) mod in_metadata_attributes {
    use crate::metadata::attributes::{Attributes, apply_to_group, apply_to_topic, parse_changes};

    #[doc(hidden)]
    #[deprecated(note = "use parse_changes")]
    pub fn parse(text: &str) -> Result<Attributes, String> {
        parse_changes(text).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use apply_to_topic")]
    pub fn alter_topic(current: Option<&Attributes>, signed: &Attributes) -> Result<Attributes, String> {
        apply_to_topic(current, signed).map_err(|error| error.to_string())
    }

    #[doc(hidden)]
    #[deprecated(note = "use apply_to_group")]
    pub fn alter_group(current: Option<&Attributes>, signed: &Attributes) -> Result<Attributes, String> {
        apply_to_group(current, signed).map_err(|error| error.to_string())
    }
}
