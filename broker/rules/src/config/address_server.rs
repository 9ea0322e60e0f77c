//! Builds the address server's URL from `rmqAddressServerDomain` and `rmqAddressServerSubGroup`.
use super::{BrokerConfig, HostPort};
use uringmq_config::settings::listed::Fault;

const ADDRESS_SERVER_PORT: u16 = 8080;

impl BrokerConfig {
    /// The address server, and the path of its list of NameServers.
    pub fn address_server_url(&self) -> Result<(HostPort, String), Fault> {
        let (domain, group) = (&self.address_server, &self.address_server_group);
        let has_port = domain.contains(':') && !domain.ends_with(']');
        let at = if has_port { domain.clone() } else { format!("{domain}:{ADDRESS_SERVER_PORT}") };
        let at = at.parse::<HostPort>().map_err(|error| ("rmqAddressServerDomain", error.to_string()))?;
        if at.host.contains('/') {
            return Err(("rmqAddressServerDomain", "has a path; give host or host:port".to_owned()));
        }
        if group.is_empty() || !group.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err((
                "rmqAddressServerSubGroup",
                "must be printable ASCII without blanks, and not empty".to_owned(),
            ));
        }
        Ok((at, format!("/rocketmq/{group}")))
    }
}

#[cfg(test)]
mod tests;
