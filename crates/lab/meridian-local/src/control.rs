//! The supervisor's socket: one JSON request per line, one JSON reply per line. Carries requests,
//! decides nothing.

use std::{path::Path, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    sync::{mpsc, oneshot},
};

use crate::{
    error::{ClusterError, Error, io_error},
    events::Event,
    layout::{Cluster, DataDir},
    protocol::{AwaitedState, Reply, Request},
    report::Report,
    seen_calls::{MAX_CALLS, SeenCall},
};

/// Far above any request or reply of a local cluster.
const LINE_BYTES: u64 = 16 << 20;
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Binds the socket of a supervisor that holds the directory's lock, so that what is there is a
/// leftover.
pub fn bind(path: &Path) -> Result<UnixListener, Error> {
    let _ = std::fs::remove_file(path);
    UnixListener::bind(path).map_err(io_error("listen on", path))
}

/// Serves the socket until the task is dropped.
pub async fn serve(listener: UnixListener, supervisor: mpsc::UnboundedSender<Event>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(converse(stream, supervisor.clone()))),
            Err(error) => {
                // Mostly for want of file descriptors: without a pause the next attempt would fail
                // at once.
                tracing::warn!(%error, "control socket");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn converse(stream: UnixStream, supervisor: mpsc::UnboundedSender<Event>) {
    let (reader, mut writer) = stream.into_split();
    let mut lines = BufReader::new(reader.take(LINE_BYTES)).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let reply = match serde_json::from_str(&line) {
            Ok(request) => ask(&supervisor, request).await,
            Err(error) => Reply::Refused {
                message: format!("not a request: {error}"),
            },
        };
        let Ok(mut text) = serde_json::to_vec(&reply) else {
            return;
        };
        text.push(b'\n');
        if writer.write_all(&text).await.is_err() {
            return;
        }
    }
}

/// Hands a request to the supervisor's task.
pub async fn ask(supervisor: &mpsc::UnboundedSender<Event>, request: Request) -> Reply {
    let (answer, reply) = oneshot::channel();
    let gone = || Reply::Refused {
        message: "the supervisor is stopping".into(),
    };
    match supervisor.send(Event::Request(request, answer)) {
        // A supervisor that stops drops the requests that it has not answered.
        Ok(()) => reply.await.unwrap_or_else(|_| gone()),
        Err(_) => gone(),
    }
}

/// Asks the supervisor of the cluster in `dir`; a refusal is an error.
pub async fn request(dir: &DataDir, request: &Request) -> Result<Reply, Error> {
    let cluster = Cluster::open(dir)?;
    let path = dir.socket(&cluster.deployment);
    let stream = UnixStream::connect(&path)
        .await
        // No socket, or one that a killed supervisor left behind: nobody listens either way.
        .map_err(|_| ClusterError::NotRunning(dir.root().to_owned()))?;
    let limit = match request {
        Request::AwaitReplication
        | Request::Reset
        | Request::SaveEmulation
        | Request::ResetEmulation => SNAPSHOT_TIMEOUT,
        _ => REPLY_TIMEOUT,
    };
    match tokio::time::timeout(limit, exchange(stream, request)).await {
        Ok(Ok(Reply::Refused { message })) => Err(ClusterError::SupervisorRefused(message).into()),
        Ok(Ok(reply)) => Ok(reply),
        Ok(Err(source)) => Err(io_error("talk over", &path)(source)),
        Err(_) => Err(ClusterError::SupervisorSilent.into()),
    }
}

/// What runs in the cluster in `dir`.
pub async fn report(dir: &DataDir) -> Result<Report, Error> {
    match request(dir, &Request::Status).await? {
        Reply::Status(report) => Ok(report),
        other => Err(ClusterError::UnexpectedReply(format!("{other:?}")).into()),
    }
}

/// Like [`report`], but first waits a short time for every node to reach `state`.
pub(crate) async fn report_when(dir: &DataDir, state: AwaitedState) -> Result<Report, Error> {
    request(dir, &Request::AwaitNodes { state }).await?;
    report(dir).await
}

/// Lists the requests that the gateway has seen, from the one after id `after` on.
pub async fn calls(dir: &DataDir, after: u64) -> Result<Vec<SeenCall>, Error> {
    let mut calls: Vec<SeenCall> = Vec::new();
    // Bounded, because requests may arrive faster than they are read.
    while calls.len() < MAX_CALLS {
        let after = calls.last().map_or(after, |call| call.id);
        match request(dir, &Request::Calls { after }).await? {
            Reply::Calls { calls: page } if page.is_empty() => break,
            Reply::Calls { calls: page } => calls.extend(page),
            other => return Err(ClusterError::UnexpectedReply(format!("{other:?}")).into()),
        }
    }
    Ok(calls)
}

async fn exchange(mut stream: UnixStream, request: &Request) -> std::io::Result<Reply> {
    let mut text = serde_json::to_vec(request)?;
    text.push(b'\n');
    stream.write_all(&text).await?;
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES))
        .read_line(&mut line)
        .await?;
    Ok(serde_json::from_str(&line)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn malformed_line_is_answered_and_the_connection_lives_on() {
        let (client, server) = UnixStream::pair().unwrap();
        let (events, mut requests) = mpsc::unbounded_channel();
        tokio::spawn(converse(server, events));
        tokio::spawn(async move {
            while let Some(Event::Request(_, answer)) = requests.recv().await {
                answer.send(Reply::Done).unwrap();
            }
        });
        let (reader, mut writer) = client.into_split();
        let mut lines = BufReader::new(reader).lines();
        writer
            .write_all(b"{nonsense\n{\"command\":\"status\"}\n")
            .await
            .unwrap();
        assert!(
            lines
                .next_line()
                .await
                .unwrap()
                .unwrap()
                .contains("not a request")
        );
        assert_eq!(
            lines.next_line().await.unwrap().unwrap(),
            r#"{"result":"done"}"#
        );
    }
}
