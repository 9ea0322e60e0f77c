//! Unresponsive servers: one where connections are established but never served, and one where they are never
//! established.
use std::io::Read;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::time::Duration;

/// An upper bound on the number of connections needed to fill the listen backlog.
const FILL_MAX: usize = 64;

/// A listener whose connections the kernel completes, but which nobody reads from.
pub(crate) fn accepting() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").expect("a free port")
}

/// Whether any data arrives on the connection within 60 s.
pub(crate) fn receives_data(conn: &mut TcpStream) -> bool {
    conn.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    conn.read_exact(&mut [0]).is_ok()
}

/// A listener, and the connections that keep its backlog full.
pub(crate) struct Dropping {
    pub addr: SocketAddr,
    _listener: TcpListener,
    _fill: Vec<TcpStream>,
}

/// Creates a listener with a full backlog, so that the kernel drops further SYN packets, as a firewall would.
pub(crate) fn dropping() -> Dropping {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    // SAFETY: the socket is open and the call takes no pointers. Calling `listen` again only changes the backlog.
    assert_eq!(unsafe { libc::listen(listener.as_raw_fd(), 0) }, 0);
    let addr = listener.local_addr().expect("its address");
    let mut fill = Vec::new();
    while let Ok(conn) = TcpStream::connect_timeout(&addr, Duration::from_millis(300)) {
        fill.push(conn);
        assert!(fill.len() < FILL_MAX, "its queue has no end");
    }
    Dropping { addr, _listener: listener, _fill: fill }
}
