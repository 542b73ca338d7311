//! Reads the journal of an execution record by record, for requests that must not hold all of its 64 MiB.

use std::{sync::Arc, vec};

use futures_util::{Stream, stream};

use crate::{
    id::ExecutionId,
    journal::{Journal, Refused},
    record::{Reader, Record},
};

/// The records of a journal that have not been read yet.
pub(crate) struct Records<J> {
    journal: Arc<J>,
    id: ExecutionId,
    /// The journal's frames when the reading began.
    count: u64,
    fetched: vec::IntoIter<Vec<u8>>,
    reader: Reader,
}

impl<J: Journal> Records<J> {
    /// Begins at the first record. Fails if there is no such execution.
    pub(crate) async fn open(journal: &Arc<J>, id: ExecutionId) -> Result<Self, Refused> {
        Ok(Self {
            count: journal.show_changed(id).await?.frames,
            journal: Arc::clone(journal),
            id,
            fetched: vec::IntoIter::default(),
            reader: Reader::default(),
        })
    }

    /// All records that are left.
    pub(crate) fn stream(self) -> impl Stream<Item = Result<(u64, Record), Refused>> + Send {
        stream::try_unfold(self, |mut records| async {
            Ok(records.next().await?.map(|record| (record, records)))
        })
    }

    /// The next record, with the frame at which it begins.
    pub(crate) async fn next(&mut self) -> Result<Option<(u64, Record)>, Refused> {
        loop {
            for frame in &mut self.fetched {
                let record = self.reader.push(&frame).map_err(|error| Refused::Broken {
                    why: error.to_string(),
                })?;
                if record.is_some() {
                    return Ok(record);
                }
            }
            if self.reader.frames() >= self.count {
                return Ok(None);
            }
            let frames = self.journal.frames(self.id, self.reader.frames()).await?;
            if frames.is_empty() {
                return Ok(None);
            }
            self.fetched = frames.into_iter();
        }
    }
}
