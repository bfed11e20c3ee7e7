//! The images of workloads that a registry does not serve to everyone.

/// Why a pull fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullFailure {
    /// The tag was deleted.
    Deleted,
    /// The pull needs credentials. Kubelets have them, but `crictl` does not.
    Private,
    /// The same, but the registry answers an anonymous pull with 404.
    Hidden,
}
