//! The examples in the help of the fault commands.

pub(super) const PROCESS: &str = "Examples (kill, stop, pause, resume and start alike):
  meridian local kill eu-west-1            a whole Region
  meridian local pause eu-west-1/2         one node
  meridian local kill eu-west-1/leader     the current leader
  meridian local start eu-west-1 --wait    returns when its nodes serve";
pub(super) const PARTITION: &str = "Examples:
  meridian local partition us-east-1 eu-west-1              two Regions cannot reach each other
  meridian local partition us-east-1 eu-west-1 --one-way    eu-west-1 receives nothing from us-east-1
  meridian local partition us-east-1/leader us-east-1       a leader and the rest of its Region
  meridian local partition us-east-1/1,us-east-1/2 eu-west-1/3
Connections stall, as with an unplugged cable; `heal` delivers the queued data. Clients and operators still reach every node.";
pub(super) const ISOLATE: &str = "Examples:
  meridian local isolate eu-west-1           its nodes reach only each other
  meridian local isolate eu-west-1/leader    one node reaches no other node";
pub(super) const DELAY: &str = "Examples:
  meridian local delay us-east-1 eu-west-1 80ms                  the round trip takes 160 ms more
  meridian local delay us-east-1 eu-west-1 80ms --jitter 10ms
  meridian local delay us-east-1/1 us-east-1/2 5ms --one-way";
pub(super) const LOSS: &str = "Examples:
  meridian local loss us-east-1 eu-west-1 5%
  meridian local loss us-east-1/1 us-east-1 0.5% --one-way
A lost segment arrives after a retransmission timeout, and what was sent after it waits.";
pub(super) const RATE: &str = "Examples:
  meridian local rate us-east-1 eu-west-1 1mbit         all nodes of the two Regions together
  meridian local rate us-east-1 eu-west-1 64kbit --one-way";
pub(super) const SLOW_REPLICATION: &str = "Examples:
  meridian local slow-replication us-east-1 eu-west-1 20s     a replica stays `Creating`, a new primary `Updating`, for 20 s
  meridian local slow-replication us-east-1 eu-west-1 0s";
pub(super) const SKEW: &str = "Examples:
  meridian local skew eu-west-1/2 +90s       one wrong clock of three does not affect Region time
  meridian local skew eu-west-1 -5m          Region time stands still for five minutes
  meridian local skew eu-west-1 0";
pub(super) const FAIL_CALLS: &str = "Examples:
  meridian local fail-calls --error ThrottlingException --operation 'Generate*' --share 20%
  meridian local fail-calls --delay 3s --region eu-west-1 --for 30s
  meridian local fail-calls --disconnect --after --operation CreateKey --times 1      creates the key, but loses the response
  meridian local fail-calls --error ThrottlingException --skip 4 --times 1            only the fifth call
  meridian local fail-calls --error SlowDown --service s3 --operation PutObject
  meridian local heal                                                                 removes all faults
Faults apply at the endpoints that `meridian local env` prints, and not at a node's own port.";
pub(super) const DISK: &str = "Examples:
  meridian local disk-full eu-west-1/2         a node that cannot write exits; the others keep serving
  meridian local disk-slow eu-west-1 150ms     like a throttled cloud volume
  meridian local disk-hang eu-west-1/leader    the leader hands over within seconds
  meridian local disk-free eu-west-1           ends all three, and restarts nodes that exited";
pub(super) const CONSISTENCY: &str = "Examples:
  meridian local eventual-consistency                            each change takes 5 s to show
  meridian local eventual-consistency --requests 1               the first request that needs a change misses it
  meridian local eventual-consistency --delay 10s --alternate    a change shows, and disappears again
This hides new and changed keys, aliases, policies, grants, tags and roles, as AWS may.
A grant token makes its grant visible at once.";
