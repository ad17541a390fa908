//! Seeded bugs of the replication of identity records. Only `kms-sim` looks for them.

kms_state::seeded_bugs! {
    /// A violation of rule 19 or 20.
    pub enum Bug {
        /// A candidate becomes the identity home with its own records, whatever others have.
        PromoteStaleIdentities,
        /// A relayed copy is installed without the home's signature.
        AcceptForgedIdentities,
        /// A Region confirms an IAM change after it has promised a higher epoch.
        ConfirmAfterPromise,
    }
}
