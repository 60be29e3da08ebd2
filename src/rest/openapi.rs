//! Generates the OpenAPI document, and checks that the committed copy, which the worker embeds, is up to date.
//!
//! The route table supplies the paths, methods, roles and dry runs, and the types of `connect_rest_model` supply the
//! bodies. Each handler module describes the rest in its own `openapi` module, and `operations` collects these. All of
//! this is compiled only for tests. `tests/openapi/run` checks the document against a running worker.

mod document;
pub(super) mod operation;
mod operations;
mod schemas;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::rest::{dry_run_endpoints, endpoints};

const DOCUMENT: &str = "docs/reference/openapi.json";

#[test]
fn every_route_is_described_once() {
    let operations = operations::all();
    let routes: BTreeSet<_> = endpoints().map(|(path, method, _)| format!("{method} {path}")).collect();
    let described: BTreeSet<_> = operations.iter().map(|operation| operation.route.to_owned()).collect();
    let unmatched: Vec<_> = routes.symmetric_difference(&described).collect();
    assert!(unmatched.is_empty(), "the route table and the descriptions differ in {unmatched:?}");
    let ids: BTreeSet<_> = operations.iter().map(|operation| operation.id).collect();
    assert_eq!((operations.len(), ids.len()), (routes.len(), routes.len()), "a route or an id is repeated");
}

#[test]
fn every_dry_run_is_described() {
    let routes: BTreeSet<_> = dry_run_endpoints().map(|(path, method)| format!("{method} {path}")).collect();
    let described = operations::all().into_iter().filter(|operation| operation.has_dry_run);
    assert_eq!(described.map(|operation| operation.route.to_owned()).collect::<BTreeSet<_>>(), routes);
}

#[test]
fn document_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(DOCUMENT);
    let generated = format!("{:#}\n", document::generate());
    if fs::read_to_string(&path).unwrap() == generated {
        return;
    }
    assert!(
        std::env::var_os("CONNECT_NODE_WRITE_DOCS").is_some(),
        "{DOCUMENT} is out of date; regenerate it with `CONNECT_NODE_WRITE_DOCS=1 cargo test --lib openapi::`"
    );
    fs::write(path, generated).unwrap();
}
