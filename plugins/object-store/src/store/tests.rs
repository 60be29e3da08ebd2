mod conformance;
#[path = "../../../../tests/it/support/object_stores.rs"]
mod servers;

use connect_api::Props;

fn props(settings: &[(&str, &str)]) -> Props {
    settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}
