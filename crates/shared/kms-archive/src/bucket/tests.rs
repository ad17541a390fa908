//! Against a small S3 in this process, which breaks off and refuses as it is told. What real
//! servers make of signatures, `tests/e2e/test_backups.py` asks.

use super::*;
use crate::BoxError;
use http_body_util::BodyExt;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use kms_types::Timestamp;
use std::{
    collections::BTreeMap,
    io::{Read, Write},
    sync::Mutex,
};
use tokio::net::TcpListener;

/// What the server has, and what it will do.
#[derive(Default)]
struct Server {
    objects: BTreeMap<String, Vec<u8>>,
    parts: BTreeMap<u32, Vec<u8>>,
    /// Answers 503 so often before it goes on.
    busy: u32,
    /// Flips a byte of what it is given.
    damages: bool,
    /// Responds with 501 to conditional writes.
    lacks_conditions: bool,
    /// Responds to the next requests whose query starts with the text with a status and a body.
    faults: Vec<(&'static str, u16, &'static str)>,
    /// Completes the next upload in parts, and then responds with 500.
    loses_completion: bool,
    /// Method and query of every request that it took.
    seen: Vec<String>,
}

impl Server {
    fn answer(&mut self, head: &http::request::Parts, body: &[u8]) -> (u16, String, Vec<u8>) {
        let http::request::Parts { method, uri, .. } = head;
        if self.busy > 0 {
            self.busy -= 1;
            return (
                503,
                String::new(),
                b"<Error><Code>SlowDown</Code></Error>".into(),
            );
        }
        let name = uri.path().strip_prefix("/bucket/").unwrap().to_owned();
        let query = uri.query().unwrap_or_default().to_owned();
        self.seen.push(format!("{method} {query}"));
        if let Some(at) = self
            .faults
            .iter()
            .position(|(of, ..)| query.starts_with(of))
        {
            let (_, status, body) = self.faults.remove(at);
            return (status, String::new(), body.into());
        }
        // What a bucket with Object Lock requires of every upload.
        if method == Method::PUT {
            assert_eq!(head.headers[header::CONTENT_LENGTH], body.len().to_string());
            assert_eq!(
                head.headers["content-md5"],
                BASE64_STANDARD.encode(Md5::digest(body))
            );
        }
        if query.starts_with("uploadId=") && method == Method::POST && self.parts.is_empty() {
            let gone = b"<Error><Code>NoSuchUpload</Code></Error>";
            return (404, String::new(), gone.into());
        }
        if head.headers.contains_key(header::IF_NONE_MATCH) {
            if self.lacks_conditions {
                return (501, String::new(), Vec::new());
            }
            if self.objects.contains_key(&name) {
                return (412, String::new(), Vec::new());
            }
        }
        let part = query
            .strip_prefix("partNumber=")
            .and_then(|rest| rest.split_once('&'))
            .map(|(number, _)| number.parse().unwrap());
        let mut kept = body.to_vec();
        if let Some(first) = kept.first_mut().filter(|_| self.damages) {
            *first ^= 1;
        }
        let ok = |text: &str| (200, String::new(), text.as_bytes().to_vec());
        match (method.as_str(), part) {
            ("PUT", Some(part)) => {
                self.parts.insert(part, kept);
                (200, format!("\"tag-{part}\""), Vec::new())
            }
            ("PUT", None) => {
                self.objects.insert(name, kept);
                ok("")
            }
            ("POST", _) if query == "uploads=" => ok("<R><UploadId>a/b</UploadId></R>"),
            ("POST", _) => {
                // Cloudflare R2 requires equal parts, and writes of any size must give them.
                assert!(
                    self.parts
                        .values()
                        .rev()
                        .skip(1)
                        .all(|part| part.len() == 8 << 20)
                );
                let last = self.parts.len();
                let end = format!(
                    "<PartNumber>{last}</PartNumber><ETag>\"tag-{last}\"</ETag></Part>\
                     </CompleteMultipartUpload>"
                );
                assert!(body.ends_with(end.as_bytes()));
                let parts = std::mem::take(&mut self.parts);
                self.objects
                    .insert(name, parts.into_values().flatten().collect());
                match std::mem::take(&mut self.loses_completion) {
                    true => (500, String::new(), Vec::new()),
                    false => ok("<R></R>"),
                }
            }
            ("GET", _) if query.starts_with("list-type=2") => {
                let objects = self.objects.iter().map(|(name, bytes)| {
                    let size = bytes.len();
                    format!("<Contents><Key>{name}</Key><Size>{size}</Size></Contents>")
                });
                let objects: String = objects.collect();
                ok(&format!("<ListBucketResult>{objects}</ListBucketResult>"))
            }
            ("GET", _) => match self.objects.get(&name) {
                Some(bytes) => (200, String::new(), bytes.clone()),
                None => (
                    404,
                    String::new(),
                    b"<Error><Code>NoSuchKey</Code></Error>".into(),
                ),
            },
            ("DELETE", _) => {
                if query.is_empty() {
                    self.objects.remove(&name);
                }
                self.parts.clear();
                ok("")
            }
            _ => panic!("{method} {uri}"),
        }
    }
}

