//! The schedule on which the holder of a lease renews it, and the time at which it gives up.
//!
//! Jobs, the tasks of pushes and workflows all use it. The leader's side is
//! [`mvm_queue_core::Keeper`].

use std::{future::pending, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep_until};

/// The second renewal is still in time if the first one fails.
const RENEWALS_PER_LEASE: u32 = 3;

/// The lease has ended, and the job may belong to another worker.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct LeaseLost;

/// A request for a renewal. It yields `None` if the cluster neither confirmed nor refused it.
type RenewalRequest<'a, T> = BoxFuture<'a, Result<Option<T>, LeaseLost>>;

/// Renews a lease while [`LeaseRenewer::next`] is polled, with at most one request in flight.
pub(crate) struct LeaseRenewer<'a, T> {
    send: Box<dyn Fn(u64) -> RenewalRequest<'a, T> + Send + 'a>,
    period: Duration,
    confirmation_timeout: Option<Duration>,
    confirmed_at: Instant,
    due_at: Instant,
    requests_sent: u64,
    in_flight: Option<(Instant, RenewalRequest<'a, T>)>,
}

impl<'a, T> LeaseRenewer<'a, T> {
    /// Schedules the renewals of a lease whose claim was sent at `claimed_at`.
    ///
    /// `send` gets the number of each request, from 1, for its request id.
    pub(crate) fn new(
        lease: Duration,
        claimed_at: Instant,
        send: impl Fn(u64) -> RenewalRequest<'a, T> + Send + 'a,
    ) -> Self {
        let period = lease / RENEWALS_PER_LEASE;
        Self {
            send: Box::new(send),
            period,
            confirmation_timeout: Some(lease),
            confirmed_at: claimed_at,
            due_at: claimed_at + period,
            requests_sent: 0,
            in_flight: None,
        }
    }

    /// Returns the time at which the last confirmed request was sent. The leader counts from a
    /// later time, so the holder gives up before the job can go to another worker.
    pub(crate) const fn confirmed_at(&self) -> Instant {
        self.confirmed_at
    }

    /// Sets the time without a confirmation after which the lease is lost; one lease by default.
    /// More, or `None`, is safe only if the fencing token guards all that the holder still does.
    pub(crate) const fn set_confirmation_timeout(&mut self, timeout: Option<Duration>) {
        self.confirmation_timeout = timeout;
    }

    /// Makes the next renewal due at once.
    pub(crate) fn renew_now(&mut self) {
        self.due_at = Instant::now();
    }

    /// Counts the period from the last confirmed request, so that a failed one is repeated at once.
    pub(crate) fn retry_unconfirmed(&mut self) {
        if self.in_flight.is_none() {
            self.due_at = self.confirmed_at + self.period;
        }
    }

    /// Drops the request in flight, if there is one.
    pub(crate) fn abandon_request(&mut self) {
        self.in_flight = None;
    }

    /// Waits for the confirmation timeout as it stands now, without renewing.
    pub(crate) fn expiry(&self) -> impl Future<Output = LeaseLost> + use<T> {
        let deadline = self
            .confirmation_timeout
            .map(|timeout| self.confirmed_at + timeout);
        async move {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => pending().await,
            }
            LeaseLost
        }
    }

    /// Returns the response to the next renewal that the cluster confirms.
    ///
    /// Cancel safe: the next call continues the request in flight.
    pub(crate) async fn next(&mut self) -> Result<T, LeaseLost> {
        let expiry = self.expiry();
        tokio::select! {
            biased;
            response = self.renew_until_decided() => response,
            lost = expiry => Err(lost),
        }
    }

    /// Returns the response to a renewal that is sent from now on.
    pub(crate) async fn confirm(&mut self) -> Result<T, LeaseLost> {
        self.abandon_request();
        self.renew_now();
        self.next().await
    }

    /// Renews the lease until it is lost, and ignores the responses.
    pub(crate) async fn until_lost(mut self) {
        while self.next().await.is_ok() {}
    }

    async fn renew_until_decided(&mut self) -> Result<T, LeaseLost> {
        loop {
            if let Some((sent_at, request)) = &mut self.in_flight {
                let (sent_at, response) = (*sent_at, request.await);
                self.in_flight = None;
                if let Some(response) = response? {
                    self.confirmed_at = sent_at;
                    return Ok(response);
                }
            }
            sleep_until(self.due_at).await;
            let now = Instant::now();
            self.due_at = now + self.period;
            self.requests_sent += 1;
            self.in_flight = Some((now, (self.send)(self.requests_sent)));
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::{sleep, timeout};

    use super::*;

    const LEASE: Duration = Duration::from_secs(15);

    /// The cluster's reaction to one request.
    enum Reply {
        ConfirmAfter(u64),
        Fail,
        Refuse,
    }
    use Reply::{ConfirmAfter, Fail, Refuse};

    /// Returns the seconds at which requests were sent, and at which the lease was lost. Requests
    /// beyond `replies` hang.
    async fn run(replies: &[Reply], prepare: fn(&mut LeaseRenewer<'_, ()>)) -> (Vec<u64>, u64) {
        let start = Instant::now();
        let sent = Mutex::new(Vec::new());
        let mut renewer = LeaseRenewer::new(LEASE, start, |number| {
            sent.lock().push(start.elapsed().as_secs());
            Box::pin(async move {
                match replies.get(usize::try_from(number).unwrap() - 1) {
                    Some(ConfirmAfter(seconds)) => sleep(Duration::from_secs(*seconds)).await,
                    Some(Fail) => return Ok(None),
                    Some(Refuse) => return Err(LeaseLost),
                    None => pending().await,
                }
                Ok(Some(()))
            })
        });
        prepare(&mut renewer);
        // The timeout cancels `next` all the time, as a job's output does.
        while timeout(Duration::from_millis(700), renewer.next()).await != Ok(Err(LeaseLost)) {}
        (sent.lock().clone(), start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_counts_from_the_last_confirmed_request() {
        assert_eq!(run(&[], |_| ()).await, (vec![5], 15));
        assert_eq!(run(&[ConfirmAfter(4)], |_| ()).await, (vec![5, 10], 20));
        assert_eq!(run(&[Fail], |_| ()).await, (vec![5, 10], 15));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_ends_a_lease_at_once_and_a_failure_does_not() {
        let replies = [Fail, ConfirmAfter(0), Fail, Refuse];
        assert_eq!(run(&replies, |_| ()).await, (vec![5, 10, 15, 20], 20));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_renewals_neither_overlap_nor_catch_up() {
        let times = run(&[ConfirmAfter(12), ConfirmAfter(0)], |renewer| {
            renewer.renew_now()
        });
        assert_eq!(times.await, (vec![0, 12, 17], 27));
    }

    #[tokio::test(start_paused = true)]
    async fn a_fenced_holder_may_outlast_its_lease() {
        let longer = run(&[], |renewer| {
            renewer.set_confirmation_timeout(Some(2 * LEASE))
        });
        assert_eq!(longer.await, (vec![5], 30));
        let endless = run(&[ConfirmAfter(100), Refuse], |renewer| {
            renewer.set_confirmation_timeout(None)
        });
        assert_eq!(endless.await, (vec![5, 105], 105));
    }
}
