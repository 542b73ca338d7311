//! Passes each new seed of a deterministic run to the generators that are not streams of
//! `mvm_clock`: those of the links and of running guests.

use std::convert::Infallible;

use futures_util::future::join_all;
use mvm_machine_core::stepping::Conductor;

use crate::{event::StartMethod, lab::Lab};

/// Reseeds the lab's links and guests until the future is dropped.
pub(crate) async fn follow_path(lab: &Lab) -> Infallible {
    on_each_seed(|seed| async move {
        // A switch or a guest that has stopped draws no more numbers.
        let _ = lab.network().switch().set_seed(seed);
        let guests = lab.machines_and_routers().map(|machine| async move {
            // A paused guest finds the request when it continues.
            if let Ok(agent) = machine.agent() {
                let seed = machine.next_sdk_seed(StartMethod::Restored);
                let _ = agent.reseed_with(Some(seed)).await;
            }
        });
        join_all(guests).await;
    })
    .await
}

/// Calls `reseed` with each seed of the run's path. The next seed cancels a call that still waits.
pub(crate) async fn on_each_seed<F: Future<Output = ()>>(reseed: impl Fn(u64) -> F) -> Infallible {
    let Some(conductor) = Conductor::current() else {
        std::future::pending().await
    };
    let mut seen = 0;
    let mut seed = next_seed(&conductor, &mut seen).await;
    loop {
        let mut next = std::pin::pin!(next_seed(&conductor, &mut seen));
        seed = tokio::select! {
            biased;
            () = reseed(seed) => next.await,
            later = &mut next => later,
        };
    }
}

async fn next_seed(conductor: &Conductor, seen: &mut usize) -> u64 {
    loop {
        let change = conductor.next_change(*seen).await;
        *seen += 1;
        if let Some(seed) = change.seed {
            return seed;
        }
    }
}
