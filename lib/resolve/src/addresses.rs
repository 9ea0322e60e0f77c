//! Tries the addresses of a host name in turn.
use std::io;
use std::net::SocketAddr;
use std::ops::Deref;

/// The addresses of one server. There is at least one.
#[derive(Debug)]
pub struct Addresses(Vec<SocketAddr>);

impl Addresses {
    /// Fails if the resolver found no address.
    pub fn new(resolved: impl IntoIterator<Item = SocketAddr>) -> io::Result<Self> {
        let addresses = Vec::from_iter(resolved);
        if addresses.is_empty() {
            Err(io::Error::new(io::ErrorKind::AddrNotAvailable, "the name has no address"))
        } else {
            Ok(Addresses(addresses))
        }
    }

    /// Returns the first connection that succeeds, or else the error of the last address.
    pub async fn try_each<T, E, F>(&self, mut connect: impl FnMut(SocketAddr) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let (last, others) = self.0.split_last().expect("`new` refuses an empty list");
        for address in others {
            if let Ok(connection) = connect(*address).await {
                return Ok(connection);
            }
        }
        connect(*last).await
    }
}

impl Deref for Addresses {
    type Target = [SocketAddr];

    fn deref(&self) -> &[SocketAddr] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, ready};

    #[test]
    fn attempts_end_at_the_first_success_or_with_the_last_error() {
        let addresses = Addresses::new([1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)))).unwrap();
        let with_open_port = |open| {
            let mut tried = Vec::new();
            let result = block_on(addresses.try_each(|address| {
                tried.push(address.port());
                ready(if address.port() == open { Ok(open) } else { Err(address.port()) })
            }));
            (result, tried)
        };
        assert_eq!(with_open_port(2), (Ok(2), vec![1, 2]));
        assert_eq!(with_open_port(9), (Err(3), vec![1, 2, 3]));
    }

    #[test]
    fn a_name_without_addresses_is_an_error() {
        assert_eq!(Addresses::new([]).unwrap_err().to_string(), "the name has no address");
    }
}
