//! The keys for the location and credentials of tiered storage. They cannot be updated at run time, because they decide
//! where messages are uploaded.
use super::NamesrvAddrs;
use uringmq_config::listed_config;
use uringmq_config::settings::listed::Fault;
use uringmq_config::tier_url::{Location, check_endpoint};
use uringmq_security::config::Secret;

listed_config! {
    /// The location of tiered storage.
    TierConfig own {
        /// Whether the store is from `store restore --read-only`.
        pub is_read_only: bool = false;
    }

    ["The tier's location"]
    /// UringMQ only. Turns on [tiered storage](tiering.md): `s3://BUCKET/PREFIX?region=REGION` or `file:///DIRECTORY`.
    "tieredStoreUrl" => url: String = String::new();
    /// UringMQ only. The tier that the group [gives up](restore.md#leaving-a-tier), as `URL/CLUSTER/BROKER_NAME`.
    "tieredStoreLeave" => leave: String = String::new();
    /// UringMQ only. Replaces `namesrvAddr` on a [read-only store](restore.md#drills).
    "readOnlyNamesrvAddr" => read_only_namesrv: NamesrvAddrs = NamesrvAddrs::default();
    /// UringMQ only. Replaces `bindAddress` on a read-only store. Empty: loopback, unless `readOnlyNamesrvAddr` is set.
    "readOnlyBindAddress" => read_only_bind_address: String = String::new();
    /// The S3 server, as `https://HOST:PORT`. Empty: `AWS_ENDPOINT_URL`, or else Amazon's.
    "objectStoreEndpoint" => endpoint: String = String::new();
    /// Empty: `AWS_ACCESS_KEY_ID`.
    "objectStoreAccessKey" => access_key: String = String::new();
    /// Empty: `AWS_SECRET_ACCESS_KEY`.
    "objectStoreSecretKey" => secret_key: Secret = Secret::default();
}

impl TierConfig {
    pub fn is_on(&self) -> bool {
        !self.url.is_empty()
    }

    /// Validates the URL and the endpoint. Nothing is checked without `tieredStoreUrl`, because the other keys may then
    /// be meant for the Apache broker's tiered storage plug-in.
    pub(super) fn check(&self) -> Result<(), Fault> {
        if self.is_on() {
            Location::parse(&self.url).map_err(|why| ("tieredStoreUrl", why))?;
            if !self.endpoint.is_empty() {
                check_endpoint(&self.endpoint).map_err(|why| ("objectStoreEndpoint", why.to_owned()))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
