//! What a worker is told to do, and how busy it is.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    time::Duration,
};

use tokio::sync::watch;

use super::Offer;
use crate::reload::Live;

/// What a worker is to do with jobs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Order {
    /// Take them and run them.
    Work,
    /// Run those it has; take no more.
    Drain,
    /// End those it has and give them back; take no more.
    GiveBack,
}

/// A worker as others see it.
#[derive(Debug)]
pub(crate) struct Control {
    /// The offer of a node. That of a remote worker is in its queue.
    pub(crate) offer: Live<Offer>,
    slots: AtomicU32,
    wants_trial: AtomicBool,
    busy: AtomicU32,
    workflows: AtomicU32,
    stopping: AtomicBool,
    orders: watch::Sender<Order>,
    /// Each deployment that has begun holds a receiver.
    deployments: watch::Sender<()>,
    host_error: watch::Sender<Option<String>>,
}

impl Default for Control {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Control {
    /// Of a worker with so many slots, which takes jobs.
    pub(crate) fn new(slots: u32) -> Self {
        Self {
            offer: Live::default(),
            slots: AtomicU32::new(slots),
            wants_trial: AtomicBool::new(false),
            busy: AtomicU32::new(0),
            workflows: AtomicU32::new(0),
            stopping: AtomicBool::new(false),
            orders: watch::Sender::new(Order::Work),
            deployments: watch::Sender::new(()),
            host_error: watch::Sender::new(None),
        }
    }

    /// How many jobs it runs at once.
    pub(crate) fn slots(&self) -> u32 {
        self.slots.load(Ordering::Relaxed)
    }

    /// Changes the number of slots, and wakes the worker. Jobs beyond that number continue.
    pub(super) fn set_slots(&self, slots: u32) {
        self.slots.store(slots, Ordering::Relaxed);
        self.orders.send_modify(|_| {});
    }

    /// Makes the worker boot a machine before it claims more jobs.
    pub(super) fn request_trial(&self) {
        self.wants_trial.store(true, Ordering::Relaxed);
    }

    pub(super) fn needs_trial(&self) -> bool {
        self.slots() > 0 && self.wants_trial.load(Ordering::Relaxed)
    }

    pub(super) fn pass_trial(&self) {
        self.wants_trial.store(false, Ordering::Relaxed);
    }

    /// Waits until [`Control::stop`] has ended the grace period.
    pub(crate) async fn stopped(&self) {
        // We have the sender.
        let _ = self
            .orders()
            .wait_for(|order| *order == Order::GiveBack)
            .await;
    }

    /// How many it runs now.
    pub(crate) fn busy(&self) -> u32 {
        self.busy.load(Ordering::Relaxed)
    }

    /// How many workflows the node's engine has.
    pub(crate) fn workflows(&self) -> u32 {
        self.workflows.load(Ordering::Relaxed)
    }

    /// Why its host cannot run jobs at present.
    pub(crate) fn host_error(&self) -> Option<String> {
        self.host_error.borrow().clone()
    }

    pub(super) fn set_host_error(&self, error: Option<String>) {
        self.host_error.send_replace(error);
    }

    /// Whether it takes no more jobs.
    pub(crate) fn is_draining(&self) -> bool {
        *self.orders.borrow() != Order::Work
    }

    /// Waits until it takes jobs, which it does unless told otherwise.
    pub(crate) async fn takes_jobs(&self) {
        let mut orders = self.orders.subscribe();
        // We have the sender.
        let _ = orders.wait_for(|order| *order == Order::Work).await;
    }

    /// Whether its node is on the way out.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Has it take no more jobs, or take jobs again. One that stops does not take them again.
    pub(crate) fn drain(&self, drain: bool) {
        let wanted = if drain { Order::Drain } else { Order::Work };
        self.orders.send_if_modified(|order| {
            let changes = *order != Order::GiveBack && *order != wanted;
            if changes {
                *order = wanted;
            }
            changes
        });
    }

    /// Lets it finish what it has for so long, then has it give back the rest, except for
    /// deployments that have begun.
    pub(crate) async fn stop(&self, grace: Duration) {
        self.stopping.store(true, Ordering::Relaxed);
        self.drain(true);
        let idle = async {
            while self.busy() > 0 {
                tokio::time::sleep(LOOK).await;
            }
        };
        // Whatever is left then is given back.
        let _ = tokio::time::timeout(grace, idle).await;
        self.orders.send_replace(Order::GiveBack);
        if !self.deployments.is_closed() {
            tracing::warn!(
                "waiting for a running deployment; `mvm-ci job cancel` ends it sooner only while \
                 the cluster accepts this worker"
            );
        }
    }

    /// Delays [`Control::deployments_ended`] until the result is dropped.
    pub(super) fn begin_deployment(&self) -> watch::Receiver<()> {
        self.deployments.subscribe()
    }

    /// Waits until no deployment runs or reports.
    pub(crate) async fn deployments_ended(&self) {
        self.deployments.closed().await;
    }

    pub(super) fn orders(&self) -> watch::Receiver<Order> {
        self.orders.subscribe()
    }

    pub(super) fn tell_busy(&self, busy: u32) {
        self.busy.store(busy, Ordering::Relaxed);
    }

    pub(crate) fn tell_workflows(&self, workflows: usize) {
        let workflows = u32::try_from(workflows).unwrap_or(u32::MAX);
        self.workflows.store(workflows, Ordering::Relaxed);
    }
}

const LOOK: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_that_stops_takes_no_job_again() {
        let control = Control::new(2);
        let orders = control.orders();
        assert!(!control.is_draining());
        control.drain(true);
        assert_eq!(*orders.borrow(), Order::Drain);
        control.drain(false);
        assert_eq!(*orders.borrow(), Order::Work);
        control.tell_busy(1);
        control.stop(Duration::from_millis(1)).await;
        control.drain(false);
        assert_eq!(*orders.borrow(), Order::GiveBack);
        assert!(control.is_draining() && control.is_stopping());
    }
}
