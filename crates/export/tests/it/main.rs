//! Export and import between all kinds of store.

mod files;
mod moves;
mod postgres;
mod world;
