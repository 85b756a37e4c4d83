//! Tests of the embedding API.

mod conversions;
mod example;
