//! hyper's reading and writing, over any stream of `futures_lite`.
//!
//! hyper lends memory that may be uninitialised; streams want it initialised. Bytes go through a small buffer of our
//! own, which costs a copy of each request and spares an `unsafe` block.

use futures_lite::{AsyncRead, AsyncReadExt, AsyncWrite};
use hyper::rt::ReadBufCursor;
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

const SCRATCH_BYTES: usize = 16 << 10;

/// A stream that hyper can drive.
pub(super) struct Stream<S> {
    inner: S,
    scratch: Box<[u8]>,
}

impl<S> Stream<S> {
    pub(super) fn new(inner: S) -> Stream<S> {
        Stream { inner, scratch: vec![0; SCRATCH_BYTES].into_boxed_slice() }
    }
}

impl<S: AsyncRead + Unpin> hyper::rt::Read for Stream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let Stream { inner, scratch } = &mut *self;
        let room = into.remaining().min(scratch.len());
        let count = ready!(Pin::new(inner).poll_read(context, &mut scratch[..room]))?;
        into.put_slice(&scratch[..count]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> hyper::rt::Write for Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(context)
    }
}

/// A stream whose first byte can be looked at before it is read.
pub(super) struct Peekable<S> {
    inner: S,
    first: Option<u8>,
}

impl<S: AsyncRead + Unpin> Peekable<S> {
    pub(super) fn new(inner: S) -> Peekable<S> {
        Peekable { inner, first: None }
    }

    /// Waits for the first byte. Call it once, before any read.
    pub(super) async fn peek(&mut self) -> io::Result<u8> {
        let mut byte = [0];
        self.inner.read_exact(&mut byte).await?;
        Ok(*self.first.insert(byte[0]))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Peekable<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut [u8]) -> Poll<io::Result<usize>> {
        if let Some(first) = self.first.take_if(|_| !into.is_empty()) {
            into[0] = first;
            return Poll::Ready(Ok(1));
        }
        Pin::new(&mut self.inner).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Peekable<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(context)
    }
}
