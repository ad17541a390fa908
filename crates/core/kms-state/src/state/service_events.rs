//! What the service did to keys by itself, until its audit record is durable (docs/adr/0070).

use kms_types::{AccountId, KeyId};
use std::sync::Arc;

use super::{
    State,
    table::{StoredKey, Table},
};
use crate::{ServiceAct, ServiceEvent, ServiceEventId};

pub(super) type ServiceEvents = Table<b'V', ServiceEventId, Arc<ServiceEvent>>;

impl StoredKey for ServiceEventId {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.index.to_be_bytes());
        bytes.extend_from_slice(&self.number.to_be_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let (index, number) = bytes.split_first_chunk()?;
        Some(Self {
            index: u64::from_be_bytes(*index),
            number: u32::from_be_bytes(number.try_into().ok()?),
        })
    }
}

impl State {
    /// What the service did to keys by itself and is not recorded yet, oldest first.
    pub fn service_events(&self) -> impl Iterator<Item = (&ServiceEventId, &Arc<ServiceEvent>)> {
        self.tables.service_events.iter()
    }

    /// Notes what the service did by itself, until its audit record is durable. The deployment's
    /// own key is nobody's.
    pub(crate) fn note(&mut self, account: AccountId, key: KeyId, act: ServiceAct) {
        if account == AccountId::SYSTEM {
            return;
        }
        let event = ServiceEvent {
            at: self.calendar_time(),
            account,
            key,
            act,
        };
        let id = self.next_event_id();
        let events = &mut self.tables.service_events;
        events.put(id, Arc::new(event));
    }

    /// Events of one entry are numbered, so that equal entries name them equally on every node.
    fn next_event_id(&self) -> ServiceEventId {
        let index = self.applying;
        let last = self.tables.service_events.get_max().map(|(id, _)| id);
        let number = match last {
            Some(last) if last.index == index => last.number + 1,
            _ => 0,
        };
        ServiceEventId { index, number }
    }

    pub(crate) fn forget_service_event(&mut self, id: &ServiceEventId) {
        let events = &mut self.tables.service_events;
        events.remove(id);
    }
}
