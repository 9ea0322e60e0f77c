//! Starts a thread that runs one executor.
use crate::erased::Erased;
use crate::ring::{driver, state};
use crate::selection::tool_backend;
use crate::task::BoxedFuture;
use crate::{Backend, CURRENT, blocking, watchdog};
use glommio::{GlommioError, LocalExecutorBuilder, Placement};
use io_uring::IoUring;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use std::io;
use std::marker::PhantomData;
use std::thread;
use std::time::Duration;
use tokio::runtime::LocalOptions;

/// The pid by which the affinity calls refer to the calling thread.
const THIS_THREAD: Pid = Pid::from_raw(0);

type Work = Box<dyn FnOnce() -> BoxedFuture<Erased> + Send>;

/// The settings of an executor's thread.
#[must_use]
pub struct Executor {
    backend: Backend,
    name: String,
    cpu: Option<usize>,
    pool_cpus: Vec<usize>,
    /// The depth of each ring, and the bytes of buffer memory to register.
    rings: Option<(usize, usize)>,
    spin: Option<Duration>,
    has_own_ring: bool,
}

impl Executor {
    /// Creates the settings for an executor whose thread's name starts with `name`.
    pub fn new(backend: Backend, name: &str) -> Self {
        Executor {
            backend,
            name: name.to_owned(),
            cpu: None,
            pool_cpus: Vec::new(),
            rings: None,
            spin: None,
            has_own_ring: false,
        }
    }

    /// An executor for a command-line tool or a test, on the back end that `URINGMQ_IO_BACKEND` or the machine decides.
    pub fn for_tool(name: &str) -> io::Result<Self> {
        Ok(Self::new(tool_backend()?, name))
    }

    /// Pins the thread to a core, unless `cpu` is `None`.
    pub fn cpu(self, cpu: Option<usize>) -> Self {
        Executor { cpu, ..self }
    }

    /// Sets the cores of the threads that make blocking calls. By default they may run on any core that the spawning
    /// thread may use.
    pub fn pool_cpus(self, cpus: &[usize]) -> Self {
        Executor { pool_cpus: cpus.to_vec(), ..self }
    }

    /// Sets the depth of io_uring's rings and the size of their registered buffers.
    pub fn rings(self, depth: usize, buffer_bytes: usize) -> Self {
        Executor { rings: Some((depth, buffer_bytes)), ..self }
    }

    /// Gives an io_uring executor a ring of its own, which takes fewer system calls. I/O that its tasks start through
    /// glommio itself can then be delayed by 20 ms.
    pub fn own_ring(self) -> Self {
        Executor { has_own_ring: true, ..self }
    }

    /// Sets how long an idle io_uring executor spins before it sleeps. It needs a pinned thread or a ring of its own.
    pub fn spin_before_park(self, spin: Duration) -> Self {
        Executor { spin: Some(spin), ..self }
    }

    /// Runs `work` on a new thread. Tasks that remain when it returns do not run again. If the executor cannot be set
    /// up on that thread, `work` is dropped and [`ExecutorThread::join`] returns the error.
    pub fn spawn<T, F>(self, work: impl FnOnce() -> F + Send + 'static) -> io::Result<ExecutorThread<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let thread = self.start(Box::new(move || Box::pin(async move { Erased::new(work().await) })))?;
        Ok(ExecutorThread(thread, PhantomData))
    }

    fn start(self, work: Work) -> io::Result<Thread> {
        let pool_cpus = match self.pool_cpus.as_slice() {
            [] => sched_getaffinity(THIS_THREAD)?,
            cpus => cpu_set(cpus)?,
        };
        let work: Work = Box::new(move || {
            blocking::CPUS.set(Some(pool_cpus));
            work()
        });
        match self.backend {
            Backend::IoUring => {
                watchdog::start()?;
                // Create the ring first, because glommio's optional buffers could take the last of the locked memory.
                let uring = self.has_own_ring.then(state::create_uring);
                thread::Builder::new()
                    .name(format!("{}-uring", self.name))
                    .spawn(move || self.run_on_io_uring(uring, work))
            }
            Backend::Epoll => thread::Builder::new()
                .name(format!("{}-epoll", self.name))
                .spawn(move || self.run_on_epoll(pool_cpus, work)),
        }
    }

