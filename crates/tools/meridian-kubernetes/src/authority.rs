//! Removes the `:authority` header from the requests of an HTTP/2 connection.
//!
//! Before Kubernetes 1.32, the API server sends the socket's path as `:authority`. That is not a
//! valid authority, and the `h2` crate resets such streams before a service sees them. Header
//! compression is stateful [RFC9113 §4.3], so every header block is decoded and encoded again. All
//! other frames pass unchanged.

use loona_hpack::{Decoder, Encoder};
use std::io::{self, ErrorKind};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    net::UnixStream,
};
use zeroize::Zeroizing;

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The protocol's default frame size, which the server keeps. It also limits a request's headers.
const MAX_FRAME_BYTES: usize = 16 << 10;
/// The default size of the compression table, which the server also keeps.
const MAX_TABLE_BYTES: usize = 4096;
/// What each header counts beyond its name and value [RFC9113 §6.5.2].
const HEADER_OVERHEAD_BYTES: usize = 32;

const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;

const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// Returns a connection that carries the requests of `client` without their `:authority`.
pub(crate) fn without_authority(mut client: UnixStream) -> DuplexStream {
    let (server, relay) = tokio::io::duplex(MAX_FRAME_BYTES);
    tokio::spawn(async move {
        let (from_client, mut to_client) = client.split();
        let (mut from_server, to_server) = tokio::io::split(relay);
        let ended = tokio::select! {
            ended = relay_requests(from_client, to_server) => ended,
            ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
        };
        // Any other error means that one side has closed the connection.
        if let Some(error) = ended.err().filter(|e| e.kind() == ErrorKind::InvalidData) {
            tracing::warn!(%error, "closing a client's connection");
        }
    });
    server
}

async fn relay_requests(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut preface = [0; PREFACE.len()];
    client.read_exact(&mut preface).await?;
    if preface != *PREFACE {
        return Err(invalid("the client does not speak HTTP/2"));
    }
    server.write_all(PREFACE).await?;
    let mut decoder = Decoder::new();
    decoder.set_max_allowed_table_size(MAX_TABLE_BYTES);
    let mut encoder = Encoder::new();
    loop {
        let mut frame = Frame::read(&mut client).await?;
        if frame.kind == HEADERS {
            let block = read_header_block(&frame, &mut client).await?;
            frame.payload = rewrite(&block, &mut decoder, &mut encoder)?.into();
            frame.flags = (frame.flags & END_STREAM) | END_HEADERS;
        }
        frame.write(&mut server).await?;
    }
}

/// Joins the fragments of a HEADERS frame and its CONTINUATION frames.
async fn read_header_block(
    first: &Frame,
    client: &mut (impl AsyncRead + Unpin),
) -> io::Result<Vec<u8>> {
    let fragment = first.header_fragment();
    let mut block = Vec::from(fragment.ok_or_else(|| invalid("a HEADERS frame is too short"))?);
    let mut flags = first.flags;
    while flags & END_HEADERS == 0 {
        let next = Frame::read(client).await?;
        if (next.kind, next.stream) != (CONTINUATION, first.stream) {
            return Err(invalid("another frame interrupts a header block"));
        }
        block.extend_from_slice(&next.payload);
        check_size(block.len())?;
        flags = next.flags;
    }
    Ok(block)
}

fn rewrite(
    block: &[u8],
    decoder: &mut Decoder<'_>,
    encoder: &mut Encoder<'_>,
) -> io::Result<Vec<u8>> {
    let mut rewritten = Vec::new();
    let mut size_bytes = 0;
    let decoded = decoder.decode_with_cb(block, |name, value| {
        size_bytes += name.len() + value.len() + HEADER_OVERHEAD_BYTES;
        if size_bytes <= MAX_FRAME_BYTES && *name != *b":authority" {
            rewritten.extend(encoder.encode([(&*name, &*value)]));
        }
    });
    decoded.map_err(invalid)?;
    check_size(size_bytes).map(|()| rewritten)
}

