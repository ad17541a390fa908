use futures::stream::BoxStream;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::net::TcpListener;
use tonic::{
    Request,
    transport::{Endpoint, Server, server::TcpIncoming},
};

use super::*;
use crate::{
    caller_incarnation::CallerIncarnation,
    proto::raft::{
        self as pb,
        raft_server::{Raft, RaftServer},
    },
};

/// Answers with the first entry that it was sent.
#[derive(Default)]
struct Echo {
    /// After so many replies a stream ends.
    replies: usize,
    opened: AtomicUsize,
}

type Answer<T> = Result<Response<T>, Status>;

fn echo(mut request: AppendEntriesRequest) -> AppendEntriesReply {
    AppendEntriesReply {
        response: request.entries.remove(0),
    }
}

fn unknown<T>() -> Answer<T> {
    Err(Status::unimplemented(""))
}

#[tonic::async_trait]
impl Raft for Echo {
    type AppendStreamStream = BoxStream<'static, Result<AppendEntriesReply, Status>>;

    async fn append_stream(
        &self,
        call: Request<Streaming<AppendEntriesRequest>>,
    ) -> Answer<Self::AppendStreamStream> {
        self.opened.fetch_add(1, Ordering::Relaxed);
        let replies = call.into_inner().map(|request| request.map(echo));
        Ok(Response::new(replies.take(self.replies).boxed()))
    }

    async fn vote(&self, _: Request<pb::VoteRequest>) -> Answer<pb::VoteReply> {
        unknown()
    }

    async fn pre_vote(&self, _: Request<pb::VoteRequest>) -> Answer<pb::VoteReply> {
        unknown()
    }

    async fn snapshot_progress(
        &self,
        _: Request<pb::SnapshotProgressRequest>,
    ) -> Answer<pb::SnapshotProgressReply> {
        unknown()
    }

    async fn snapshot(&self, _: Request<Streaming<pb::SnapshotPart>>) -> Answer<pb::SnapshotReply> {
        unknown()
    }

    async fn transfer_leader(
        &self,
        _: Request<pb::TransferLeaderRequest>,
    ) -> Answer<pb::TransferLeaderReply> {
        unknown()
    }
}

async fn serve(replies: usize) -> (Arc<Echo>, impl AsyncFnMut(u8)) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let peer = Arc::new(Echo {
        replies,
        ..Echo::default()
    });
    let service = RaftServer::from_arc(peer.clone());
    tokio::spawn(Server::builder().serve_with_incoming(service, TcpIncoming::from(listener)));
    let channel = CallerIncarnation::default().channel(Endpoint::new(url).unwrap().connect_lazy());
    let mut stream = AppendStream::default();
    let ask = async move |number: u8| {
        let request = AppendEntriesRequest {
            entries: vec![vec![number].into()],
            ..AppendEntriesRequest::default()
        };
        let reply = stream.send(channel.clone(), request).await.unwrap();
        assert_eq!(reply.get_ref().response[..], [number]);
    };
    (peer, ask)
}

#[tokio::test]
async fn b1_the_reply_to_a_call_that_was_given_up_answers_no_other() {
    let (_, mut ask) = serve(100).await;
    ask(1).await;
    // On this one thread the request is queued, and nobody can have answered yet.
    assert!(futures::FutureExt::now_or_never(ask(2)).is_none());
    ask(3).await;
}

#[tokio::test]
async fn a_stream_is_opened_again_when_it_has_ended() {
    for (replies, opened) in [(100, 1), (2, 3)] {
        let (peer, mut ask) = serve(replies).await;
        for number in 0..6 {
            ask(number).await;
        }
        assert_eq!(peer.opened.load(Ordering::Relaxed), opened, "{replies:?}");
    }
}
