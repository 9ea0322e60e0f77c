//! Connections that send one request and then stay idle, like most clients of a broker.
use crate::support::error::BenchError;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use uringmq_proto::codes::request::GET_MIN_OFFSET;
use uringmq_proto::headers::offset::GetMinOffset;

/// A generous allowance for this process's other file descriptors.
const OTHER_FILES: u64 = 1000;

/// Raises this process's soft limit on open files to `wanted`, capped by the hard limit.
fn allow_files(wanted: u64) {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < wanted
    {
        // A failure surfaces when the connections are opened.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, wanted.min(hard), hard);
    }
}

/// Opens `count` connections and sends a one-way request on each.
pub(crate) fn open(broker: SocketAddr, count: usize) -> Result<Vec<TcpStream>, BenchError> {
    allow_files(count as u64 + OTHER_FILES);
    let mut frame = Vec::new();
    // Use a cheap request, so that thousands at once do not distort the measurement.
    let header = GetMinOffset { topic: "TBW102", queue_id: 0 };
    crate::support::login::transport().write_request(&mut frame, (GET_MIN_OFFSET, 1, true), &header.ext(), b"");
    let open_one = || {
        let mut socket = TcpStream::connect(broker)?;
        socket.write_all(&frame)?;
        Ok(socket)
    };
    let sockets = (0..count).map(|_| open_one()).collect::<Result<Vec<_>, _>>();
    sockets.map_err(BenchError::io(format!("opening {count} connections")))
}
