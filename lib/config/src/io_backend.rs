//! The key that chooses between io_uring and epoll.
use crate::settings::ConfigValue;

/// The value of the key `ioBackend`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IoBackend {
    /// io_uring where it can be used, and epoll elsewhere.
    #[default]
    Auto,
    IoUring,
    Epoll,
}

impl IoBackend {
    const ALL: [Self; 3] = [Self::Auto, Self::IoUring, Self::Epoll];

    /// Whether the commit log may be on a filesystem without direct I/O.
    pub fn allows_buffered_writes(self) -> bool {
        self != Self::IoUring
    }
}

impl ConfigValue for IoBackend {
    fn read(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|value| value.show().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("is none of {}", Self::values()))
    }

    fn show(&self) -> String {
        let name = match self {
            Self::Auto => "auto",
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        };
        name.to_owned()
    }

    fn values() -> String {
        Self::ALL.map(|value| value.show()).join(", ")
    }
}
