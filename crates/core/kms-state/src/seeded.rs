//! How the checkers declare known bugs. This crate has none.

/// Declares the known bugs of a crate and the switch of each thread that turns one of them on.
#[macro_export]
macro_rules! seeded_bugs {
    ($(#[$doc:meta])* pub enum Bug { $($(#[$bug_doc:meta])* $bug:ident,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug { $($(#[$bug_doc])* $bug,)+ }

        impl Bug {
            /// Every bug.
            pub const ALL: &[Self] = &[$(Self::$bug,)+];
        }

        ::std::thread_local! {
            static SEEDED: ::std::cell::Cell<Option<Bug>> = const { ::std::cell::Cell::new(None) };
        }

        /// Runs `work` on this thread with a bug, or without any.
        pub fn with<T>(bug: Option<Bug>, work: impl FnOnce() -> T) -> T {
            let before = SEEDED.replace(bug);
            let done = work();
            SEEDED.set(before);
            done
        }

        /// True while this thread runs with this bug.
        pub fn is(bug: Bug) -> bool {
            SEEDED.get() == Some(bug)
        }
    };
}
