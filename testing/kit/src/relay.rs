//! A network path that can lose data without closing its connections.
use super::grpc::{RUNTIME, wait};
use std::net::SocketAddr;
use tokio::io::copy;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// A TCP proxy that can withhold the server's responses. Dropping it closes its connections.
pub(crate) struct Relay {
    pub address: SocketAddr,
    loss: watch::Sender<()>,
    task: JoinHandle<()>,
}

impl Relay {
    pub(crate) fn to(server: SocketAddr) -> Self {
        let (listener, loss) = (wait(TcpListener::bind("127.0.0.1:0")).unwrap(), watch::Sender::new(()));
        let (address, signal) = (listener.local_addr().unwrap(), loss.clone());
        let task = RUNTIME.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(carry(client, server, signal.subscribe()));
            }
        });
        Relay { address, loss, task }
    }

    /// Stops forwarding responses on all currently open connections, without closing them.
    pub(crate) fn lose_responses(&self) {
        self.loss.send_replace(());
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn carry(mut client: TcpStream, server: SocketAddr, mut loss: watch::Receiver<()>) {
    let Ok(mut server) = TcpStream::connect(server).await else { return };
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
    let responses = async {
        tokio::select! {
            biased;
            _ = loss.changed() => std::future::pending().await,
            _ = copy(&mut from_server, &mut to_client) => {}
        }
    };
    tokio::select! {
        () = responses => {}
        _ = copy(&mut from_client, &mut to_server) => {}
    }
}
