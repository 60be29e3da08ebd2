//! Recognizes a sink that reads blocks of rows.

use connect_api::{ConnectError, Props, Result};
use connect_config::connector::aliases;
use connect_converters::block::CLASS;

use crate::plugins::{PluginCategory, Registry};

pub const TRANSFORMS: &str = "transforms";

/// Returns whether a sink has the block converter. Fails if it also has transformations, because a filter would keep
/// or drop a whole block.
pub fn reads_blocks(registry: &Registry, worker_converter: Option<&str>, connector: &Props) -> Result<bool> {
    let class = connector.get("value.converter").map(String::as_str).or(worker_converter).unwrap_or_default();
    let plugin = registry.find_installed(PluginCategory::Converter, class.trim());
    let has_converter = plugin.is_ok_and(|plugin| *plugin.class == *CLASS);

    if has_converter && !aliases(connector, TRANSFORMS).is_empty() {
        let message = format!(
            "{TRANSFORMS}: a sink with value.converter={CLASS} cannot have transformations, because a record has many \
             rows; remove them, or use `connect-node replicate`"
        );
        return Err(ConnectError::config(message).with_setting(TRANSFORMS));
    }
    Ok(has_converter)
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn sink_with_the_block_converter_cannot_have_transformations() {
        let check = |connector: Props| reads_blocks(&Registry::built_in(), Some("BlockConverter"), &connector);

        assert!(check(props([(TRANSFORMS, "")])).unwrap());
        assert!(!check(props([(TRANSFORMS, "a"), ("value.converter", "JsonConverter")])).unwrap());
        assert_eq!(check(props([(TRANSFORMS, "a")])).unwrap_err().setting(), Some(TRANSFORMS));
    }
}
