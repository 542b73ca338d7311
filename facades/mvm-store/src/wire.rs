//! The released transport trait, which does not know the size of the cluster.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use mvm_store_core::Sending;

/// The transport to other nodes, which are addressed by number.
pub trait Wire: fmt::Debug + Send + Sync + 'static {
    /// Sends a message to a node, and returns the result of its [`crate::Replica::answer`].
    fn send(&self, node: u64, message: Bytes, within: Duration) -> Sending;
}

pub(crate) fn to_core(wire: Arc<dyn Wire>) -> Arc<dyn mvm_store_core::Wire> {
    Arc::new(WireAdapter(wire))
}

#[derive(Debug)]
struct WireAdapter(Arc<dyn Wire>);

impl mvm_store_core::Wire for WireAdapter {
    fn send(&self, node: u64, message: Bytes, within: Duration) -> Sending {
        self.0.send(node, message, within)
    }
}