/// An HTTP/2 frame [RFC9113 §4.1].
struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Zeroizing<Vec<u8>>,
}

impl Frame {
    async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, stream @ ..] = head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        check_size(length)?;
        let mut payload = Zeroizing::new(vec![0; length]);
        from.read_exact(&mut payload).await?;
        Ok(Self {
            kind,
            flags,
            stream: u32::from_be_bytes(stream),
            payload,
        })
    }

    async fn write(&self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let [.., high, middle, low] = self.payload.len().to_be_bytes();
        to.write_all(&[high, middle, low, self.kind, self.flags])
            .await?;
        to.write_u32(self.stream).await?;
        to.write_all(&self.payload).await
    }

    /// Returns the payload of a HEADERS frame without padding and priority [RFC9113 §6.2].
    fn header_fragment(&self) -> Option<&[u8]> {
        let (padding, rest) = match self.flags & PADDED {
            0 => (&0, self.payload.as_slice()),
            _ => self.payload.split_first()?,
        };
        let start = if self.flags & PRIORITY == 0 { 0 } else { 5 };
        rest.get(start..rest.len().checked_sub(usize::from(*padding))?)
    }
}

fn check_size(bytes: usize) -> io::Result<()> {
    match bytes <= MAX_FRAME_BYTES {
        true => Ok(()),
        false => Err(invalid("a frame or a request's headers exceed 16 KiB")),
    }
}

fn invalid(reason: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `:method: POST`, from the static table.
    const POST: u8 = 0x83;

    async fn connection(frames: &[(u8, u8, &[u8])]) -> Vec<u8> {
        let mut bytes = PREFACE.to_vec();
        for &(kind, flags, payload) in frames {
            let frame = Frame {
                kind,
                flags,
                stream: 1,
                payload: payload.to_vec().into(),
            };
            frame.write(&mut bytes).await.unwrap();
        }
        bytes
    }

    async fn relayed(frames: &[(u8, u8, &[u8])]) -> (ErrorKind, Vec<u8>) {
        let mut output = Vec::new();
        let ended = relay_requests(connection(frames).await.as_slice(), &mut output).await;
        (ended.unwrap_err().kind(), output)
    }

    #[tokio::test]
    async fn the_authority_is_removed_from_split_padded_and_indexed_blocks() {
        let output = relayed(&[
            (
                HEADERS,
                PADDED | PRIORITY,
                b"\x02\0\0\0\0\x10\x83\x41\x05/s\0\0",
            ),
            (CONTINUATION, END_HEADERS, b"ock"),
            (0, END_STREAM, b"data"),
            // 0xbe refers to the authority of the first block.
            (HEADERS, END_HEADERS | END_STREAM, &[POST, 0xbe]),
        ])
        .await;
        let expected = connection(&[
            (HEADERS, END_HEADERS, &[POST]),
            (0, END_STREAM, b"data"),
            (HEADERS, END_HEADERS | END_STREAM, &[POST]),
        ])
        .await;
        assert_eq!(output, (ErrorKind::UnexpectedEof, expected));
    }

    #[tokio::test]
    async fn malformed_and_oversized_input_closes_the_connection() {
        let cases: [&[(u8, u8, &[u8])]; 7] = [
            &[(0, 0, &[0; MAX_FRAME_BYTES + 1])],
            &[(HEADERS, END_HEADERS | PADDED, &[9, POST])],
            &[(HEADERS, END_HEADERS, &[0xbe])],
            &[(HEADERS, END_HEADERS, &[0x3f])],
            &[(HEADERS, END_HEADERS, &[POST; 1000])],
            &[(HEADERS, 0, &[POST]), (0, 0, b"data")],
            &[
                (HEADERS, 0, &[POST; MAX_FRAME_BYTES]),
                (CONTINUATION, 0, &[POST]),
            ],
        ];
        for frames in cases {
            assert_eq!(
                relayed(frames).await,
                (ErrorKind::InvalidData, PREFACE.to_vec())
            );
        }
    }
}
