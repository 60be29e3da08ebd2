//! Provides the built-in transformations and predicates, each in its own module. Those ported from Kafka and Debezium
//! have the same class names, settings and results as the originals. The only workspace dependencies are
//! [`connect_api`], [`connect_json`] and, for conversions between strings and values, [`connect_converters`].

pub mod cast;
pub mod debezium;
pub mod drop_headers;
pub mod extract_field;
pub mod filter;
pub mod flatten;
pub mod header_from;
pub mod hoist_field;
pub mod insert_field;
pub mod insert_header;
pub mod mask_field;
pub mod predicates;
pub mod regex_router;
pub mod replace_field;
pub mod set_schema_metadata;
pub mod support;
#[cfg(test)]
mod tests;
pub mod timestamp_converter;
pub mod timestamp_router;
pub mod value_to_key;

use connect_api::Plugin;

/// All built-in transformations and predicates.
pub const PLUGINS: &[Plugin] = &concat_plugins::<{ count_plugins(PLUGINS_BY_MODULE) }>(PLUGINS_BY_MODULE);

/// The plugins of each module. Most modules have one for keys and one for values.
const PLUGINS_BY_MODULE: &[&[Plugin]] = &[
    cast::PLUGINS,
    drop_headers::PLUGINS,
    extract_field::PLUGINS,
    filter::PLUGINS,
    flatten::PLUGINS,
    header_from::PLUGINS,
    hoist_field::PLUGINS,
    insert_field::PLUGINS,
    insert_header::PLUGINS,
    mask_field::PLUGINS,
    regex_router::PLUGINS,
    replace_field::PLUGINS,
    set_schema_metadata::PLUGINS,
    timestamp_converter::PLUGINS,
    timestamp_router::PLUGINS,
    value_to_key::PLUGINS,
    predicates::PLUGINS,
    debezium::PLUGINS,
];

const fn count_plugins(lists: &[&[Plugin]]) -> usize {
    let (mut count, mut list) = (0, 0);
    while list < lists.len() {
        count += lists[list].len();
        list += 1;
    }
    count
}

/// Concatenates the lists at compile time, which the standard library cannot do.
const fn concat_plugins<const COUNT: usize>(lists: &[&[Plugin]]) -> [Plugin; COUNT] {
    // The initial value is arbitrary, because every element is overwritten.
    let mut all = [cast::PLUGINS[0]; COUNT];
    let (mut next, mut list) = (0, 0);
    while list < lists.len() {
        let mut index = 0;
        while index < lists[list].len() {
            all[next] = lists[list][index];
            next += 1;
            index += 1;
        }
        list += 1;
    }
    all
}