async fn serve() -> (Arc<Mutex<Server>>, Arc<Bucket>) {
    let server = Arc::<Mutex<Server>>::default();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = BucketOptions {
        endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
        region: None,
        pauses: Some([Duration::ZERO; 4]),
        environment: AwsEnvironment::of([
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
        ]),
    };
    let own = server.clone();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let server = own.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let server = server.clone();
                async move {
                    let (head, body) = request.into_parts();
                    let body = body.collect().await.unwrap().to_bytes();
                    let hash = &head.headers["x-amz-content-sha256"];
                    assert_eq!(hash, &hex::encode(Sha256::digest(&body)));
                    let (status, tag, text) = server.lock().unwrap().answer(&head, &body);
                    let answer = Response::builder()
                        .status(status)
                        .header("etag", tag)
                        .header(
                            "x-amz-bucket-region",
                            if status == 301 {
                                "eu-west-1"
                            } else {
                                "us-east-1"
                            },
                        );
                    answer.body(Full::new(Bytes::from(text)))
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    let clock: Clock = Arc::new(|| Timestamp::from_millis(1_800_000_000_000));
    let bucket = Bucket::open("bucket", "kms/", &options, clock).unwrap();
    (server, bucket.into())
}

/// So many bytes, that have to come back as they were.
#[derive(Debug)]
struct Zeros(usize);

impl Content for Zeros {
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        // Not a divisor of the size of a part.
        let piece = [0; 65_001];
        let mut left = self.0;
        while left > 0 {
            let (now, _) = piece.split_at(left.min(piece.len()));
            out.write_all(now)?;
            left -= now.len();
        }
        Ok(())
    }

    fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError> {
        let mut read = Vec::new();
        input.read_to_end(&mut read)?;
        match read.len() == self.0 && read.iter().all(|byte| *byte == 0) {
            true => Ok(()),
            false => Err("it is damaged".into()),
        }
    }
}

#[tokio::test]
async fn short_objects_are_sent_at_once_and_long_ones_in_parts() {
    let (server, bucket) = serve().await;
    server.lock().unwrap().busy = 1;
    for (name, bytes) in [("short", 9), ("long", (16 << 20) + 9)] {
        let kept = bucket
            .keep(name, Zeros(bytes), IfExists::Fail)
            .await
            .unwrap();
        assert_eq!(kept.bytes, bytes as u64);
    }
    let names: Vec<_> = bucket.list("").await.unwrap();
    let names: Vec<_> = names
        .iter()
        .map(|stored| (stored.name.as_str(), stored.bytes))
        .collect();
    assert_eq!(names, [("long", (16 << 20) + 9), ("short", 9)]);
    bucket.remove("long").await.unwrap();
    let seen = server.lock().unwrap().seen.clone();
    assert_eq!(
        seen,
        [
            "PUT ",
            "GET ",
            "POST uploads=",
            "PUT partNumber=1&uploadId=a%2Fb",
            "PUT partNumber=2&uploadId=a%2Fb",
            "PUT partNumber=3&uploadId=a%2Fb",
            "POST uploadId=a%2Fb",
            "GET ",
            "GET list-type=2&prefix=kms%2F&delimiter=%2F",
            "DELETE "
        ]
    );
}

#[tokio::test]
async fn what_does_not_come_back_as_it_was_sent_is_taken_away() {
    let (server, bucket) = serve().await;
    server.lock().unwrap().damages = true;
    for bytes in [9, (16 << 20) + 9] {
        let refused = bucket
            .keep("damaged", Zeros(bytes), IfExists::Fail)
            .await
            .unwrap_err();
        assert!(matches!(refused, ArchiveError::Content(_)), "{refused:?}");
        assert!(server.lock().unwrap().objects.is_empty());
    }
}

