//! Custom key stores as one decision has them: it asks, and its thread waits.

use futures::FutureExt;
use kms_crypto::{DomainKey, SigningKey};
use kms_engine::decide::{KeyStoreGate, KeyStorePermit};
use kms_ops::{
    Call, KeyRing,
    key_stores::{KeyStores, StoreFault},
};
use kms_pkcs11::Operation;
use kms_state::{Backend, InStore, KeyStore};
use kms_transport::async_trait;
use kms_types::KeyArn;
use kms_xks::RequestMetadata;
use std::{
    cell::RefCell,
    pin::{Pin, pin},
    sync::Arc,
};
use tokio::{runtime::Handle, sync::OwnedSemaphorePermit};
use zeroize::Zeroizing;

use super::CustomKeyStores;

#[async_trait]
impl KeyStoreGate for CustomKeyStores {
    async fn permit(
        self: Arc<Self>,
        store: &str,
        backend: &str,
    ) -> Result<Box<dyn KeyStorePermit>, kms_ops::Error> {
        let admitted = (backend.to_owned(), self.admit(store, backend).await?);
        Ok(Box::new(Permit {
            stores: self,
            admitted,
        }))
    }
}

struct Permit {
    stores: Arc<CustomKeyStores>,
    admitted: (String, OwnedSemaphorePermit),
}

impl KeyStorePermit for Permit {
    fn key_ring<'a>(self: Box<Self>, call: &'a Call) -> Box<dyn KeyRing + 'a> {
        Box::new(ForCall {
            stores: self.stores,
            call,
            admitted: self.admitted.into(),
        })
    }
}

/// The key ring of a decision on a thread that may wait.
struct ForCall<'a> {
    stores: Arc<CustomKeyStores>,
    call: &'a Call,
    /// The cluster or proxy whose thread this is.
    admitted: RefCell<(String, OwnedSemaphorePermit)>,
}

impl ForCall<'_> {
    fn wait<T>(
        &self,
        work: Pin<&mut dyn Future<Output = Result<T, StoreFault>>>,
    ) -> Result<T, StoreFault> {
        let outcome = Handle::current().block_on(self.stores.ended.run_until_cancelled(work));
        outcome.unwrap_or(Err(StoreFault::Sealed))
    }

    /// ReEncrypt goes on to a second store. If that hangs, it must not keep the threads of the
    /// first.
    fn go_over_to(&self, store: &KeyStore) -> Result<(), StoreFault> {
        let backend = store.backend.name();
        if self.admitted.borrow().0 != backend {
            let permit = self.stores.admit(&store.id, backend).now_or_never();
            let permit = permit.and_then(Result::ok).ok_or(StoreFault::Busy)?;
            *self.admitted.borrow_mut() = (backend.to_owned(), permit);
        }
        Ok(())
    }

    fn in_token(
        &self,
        store: &KeyStore,
        operation: Operation,
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        self.wait(pin!(self.stores.clusters.run(store, operation)))
    }

    fn about_call(&self) -> RequestMetadata {
        RequestMetadata {
            kms_request_id: self.call.request_id.to_string(),
            kms_operation: self.call.request.operation().name().into(),
            ..RequestMetadata::default()
        }
    }

    fn about_key(&self, arn: Option<&KeyArn>) -> RequestMetadata {
        let via = self.call.circumstances.via.as_ref();
        RequestMetadata {
            aws_principal_arn: Some(self.call.caller.arn()),
            kms_key_arn: arn.map(KeyArn::to_string),
            kms_via_service: via
                .and_then(|service| service.name.split('.').next().map(str::to_owned)),
            ..self.about_call()
        }
    }
}

impl KeyStores for ForCall<'_> {
    fn check(&self, store: &KeyStore) -> Result<(), StoreFault> {
        if let Backend::Cluster { .. } = store.backend {
            return self.wait(pin!(self.stores.clusters.probe(store)));
        }
        let (client, caller) = self.stores.proxies.of(store, self.about_call())?;
        self.wait(pin!(client.health(&caller)))
    }

    fn create_key(&self, key: InStore<'_>) -> Result<(), StoreFault> {
        if let Backend::Cluster { .. } = key.store.backend {
            return self
                .in_token(key.store, Operation::CreateKey(key.name.into()))
                .map(drop);
        }
        let (client, caller) = self.stores.proxies.of(key.store, self.about_key(None))?;
        self.wait(pin!(client.check_key(&caller, key.name)))
    }

    fn seal(
        &self,
        key: InStore<'_>,
        arn: &KeyArn,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, StoreFault> {
        self.go_over_to(key.store)?;
        if let Backend::Cluster { .. } = key.store.backend {
            let seal = Operation::Seal {
                key: key.name.into(),
                aad: aad.into(),
                plaintext: plaintext.to_vec().into(),
            };
            return Ok(self.in_token(key.store, seal)?.to_vec());
        }
        let (client, caller) = self
            .stores
            .proxies
            .of(key.store, self.about_key(Some(arn)))?;
        self.wait(pin!(client.encrypt(&caller, key.name, aad, plaintext)))
    }

    fn open(
        &self,
        key: InStore<'_>,
        arn: &KeyArn,
        aad: &[u8],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        if let Backend::Cluster { .. } = key.store.backend {
            let open = Operation::Open {
                key: key.name.into(),
                aad: aad.into(),
                sealed: sealed.into(),
            };
            return self.in_token(key.store, open);
        }
        let (client, caller) = self
            .stores
            .proxies
            .of(key.store, self.about_key(Some(arn)))?;
        self.wait(pin!(client.decrypt(&caller, key.name, aad, sealed)))
    }

    fn random(
        &self,
        store: &KeyStore,
        length_bytes: usize,
    ) -> Result<Zeroizing<Vec<u8>>, StoreFault> {
        let count = length_bytes
            .try_into()
            .map_err(|_| StoreFault::Unsupported)?;
        self.in_token(store, Operation::Random(count))
    }
}

impl KeyRing for ForCall<'_> {
    fn domain_key(&self, version: u32) -> Option<Arc<DomainKey>> {
        self.stores.keyring.domain_key(version)
    }

    fn current_domain_key(&self) -> Option<Arc<DomainKey>> {
        self.stores.keyring.current_domain_key()
    }

    fn signing_key(&self) -> Option<Arc<SigningKey>> {
        self.stores.keyring.signing_key()
    }

    fn key_stores(&self) -> Option<&dyn KeyStores> {
        Some(self)
    }
}
