//! `portcullis.v1`. Each RPC calls the [`Service`] method of the same name.

use portcullis_service::{Error, Service, size};
use portcullis_wire::rpc;
use tonic::service::Routes;

use crate::convert::Respond;
use crate::router::{Reply, Router, add_method};
use crate::status;

fn reply<T>(result: Result<impl Respond<T>, Error>) -> Reply<T> {
    match result {
        Ok(result) => Ok(result.respond()),
        Err(error) => Err(status::of(error)),
    }
}

/// Calls a method. A list whose page a stock client could not receive is read again with a smaller page size.
macro_rules! call {
    ($service:expr, $method:ident, $request:ident) => {
        $service.$method($request).await
    };
    ($service:expr, $method:ident, $request:ident, $items:ident) => {{
        let mut request = $request;
        loop {
            let page = $service.$method(request.clone()).await;
            match page.as_ref().ok().and_then(|page| size::smaller_page(page, &page.$items)) {
                Some(page_size) => request.message.page_size = page_size,
                None => break page,
            }
        }
    }};
}

/// Defines `add_to` for the listed RPCs. `(stream)` marks one whose request is a stream, and `=> items` a list with the
/// field that holds its page.
macro_rules! services {
    ($($api:ident { $($method:ident $(($stream:ident))? $(=> $items:ident)?;)+ })+) => {
        /// Adds the services to `routes`.
        pub(crate) fn add_to(routes: Routes, service: &Service) -> Routes {
            let mut methods = Router::new(service.clone());
            $($(add_method!(methods, rpc::$api::$method(), |service, $($stream)? request| {
                reply(call!(service, $method, request $(, $items)?))
            });)+)+
            methods.add_to(routes, rpc::PORTCULLIS_V1)
        }
    };
}

portcullis_wire::server_methods!(services);
