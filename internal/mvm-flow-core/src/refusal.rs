//! What becomes of an execution when the store refused something of its run: it fails where that is its own fault, and is
//! given back otherwise, to be run again.

use std::time::{Duration, SystemTime};

use crate::{
    id::UnixMillis,
    journal::{Append, Claim, Journal, Outcome, REASON_BYTES_MAX, Refused, Wait},
    metrics::Ended,
};

/// How soon a run begins again, and how soon a store that does not even take it back is asked again.
const PAUSE: Duration = Duration::from_secs(5);

/// Leaves the execution in a state in which somebody goes on with it, or nobody has to.
pub(crate) async fn settle<J: Journal>(journal: &J, claim: &Claim, mut refused: Refused) -> Ended {
    loop {
        let settled = match &refused {
            Refused::Lost { .. } | Refused::Finished { .. } | Refused::UnknownExecution(_) => {
                tracing::info!(workflow = %claim.id, %refused, "the workflow no longer belongs to this engine");
                return Ended::Lost;
            }
            Refused::JournalFull { .. } | Refused::Invalid { .. } => {
                fail(journal, claim, refused.to_string()).await
            }
            _ => give_back(journal, claim, &refused).await,
        };
        refused = match settled {
            Ok(ended) => return ended,
            Err(refused) => refused,
        };
        tokio::time::sleep(PAUSE).await;
    }
}

async fn give_back<J: Journal>(
    journal: &J,
    claim: &Claim,
    refused: &Refused,
) -> Result<Ended, Refused> {
    tracing::warn!(workflow = %claim.id, %refused, "the run ended without a result and will be repeated");
    let wait = Wait {
        until: Some(UnixMillis::of(SystemTime::now() + PAUSE)),
        message_beyond: None,
        lacks: Some(cut(refused.to_string())),
    };
    journal.park(claim, Append::default(), wait).await?;
    Ok(Ended::Broken)
}

/// Ends an execution whose journal cannot be added to.
pub(crate) async fn fail<J: Journal>(
    journal: &J,
    claim: &Claim,
    reason: String,
) -> Result<Ended, Refused> {
    tracing::warn!(workflow = %claim.id, reason, "failed");
    let reason = cut(reason);
    journal
        .finish(claim, None, Outcome::Failed { reason })
        .await?;
    Ok(Ended::Failed)
}

/// As much of a reason as stores take.
pub(crate) fn cut(mut reason: String) -> String {
    reason = reason.replace('\0', "\u{fffd}");
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    reason
}
