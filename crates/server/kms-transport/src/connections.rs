//! The open connections of the cluster port and who is at the other end of each, so that those of a
//! node or Region that was removed can be ended.
//!
//! Decides nothing about who may call.

use crate::caller::Caller;
use futures::task::AtomicWaker;
use kms_pki::TlsPeerError;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tonic::transport::server::Connected;

/// One end of a connection, for whoever handles its calls.
#[derive(Debug, Default)]
pub(crate) struct ConnectionState {
    caller: OnceLock<Result<Caller, TlsPeerError>>,
    was_welcome: AtomicBool,
    ended: AtomicBool,
    reader: AtomicWaker,
}

impl ConnectionState {
    /// Who calls; read from the certificate with the first call, which is the connection's for
    /// good.
    pub(crate) fn caller(
        &self,
        read: impl FnOnce() -> Result<Caller, TlsPeerError>,
    ) -> &Result<Caller, TlsPeerError> {
        self.caller.get_or_init(read)
    }

    /// Only a connection that was once welcome is ended. Any other has no calls in progress, and
    /// its caller must get the refusal, which says what is wrong.
    pub(crate) fn note_welcome(&self, is_welcome: impl FnOnce() -> bool) {
        if !self.was_welcome.load(Ordering::Acquire) && is_welcome() {
            self.was_welcome.store(true, Ordering::Release);
        }
    }

    fn end(&self) {
        self.ended.store(true, Ordering::Release);
        // A connection always waits for the next bytes: it wakes, and finds that there are none.
        self.reader.wake();
    }

    fn check(&self) -> io::Result<()> {
        match self.ended.load(Ordering::Acquire) {
            true => Err(io::ErrorKind::ConnectionAborted.into()),
            false => Ok(()),
        }
    }
}

#[derive(Debug, Default)]
struct Open {
    next: u64,
    states: BTreeMap<u64, Arc<ConnectionState>>,
}

/// All open connections; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Connections(Arc<Mutex<Open>>);

impl Connections {
    /// Takes a connection in until it is dropped.
    pub(crate) fn watch(&self, stream: TcpStream) -> Connection {
        let state = Arc::<ConnectionState>::default();
        let mut open = self.0.lock();
        let number = open.next;
        open.next += 1;
        open.states.insert(number, state.clone());
        Connection {
            stream,
            state,
            number,
            all: self.clone(),
        }
    }

    /// Ends every connection whose caller is known and not welcome any more, calls under way
    /// included.
    pub(crate) fn retain(&self, is_welcome: impl Fn(&Caller) -> bool) {
        for state in self.0.lock().states.values() {
            if let Some(Ok(caller)) = state.caller.get()
                && state.was_welcome.load(Ordering::Acquire)
                && !is_welcome(caller)
                && state.check().is_ok()
            {
                tracing::info!(caller = %caller.peer, "connection closed: the caller was removed");
                state.end();
            }
        }
    }
}

/// A TCP connection that can be ended from outside.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: TcpStream,
    state: Arc<ConnectionState>,
    number: u64,
    all: Connections,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.all.0.lock().states.remove(&self.number);
    }
}

impl Connected for Connection {
    type ConnectInfo = Arc<ConnectionState>;

    fn connect_info(&self) -> Arc<ConnectionState> {
        self.state.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Registered before the look: an end in between wakes this task again.
        self.state.reader.register(cx.waker());
        self.state.check()?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.state.check()?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.state.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_crypto::KeyPin;
    use kms_pki::TlsPeer;
    use std::time::Duration;
    use tokio::{io::AsyncReadExt, net::TcpListener, time::timeout};

    async fn connection(all: &Connections, peer: TlsPeer) -> (Connection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let far = TcpStream::connect(listener.local_addr().unwrap());
        let (far, near) = tokio::join!(far, listener.accept());
        let connection = all.watch(near.unwrap().0);
        let key = KeyPin::of(b"");
        let caller = connection.connect_info();
        caller.caller(|| Ok(Caller { peer, key })).as_ref().unwrap();
        (connection, far.unwrap())
    }

    #[tokio::test]
    async fn a_caller_that_was_never_welcome_keeps_its_connection_for_the_refusal() {
        let all = Connections::default();
        let (refused, _far) = connection(&all, TlsPeer::Operator).await;
        refused.state.note_welcome(|| false);
        all.retain(|_| false);
        assert!(refused.state.check().is_ok());
    }

    #[tokio::test]
    async fn k4_who_is_removed_loses_a_connection_that_waits() {
        let all = Connections::default();
        let node = TlsPeer::Node {
            region: "us-east-1".parse().unwrap(),
            node: 2,
        };
        let (mut removed, _far) = connection(&all, node).await;
        let (mut stays, _also_far) = connection(&all, TlsPeer::Operator).await;
        removed.state.note_welcome(|| true);
        stays.state.note_welcome(|| true);
        let waits = tokio::spawn(async move { removed.read_u8().await });
        tokio::task::yield_now().await;
        all.retain(|caller| caller.peer == TlsPeer::Operator);
        let ended = timeout(Duration::from_secs(5), waits).await.unwrap();
        let error = ended.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        let still = timeout(Duration::from_millis(50), stays.read_u8()).await;
        assert!(still.is_err(), "it waits for its caller");
        assert_eq!(all.0.lock().states.len(), 1, "what is closed is forgotten");
    }
}
