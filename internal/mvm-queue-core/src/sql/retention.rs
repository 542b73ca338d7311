//! Retention in bytes. The leader turns the limit into a time for [`crate::Change::Prune`], so no
//! write has to count bytes.

use super::{Statement, Value, call::number, read::JOB_BYTES};

/// The approximate size of a log chunk's row and index entry, without the output.
const CHUNK_OVERHEAD_BYTES: u32 = 32;

/// Returns the statement that reads `finished_at_ms` of the newest finished job that does not fit
/// into `bytes_max` with all newer ones. It gives no row if all fit.
///
/// A job counts with its spec, result, errors, logs, journal and inbox. The statement looks at each
/// job that fits, unless the whole database does.
pub fn newest_beyond(bytes_max: u64) -> Statement {
    let size = format!(
        "{JOB_BYTES}
        + coalesce((SELECT sum(log_bytes + {CHUNK_OVERHEAD_BYTES} * min(log_next, log_bytes)
            + coalesce(octet_length(attempts.error), 0)) FROM attempts WHERE job_seq = jobs.seq), 0)
        + coalesce((SELECT bytes + message_bytes FROM executions WHERE job_seq = jobs.seq), 0)"
    );
    let text = format!(
        "SELECT CAST(finished_at_ms AS TEXT) AS row FROM (
            SELECT finished_at_ms, sum({size})
                OVER (ORDER BY finished_at_ms DESC, seq DESC ROWS UNBOUNDED PRECEDING) AS total
            FROM jobs WHERE finished_at_ms IS NOT NULL)
        WHERE total > ?1
        LIMIT (SELECT page_count * page_size > ?1 FROM pragma_page_count, pragma_page_size)"
    );
    Statement::new(text, vec![Value::from(number(bytes_max))])
}
