//! Runs a blocking network call on a thread of its own. The runtime's one blocking thread also opens and renames
//! files, which must not wait for the network.
use std::io;

pub(super) async fn run<T: Send + 'static>(name: &str, call: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (sender, result) = flume::bounded(1);
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        let _ = sender.try_send(call()); // the caller may have been cancelled
    })?;
    result.recv_async().await.map_err(io::Error::other)
}
