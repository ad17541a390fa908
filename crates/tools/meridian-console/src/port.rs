//! The port: bounded connections and bodies, headers that keep other pages out, and streams for
//! pages that live.

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use kms_os::slots::{Slot, Slots};
use std::{convert::Infallible, io, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use crate::{
    answer::{Answer, Answers},
    assets,
    caller::Caller,
    deployment::Deployment,
    form::Form,
    guard::{Guard, Stranger, Token},
    pages::layout::{Life, whole},
    watch::{Heartbeat, Looker, Watch},
};

/// Browsers open six for a site; each open page keeps one.
const MOST_CONNECTIONS: usize = 256;
/// A policy has at most 32 KiB.
const MOST_FORM_BYTES: usize = 256 << 10;
const ARRIVAL: Duration = Duration::from_secs(20);
/// What happens together is shown together.
const TOGETHER: Duration = Duration::from_millis(120);
/// Only what this port serves, and no page around it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors \
                      'none'";
/// A report has its style in itself, and nothing else that does anything.
const REPORT_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; sandbox";

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// What a console is made of.
pub struct Console {
    /// What it shows.
    pub deployment: Arc<dyn Deployment>,
    /// Who its calls come from.
    pub caller: Caller,
    /// Who has it may use the console.
    pub token: Token,
    /// Whether Regions are tried against each other.
    pub heartbeat: Heartbeat,
}

struct Port {
    guard: Guard,
    answers: Answers,
}

/// Serves until the future is dropped. `listener` is on the loopback address.
pub async fn serve(console: Console, listener: TcpListener) -> io::Result<()> {
    let watch = Watch::new(console.deployment, console.caller, console.heartbeat);
    let port = Arc::new(Port {
        guard: Guard {
            port: listener.local_addr()?.port(),
            token: console.token,
        },
        answers: Answers::new(watch.clone()),
    });
    let handle = |stream, _, slot| port.clone().converse(stream, slot);
    tokio::select! {
        () = watch.run() => {}
        () = Slots::new(MOST_CONNECTIONS).serve(listener, handle) => {}
    }
    Ok(())
}

impl Port {
    async fn converse(self: Arc<Self>, stream: TcpStream, slot: Arc<Slot>) -> hyper::Result<()> {
        let service = service_fn(move |request| {
            let port = self.clone();
            let slot = slot.clone();
            async move { Ok::<_, Infallible>(port.handle(request, &slot).await) }
        });
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(ARRIVAL);
        // A connection that has shown the token keeps its slot, so it must not stay open idle.
        server.keep_alive(false);
        server.serve_connection(TokioIo::new(stream), service).await
    }

    async fn handle(&self, request: Request<Incoming>, slot: &Slot) -> Response<Body> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let query = Form::parse(head.uri.query().unwrap_or_default().as_bytes());
        if let Err(stranger) = self.guard.place(&head.method, &head.headers) {
            return refuse(stranger);
        }
        if let Some(asset) = assets::find(path) {
            return kept(asset.kind, asset.text);
        }
        if let Some(token) = query.get("token") {
            return self.admit(token);
        }
        if let Err(stranger) = self.guard.knows(&head.headers) {
            return refuse(stranger);
        }
        slot.verified();
        match (&head.method, path) {
            (&Method::GET, "/live") => self.live(query.get("of").unwrap_or("/")),
            (&Method::GET, _) => {
                self.answers.refresh(path, &query).await;
                self.show(
                    self.answers
                        .page(path, &query, &Form::default(), None)
                        .await,
                )
                .await
            }
            (&Method::POST, _) => match read(body).await {
                Some(form) => {
                    self.show(self.answers.post(path, &query, &form).await)
                        .await
                }
                None => text(
                    StatusCode::PAYLOAD_TOO_LARGE,
                    "the form is too long or incomplete",
                ),
            },
            _ => text(
                StatusCode::METHOD_NOT_ALLOWED,
                "only GET and POST are supported",
            ),
        }
    }

    /// A page, and not a redirection: after one from another site the browser would hold the cookie
    /// back.
    fn admit(&self, token: &str) -> Response<Body> {
        let cookie = match self.guard.admit(token) {
            Ok(cookie) => cookie,
            Err(stranger) => return refuse(stranger),
        };
        let page = "<!DOCTYPE html><meta http-equiv=\"refresh\" \
                    content=\"0;url=/\"><title>Meridian</title><a href=\"/\">The console</a>";
        let mut response = html(page.to_owned(), POLICY);
        if let Ok(cookie) = HeaderValue::from_str(&cookie) {
            response.headers_mut().insert(header::SET_COOKIE, cookie);
        }
        response
    }

    async fn show(&self, answer: Answer) -> Response<Body> {
        match answer {
            Answer::Page(page, note) => {
                let who = self.answers.who().await;
                let view = self.answers.watch.now().view;
                html(whole(&page, note.as_ref(), who, &view), POLICY)
            }
            Answer::Document(report) => html(report, REPORT_POLICY),
            Answer::Nothing => text(StatusCode::NOT_FOUND, "there is no such page"),
            Answer::See(page) => {
                let mut response = text(StatusCode::SEE_OTHER, "");
                if let Ok(page) = HeaderValue::from_str(&page) {
                    response.headers_mut().insert(header::LOCATION, page);
                }
                response
            }
        }
    }

    /// Sends the page at `address` each time that it has changed.
    fn live(&self, address: &str) -> Response<Body> {
        let (path, query) = address.split_once('?').unwrap_or((address, ""));
        let follower = Follower {
            watch: self.answers.watch.clone(),
            looker: self.answers.watch.look(),
            path: path.to_owned(),
            query: Form::parse(query.as_bytes()),
            answers: self.answers.clone(),
            // The page may have been made before something that is known by now: it is sent once in
            // any case.
            source: None,
        };
        let pages = stream::unfold(follower, |mut follower| async move {
            let page = follower.next().await?;
            Some((page, follower))
        });
        let frames = pages.map(|page| {
            // One line: JSON escapes the others.
            let line = serde_json::Value::from(page).to_string();
            Ok(Frame::data(Bytes::from(format!("data: {line}\n\n"))))
        });
        let body = BodyExt::boxed_unsync(StreamBody::new(frames));
        respond(StatusCode::OK, "text/event-stream", POLICY, body)
    }
}

