//! The console and the control API that a supervisor serves beside its cluster, and their flags.

use clap::Args;
use std::net::SocketAddr;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    console,
    control_api::{self, Access},
    error::Error,
    layout::{Cluster, DataDir},
    ports,
};

#[derive(Debug, Clone, Args)]
pub(super) struct InterfaceArgs {
    /// The port of the web console [default: as before, or a free one].
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// Disable the console.
    #[arg(long, conflicts_with = "console_port")]
    no_console: bool,
    /// Where the HTTP control API listens. Port 0 is a free port. Its bearer token is
    /// MERIDIAN_CONTROL_TOKEN, or a random one that `local env` prints.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:0")]
    control_listen: SocketAddr,
}

/// Both are served until this is dropped.
pub(super) struct Interfaces {
    _console: Option<console::Serving>,
    _control_api: AbortOnDropHandle<()>,
}

impl InterfaceArgs {
    /// Finds mistakes before any node is started.
    pub(super) fn check(&self) -> Result<(), Error> {
        Access::chosen_token()?;
        let address = self.control_listen;
        let failed = |error| ports::cannot_listen(address, "the control API", &error);
        Ok(ports::listen(address).map(drop).map_err(failed)?)
    }

    pub(super) fn start(&self, dir: &DataDir, cluster: &Cluster) -> Result<Interfaces, Error> {
        let place = match (self.no_console, self.console_port) {
            (true, _) => console::Place::None,
            (false, Some(port)) => console::Place::Port(port),
            (false, None) => console::Place::Any,
        };
        Ok(Interfaces {
            _console: console::start(dir, cluster, place)?,
            _control_api: control_api::start(dir, self.control_listen)?,
        })
    }

    /// Returns the same flags, for a supervisor in the background.
    pub(super) fn flags(&self) -> Vec<String> {
        let mut flags = vec![format!("--control-listen={}", self.control_listen)];
        flags.extend(
            self.console_port
                .map(|port| format!("--console-port={port}")),
        );
        flags.extend(self.no_console.then(|| "--no-console".to_owned()));
        flags
    }
}
