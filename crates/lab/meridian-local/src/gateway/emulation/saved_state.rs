//! The state to which `local reset` returns an emulation: that at the end of its start, or the
//! user's snapshot. The emulator's own reset route returns to the one from before the hooks.

use meridian_services::Checkpoint;
use std::{path::PathBuf, sync::Arc};

use crate::{
    conventions::HookStage,
    gateway::{Gateway, services::emulator_not_reset},
    snapshot,
};

const NO_EMULATION: &str = "this cluster is not run by `meridian local emulate`";

pub(super) struct SavedState {
    snapshot: PathBuf,
    /// An error says why the emulator's state is missing.
    emulator: Option<Result<Checkpoint, String>>,
}

impl Gateway {
    /// Saves the cluster and the emulator, and returns a warning if only the cluster could be
    /// saved. At the end of a start, a snapshot that a hook has taken stays.
    pub(crate) async fn save_state(
        self: Arc<Self>,
        is_start: bool,
    ) -> Result<Option<String>, String> {
        let emulation = self.emulation.get().ok_or(NO_EMULATION)?;
        let dir = &emulation.dir;
        let mut saved = emulation.saved.lock().await;
        if is_start && matches!(*saved, Some(Ok(_))) {
            return Ok(None);
        }
        let emulator = match self.services.get() {
            Some(front) => Some(
                front
                    .clone()
                    .checkpoint()
                    .await
                    .map_err(|it| format!("resets leave the emulator empty: {it}")),
            ),
            None => None,
        };
        let has_hooks = self
            .status
            .get()
            .is_some_and(|it| it.has_hooks(HookStage::Ready));
        // With an emulator, the start has already taken the snapshot from before the hooks.
        let keeps_first = is_start && emulator.is_some() && snapshot::exists(dir);
        let snapshot = if keeps_first && has_hooks {
            dir.ready_snapshot()
        } else {
            dir.snapshot()
        };
        if has_hooks || !keeps_first {
            let _held = self.hold_requests().await;
            if let Err(error) = snapshot::save_as(dir, &snapshot).await {
                saved.get_or_insert(Err(error.explain()));
                return Err(error.explain());
            }
        }
        let state = SavedState { snapshot, emulator };
        let warning = state.warning();
        *saved = Some(Ok(state));
        Ok(warning)
    }

    pub(in crate::gateway) async fn restore_state(
        self: Arc<Self>,
    ) -> Result<Option<String>, String> {
        let emulation = self.emulation.get().ok_or(NO_EMULATION)?;
        let saved = emulation.saved.lock().await;
        let first = SavedState {
            snapshot: emulation.dir.snapshot(),
            emulator: None,
        };
        let saved = saved.as_ref().map_or(Ok(&first), Result::as_ref);
        let saved = saved.map_err(|why| {
            format!("there is no snapshot to return to, because it failed: {why}")
        })?;
        let held = self.hold_for_reset().await;
        let reset = snapshot::reset_without_emulator(&emulation.dir, &saved.snapshot).await;
        reset.map_err(|it| it.explain())?;
        emulation.signed_regions.lock().clear();
        // Repeated requests may make the emulator call KMS.
        drop(held);
        let Some(front) = self.services.get().cloned() else {
            return Ok(None);
        };
        let refused = match &saved.emulator {
            Some(Ok(checkpoint)) => front.clone().restore(checkpoint).await,
            _ => front.clone().reset_emulator().await.map(|()| Vec::new()),
        };
        // The emulator's own reset may have another snapshot to return to.
        front.note_change();
        Ok(
            match refused.map_err(|it| emulator_not_reset(&it))?.as_slice() {
                [] => saved.warning(),
                all @ [first, ..] => Some(format!(
                    "the emulator's state is incomplete: it refused {} of the requests that rebuild it, first {}",
                    all.len(),
                    first.escape_debug()
                )),
            },
        )
    }
}

impl SavedState {
    fn warning(&self) -> Option<String> {
        self.emulator.as_ref()?.as_ref().err().cloned()
    }
}
