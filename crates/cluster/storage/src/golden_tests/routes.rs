//! Samples of route rules.

use portcullis_machine::Command;
use portcullis_machine::command::WriteRoutes;
use portcullis_model::{Route, RouteSpec};

pub(super) fn write() -> Command {
    Command::WriteRoutes(WriteRoutes { put: vec![route()], delete: ["s".parse().unwrap()].into(), replaces_all: true })
}

pub(super) fn route() -> Route {
    let [id, host, method, path, permission, resource] = ["r", "h", "GET", "/{a}", "p", "t:{a}"].map(str::to_owned);
    RouteSpec { id, host, methods: vec![method], path, permission, resource }.try_into().unwrap()
}
