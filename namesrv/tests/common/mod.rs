//! Test support: a NameServer on its own thread, and its requests.
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use tempfile::TempDir;
use uringmq_config::settings::listed::Settings;
use uringmq_kit::Client;
use uringmq_namesrv::NamesrvConfig;
use uringmq_proto::body::register::RegisterBrokerBody;
use uringmq_proto::body::topic::{DataVersion, TopicConfig, TopicConfigSerializeWrapper};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;

pub(crate) struct Server {
    pub addr: SocketAddr,
    pub dir: PathBuf,
    pub temp: Rc<TempDir>,
    stop: flume::Sender<()>,
    thread: Option<std::thread::JoinHandle<i32>>,
}

impl Server {
    /// Starts a server in a new temporary directory, with `text` as its configuration file.
    pub(crate) fn start(text: &str) -> Self {
        Self::start_in(Rc::new(TempDir::new().unwrap()), text)
    }

    /// Starts a server in `temp`, loading any key-value table that an earlier server saved there.
    pub(crate) fn start_in(temp: Rc<TempDir>, text: &str) -> Self {
        let dir = temp.path().to_owned();
        let text =
            format!("listenPort=0\nbindAddress=127.0.0.1\nkvConfigPath={}\n{text}", dir.join("kv.json").display());
        let (config, _) = NamesrvConfig::from_text(&dir.join("n.conf"), &text).unwrap();
        let (stop, stopped) = flume::bounded::<()>(1);
        let (ready, served) = flume::bounded(1);
        let thread = std::thread::spawn(move || {
            let stop = async move {
                let _ = stopped.recv_async().await; // Dropping the sender also stops the server.
            };
            uringmq_namesrv::run(config, Box::pin(stop), Box::new(move |addr| ready.send(addr).unwrap()))
        });
        Server { addr: served.recv().expect("it serves"), dir, temp, stop, thread: Some(thread) }
    }

    pub(crate) fn client(&self) -> Client {
        let mut client = Client::connect(self.addr);
        client.version = Some(479);
        client.responses_only = true;
        client
    }

    /// Shuts the server down gracefully and returns its exit code. The directory survives while a clone of `temp`
    /// exists.
    pub(crate) fn stop(mut self) -> i32 {
        self.end()
    }

    fn end(&mut self) -> i32 {
        let _ = self.stop.send(());
        self.thread.take().map_or(0, |thread| thread.join().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.end();
    }
}

/// Registers broker `b`, which must succeed.
pub(crate) fn register(client: &mut Client, id: &str, addr: &str, body: &RegisterBrokerBody) -> OwnedCommand {
    client.ok(request::REGISTER_BROKER, &broker(id, addr), &body.encode_plain())
}

/// Header fields of a registration of broker `b` in cluster `c`.
pub(crate) fn broker<'a>(id: &'a str, addr: &'a str) -> Vec<(&'a str, &'a str)> {
    vec![("brokerName", "b"), ("brokerAddr", addr), ("clusterName", "c"), ("haServerAddr", "ha:1"), ("brokerId", id)]
}

pub(crate) fn body(counter: i64, topics: &[&str]) -> RegisterBrokerBody {
    let table = topics.iter().map(|name| ((*name).to_owned(), TopicConfig::new(*name, 8))).collect();
    RegisterBrokerBody {
        topic_config_serialize_wrapper: TopicConfigSerializeWrapper {
            data_version: DataVersion { counter, state_version: 0, timestamp: 7 },
            topic_config_table: table,
            ..TopicConfigSerializeWrapper::default()
        },
        ..RegisterBrokerBody::default()
    }
}
