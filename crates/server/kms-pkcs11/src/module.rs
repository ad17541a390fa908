//! The process that has the vendor's library: a few threads with a session each, and one that reads
//! requests and never enters the library.

mod derive;
mod keys;
mod wrap;

use bincode::config::standard;
use cryptoki::{
    context::{CInitializeArgs, CInitializeFlags, Pkcs11},
    session::UserType,
    slot::Slot,
    types::AuthPin,
};
use parking_lot::Mutex;
use rustix::process::{self, Signal};
use std::{
    io::{self, Read, Write},
    os::{fd::AsFd, unix::net::UnixStream},
    sync::{OnceLock, mpsc},
    thread,
    time::Duration,
};

use crate::{
    Reply, TokenAddress, TokenError,
    mechanisms::Mechanisms,
    message::{self, Request},
};
use keys::Keys;

/// Requests that the token works on at a time.
const SESSIONS: usize = 8;
/// How long the library has to log out before the process is killed.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves the [`Token`](crate::Token) that started this process, and ends the process with it.
/// Returns only if it was started in another way.
pub fn serve_module() -> io::Result<()> {
    // A library that crashes would leave PIN and plaintexts in a core file (F1).
    kms_os::platform::protect_memory()?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // Fails for a terminal, a file or a pipe.
    socket.local_addr()?;
    let (queue, requests) = mpsc::channel();
    let (logged_out, logout) = mpsc::channel();
    let module = Module {
        logged_out,
        attached: OnceLock::new(),
        idle: Mutex::default(),
    };
    let requests = Mutex::new(requests);
    let replies = Mutex::new(&socket);
    let next = || requests.lock().recv();
    let work = || -> io::Result<()> {
        while let Ok((number, request)) = next() {
            let frame = message::frame(number, &module.answer(request))?;
            replies.lock().write_all(&frame)?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        for _ in 0..SESSIONS {
            scope.spawn(work);
        }
        while read(&socket).is_ok_and(|request| queue.send(request).is_ok()) {}
        // A device has few session and object slots, and may not free those of a killed process.
        if queue.send((0, Request::Logout)).is_ok() {
            // Nobody is left to report a timeout to.
            let _ = logout.recv_timeout(LOGOUT_TIMEOUT);
        }
        // Not `exit`, which runs the library's handlers: they wait for a thread that hangs in it.
        Ok(process::kill_process(process::getpid(), Signal::KILL)?)
    })
}

fn read(mut socket: &UnixStream) -> io::Result<(u64, Request)> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let mut body = message::room(length)?;
    socket.read_exact(&mut body)?;
    message::parse(&body)
}

struct Module {
    attached: OnceLock<(Pkcs11, Slot, Mechanisms)>,
    logged_out: mpsc::Sender<()>,
    /// Never closed: a login is for all sessions of a process, and ends with the last
    /// [PKCS11 §5.6].
    idle: Mutex<Vec<Keys>>,
}

impl Module {
    fn answer(&self, request: Request) -> Reply {
        match request {
            Request::Attach(address) => {
                let found = attach(&address)?;
                let (library, slot, mechanisms) = self.attached.get_or_init(|| found);
                let token = library.get_token_info(*slot)?;
                let reply =
                    bincode::serde::encode_to_vec((token.serial_number(), mechanisms), standard());
                Ok(reply
                    .map_err(|error| TokenError::Module(error.to_string()))?
                    .into())
            }
            Request::Logout => {
                let result = self.idle.lock().first().map_or(Ok(()), Keys::logout);
                // The receiver lives until the process ends.
                let _ = self.logged_out.send(());
                result.map(|()| Vec::new().into())
            }
            Request::Login(pin) => self.login(&pin).map(|()| Vec::new().into()),
            Request::Run(operation) => {
                let mut keys = self.session()?;
                let reply = keys.run(&operation);
                self.idle.lock().push(keys);
                reply
            }
        }
    }

    fn login(&self, pin: &str) -> Result<(), TokenError> {
        let (library, slot, mechanisms) = self.attached.get().ok_or(TokenError::NoToken)?;
        let token = library.get_token_info(*slot)?;
        // The last try is for a person who is sure of the PIN. ConnectCustomKeyStore shows both as
        // USER_LOCKED_OUT.
        if token.user_pin_locked() || token.user_pin_final_try() {
            return Err(TokenError::UserLocked);
        }
        let session = library.open_rw_session(*slot)?;
        session.login(UserType::User, Some(&AuthPin::from(pin)))?;
        self.idle
            .lock()
            .push(Keys::new(session, mechanisms.clone()));
        Ok(())
    }

    fn session(&self) -> Result<Keys, TokenError> {
        if let Some(idle) = self.idle.lock().pop() {
            return Ok(idle);
        }
        let (library, slot, mechanisms) = self.attached.get().ok_or(TokenError::NoToken)?;
        Ok(Keys::new(
            library.open_rw_session(*slot)?,
            mechanisms.clone(),
        ))
    }
}

fn attach(address: &TokenAddress) -> Result<(Pkcs11, Slot, Mechanisms), TokenError> {
    let library = Pkcs11::new(&address.module)?;
    library.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
    let slot = choose_slot(address, library.get_slots_with_token()?, |slot| {
        Some(library.get_token_info(slot).ok()?.label().to_owned())
    })?;
    let mechanisms = Mechanisms::of(&library, slot)?;
    Ok((library, slot, mechanisms))
}

fn choose_slot(
    address: &TokenAddress,
    mut slots: Vec<Slot>,
    label_of: impl Fn(Slot) -> Option<String>,
) -> Result<Slot, TokenError> {
    // The label counts also where the slot is named: numbers move, and a PIN would go elsewhere.
    slots.retain(|slot| {
        address.slot.is_none_or(|named| named == slot.id())
            && label_of(*slot).is_some_and(|label| label == address.label)
    });
    match slots.as_slice() {
        [] => Err(TokenError::NoToken),
        [slot] => Ok(*slot),
        _ => Err(TokenError::Module(
            "several tokens have this label: set `slot`".into(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_chosen_only_if_it_alone_matches_label_and_number() {
        let labels = [None, Some("twin"), Some("twin"), Some("single")];
        let choose = |label: &str, slot| {
            let address = TokenAddress {
                module: "".into(),
                label: label.into(),
                slot,
            };
            let slots = (0..4u64).map(|id| id.try_into().unwrap()).collect();
            let label_of = |slot: Slot| labels[slot.id() as usize].map(str::to_owned);
            choose_slot(&address, slots, label_of).map(|slot| slot.id())
        };
        assert_eq!(choose("single", None), Ok(3));
        assert_eq!(choose("twin", Some(2)), Ok(2));
        assert!(matches!(choose("twin", None), Err(TokenError::Module(_))));
        for slot in [0, 1, 4] {
            assert_eq!(choose("single", Some(slot)), Err(TokenError::NoToken));
        }
    }
}
