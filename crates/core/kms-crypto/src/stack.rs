//! Wipes what AES-GCM leaves on the stack. It copies each batch of blocks there, and with AVX-512 a
//! batch holds most of an RSA key.

use kms_types::KeySpec;

/// Copies lie up to 10 kB deep, depending on the build and the processor.
const WIPED_BYTES: usize = 64 << 10;

/// Runs `work`, and overwrites the stack that it has used.
pub(crate) fn wiped_after<T>(work: impl FnOnce() -> T) -> T {
    // Inlined, its temporaries would lie in this frame, above the part that is wiped.
    #[inline(never)]
    fn below<T>(work: impl FnOnce() -> T) -> T {
        work()
    }
    let result = below(work);
    zeroize::zeroize_stack::<WIPED_BYTES>();
    result
}

/// As [`wiped_after`], for a private key. Symmetric requests are too cheap to pay for it.
pub(crate) fn wiped_if_private<T>(spec: KeySpec, work: impl FnOnce() -> T) -> T {
    match spec.is_asymmetric() {
        true => wiped_after(work),
        false => work(),
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use crate::{
        DomainKey,
        entropy_rng::test_entropy::{Seeded, of_every_kind},
        hpke_text, material_id,
    };
    use hpke::{Kem, kem::X25519HkdfSha256 as X25519};
    use std::{collections::HashSet, fs::File, hint::black_box, os::unix::fs::FileExt, thread};

    /// Returns how far below its caller `work` has left 16 bytes of `secret`, in a new thread.
    fn residue<T>(secret: &[u8], work: impl Fn() -> T + Sync) -> Option<usize> {
        let run = || {
            zeroize::zeroize_stack::<{ 1 << 20 }>();
            let memory = File::open("/proc/self/mem").unwrap();
            let mut stack = vec![0; 1 << 20];
            let bottom = (&raw const memory).addr() - stack.len();
            // Through a pointer, so that it gets a frame of its own.
            black_box::<&dyn Fn() -> T>(&work)();
            memory.read_exact_at(&mut stack, bottom as u64).unwrap();
            stack
        };
        let thread = thread::Builder::new().stack_size(4 << 20);
        let stack = thread::scope(|it| thread.spawn_scoped(it, run).unwrap().join().unwrap());
        let pieces = HashSet::<_>::from_iter(secret.windows(16).filter(|it| !it.contains(&0)));
        let mut found = stack.windows(16);
        let at = found.position(|it| it[0] != 0 && pieces.contains(it))?;
        Some(stack.len() - at)
    }

    #[test]
    fn no_part_of_a_private_key_stays_on_the_stack() {
        let entropy = &mut Seeded::new(1);
        let domain = DomainKey::generate(1, entropy);
        let key = "00000000-0000-4000-8000-000000000000".parse().unwrap();
        let (private, public) = X25519::derive_keypair(&[7; 32]);
        let mut materials = of_every_kind(entropy);
        materials.retain(|it| it.spec().is_asymmetric());
        let mut left = Vec::new();
        for material in &materials {
            let spec = material.spec();
            let secret = material.expose();
            let id = material_id(&key, material);
            let wrap = || domain.wrap(&key, &id, material, &mut Seeded::new(2));
            let seal = || hpke_text::seal::<X25519>(&public, b"", secret, &mut Seeded::new(3));
            let wrapped = wrap();
            let envelope = seal().unwrap();
            let unwrap = || domain.unwrap_key(&key, spec, &id, &wrapped).unwrap();
            let open = || hpke_text::open::<X25519>(&private, b"", &envelope).unwrap();
            let depths = [
                residue(secret, wrap),
                residue(secret, unwrap),
                residue(secret, seal),
                residue(secret, open),
            ];
            left.extend((depths != [None; 4]).then_some((spec, depths)));
        }
        assert_eq!(left, []);
        let secret = materials[0].expose();
        let copy = || _ = black_box(&[*secret.last_chunk::<32>().unwrap(); 512]);
        assert!(residue(secret, copy).is_some(), "the search finds a copy");
    }
}
