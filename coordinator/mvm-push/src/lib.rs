//! Pushes.
pub mod repository;
mod suggestion;
pub use self::{repository::TASK_KIND, suggestion::nearest};
