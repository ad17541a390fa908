//! An S3 server on loopback that keeps its objects in a folder, and fails on request.

use kms_archive::{Archive, AwsEnvironment, BucketOptions};
use kms_types::Timestamp;
use parking_lot::Mutex;
use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

pub(super) struct FaultyS3 {
    dir: PathBuf,
    /// While it is set, it decides which requests fail and how, whatever their order.
    fault_seed: Mutex<Option<u64>>,
}

impl FaultyS3 {
    pub(super) async fn start(dir: &Path) -> (Arc<Self>, Archive) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = BucketOptions {
            endpoint: Some(format!("http://{}", listener.local_addr().unwrap())),
            region: Some("us-east-1".into()),
            environment: AwsEnvironment::of([
                ("AWS_ACCESS_KEY_ID", "test"),
                ("AWS_SECRET_ACCESS_KEY", "test"),
            ]),
            pauses: Some([Duration::ZERO; 4]),
        };
        let server = Arc::new(Self {
            dir: dir.to_owned(),
            fault_seed: Mutex::default(),
        });
        let own = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = own.clone();
                // A client that has read a header hangs up early.
                tokio::spawn(async move { server.serve(stream).await.ok() });
            }
        });
        let clock = Arc::new(|| Timestamp::from_millis(1_800_000_000_000));
        let archive = Archive::open("s3://bucket".parse().unwrap(), "test", &options, clock);
        (server, archive.unwrap())
    }

    pub(super) fn set_faults(&self, seed: Option<u64>) {
        *self.fault_seed.lock() = seed;
    }

    async fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").map_or(0, |n| n.parse().unwrap())];
        stream.read_exact(&mut body).await?;
        let words: Vec<&str> = head.split(' ').collect();
        let method = words[0];
        let target = words[1];
        let fault = self.fault_seed.lock().map(|seed| {
            let mut hasher = DefaultHasher::new();
            (seed, method, target).hash(&mut hasher);
            hasher.finish() % 12
        });
        let is_conditional = header("if-none-match: ").is_some();
        let (status, content) = match fault {
            Some(0) => (503, b"<Error><Code>SlowDown</Code></Error>".to_vec()),
            _ => match self.execute(method, target, is_conditional, body) {
                // The request has taken effect, and the client does not learn of it.
                (200, _) if fault == Some(1) => (500, Vec::new()),
                response => response,
            },
        };
        let length = content.len();
        let sent = if fault == Some(2) {
            length * 3 / 4
        } else {
            length
        };
        let head =
            format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        let response = [head.as_bytes(), &content[..sent]].concat();
        stream.write_all(&response).await
    }

    fn execute(
        &self,
        method: &str,
        target: &str,
        is_conditional: bool,
        body: Vec<u8>,
    ) -> (u16, Vec<u8>) {
        let name = target.strip_prefix("/bucket/").unwrap();
        let path = self.dir.join(name);
        if let Some(query) = name.strip_prefix("?list-type=2&prefix=") {
            let prefix = query.strip_suffix("&delimiter=%2F").unwrap();
            let objects = fs::read_dir(&self.dir).unwrap().filter_map(|entry| {
                let entry = entry.unwrap();
                let key = entry.file_name().into_string().unwrap();
                let size = entry.metadata().unwrap().len();
                let object = format!("<Contents><Key>{key}</Key><Size>{size}</Size></Contents>");
                key.starts_with(prefix).then_some(object)
            });
            let objects: String = objects.collect();
            let listing = format!("<ListBucketResult>{objects}</ListBucketResult>");
            return (200, listing.into());
        }
        match (method, path.exists()) {
            ("GET", true) => return (200, fs::read(path).unwrap()),
            ("GET", false) => return (404, b"<Error><Code>NoSuchKey</Code></Error>".to_vec()),
            ("PUT", true) if is_conditional => return (412, Vec::new()),
            ("PUT", _) => fs::write(path, body).unwrap(),
            ("DELETE", true) => fs::remove_file(path).unwrap(),
            ("DELETE", false) => {}
            _ => panic!("{method} {target}"),
        }
        (200, Vec::new())
    }
}