    /// Runs `work` on a new thread, and blocks until it returns.
    pub fn run<T, F>(self, work: impl FnOnce() -> F + Send + 'static) -> io::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        self.spawn(work)?.join()
    }

    fn pin(&self) -> io::Result<()> {
        let Some(cpu) = self.cpu else { return Ok(()) };
        Ok(sched_setaffinity(THIS_THREAD, &cpu_set(&[cpu])?)?)
    }

    /// `uring` is the attempt to create the executor's own ring, if it was asked for.
    fn run_on_io_uring(self, uring: Option<io::Result<IoUring>>, work: Work) -> io::Result<Erased> {
        self.pin()?;
        let spin = self.spin.unwrap_or_default();
        let is_glommio_spinning = !spin.is_zero() && !matches!(uring, Some(Ok(_)));
        // glommio spins only on a thread that it has pinned itself. For that it reads the topology of every CPU four
        // times, and panics at values that it does not expect.
        let placement = match self.cpu {
            Some(cpu) if is_glommio_spinning => Placement::Fixed(cpu),
            _ => Placement::Unbound,
        };
        let mut builder =
            LocalExecutorBuilder::new(placement).spin_before_park(spin).preempt_timer(watchdog::PREEMPTION_TIMER);
        if let Some((depth, buffer_bytes)) = self.rings {
            builder = builder.ring_depth(depth).io_memory(buffer_bytes);
        }
        Ok(builder.make().map_err(from_glommio)?.run(async move {
            let _watched = watchdog::Registration::new().await;
            match uring {
                Some(uring) => driver::run(uring, spin, work).await,
                None => work().await,
            }
        }))
    }

    fn run_on_epoll(self, pool_cpus: CpuSet, work: Work) -> io::Result<Erased> {
        self.pin()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .thread_name("file-io")
            .max_blocking_threads(blocking::THREADS_MAX)
            // A pool thread inherits the executor's pinning, so it would compete with the executor for one core. If
            // changing the affinity fails, the thread stays on that core, which is only slower.
            .on_thread_start(move || _ = sched_setaffinity(THIS_THREAD, &pool_cpus))
            .build_local(LocalOptions::default())?;
        CURRENT.set(Backend::Epoll);
        // Run the work as a task, because tokio makes a system call for each wake-up of the future in `block_on`.
        runtime.block_on(async { tokio::task::spawn_local(work()).await }).map_err(io::Error::other)
    }
}

fn cpu_set(cpus: &[usize]) -> io::Result<CpuSet> {
    let mut set = CpuSet::new();
    cpus.iter().try_for_each(|cpu| set.set(*cpu))?;
    Ok(set)
}

/// Converts a glommio error to text. It cannot be kept as the source of an `io::Error`, because it is not `Sync`.
fn from_glommio(error: GlommioError<()>) -> io::Error {
    io::Error::other(error.to_string())
}

/// A thread that runs an executor until its work returns a `T`.
pub struct ExecutorThread<T: Send + 'static>(Thread, PhantomData<fn() -> T>);

type Thread = thread::JoinHandle<io::Result<Erased>>;

impl<T: Send + 'static> ExecutorThread<T> {
    /// Blocks until the thread ends. Fails if the executor could not be set up, or if its work panicked.
    #[expect(clippy::disallowed_methods, reason = "called by the thread that started the executor")]
    pub fn join(self) -> io::Result<T> {
        let result = self.0.join().unwrap_or_else(|_| Err(io::Error::other("the thread panicked")));
        result.map(Erased::restore)
    }
}
