//! A token as its user has it: a process that is asked many things at once, and ended when it does
//! not answer.

use bincode::config::standard;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    io,
    os::{fd::OwnedFd, unix::net::UnixStream as StdStream},
    process::Stdio,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    process::{Child, Command},
    sync::{mpsc, oneshot},
    task::AbortHandle,
    time::timeout,
};

use crate::{
    Operation, Reply, TokenAddress, TokenError,
    mechanisms::Mechanisms,
    message::{self, Request},
};

/// The argument on which this program has to call [`serve_module`](crate::serve_module).
pub const MODULE_COMMAND: &str = "pkcs11-module";

/// For loading a library and logging in, which may take connections to several machines.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// For an operation, which takes milliseconds.
const RUN_TIMEOUT: Duration = Duration::from_secs(3);
/// A TPM or a USB device can take minutes to generate an RSA key.
const KEY_GENERATION_TIMEOUT: Duration = Duration::from_secs(300);

type Asked = (Request, oneshot::Sender<Reply>);

/// One token in one process, which ends with this value.
#[derive(Debug)]
pub struct Token {
    name: String,
    pub(crate) mechanisms: Mechanisms,
    requests: mpsc::Sender<Asked>,
    conversation: AbortHandle,
}

impl Token {
    /// Starts a process that loads the module and finds the token. Sends no PIN.
    pub async fn attach(address: &TokenAddress) -> Result<Self, TokenError> {
        let (child, socket) = start()
            .map_err(|error| TokenError::Module(format!("cannot start a process: {error}")))?;
        let (requests, asked) = mpsc::channel(64);
        let conversation = tokio::spawn(converse(child, socket, asked)).abort_handle();
        let mut token = Self {
            name: String::new(),
            mechanisms: Mechanisms::default(),
            requests,
            conversation,
        };
        let reply = token
            .ask(Request::Attach(address.clone()), SETUP_TIMEOUT)
            .await?;
        let decoded = bincode::serde::decode_from_slice(&reply, standard());
        let (serial, mechanisms): (String, _) = decoded
            .map_err(|error| TokenError::Module(error.to_string()))?
            .0;
        token.name = format!("{} {serial}", address.label);
        token.mechanisms = mechanisms;
        Ok(token)
    }

    /// Its label and serial number: the same on every machine, in whichever slot.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Fails unless the token lists the mechanisms that a custom key store needs.
    pub fn require_key_store(&self) -> Result<(), TokenError> {
        self.mechanisms.derivation().map(drop)
    }

    /// Sends the user's PIN, once.
    pub async fn login(&self, pin: &str) -> Result<(), TokenError> {
        let request = Request::Login(pin.to_owned().into());
        self.ask(request, SETUP_TIMEOUT).await.map(drop)
    }

    /// Has the token do something, within three seconds unless it may involve RSA.
    pub async fn run(&self, operation: Operation) -> Reply {
        let limit = match operation {
            Operation::Wrap { .. } => KEY_GENERATION_TIMEOUT,
            Operation::Unwrap { .. } => SETUP_TIMEOUT,
            _ => RUN_TIMEOUT,
        };
        self.ask(Request::Run(operation), limit).await
    }

    async fn ask(&self, request: Request, limit: Duration) -> Reply {
        let (sender, reply) = oneshot::channel();
        let exchange = async {
            self.requests.send((request, sender)).await.ok()?;
            reply.await.ok()
        };
        match timeout(limit, exchange).await {
            Ok(Some(reply)) => reply,
            Ok(None) => Err(TokenError::Lost(
                "the PKCS#11 module's process exited".into(),
            )),
            Err(_) => {
                // A thread in a foreign library cannot be stopped; its process can.
                self.conversation.abort();
                Err(TokenError::TimedOut)
            }
        }
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        self.conversation.abort();
    }
}

fn start() -> io::Result<(Child, UnixStream)> {
    let (own, other) = StdStream::pair()?;
    let child = Command::new(kms_os::platform::running_program()?)
        .arg0("meridian")
        .arg(MODULE_COMMAND)
        // Replies go through standard input as well: libraries print to standard output.
        .stdin(OwnedFd::from(other))
        .stdout(Stdio::null())
        // Ctrl-C is for the node, which ends its calls first.
        .process_group(0)
        .spawn()?;
    own.set_nonblocking(true)?;
    Ok((child, UnixStream::from_std(own)?))
}

/// However this ends, everybody who waits is told and the socket closes. The process then logs out
/// and kills itself, from a thread that never enters the library.
async fn converse(
    _child: Child,
    socket: UnixStream,
    mut asked: mpsc::Receiver<Asked>,
) -> io::Result<()> {
    let (mut replies, mut requests) = socket.into_split();
    let waiting = Mutex::new(HashMap::new());
    let waiting = || waiting.lock();
    let send = async {
        let mut number = 0;
        while let Some((request, sender)) = asked.recv().await {
            number += 1;
            waiting().insert(number, sender);
            requests
                .write_all(&message::frame(number, &request)?)
                .await?;
        }
        Ok(())
    };
    let receive = async {
        loop {
            let mut body = message::room(replies.read_u32().await?.to_be_bytes())?;
            replies.read_exact(&mut body).await?;
            let (number, reply) = message::parse(&body)?;
            if let Some(sender) = waiting().remove(&number) {
                // Who asked may have given up.
                let _ = sender.send(reply);
            }
        }
    };
    tokio::select! {
        ended = send => ended,
        ended = receive => ended,
    }
}
