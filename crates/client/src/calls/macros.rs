//! The macros that declare the API methods.

macro_rules! tenant {
    ($client:expr, $message:expr) => {
        if $message.tenant.is_empty() {
            $message.tenant.clone_from(&$client.options.tenant);
        }
    };
}

macro_rules! key {
    ($message:expr) => {
        let options = $message.options.get_or_insert_default();
        if options.idempotency_key.is_empty() {
            options.idempotency_key = format!("{:032x}", rand::random::<u128>());
        }
    };
}

/// Returns the [`Retry`](crate::rpc::Retry) of a message.
macro_rules! retry {
    (call, $message:expr) => {
        $crate::rpc::Retry::Plain
    };
    (decide, $message:expr) => {
        $crate::rpc::Retry::Decision
    };
    (write, $message:expr) => {
        $crate::rpc::Retry::Write
    };
    (once, $message:expr) => {
        $crate::rpc::Retry::Once
    };
    (remove, $message:expr) => {
        $crate::rpc::Retry::Removal
    };
    // A second transfer to any voter could hand the leadership back.
    (once_without_target, $message:expr) => {
        if $message.to == 0 { $crate::rpc::Retry::Once } else { $crate::rpc::Retry::Plain }
    };
    (write_or_remove, $message:expr) => {
        $crate::write::retry_of(&$message)
    };
}

macro_rules! method {
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            self.clone().unary(portcullis_wire::rpc::$service::$name(), message, retry!($call, message))
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident, tenant $(, $key:ident)?) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            tenant!(self, message);
            $($key!(message);)?
            let retry = retry!($call, message);
            self.about(&message.tenant).unary(portcullis_wire::rpc::$service::$name(), message, retry)
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident, key) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            key!(message);
            self.clone().unary(portcullis_wire::rpc::$service::$name(), message, retry!($call, message))
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream $response:ident) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            self.clone().stream(portcullis_wire::rpc::$service::$name(), message)
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream $response:ident, tenant) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            tenant!(self, message);
            self.about(&message.tenant).stream(portcullis_wire::rpc::$service::$name(), message)
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => lookup $response:ident) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            tenant!(self, message);
            Box::pin(self.about(&message.tenant).lookup(portcullis_wire::rpc::$service::$name(), message))
        }
    };
}
