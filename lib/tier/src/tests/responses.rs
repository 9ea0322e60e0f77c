//! Sends each kind of request through the real S3 client, to a loopback server that responds as other services do.
use crate::bucket::Bucket;
use crate::error::{Result, TierError};
use crate::host::Settings;
use crate::location::{Access, Client, connect};
use bytes::Bytes;
use futures_util::{FutureExt, TryStreamExt};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use uringmq_config::tier_url::Location;

#[derive(Clone, Copy)]
struct Service {
    /// The response to every request but a HEAD.
    status: u16,
    body: &'static str,
    /// Whether a HEAD finds the object.
    has_object: bool,
    /// As for OSS and COS.
    forbids_overwrites: bool,
}

impl Service {
    fn responding(status: u16, body: &'static str) -> Self {
        Service { status, body, has_object: false, forbids_overwrites: false }
    }

    async fn respond(self, socket: TcpStream) -> std::io::Result<()> {
        let mut socket = BufReader::new(socket);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await? > 0 {}
        let body_bytes = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        socket.read_exact(&mut vec![0; body_bytes.unwrap_or(0)]).await?;
        let status_of_head = if self.has_object { 200 } else { 404 };
        let (status, body) = if head.starts_with("HEAD") { (status_of_head, "") } else { (self.status, self.body) };
        let headers = format!("content-length: {}\r\nconnection: close", body.len());
        socket.write_all(format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}").as_bytes()).await
    }

    /// Starts the server, which lasts as long as the test's runtime.
    async fn bucket(self) -> Bucket {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(self.respond(socket));
            }
        });
        let settings = Settings {
            location: Location::parse("s3://bucket?region=us-east-1").unwrap(),
            access: Access { endpoint, access_key: "key".into(), secret_key: "secret".into() },
            cluster: "c".into(),
            broker: "b".into(),
            store_root: "unused".into(),
            log_dirs: Vec::new(),
            segment_bytes: 1 << 20,
            reads_direct: false,
            indexes_keys: false,
            memory_bytes: 1 << 20,
            request_timeout: Duration::from_secs(60),
        };
        let bucket = Bucket::new(&settings);
        let client = connect(&settings.location, &settings.access).unwrap();
        bucket.reconnect(Client { forbids_overwrites: self.forbids_overwrites, ..client });
        bucket
    }
}

const REQUESTS: [&str; 6] = ["get", "get_range", "list", "put", "create", "delete"];

async fn send(bucket: &Bucket, request: &str) -> Result<()> {
    let contents = Bytes::from_static(b"contents");
    match request {
        "get" => bucket.get("pack/1").await.map(drop),
        "get_range" => bucket.get_range("pack/1", 0..4).await.map(drop),
        "list" => bucket.list("pack", None).try_collect::<Vec<_>>().await.map(drop),
        "put" => bucket.put("pack/1", contents.into()).await,
        "create" => bucket.create("pack/1", contents).await,
        "delete" => bucket.delete(&["pack/1".to_owned()]).await,
        other => panic!("no request {other}"),
    }
}

#[tokio::test]
async fn a_refused_key_is_recognised_on_every_request() {
    for (status, body) in [
        (401, "<Error><Code>Unauthorized</Code></Error>"),
        (403, "<Error><Code>InvalidAccessKeyId</Code></Error>"),
        (403, "Forbidden"),
        (400, "<Error><Code>InvalidToken</Code></Error>"),
    ] {
        let bucket = Service::responding(status, body).bucket().await;
        for request in REQUESTS {
            let outcome = send(&bucket, request).await;
            assert!(matches!(outcome, Err(TierError::Misconfigured(_))), "{request}, {body}: {outcome:?}");
            assert!(
                bucket.refusals.notified().now_or_never().is_some(),
                "{request}, {body}: the key is not read again"
            );
        }
    }
}

#[tokio::test]
async fn a_proxys_404_is_an_outage_on_every_request() {
    for forbids_overwrites in [false, true] {
        let bucket = Service { forbids_overwrites, ..Service::responding(404, "404 page not found") }.bucket().await;
        for request in REQUESTS {
            let outcome = send(&bucket, request).await;
            assert!(matches!(outcome, Err(TierError::Unavailable(_))), "{request}: {outcome:?}");
        }
    }
}

#[tokio::test]
async fn an_object_is_missing_if_the_store_says_so() {
    let bucket = Service::responding(404, "<Error><Code>NoSuchKey</Code></Error>").bucket().await;
    for request in ["get", "get_range"] {
        assert!(matches!(send(&bucket, request).await, Err(TierError::Missing(_))), "{request}");
    }
    send(&bucket, "delete").await.unwrap();
}

#[tokio::test]
async fn a_409_without_the_object_asks_for_a_retry() {
    let conflict = Service::responding(409, "<Error><Code>ConditionalRequestConflict</Code></Error>");
    for forbids_overwrites in [false, true] {
        let bucket = Service { forbids_overwrites, ..conflict }.bucket().await;
        for request in REQUESTS {
            let outcome = send(&bucket, request).await;
            assert!(matches!(outcome, Err(TierError::Unavailable(_))), "{request}: {outcome:?}");
        }
    }
}

#[tokio::test]
async fn an_existing_object_is_not_created_again() {
    let amazon = Service::responding(412, "<Error><Code>PreconditionFailed</Code></Error>").bucket().await;
    assert!(matches!(send(&amazon, "create").await, Err(TierError::Conflict)));

    let exists = Service::responding(409, "<Error><Code>FileAlreadyExists</Code></Error>");
    let oss = Service { has_object: true, forbids_overwrites: true, ..exists }.bucket().await;
    assert!(matches!(send(&oss, "create").await, Err(TierError::Conflict)));
    send(&oss, "put").await.unwrap();
}
