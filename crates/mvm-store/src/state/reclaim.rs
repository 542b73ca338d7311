//! Gives the pages of deleted rows back to the file system.
//!
//! Each replica does this by itself: it moves pages and changes no row. SQLite shortens the file at the next checkpoint.

use rusqlite::Connection;

/// Fewer free bytes are left for the next rows.
const BYTES_MIN: u64 = 2 * 1024 * 1024;
/// Unless the disk is short of room, so is a smaller part of the file: a busy queue fills it again at once.
const PART_MIN: u64 = 4;
/// The writer waits for one step at a time.
const STEP_BYTES: u64 = 4 * 1024 * 1024;

/// The size of a database.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    page_bytes: u64,
    pages: u64,
    free_pages: u64,
}

impl Size {
    pub(super) fn of(connection: &Connection) -> Result<Self, rusqlite::Error> {
        let number = |pragma: &str| {
            let mut statement = connection.prepare_cached(pragma)?;
            statement.query_row((), |row| row.get::<_, u32>(0).map(u64::from))
        };
        Ok(Self {
            page_bytes: number("PRAGMA page_size")?,
            pages: number("PRAGMA page_count")?,
            free_pages: number("PRAGMA freelist_count")?,
        })
    }

    pub(super) const fn bytes(self) -> u64 {
        self.pages * self.page_bytes
    }

    /// Whether enough is free to begin.
    pub(super) const fn is_wasteful(self, is_short_of_room: bool) -> bool {
        self.free_pages * self.page_bytes >= BYTES_MIN
            && (is_short_of_room || self.free_pages * PART_MIN >= self.pages)
    }
}

/// What a step has found.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// It freed pages, and another step must follow.
    Freed,
    /// A reader still needs the write-ahead log, which would grow by all that is moved.
    Blocked,
    /// The file is as short as it can be.
    Done,
}

/// Shortens the file by what the last step freed, and frees some more. No transaction may be open.
pub(super) fn step(connection: &Connection) -> Result<Step, rusqlite::Error> {
    let is_whole = connection.query_row("PRAGMA wal_checkpoint(PASSIVE)", (), |row| {
        Ok(row.get::<_, i64>(0)? == 0 && row.get::<_, i64>(1)? == row.get::<_, i64>(2)?)
    })?;
    if !is_whole {
        return Ok(Step::Blocked);
    }
    let before = Size::of(connection)?;
    let pages = STEP_BYTES / before.page_bytes;
    let mut vacuum = connection.prepare(&format!("PRAGMA incremental_vacuum({pages})"))?;
    // It frees one page for each row.
    let mut rows = vacuum.raw_query();
    while rows.next()?.is_some() {}
    match Size::of(connection)?.pages < before.pages {
        true => Ok(Step::Freed),
        false => Ok(Step::Done),
    }
}
