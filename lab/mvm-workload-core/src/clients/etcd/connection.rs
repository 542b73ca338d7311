//! Requests to one server of etcd: connecting, and logging in.

use super::{
    grpc::{Channel, needs_token},
    messages::{STATUS, field},
    protobuf::{Message, bytes},
};
use crate::{
    clients::{ClientError, deadline::Deadline},
    protocol::ClientConfig,
};

pub(super) struct Connection {
    address: String,
    /// Only a success keeps it.
    channel: Option<Channel>,
    /// The request for a token, if there is a password.
    login: Option<Vec<u8>>,
    pub(super) token: Option<String>,
}

impl Connection {
    pub(super) fn new(address: &str, config: &ClientConfig) -> Connection {
        let name = bytes(field::LOGIN_NAME, config.user.as_deref().unwrap_or("root"));
        let login = |password| [name, bytes(field::LOGIN_PASSWORD, password)].concat();
        Connection {
            address: address.to_owned(),
            channel: None,
            login: config.password.as_ref().map(login),
            token: None,
        }
    }

    /// Sends a request. It logs in only when the server has refused the request for its token,
    /// since a login needs a majority, and a status does not.
    pub(super) async fn ask(
        &mut self,
        method: &str,
        request: &[u8],
        deadline: Deadline,
    ) -> Result<Message, ClientError> {
        let response = self.send(method, request, deadline).await;
        if response.as_ref().is_err_and(needs_token)
            && let Some(login) = self.login.clone()
        {
            self.token = None;
            let granted = self.send("Auth/Authenticate", &login, deadline).await;
            self.token = Some(
                granted
                    .map_err(ClientError::of_read)?
                    .text(field::LOGIN_TOKEN),
            );
            return self.send(method, request, deadline).await;
        }
        response
    }

    async fn send(
        &mut self,
        method: &str,
        request: &[u8],
        deadline: Deadline,
    ) -> Result<Message, ClientError> {
        let mut channel = deadline.connect(self.take_channel()).await?;
        channel.token.clone_from(&self.token);
        let response = deadline.request(channel.unary(method, request)).await?;
        self.channel = Some(channel);
        Ok(response)
    }

    async fn take_channel(&mut self) -> Result<Channel, ClientError> {
        if let Some(mut channel) = self.channel.take()
            && !channel.is_closed()
        {
            return Ok(channel);
        }
        // A forwarded port also accepts connections while its server is down or paused, and each
        // change that is sent there would end as `info`.
        let channel = Channel::open(&self.address, None).await?;
        match channel.unary(STATUS, &[]).await {
            Ok(_) | Err(ClientError::Unauthorized(_)) => Ok(channel),
            Err(error) => Err(error),
        }
    }
}
