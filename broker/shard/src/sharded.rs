//! How a service reaches its instances on other shards.
//!
//! Each shard builds its own instance of a service, which lives as long as the process and never leaves its thread. A
//! job for another shard is a closure, which gets that shard's instance as its argument. Jobs travel through the mesh,
//! so they keep their order with all other messages between two shards.
use crate::Shard;
use send_wrapper::SendWrapper;
use std::rc::Rc;
use std::sync::OnceLock;
use uringmq_broker_rules::placement::ShardId;
use uringmq_store::StoreError;

/// The instances of one service, by shard. It is made before the shards start, and any thread may hold it.
pub struct Instances<T: 'static>(&'static [OnceLock<SendWrapper<&'static T>>]);

impl<T> Clone for Instances<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Instances<T> {}

impl<T> Instances<T> {
    pub fn new(shards: u16) -> Self {
        Instances(Vec::from_iter((0..shards).map(|_| OnceLock::new())).leak())
    }

    /// Makes `service` the instance of `shard`. A shard adds its instances before it reads its inbox, so no job comes
    /// too early.
    pub fn add(self, shard: &Shard, service: T) -> &'static T {
        let service = &*Box::leak(Box::new(service));
        let added = self.0[usize::from(shard.id)].set(SendWrapper::new(service));
        assert!(added.is_ok(), "a shard has one instance of a service");
        service
    }

    /// Panics if `shard` has no instance.
    #[track_caller]
    pub fn on(self, shard: &Shard) -> &'static T {
        self.try_on(shard).expect("the service does not run on this shard")
    }

    fn try_on(self, shard: &Shard) -> Option<&'static T> {
        self.0[usize::from(shard.id)].get().map(|service| **service)
    }

    /// Builds and adds the instance of a service that every shard has.
    pub fn build(self, shard: &Rc<Shard>, new: impl FnOnce(Sharded<T>) -> T) -> &'static T {
        self.add(shard, new(Sharded { shard: shard.clone(), instances: self }))
    }

    /// For a service that only the shard `home` has.
    pub fn at(self, home: ShardId, shard: &Rc<Shard>) -> Remote<T> {
        Remote { shard: shard.clone(), home, instances: self }
    }
}

/// Runs jobs on the instances of a service that every shard has. The methods are those of [`Shard`].
pub struct Sharded<T: 'static> {
    shard: Rc<Shard>,
    instances: Instances<T>,
}

impl<T> Sharded<T> {
    pub fn shard(&self) -> &Rc<Shard> {
        &self.shard
    }

    pub fn instances(&self) -> Instances<T> {
        self.instances
    }

    pub fn run_on<R: Send + 'static, Fut: Future<Output = R> + 'static>(
        &self,
        to: ShardId,
        job: impl FnOnce(&'static T) -> Fut + Send + 'static,
    ) -> impl Future<Output = Option<R>> {
        let instances = self.instances;
        self.shard.run_on(to, move |shard| job(instances.on(&shard)))
    }

    pub fn run_on_all<R: Send + 'static, Fut: Future<Output = R> + 'static>(
        &self,
        job: impl Fn(&'static T) -> Fut + Clone + Send + 'static,
    ) -> impl Future<Output = Vec<R>> {
        let instances = self.instances;
        self.shard.run_on_all(move |shard| job(instances.on(&shard)))
    }

    pub fn try_run_on_all<R: Send + 'static, Fut: Future<Output = Result<R, StoreError>> + 'static>(
        &self,
        job: impl Fn(&'static T) -> Fut + Clone + Send + 'static,
    ) -> impl Future<Output = Result<Vec<R>, StoreError>> {
        let instances = self.instances;
        self.shard.try_run_on_all(move |shard| job(instances.on(&shard)))
    }

    pub fn run_on_all_at_once<R: Send + 'static, Fut: Future<Output = R> + 'static>(
        &self,
        job: impl Fn(&'static T) -> Fut + Clone + Send + 'static,
    ) -> impl Future<Output = Vec<R>> {
        let instances = self.instances;
        self.shard.run_on_all_at_once(move |shard| job(instances.on(&shard)))
    }

    pub fn spawn_on<Fut: Future<Output = ()> + 'static>(
        &self,
        to: ShardId,
        job: impl FnOnce(&'static T) -> Fut + Send + 'static,
    ) {
        let instances = self.instances;
        self.shard.spawn_on(to, move |shard| job(instances.on(&shard)));
    }

    pub fn post(&self, to: ShardId, job: impl FnOnce(&'static T) + Send + 'static) {
        let instances = self.instances;
        self.shard.post(to, move |shard| job(instances.on(&shard)));
    }

    pub fn tell(&self, to: ShardId, job: impl FnOnce(&'static T) + Send + 'static) {
        let instances = self.instances;
        self.shard.tell(to, move |shard| job(instances.on(&shard)));
    }
}

/// A service that only one shard has, its *home*, as any shard sees it.
pub struct Remote<T: 'static> {
    /// The shard that holds this handle.
    pub shard: Rc<Shard>,
    home: ShardId,
    instances: Instances<T>,
}

impl<T> Clone for Remote<T> {
    fn clone(&self) -> Self {
        Remote { shard: self.shard.clone(), ..*self }
    }
}

impl<T> Remote<T> {
    /// The service itself. Panics on any shard but its home.
    #[track_caller]
    pub fn local(&self) -> &'static T {
        self.instances.on(&self.shard)
    }

    /// The service itself, if this shard is its home.
    pub fn try_local(&self) -> Option<&'static T> {
        self.instances.try_on(&self.shard)
    }

    /// As [`Shard::run_on`], on the service's home.
    pub fn run<R: Send + 'static, Fut: Future<Output = R> + 'static>(
        &self,
        job: impl FnOnce(&'static T) -> Fut + Send + 'static,
    ) -> impl Future<Output = Option<R>> {
        let instances = self.instances;
        self.shard.run_on(self.home, move |shard| job(instances.on(&shard)))
    }

    /// As [`Shard::post`], on the service's home.
    pub fn post(&self, job: impl FnOnce(&'static T) + Send + 'static) {
        let instances = self.instances;
        self.shard.post(self.home, move |shard| job(instances.on(&shard)));
    }

    /// As [`Shard::tell`], on the service's home.
    pub fn tell(&self, job: impl FnOnce(&'static T) + Send + 'static) {
        let instances = self.instances;
        self.shard.tell(self.home, move |shard| job(instances.on(&shard)));
    }
}
