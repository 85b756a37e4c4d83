//! The commands and outcomes of the embedding API.

pub use millpond_rules::*;
