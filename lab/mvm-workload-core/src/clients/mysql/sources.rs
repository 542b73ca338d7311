//! The sources from which a server is configured to replicate.

use super::wire::Table;

/// One row of `SHOW REPLICA STATUS`.
pub(super) struct Source {
    /// The source's server id; 0 until the first connection to it.
    pub(super) id: String,
    /// Whether the server tries in vain to reach it.
    pub(super) is_unreachable: bool,
    /// Whether neither thread runs.
    pub(super) is_stopped: bool,
    /// Whether a thread has ended at an error.
    pub(super) is_broken: bool,
    pub(super) is_delayed: bool,
}

impl Source {
    /// Returns all but the internal channels of Group Replication.
    pub(super) fn all_in(status: &Table) -> Vec<Source> {
        let sources = (0..status.result.rows.len()).filter_map(|row| {
            let field = |names: &[&str]| status.column(names).get(row).copied().unwrap_or("0");
            let receiver = field(&["Replica_IO_Running", "Slave_IO_Running"]);
            let applier = field(&["Replica_SQL_Running", "Slave_SQL_Running"]);
            let is_internal = field(&["Channel_Name"]).starts_with("group_replication_");
            (!is_internal).then(|| Source {
                id: field(&["Source_Server_Id", "Master_Server_Id"]).to_owned(),
                is_unreachable: matches!(receiver, "Connecting" | "Preparing"),
                is_stopped: receiver == "No" && applier == "No",
                // A receiver that an operator has stopped keeps its last error.
                is_broken: receiver == "No" && applier != "No" && field(&["Last_IO_Errno"]) != "0"
                    || applier == "No" && field(&["Last_SQL_Errno"]) != "0",
                is_delayed: field(&["SQL_Delay"]) != "0",
            })
        });
        sources.collect()
    }
}
