//! Generated messages, clients and servers of `proto/`.

macro_rules! generated {
    ($(#[$doc:meta])* $vis:vis $name:ident, $file:literal) => {
        $(#[$doc])*
        #[allow(
            unreachable_pub,
            clippy::all,
            clippy::allow_attributes_without_reason,
            reason = "generated code"
        )]
        $vis mod $name {
            include!(concat!(env!("OUT_DIR"), "/", $file));
        }
    };
}

generated! {
    /// Between the nodes of one Region.
    pub(crate) raft, "kms.raft.v1.rs"
}
generated! {
    /// Between Regions.
    pub region, "kms.region.v1.rs"
}
