//! The request pipeline, the table of operations, and the handlers of the native, Sylphx and Vercel APIs.

pub(crate) mod combined;
pub(crate) mod convert;
pub(crate) mod envelope;
pub(crate) mod handlers;
pub(crate) mod hiding;
pub(crate) mod in_place;
pub(crate) mod incoming;
pub(crate) mod operations;
pub(crate) mod router;
pub(crate) mod submit;
pub(crate) mod sylphx;
pub(crate) mod vercel;
