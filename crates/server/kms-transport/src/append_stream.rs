//! AppendEntries over one call that stays open: a message costs a frame each way, and no headers,
//! tasks and buffers of its own (docs/adr/0054-what-calls-do-not-wait-for.md).

use futures::{SinkExt, StreamExt, channel::mpsc, stream};
use std::time::{Duration, Instant};
use tonic::{Response, Status, Streaming};

use crate::{
    caller_incarnation::PeerChannel,
    proto::raft::{AppendEntriesReply, AppendEntriesRequest, raft_client::RaftClient},
};

/// Then a stream is opened anew: this node may have another certificate.
const LIFETIME: Duration = Duration::from_secs(10);

/// The sending end; carries one request at a time.
#[derive(Debug, Default)]
pub(crate) struct AppendStream(Option<(Instant, OpenStream)>);

#[derive(Debug)]
struct OpenStream {
    requests: mpsc::Sender<AppendEntriesRequest>,
    replies: Box<Streaming<AppendEntriesReply>>,
}

impl AppendStream {
    /// The reply to this request, and never to an earlier one: a late reply would confirm a
    /// leadership that may have ended since (B1). So the stream is kept only once it has answered,
    /// and goes with a call that is given up.
    pub(crate) async fn send(
        &mut self,
        channel: PeerChannel,
        request: AppendEntriesRequest,
    ) -> Result<Response<AppendEntriesReply>, Status> {
        // One that has ended while it was idle says nothing of the peer, who may have restarted.
        // Consensus takes any message twice.
        if let Some((since, mut open)) = self.0.take()
            && since.elapsed() < LIFETIME
            && let Ok(reply) = open.exchange(request.clone()).await
        {
            self.0 = Some((since, open));
            return Ok(Response::new(reply));
        }
        let (open, reply) = OpenStream::open(RaftClient::new(channel), request).await?;
        self.0 = Some((Instant::now(), open));
        Ok(Response::new(reply))
    }
}

impl OpenStream {
    /// The first request travels with the opening, which so costs no round trip.
    async fn open(
        mut client: RaftClient<PeerChannel>,
        first: AppendEntriesRequest,
    ) -> Result<(Self, AppendEntriesReply), Status> {
        let (requests, later) = mpsc::channel(1);
        let all = stream::iter([first]).chain(later);
        let mut replies = Box::new(client.append_stream(all).await?.into_inner());
        let reply = replies.message().await?.ok_or_else(ended)?;
        Ok((Self { requests, replies }, reply))
    }

    async fn exchange(
        &mut self,
        request: AppendEntriesRequest,
    ) -> Result<AppendEntriesReply, Status> {
        self.requests.feed(request).await.map_err(|_| ended())?;
        self.replies.message().await?.ok_or_else(ended)
    }
}

fn ended() -> Status {
    Status::unavailable("the peer closed the stream")
}

#[cfg(test)]
mod tests;
