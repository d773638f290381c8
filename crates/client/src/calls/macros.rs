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

/// Creates a generated client that also accepts the few responses that cannot be split into messages of 4 MiB.
macro_rules! stub {
    ($service:ident, $channel:expr) => {
        $service::new($channel).max_decoding_message_size(portcullis_model::limit::EVENT_BYTES_MAX)
    };
}

macro_rules! method {
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            self.$call(message, |channel, request| async move { stub!($service, channel).$name(request).await }).boxed()
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident, tenant $(, $key:ident)?) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            tenant!(self, message);
            $($key!(message);)?
            method!(@about self, message, $call, $service, $name)
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => $response:ident, $call:ident, key) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<v1::$response, Error>> {
            key!(message);
            self.$call(message, |channel, request| async move { stub!($service, channel).$name(request).await }).boxed()
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream $response:ident) => {
        $(#[$doc])*
        pub fn $name(&self, message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            self.stream(message, |channel, request| async move { stub!($service, channel).$name(request).await }).boxed()
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => stream $response:ident, tenant) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            tenant!(self, message);
            method!(@about self, message, stream, $service, $name)
        }
    };
    ($(#[$doc:meta])* $name:ident: $service:ident, $request:ident => lookup $response:ident) => {
        $(#[$doc])*
        pub fn $name(&self, mut message: v1::$request) -> BoxFuture<'_, Result<Messages<v1::$response>, Error>> {
            tenant!(self, message);
            method!(@about self, message, lookup, $service, $name)
        }
    };
    (@about $client:expr, $message:expr, $call:ident, $service:ident, $name:ident) => {{
        let client = $client.about(&$message.tenant);
        let send = |channel: tonic::transport::Channel, request| async move { stub!($service, channel).$name(request).await };
        async move { client.$call($message, send).await }.boxed()
    }};
}
