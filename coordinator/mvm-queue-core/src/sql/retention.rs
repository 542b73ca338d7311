//! Retention in bytes. The leader turns the limit into a time for [`crate::Change::Prune`], so no
//! write has to count bytes.
//!
//! A counter would also need a pass over all jobs in the upgrade.

use std::ops::ControlFlow;

use super::{
    Corrupt, Statement, Value,
    call::number,
    read::{JOB_BYTES, parse},
};
use crate::{id::UnixMillis, query::PAGE_MAX};

/// The approximate size of a log chunk's row and index entry, without the output.
const CHUNK_OVERHEAD_BYTES: u32 = 32;

/// Adds up the sizes of finished jobs, newest first and a page at a time, until a limit is reached.
/// A job counts with its spec, result, errors, logs, journal and inbox.
#[derive(Debug)]
pub struct RetentionScan {
    bytes_max: u64,
    bytes: u64,
    /// The `finished_at_ms` and the `seq` of the last job that was counted.
    last: (i64, i64),
}

impl RetentionScan {
    /// Begins at the newest job.
    pub const fn new(bytes_max: u64) -> Self {
        Self {
            bytes_max,
            bytes: 0,
            last: (i64::MAX, i64::MAX),
        }
    }

    /// Returns the statement for the next page, which is empty if the whole database fits.
    pub fn select(&self) -> Statement {
        let text = format!(
            "SELECT json_array(finished_at_ms, seq, {JOB_BYTES}
                + coalesce((SELECT sum(log_bytes + {CHUNK_OVERHEAD_BYTES} * min(log_next, log_bytes)
                        + coalesce(octet_length(attempts.error), 0))
                    FROM attempts WHERE job_seq = jobs.seq), 0)
                + coalesce((SELECT bytes + message_bytes
                    FROM executions WHERE job_seq = jobs.seq), 0)) AS row
            FROM jobs WHERE finished_at_ms <= ?1 AND (finished_at_ms < ?1 OR seq < ?2)
            ORDER BY finished_at_ms DESC, seq DESC
            LIMIT (SELECT iif(page_count * page_size > ?3, {PAGE_MAX}, 0)
                FROM pragma_page_count, pragma_page_size)"
        );
        let parameters = [self.last.0, self.last.1, number(self.bytes_max)];
        Statement::new(text, parameters.map(Value::from).into())
    }

    /// Counts a page. Ends with the time before which jobs must go, or `None` if all fit.
    pub fn advance(
        &mut self,
        rows: Vec<String>,
    ) -> Result<ControlFlow<Option<UnixMillis>>, Corrupt> {
        if rows.is_empty() {
            return Ok(ControlFlow::Break(None));
        }
        for (finished_at_ms, seq, bytes) in parse::<(i64, i64, u64)>(rows)? {
            self.bytes += bytes;
            self.last = (finished_at_ms, seq);
            if self.bytes > self.bytes_max {
                let cutoff = UnixMillis(finished_at_ms.saturating_add(1));
                return Ok(ControlFlow::Break(Some(cutoff)));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
