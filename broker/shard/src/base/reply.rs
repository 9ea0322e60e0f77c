//! A channel for one reply from another thread. The value is boxed, so that flume's code is compiled once instead of
//! once for each type.
use std::any::Any;
use std::marker::PhantomData;

type Boxed = Box<dyn Any + Send>;

pub struct Sender<T>(flume::Sender<Boxed>, PhantomData<fn(T)>);

pub struct Receiver<T>(flume::Receiver<Boxed>, PhantomData<fn() -> T>);

pub fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let (sender, receiver) = flume::bounded(1);
    (Sender(sender, PhantomData), Receiver(receiver, PhantomData))
}

impl<T: Any + Send> Sender<T> {
    /// Drops the value if the receiver is gone.
    pub fn send(self, value: T) {
        let _ = self.0.try_send(Box::new(value));
    }
}

impl<T: Any> Receiver<T> {
    /// Returns `None` if the sender was dropped without a reply.
    pub async fn receive(self) -> Option<T> {
        let boxed = self.0.into_recv_async().await.ok()?;
        Some(*boxed.downcast().expect("both ends have one type"))
    }
}
