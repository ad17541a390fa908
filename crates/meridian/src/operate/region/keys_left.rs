//! Counts the keys that a command has yet to change. The node works through them in one request.

use kms_admin::{AdminClient, AdminError, admin_messages::RegisterView};
use kms_client::sweep::PROGRESS_INTERVAL;
use kms_os::say_err;
use kms_procedures::registers;
use tokio::time::{Instant, sleep};

use super::WHY_IT_TAKES_LONG;

/// A count downloads every register from a busy node, so counting gets a tenth of the time at most.
const PAUSE_FACTOR: u32 = 9;

/// Awaits `work`, and meanwhile reports for how many multi-Region keys `is_left` holds.
pub(super) async fn with_keys_left<T>(
    node: AdminClient,
    work: impl Future<Output = T>,
    what: &str,
    is_left: impl Fn(&RegisterView) -> bool,
) -> T {
    let report = async {
        sleep(PROGRESS_INTERVAL).await;
        say_err!("{WHY_IT_TAKES_LONG}");
        loop {
            let began = Instant::now();
            match count(node.clone(), &is_left).await {
                Ok((left, total)) => say_err!("{what}: {left} of {total}"),
                Err(error) => say_err!("{what}: could not count: {error}"),
            }
            sleep(PROGRESS_INTERVAL.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
    };
    tokio::select! {
        result = work => result,
        never = report => never,
    }
}

async fn count(
    node: AdminClient,
    is_left: impl Fn(&RegisterView) -> bool,
) -> Result<(usize, usize), AdminError> {
    let mut left = 0;
    let mut total = 0;
    registers::for_each(node, None, |register, _| {
        if registers::is_live(register) {
            total += 1;
            left += usize::from(is_left(register));
        }
    })
    .await?;
    Ok((left, total))
}
