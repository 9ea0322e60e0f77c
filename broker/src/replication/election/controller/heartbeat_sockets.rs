//! Keeps sockets open across a restart, which re-executes the program in the same process. This is needed because the
//! controller treats a closed heartbeat connection as the broker's death.
use crate::across_exec::{adopt, keep_across_exec};
use std::net::TcpStream;
use std::os::fd::IntoRawFd;
use uringmq_broker_rules::config::HostPort;

#[derive(Debug, Default)]
pub(crate) struct HeartbeatSockets(pub Vec<(HostPort, TcpStream)>);

impl HeartbeatSockets {
    /// The environment variable that passes the sockets across a restart: `address=descriptor` entries separated by
    /// `,`.
    pub(crate) const VARIABLE: &str = "URINGMQ_HEARTBEATS";

    /// Keeps the sockets open across `exec`, and returns the value for [`HeartbeatSockets::VARIABLE`].
    pub(crate) fn hand_on(self) -> String {
        let entry =
            |(at, stream): (HostPort, TcpStream)| Some(format!("{at}={}", keep_across_exec(stream.into()).ok()?));
        self.0.into_iter().filter_map(entry).collect::<Vec<_>>().join(",")
    }

    /// Adopts the sockets inherited across `exec`. Ignores descriptors that are not connected sockets.
    pub(crate) fn take_over() -> Self {
        std::env::var(Self::VARIABLE).map_or_else(|_| HeartbeatSockets::default(), |text| Self::of_text(&text))
    }

    fn of_text(text: &str) -> Self {
        let entry = |entry: &str| {
            let (at, fd) = entry.rsplit_once('=')?;
            let at = at.parse::<HostPort>().ok()?;
            let stream = TcpStream::from(adopt(fd.parse().ok()?)?);
            match stream.peer_addr() {
                Ok(_) => Some((at, stream)),
                Err(_) => {
                    let _ = stream.into_raw_fd(); // not a heartbeat socket, so do not close it
                    None
                }
            }
        };
        HeartbeatSockets(text.split(',').filter_map(entry).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn a_kept_socket_is_adopted_by_its_descriptor() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut ours = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let mut theirs = listener.accept().unwrap().0;
        ours.write_all(b"a").unwrap();
        let at = HostPort { host: "127.0.0.1".into(), port };
        let text = HeartbeatSockets(vec![(at.clone(), ours)]).hand_on();
        let mut taken = HeartbeatSockets::of_text(&format!("{text},nonsense,h:1=1"));
        assert_eq!(taken.0.len(), 1);
        let (back, mut stream) = taken.0.remove(0);
        stream.write_all(b"b").unwrap();
        drop(stream);
        let mut all = String::new();
        theirs.read_to_string(&mut all).unwrap();
        assert_eq!((back, all.as_str()), (at, "ab"));
    }
}
