//! Records the requests that a broker sends to a real NameServer.
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use uringmq_proto::command::{Command, OwnedCommand};
use uringmq_proto::frame::{self, Split};

/// A proxy for one connection that records the bytes sent to the server. Its threads end with that connection.
pub(crate) struct Tap {
    pub addr: SocketAddr,
    sent: Arc<Mutex<Vec<u8>>>,
}

impl Tap {
    pub(crate) fn to(server: SocketAddr) -> Tap {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let tap = Tap { addr: listener.local_addr().expect("its address"), sent: Arc::default() };
        let sent = tap.sent.clone();
        std::thread::spawn(move || {
            let (caller, _) = listener.accept().expect("a connection");
            let server = TcpStream::connect(server).expect("the server");
            std::thread::scope(|scope| {
                scope.spawn(|| std::io::copy(&mut &server, &mut &caller));
                let mut piece = vec![0; 1 << 16];
                while let Ok(bytes @ 1..) = (&caller).read(&mut piece) {
                    sent.lock().unwrap().extend_from_slice(&piece[..bytes]);
                    if (&server).write_all(&piece[..bytes]).is_err() {
                        break;
                    }
                }
                let _ = server.shutdown(Shutdown::Both); // the socket may be closed already
            });
        });
        tap
    }

    /// The requests with this code so far, oldest first.
    pub(crate) fn requests(&self, code: i32) -> Vec<OwnedCommand> {
        let mut all = commands(&self.sent.lock().unwrap());
        all.retain(|command| command.code == code);
        all
    }
}

/// The complete frames at the start of `stream`.
pub(crate) fn commands(mut stream: &[u8]) -> Vec<OwnedCommand> {
    let mut all = Vec::new();
    while let Split::Whole { frame, bytes } = frame::split(stream, false).expect("a frame") {
        all.push(OwnedCommand::from(&Command::decode(frame).expect("a header")));
        stream = &stream[bytes..];
    }
    all
}
