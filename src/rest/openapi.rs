//! Generates the OpenAPI document and the manual's list of endpoints, and checks that the committed copies are current.
//!
//! The route table supplies the paths, methods, roles and dry runs, and the types of `connect_rest_model` supply the
//! bodies. Each handler module describes the rest in its own `openapi` module, and `operations` collects these. All of
//! this is compiled only for tests. `tests/openapi/run` checks the document against a running worker.

mod document;
mod endpoints_page;
pub(super) mod operation;
mod operations;
mod schemas;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::routes::{dry_run_endpoints, endpoints};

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
    assert_up_to_date("docs/reference/openapi.json", &format!("{:#}\n", document::generate()));
}

#[test]
fn endpoints_page_is_up_to_date() {
    assert_up_to_date("docs/reference/endpoints.md", &endpoints_page::generate());
}

/// Compares a file with its generated content, or updates it if `CONNECT_NODE_WRITE_DOCS` is set.
fn assert_up_to_date(file: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    // Writing an unchanged document would make Cargo rebuild the worker, which embeds it.
    if fs::read_to_string(&path).is_ok_and(|committed| committed == generated) {
        return;
    }

    let may_write = std::env::var_os("CONNECT_NODE_WRITE_DOCS").is_some();
    assert!(may_write, "{file} is out of date; regenerate it with `bin/regenerate api`");
    fs::write(path, generated).unwrap();
}
