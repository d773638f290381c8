//! The macros that declare the API methods.

macro_rules! tenant {
    ($client:expr, $message:expr) => {
        if $message.tenant.is_empty() {
            $message.tenant.clone_from(&$client.options.tenant);
        }
    };
}

/// After `retry`, a function that refines the method's class for one request.
macro_rules! method {
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident $(, retry $refine:path)?) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            let retry = $crate::rpc::Retry::of::<v1::$request>();
            $(let retry = $refine(&message, retry);)?
            self.clone().unary(portcullis_wire::rpc::$service::$name(), message, retry)
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, tenant $(, retry $refine:path)?) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            tenant!(self, message);
            let retry = $crate::rpc::Retry::of::<v1::$request>();
            $(let retry = $refine(&message, retry);)?
            self.about(&message.tenant).unary(portcullis_wire::rpc::$service::$name(), message, retry)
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
