//! Size and time limits of the admin protocol.

use std::time::Duration;

/// Largest message of the administration service.
pub const MAX_ADMIN_MESSAGE_BYTES: usize = 4 << 20;
/// The answer to a promotion has a sentence for each key, of which there may be a million.
pub const MAX_ORDER_REPLY_BYTES: usize = 1 << 30;
/// One administration call.
pub const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);
/// One that takes the longer the more keys there are: to add a node, and commands that operators
/// sign. Longer than a node works on it.
pub const LONG_ADMIN_TIMEOUT: Duration = Duration::from_secs(960);
/// The time limit for TCP's handshake with a node, and again for that of TLS.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);
