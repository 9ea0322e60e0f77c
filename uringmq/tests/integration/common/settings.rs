//! Asks the servers' configuration readers in this process, for cases that differ only in a line of the file.
use std::path::Path;
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_config::settings::listed::Settings;
use uringmq_controller::ControllerConfig;
use uringmq_namesrv::NamesrvConfig;
use uringmq_security::Transport;

const FILE: &str = "my.conf";

/// Asserts that the reader of `C` refuses `text`, and returns why.
pub(crate) fn refusal<C: Settings>(text: &str) -> String {
    let Err(error) = C::from_text(Path::new(FILE), text) else { panic!("{text:?} was accepted") };
    error.to_string()
}

/// As [`refusal`], for each kind of server. `standalone` reads a broker's file.
pub(crate) fn refusals(text: &str) -> [String; 3] {
    [refusal::<BrokerConfig>(text), refusal::<NamesrvConfig>(text), refusal::<ControllerConfig>(text)]
}

/// Asserts that `text` can be read but that TLS cannot be set up with it, and returns why. All servers share that step.
pub(crate) fn tls_refusal(text: &str) -> String {
    let (config, _) = <BrokerConfig as Settings>::from_text(Path::new(FILE), text).unwrap();
    let Err(error) = Transport::load(&config.security) else { panic!("{text:?} was accepted") };
    error.to_string()
}
