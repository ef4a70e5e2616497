//! Requiring logins from a node's start, without a client that would enable them.

use quorumkv_protocol::access::ROOT_ROLE;
use quorumkv_secure::Secret;

use super::{ROOT_USER, is_enabled};
use crate::call::Call;
use crate::messages::{AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest};
use crate::service::Service;
use crate::status::Status;

impl Service {
    /// Enables logins unless they are enabled. A missing `root` is added with this password. Several nodes may do so
    /// at once.
    ///
    /// # Errors
    /// The password is refused, or the cluster takes no writes.
    pub async fn close_cluster(&self, call: &Call, password: &Secret) -> Result<(), Status> {
        if is_enabled(&*self.current_table(call).await?) {
            return Ok(());
        }
        let (name, password) = (ROOT_USER.to_owned(), password.expose().to_owned());
        let root = AuthUserAddRequest { name: name.clone(), password, ..AuthUserAddRequest::default() };
        match self.user_add(call, root).await {
            Err(status) if status != Status::USER_EXISTS => return Err(status),
            _ => {}
        }
        self.user_grant_role(call, AuthUserGrantRoleRequest { user: name, role: ROOT_ROLE.to_owned() })
            .await?;
        self.auth_enable(call, AuthEnableRequest::default()).await.map(drop)
    }
}
