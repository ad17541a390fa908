//! More connections, and more bytes, than a node can hold: clients go on, strangers make room.

use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{fake::*, wire};
use crate::{ServerOptions, serve_health};

const PATIENCE: Duration = Duration::from_secs(5);

/// A connection that the server has taken and that says nothing.
async fn silent(server: &Running) -> TcpStream {
    TcpStream::connect(server.address).await.unwrap()
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    let read = timeout(Duration::from_millis(100), stream.read(&mut [0])).await;
    matches!(read, Ok(Ok(0) | Err(_)))
}

/// A verified call on a connection that stays open.
async fn call_on(stream: &mut TcpStream, server: &Running) -> String {
    let call = wire::signed(server.address, "ListKeys", b"{}");
    stream.write_all(&wire::whole(&call)).await.unwrap();
    let mut answer = vec![0; 4096];
    let read = timeout(PATIENCE, stream.read(&mut answer)).await;
    let read = read.expect("an answer").unwrap();
    String::from_utf8_lossy(&answer[..read]).into_owned()
}

#[tokio::test]
async fn silent_connections_take_the_api_from_nobody() {
    let server = start_with(ServerOptions {
        max_connections: 8,
        ..ServerOptions::default()
    })
    .await;
    let mut pooled = silent(&server).await;
    assert!(call_on(&mut pooled, &server).await.contains("200 OK"));
    let mut crowd = Vec::new();
    for _ in 0..40 {
        crowd.push(silent(&server).await);
    }
    // Who comes new is served, and who has called before keeps its connection.
    server.client().call("ListKeys", json!({})).await.unwrap();
    assert!(call_on(&mut pooled, &server).await.contains("200 OK"));
    assert!(is_closed(&mut crowd[0]).await, "the oldest went first");
}

#[tokio::test]
async fn a_pool_of_verified_connections_is_not_closed_for_others() {
    let server = start_with(ServerOptions {
        max_connections: 1,
        ..quick()
    })
    .await;
    let mut first = silent(&server).await;
    assert!(call_on(&mut first, &server).await.contains("200 OK"));
    let mut second = silent(&server).await;
    let call = wire::whole(&wire::signed(server.address, "ListKeys", b"{}"));
    second.write_all(&call).await.unwrap();
    let waits = timeout(Duration::from_millis(150), second.read(&mut [0])).await;
    assert!(waits.is_err(), "it waits for the first to end");
    drop(first);
    let served = timeout(PATIENCE, second.read(&mut [0])).await;
    assert_eq!(served.expect("its turn").unwrap(), 1);
}

#[tokio::test]
async fn a_verified_connection_may_rest_for_longer_than_a_stranger() {
    let server = start_with(ServerOptions {
        idle_timeout: Duration::from_secs(60),
        ..quick()
    })
    .await;
    let mut pooled = silent(&server).await;
    assert!(call_on(&mut pooled, &server).await.contains("200 OK"));
    let mut stranger = silent(&server).await;
    sleep(quick().stranger_timeout * 3).await;
    assert!(is_closed(&mut stranger).await);
    assert!(call_on(&mut pooled, &server).await.contains("200 OK"));
}

/// A client that pings and never asks for anything held its connection for ever.
#[tokio::test]
async fn http2_connections_that_only_ping_are_closed() {
    let server = start_with(quick()).await;
    let mut stream = silent(&server).await;
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let ping = [0, 0, 8, 6, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];
    stream
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .await
        .unwrap();
    stream.write_all(&settings).await.unwrap();
    let started = Instant::now();
    let mut answers = [0; 4096];
    while started.elapsed() < PATIENCE {
        if stream.write_all(&ping).await.is_err() {
            break;
        }
        // Answers are taken, so that the connection never looks stalled.
        if let Ok(Ok(0) | Err(_)) =
            timeout(Duration::from_millis(50), stream.read(&mut answers)).await
        {
            break;
        }
    }
    assert!(started.elapsed() < PATIENCE, "still open");
}

#[tokio::test]
async fn health_answers_on_its_own_port_whatever_the_api_has_to_do() {
    let server = start_with(ServerOptions {
        max_connections: 1,
        ..ServerOptions::default()
    })
    .await;
    let mut only = silent(&server).await;
    assert!(call_on(&mut only, &server).await.contains("200 OK"));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let health = tokio::spawn(serve_health(listener, server.fake.clone(), async {
        let _ = stopped.await;
    }));
    for path in ["/health", "/ready", "/metrics"] {
        let get = format!("GET {path} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n");
        let page = wire::exchange(address, get.as_bytes()).await;
        assert!(page.starts_with("HTTP/1.1 200"), "{path}: {page}");
    }
    // It is no second way to the keys.
    let call = wire::signed(address, "ListKeys", b"{}");
    let call = wire::head(&call, "connection: close\r\ncontent-length: 2\r\n\r\n{}");
    let answer = wire::exchange(address, &call).await;
    assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
    stop.send(()).unwrap();
    timeout(PATIENCE, health).await.unwrap().unwrap();
}

#[tokio::test]
async fn long_bodies_of_strangers_leave_room_for_clients() {
    const LONG: usize = 200_000;
    let server = start_with(ServerOptions {
        body_budget: 3 * LONG,
        body_timeout: Duration::from_millis(500),
        ..ServerOptions::default()
    })
    .await;
    let mut client = silent(&server).await;
    assert!(call_on(&mut client, &server).await.contains("200 OK"));
    let body = serde_json::json!({"Ignored": "d".repeat(LONG - 100)}).to_string();
    let request = wire::signed(server.address, "ListKeys", body.as_bytes());
    let long = wire::whole(&request);
    let mut strangers = Vec::new();
    for _ in 0..3 {
        let mut stranger = silent(&server).await;
        stranger.write_all(&long[..long.len() - 1]).await.unwrap();
        strangers.push(stranger);
        sleep(Duration::from_millis(150)).await;
    }
    // There is room for one of them at a time, and for the client as well.
    client.write_all(&long).await.unwrap();
    let mut start = [0; 15];
    timeout(Duration::from_millis(400), client.read_exact(&mut start))
        .await
        .expect("the client waits for nobody")
        .unwrap();
    assert_eq!(&start, b"HTTP/1.1 200 OK");
    let slow = wire::read_to_close(&mut strangers[0]).await;
    assert!(slow.starts_with("HTTP/1.1 408"), "{slow}");
    // The second has the room by now, and the third has waited for long enough.
    let refused = wire::read_to_close(&mut strangers[2]).await;
    assert!(refused.starts_with("HTTP/1.1 503"), "{refused}");
}
