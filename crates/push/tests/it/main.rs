//! Push delivery against targets that the tests control.

mod broken;
mod examples;
mod mail;
mod networks;
mod pushes;
mod replies;
mod target;
mod tls;
