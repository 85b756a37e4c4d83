//! Decompresses request bodies (`Content-Encoding`) before any handler sees them.
//!
//! The body is inflated on demand, one frame at a time. Each handler's size limit and timeout therefore apply to
//! the decoded bytes, and a small body that would inflate to gigabytes is abandoned at that limit.

use std::io::{self, BufRead, ErrorKind, Read};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_ENCODING, TRANSFER_ENCODING};
use bytes::{Buf as _, Bytes};
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http_body::{Body as _, Frame};
use millpond_api::{ErrorCode, Fault};

use crate::error::ApiError;

/// The `Accept-Encoding` header of a response that refuses a coding.
pub(crate) const ACCEPTED: &str = "gzip, deflate, identity";
/// The size of a decoded frame, and so the work that is done before other tasks get a turn.
const FRAME_BYTES: usize = 32 << 10;
/// How far the input may exceed twice the output. Without this bound, an endless run of empty blocks would
/// never reach a size limit.
const OVERHEAD_BYTES_MAX: usize = 128 << 10;

#[derive(Clone, Copy)]
pub(crate) enum Coding {
    Deflate,
    Gzip,
}

impl Coding {
    /// Returns the body's coding, or `None` if it is not compressed. Hyper removes only the `chunked` transfer
    /// coding, so any other is handled here too.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Self>, ApiError> {
        let mut coding = None;
        for (header, plain) in [(CONTENT_ENCODING, "identity"), (TRANSFER_ENCODING, "chunked")] {
            for value in headers.get_all(&header) {
                let text = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
                for name in text.split(',').map(str::trim).filter(|name| !["", plain].contains(name)) {
                    coding = Some(match (name, coding) {
                        ("gzip" | "x-gzip", None) => Self::Gzip,
                        ("deflate", None) => Self::Deflate,
                        _ => {
                            let error = Fault::new(format!("one of {ACCEPTED}")).at(header.as_str(), &text);
                            return Err(ApiError::from(error).with_code(ErrorCode::UnsupportedMediaType));
                        }
                    });
                }
            }
        }
        Ok(coding)
    }
}

/// Returns the body without its coding.
pub(crate) fn decode(headers: &HeaderMap, body: Body) -> Result<Body, ApiError> {
    if body.is_end_stream() {
        return Ok(body);
    }
    Ok(match Coding::of(headers)? {
        Some(coding) => {
            Body::new(Decoded { body, coding, decoder: None, received: 0, decoded: 0, must_yield: false })
        }
        None => body,
    })
}

/// The compressed bytes that have arrived. Reading fails with `WouldBlock` when more are needed, after which
/// flate2's decoders can resume.
struct Input {
    bytes: Bytes,
    has_ended: bool,
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.bytes.is_empty() && !self.has_ended {
            return Err(ErrorKind::WouldBlock.into());
        }
        Ok(&self.bytes)
    }

    fn consume(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

impl Read for Input {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

enum Decoder {
    Gzip(Box<MultiGzDecoder<Input>>),
    Raw(DeflateDecoder<Input>),
    Zlib(ZlibDecoder<Input>),
}

impl Decoder {
    /// Creates a decoder for a body that starts with `bytes`, which are not empty.
    fn new(coding: Coding, bytes: Bytes) -> Self {
        // HTTP's `deflate` is the zlib format, but some clients, such as .NET's, omit the zlib header.
        let is_zlib = bytes[0] & 0x0f == 8;
        let input = Input { bytes, has_ended: false };
        match coding {
            Coding::Gzip => Self::Gzip(Box::new(MultiGzDecoder::new(input))),
            Coding::Deflate if is_zlib => Self::Zlib(ZlibDecoder::new(input)),
            Coding::Deflate => Self::Raw(DeflateDecoder::new(input)),
        }
    }

    fn input(&mut self) -> &mut Input {
        match self {
            Self::Gzip(decoder) => decoder.get_mut(),
            Self::Raw(decoder) => decoder.get_mut(),
            Self::Zlib(decoder) => decoder.get_mut(),
        }
    }

    /// Returns the next decoded bytes, or `None` at the end of the body.
    fn next(&mut self) -> io::Result<Option<Bytes>> {
        let mut out = vec![0; FRAME_BYTES];
        let count = match self {
            Self::Gzip(decoder) => decoder.read(&mut out),
            Self::Raw(decoder) => decoder.read(&mut out),
            Self::Zlib(decoder) => decoder.read(&mut out),
        }?;
        if count == 0 && !self.input().fill_buf()?.is_empty() {
            return Err(io::Error::other("bytes follow the end of the compressed data"));
        }
        out.truncate(count);
        Ok((count > 0).then(|| out.into()))
    }
}

struct Decoded {
    body: Body,
    coding: Coding,
    /// `None` until the first byte arrives.
    decoder: Option<Decoder>,
    received: usize,
    decoded: usize,
    must_yield: bool,
}

impl Decoded {
    fn poll_bytes(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            match self.decoder.as_mut().map(Decoder::next) {
                Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => {}
                Some(Err(error)) => {
                    let why = format!("it does not match its content-encoding: {error}");
                    return Poll::Ready(Err(io::Error::other(why)));
                }
                Some(decoded) => return Poll::Ready(decoded),
                None => {}
            }
            if self.received > 2 * self.decoded + OVERHEAD_BYTES_MAX {
                return Poll::Ready(Err(io::Error::other(
                    "it is more than twice as large as its decoded form",
                )));
            }
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context)).transpose();
            let bytes = frame.map_err(io::Error::other)?.map(|frame| frame.into_data().unwrap_or_default());
            self.received += bytes.as_ref().map_or(0, Bytes::len);
            match (&mut self.decoder, bytes) {
                (Some(decoder), Some(bytes)) => decoder.input().bytes = bytes,
                (Some(decoder), None) => decoder.input().has_ended = true,
                (None, Some(bytes)) if bytes.is_empty() => {}
                (None, Some(bytes)) => self.decoder = Some(Decoder::new(self.coding, bytes)),
                (None, None) => return Poll::Ready(Ok(None)),
            }
        }
    }
}

impl http_body::Body for Decoded {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if std::mem::take(&mut self.must_yield) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let Some(bytes) = ready!(self.poll_bytes(context))? else { return Poll::Ready(None) };
        self.decoded += bytes.len();
        self.must_yield = bytes.len() == FRAME_BYTES;
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }
}
