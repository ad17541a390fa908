//! Limits connections so that they leave file descriptors for storage, where a lack is fatal.

use kms_http::ServerOptions;

use crate::config::NodeConfig;

/// For the logs, the state, backups, the health port, and links to other nodes.
const RESERVED_FILES: usize = 384;

/// Returns the limits of the API port and of the XKS proxy's port.
pub(crate) fn port_options(config: &NodeConfig) -> ServerOptions {
    let open_files = kms_transport::open_file_limit();
    let ports = 1 + usize::from(config.xks_proxy.is_some());
    let max_connections = connections_per_port(open_files, ports);
    let mut options = ServerOptions::default();
    if max_connections < options.max_connections {
        options.max_connections = max_connections;
        tracing::warn!(
            "the limit of {open_files} open files allows only {max_connections} connections per \
             port: raise it to 16384 or more"
        );
    }
    options
}

fn connections_per_port(open_files: usize, ports: usize) -> usize {
    let reserved = RESERVED_FILES + kms_transport::max_handshakes(open_files);
    let available = open_files.saturating_sub(reserved).max(open_files / 8);
    (available / ports).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_ports_leave_the_reserve() {
        for (files, ports) in (512..20_000).flat_map(|files| [(files, 1), (files, 2)]) {
            let used = connections_per_port(files, ports) * ports;
            assert!(used + kms_transport::max_handshakes(files) + RESERVED_FILES <= files);
        }
        assert_eq!(connections_per_port(1024, 1), 512);
        assert!(connections_per_port(10_240, 2) >= ServerOptions::default().max_connections);
    }
}
