//! AppendEntries over one call that stays open: a message costs a frame each way, and no headers,
//! tasks and buffers of its own (docs/adr/0054-what-calls-do-not-wait-for.md).

use futures::{SinkExt, StreamExt, channel::mpsc, stream};
use std::time::{Duration, Instant};
use tonic::{Code, Response, Status, Streaming};

use crate::{
    caller_incarnation::PeerChannel,
    proto::raft::{AppendEntriesReply, AppendEntriesRequest, raft_client::RaftClient},
};

/// Then a stream is opened anew: this node may have another certificate, the peer another release.
const LIFETIME: Duration = Duration::from_secs(10);

/// The sending end; carries one request at a time.
#[derive(Debug, Default)]
pub(crate) struct AppendStream(Option<(Instant, Way)>);

#[derive(Debug)]
enum Way {
    Stream(
        mpsc::Sender<AppendEntriesRequest>,
        Box<Streaming<AppendEntriesReply>>,
    ),
    /// To a release that knows no streams.
    Calls(Box<RaftClient<PeerChannel>>),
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
        if let Some((since, mut way)) = self.0.take()
            && since.elapsed() < LIFETIME
            && let Ok(reply) = way.exchange(request.clone()).await
        {
            self.0 = Some((since, way));
            return Ok(Response::new(reply));
        }
        let (way, reply) = Way::open(RaftClient::new(channel), request).await?;
        self.0 = Some((Instant::now(), way));
        Ok(Response::new(reply))
    }
}

impl Way {
    /// The first request travels with the opening, which so costs no round trip.
    async fn open(
        mut client: RaftClient<PeerChannel>,
        first: AppendEntriesRequest,
    ) -> Result<(Self, AppendEntriesReply), Status> {
        let (requests, later) = mpsc::channel(1);
        let all = stream::iter([first.clone()]).chain(later);
        match client.append_stream(all).await {
            Ok(opened) => {
                let mut replies = Box::new(opened.into_inner());
                let reply = replies.message().await?.ok_or_else(ended)?;
                Ok((Self::Stream(requests, replies), reply))
            }
            Err(status) if status.code() == Code::Unimplemented => {
                let mut way = Self::Calls(Box::new(client));
                let reply = way.exchange(first).await?;
                Ok((way, reply))
            }
            Err(status) => Err(status),
        }
    }

    async fn exchange(
        &mut self,
        request: AppendEntriesRequest,
    ) -> Result<AppendEntriesReply, Status> {
        match self {
            Self::Stream(requests, replies) => {
                requests.feed(request).await.map_err(|_| ended())?;
                replies.message().await?.ok_or_else(ended)
            }
            Self::Calls(client) => Ok(client.append_entries(request).await?.into_inner()),
        }
    }
}

fn ended() -> Status {
    Status::unavailable("the peer closed the stream")
}

#[cfg(test)]
mod tests;
