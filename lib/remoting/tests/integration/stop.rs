//! Tests the shutdown `Gate`: which work it admits, and which work it waits for.
use crate::common::within;
use std::cell::RefCell;
use std::rc::Rc;
use uringmq_remoting::stop::Gate;
use uringmq_runtime::spawn_local;

#[test]
fn a_gate_drains_when_the_last_pass_is_gone() {
    within(|| async {
        let (gate, steps) = (Gate::new(), Rc::new(RefCell::new(Vec::new())));
        let record = |what: &'static str| {
            let steps = steps.clone();
            move || steps.borrow_mut().push(what)
        };
        let (first, second) = (gate.enter().unwrap(), gate.enter().unwrap());
        let closed = {
            let (gate, record) = (gate.clone(), record("closed"));
            spawn_local(async move {
                gate.closed().await;
                record();
            })
        };
        let drained: Vec<_> = (0..2)
            .map(|_| {
                let (gate, record) = (gate.clone(), record("drained"));
                spawn_local(async move {
                    gate.drained().await;
                    record();
                })
            })
            .collect();
        futures_lite::future::yield_now().await;
        drop(first);
        futures_lite::future::yield_now().await;
        assert!(steps.borrow().is_empty() && !gate.is_closed());
        gate.close();
        gate.close();
        closed.await;
        assert_eq!(*steps.borrow(), ["closed"]);
        assert!(gate.is_closed() && gate.enter().is_none());
        drop(second);
        for task in drained {
            task.await;
        }
        assert_eq!(*steps.borrow(), ["closed", "drained", "drained"]);
        gate.drained().await;
    });
}

#[test]
fn an_empty_gate_drains_at_once_but_only_when_closed() {
    within(|| async {
        let gate = Gate::new();
        drop(gate.enter());
        assert!(futures_lite::future::poll_once(gate.drained()).await.is_none());
        gate.close();
        gate.drained().await;
        gate.closed().await;
    });
}
