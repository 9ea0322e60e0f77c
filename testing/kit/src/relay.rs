//! A TCP relay on loopback, through which a test watches or disturbs the connections to one server.
//!
//! The relay accepts, connects and closes. What happens between the two ends of a connection is a function of a
//! [`Passage`], which runs on a thread of its own.
use socket2::SockRef;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread;

/// Dropping it closes its port and its connections.
pub struct Relay {
    pub address: SocketAddr,
    listener: TcpListener,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_cut: bool,
    passages: Vec<Weak<Passage>>,
}

/// The two ends of one relayed connection.
pub struct Passage {
    pub client: TcpStream,
    pub server: TcpStream,
    loses_responses: AtomicBool,
}

impl Relay {
    /// A relay that forwards all bytes unchanged.
    pub fn to(server: SocketAddr) -> Self {
        Relay::with(server, Passage::forward)
    }

    /// A relay that calls `carry` for each connection, and closes the connection when that returns.
    pub fn with(server: SocketAddr, carry: impl Fn(&Passage) -> io::Result<()> + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let accepting = listener.try_clone().expect("a descriptor");
        let relay = Relay { address: listener.local_addr().expect("its address"), listener, state: Arc::default() };
        let (state, carry) = (relay.state.clone(), Arc::new(carry));
        thread::spawn(move || {
            while let Some(client) = accept(&accepting) {
                // If the server does not listen, the client sees its connection close.
                let Ok(passage) = Passage::open(client, server) else { continue };
                if lock(&state).admit(&passage) {
                    let carry = carry.clone();
                    thread::spawn(move || carry(&passage));
                }
            }
        });
        relay
    }

    /// Withholds all later responses on the connections that are open now, without closing them. Only
    /// [`Passage::forward`] obeys this.
    pub fn lose_responses(&self) {
        for passage in lock(&self.state).open() {
            passage.loses_responses.store(true, Ordering::SeqCst);
        }
    }

    /// Closes all connections, and each new one until [`Relay::restore`].
    pub fn cut(&self) {
        let mut state = lock(&self.state);
        state.is_cut = true;
        for passage in state.open() {
            passage.close();
        }
    }

    pub fn restore(&self) {
        lock(&self.state).is_cut = false;
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = SockRef::from(&self.listener).shutdown(Shutdown::Both); // This makes the pending `accept` fail.
        self.cut();
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("nothing panics under this lock")
}

/// The next connection, or `None` once the listener is shut down.
fn accept(listener: &TcpListener) -> Option<TcpStream> {
    loop {
        match listener.accept() {
            Ok((client, _)) => return Some(client),
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(_) => return None,
        }
    }
}

impl State {
    /// Records a new connection, unless the relay is cut.
    fn admit(&mut self, passage: &Arc<Passage>) -> bool {
        if self.is_cut {
            return false;
        }
        self.passages.push(Arc::downgrade(passage));
        true
    }

    fn open(&self) -> impl Iterator<Item = Arc<Passage>> {
        self.passages.iter().filter_map(Weak::upgrade)
    }
}

impl Passage {
    fn open(client: TcpStream, server: SocketAddr) -> io::Result<Arc<Self>> {
        let server = TcpStream::connect(server)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        Ok(Arc::new(Passage { client, server, loses_responses: AtomicBool::new(false) }))
    }

    /// Forwards all bytes in both directions, until either end closes.
    pub fn forward(&self) -> io::Result<()> {
        self.both_ways(|| self.forward_requests(), || self.forward_responses())
    }

    /// Runs a function for each direction at once, and closes the connection when either returns. After
    /// [`Relay::lose_responses`], the client does not see the server's close either.
    pub fn both_ways(
        &self,
        requests: impl FnOnce() -> io::Result<()>,
        responses: impl FnOnce() -> io::Result<()> + Send,
    ) -> io::Result<()> {
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = responses(); // An error is a closed end.
                if !self.loses_responses.load(Ordering::SeqCst) {
                    self.close();
                }
            });
            let outcome = requests();
            self.close();
            outcome
        })
    }

    /// Copies the client's bytes to the server, until the client closes.
    pub fn forward_requests(&self) -> io::Result<()> {
        io::copy(&mut &self.client, &mut &self.server).map(drop)
    }

    /// Copies the server's bytes to the client, until the server closes or its responses are to be lost.
    pub fn forward_responses(&self) -> io::Result<()> {
        let mut piece = vec![0; 1 << 16];
        loop {
            let bytes = (&self.server).read(&mut piece)?;
            if bytes == 0 || self.loses_responses.load(Ordering::SeqCst) {
                return Ok(());
            }
            (&self.client).write_all(&piece[..bytes])?;
        }
    }

    fn close(&self) {
        for end in [&self.client, &self.server] {
            let _ = end.shutdown(Shutdown::Both); // The peer may have closed it already.
        }
    }
}