/// An open page.
struct Follower {
    watch: Arc<Watch>,
    #[expect(dead_code, reason = "somebody looks until it is dropped")]
    looker: Looker,
    path: String,
    query: Form,
    answers: Answers,
    source: Option<String>,
}

impl Follower {
    /// The page when it is another one than before; none when it lives no longer.
    async fn next(&mut self) -> Option<String> {
        let mut changes = self.watch.changes();
        loop {
            changes.changed().await.ok()?;
            sleep(TOGETHER).await;
            changes.mark_unchanged();
            let source = self.answers.source(&self.path);
            if source.is_some() && source == self.source {
                continue;
            }
            self.source = source;
            let page = self
                .answers
                .page(&self.path, &self.query, &Form::default(), None)
                .await;
            match page {
                Answer::Page(page, _) if page.life == Life::Lives => {
                    return Some(page.main.into_string());
                }
                _ => return None,
            }
        }
    }
}

async fn read(body: Incoming) -> Option<Form> {
    let body = timeout(ARRIVAL, Limited::new(body, MOST_FORM_BYTES).collect());
    Some(Form::parse(&body.await.ok()?.ok()?.to_bytes()))
}

fn refuse(stranger: Stranger) -> Response<Body> {
    text(StatusCode::FORBIDDEN, &stranger.to_string())
}

fn text(status: StatusCode, text: &str) -> Response<Body> {
    let body = BodyExt::boxed_unsync(Full::new(Bytes::from(format!("{text}\n"))));
    respond(status, "text/plain; charset=utf-8", POLICY, body)
}

fn html(page: String, policy: &'static str) -> Response<Body> {
    let body = BodyExt::boxed_unsync(Full::new(Bytes::from(page)));
    respond(StatusCode::OK, "text/html; charset=utf-8", policy, body)
}

/// A file whose address changes with what it says.
fn kept(kind: &'static str, text: &'static str) -> Response<Body> {
    let body = BodyExt::boxed_unsync(Full::new(Bytes::from_static(text.as_bytes())));
    let mut response = respond(StatusCode::OK, kind, POLICY, body);
    let always = HeaderValue::from_static("max-age=31536000, immutable");
    response.headers_mut().insert(header::CACHE_CONTROL, always);
    response
}

fn respond(
    status: StatusCode,
    kind: &'static str,
    policy: &'static str,
    body: Body,
) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers: &mut HeaderMap = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // `no-referrer` would also take the origin from our own forms.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.insert(
        "cross-origin-opener-policy",
        HeaderValue::from_static("same-origin"),
    );
    headers.insert(
        "cross-origin-resource-policy",
        HeaderValue::from_static("same-origin"),
    );
    response
}