#[tokio::test]
async fn an_existing_object_is_neither_replaced_nor_removed() {
    let (server, bucket) = serve().await;
    bucket.keep("a", Zeros(9), IfExists::Fail).await.unwrap();
    for bytes in [10, (16 << 20) + 9] {
        let refused = bucket.keep("a", Zeros(bytes), IfExists::Fail).await;
        assert!(matches!(refused, Err(ArchiveError::AlreadyExists(_))));
        assert_eq!(server.lock().unwrap().objects["kms/a"].len(), 9);
    }
    // The same content: a repeated request finds what its first attempt has stored.
    bucket.keep("a", Zeros(9), IfExists::Fail).await.unwrap();
    server.lock().unwrap().lacks_conditions = true;
    bucket.keep("b", Zeros(9), IfExists::Fail).await.unwrap();
}

#[tokio::test]
async fn a_refusal_says_what_was_refused_and_why() {
    let (_, bucket) = serve().await;
    let Err(error) = bucket.read("missing").await else {
        panic!("there is no such object");
    };
    let text = error.to_string();
    assert!(
        text.contains("GET /bucket/kms/missing: NoSuchKey (404)"),
        "{text}"
    );
}

#[tokio::test]
async fn a_length_that_fills_its_parts_exactly_has_no_empty_part() {
    let (server, bucket) = serve().await;
    for (name, bytes) in [("empty", 0), ("one", 8 << 20), ("two", 16 << 20)] {
        bucket
            .keep(name, Zeros(bytes), IfExists::Fail)
            .await
            .unwrap();
    }
    let seen = server.lock().unwrap().seen.clone();
    assert_eq!(
        seen.iter()
            .filter(|request| request.contains("partNumber"))
            .count(),
        2
    );
}

#[tokio::test]
async fn a_request_timeout_and_an_error_with_status_200_are_retried() {
    let (server, bucket) = serve().await;
    server.lock().unwrap().faults = vec![
        (
            "partNumber=2",
            400,
            "<Error><Code>RequestTimeout</Code></Error>",
        ),
        (
            "uploadId",
            200,
            "\n\n<Error><Code>InternalError</Code></Error>",
        ),
        (
            "uploadId",
            409,
            "<Error><Code>ConditionalRequestConflict</Code></Error>",
        ),
    ];
    bucket
        .keep("a", Zeros((8 << 20) + 1), IfExists::Fail)
        .await
        .unwrap();
    assert_eq!(server.lock().unwrap().faults, []);
}

#[tokio::test]
async fn an_upload_whose_completion_was_not_acknowledged_is_recognized() {
    let (server, bucket) = serve().await;
    server.lock().unwrap().loses_completion = true;
    let kept = bucket
        .keep("a", Zeros((8 << 20) + 1), IfExists::Replace)
        .await;
    assert_eq!(kept.unwrap().bytes, (8 << 20) + 1);
}

#[tokio::test]
async fn a_redirect_names_the_region_of_the_bucket() {
    let (server, bucket) = serve().await;
    server.lock().unwrap().faults = vec![("list-type", 301, "")];
    let error = bucket.list("").await.unwrap_err().to_string();
    assert!(error.contains("the bucket is in eu-west-1"), "{error}");
}

#[test]
fn without_an_endpoint_it_is_that_of_aws() {
    for (bucket, region, expected) in [
        (
            "b",
            "eu-west-1",
            ("https://b.s3.eu-west-1.amazonaws.com", "/"),
        ),
        (
            "b.c",
            "eu-west-1",
            ("https://s3.eu-west-1.amazonaws.com", "/b.c/"),
        ),
        (
            "b",
            "cn-north-1",
            ("https://b.s3.cn-north-1.amazonaws.com.cn", "/"),
        ),
    ] {
        let (endpoint, root) = endpoint_of_aws(
            bucket,
            &AwsEnvironment::default().aws_host(&S3, region).unwrap(),
        );
        assert_eq!((endpoint.as_str(), root.as_str()), expected);
    }
}

#[tokio::test]
async fn requests_go_below_the_path_of_the_endpoint() {
    for (path, expected) in [
        ("/", "/bucket/kms/a"),
        ("/storage/v1/s3", "/storage/v1/s3/bucket/kms/a"),
        ("/s3/", "/s3/bucket/kms/a"),
        ("/bucket", "/bucket/kms/a"),
    ] {
        let options = BucketOptions {
            endpoint: Some(format!("http://127.0.0.1:1{path}")),
            environment: AwsEnvironment::of([
                ("AWS_ACCESS_KEY_ID", "a"),
                ("AWS_SECRET_ACCESS_KEY", "b"),
            ]),
            ..BucketOptions::default()
        };
        let bucket =
            Bucket::open("bucket", "kms/", &options, Arc::new(Timestamp::default)).unwrap();
        let request = bucket
            .request(&Call::new(Method::GET, Some("a".into())))
            .await;
        assert_eq!(request.unwrap().uri(), expected);
    }
}
