//! The rules in a simulated world, with one seed and a virtual clock.
//!
//! ```text
//!  draw, trials ─▶ run ─┬─▶ the rules ─▶ node ─▶ the queue's model, forge
//!                       └─▶ workers ─▶ truth ─▶ checks, ending
//! ```
//!
//! The checks know the job files from `files`, and never ask the rules. A new trigger is a method
//! in `users` and a line in `draw`. Retention, reloads and clocks that differ are not simulated.

mod checks;
mod draw;
mod ending;
mod files;
mod forge;
mod node;
mod restore;
mod run;
mod simulation;
mod state;
mod trials;
mod triggers;
mod truth;
mod users;
mod workers;
