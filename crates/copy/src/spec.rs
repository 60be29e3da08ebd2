//! Says what distinguishes one copy from another, and turns that into the settings of its connectors and back.

use connect_api::Props;

use crate::preset::writes_blocks;
use crate::settings::{CopySettings, is_enabled};

/// The setting with which a source may alter replica identities.
pub const ALTER_SOURCE: &str = "replica.identity.automatic";
/// The setting with which a sink may drop, rename and retype its tables and columns.
pub const DROP_IN_TARGET: &str = "schema.follow";

/// What a copy has in its topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Blocks of rows, which only its sink reads. The topics are private.
    Blocks,
    /// A change event for each row.
    Events,
}

/// The settings of a copy's two connectors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyConfigs {
    pub source: Props,
    pub sink: Props,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopySpec {
    pub format: Format,
    pub may_alter_source: bool,
    pub may_drop_in_target: bool,
}

impl CopySpec {
    /// Reads the stored settings of any release. A permission counts only if they state it.
    pub fn of(configs: &CopyConfigs) -> CopySpec {
        CopySpec {
            format: if writes_blocks(&configs.source) { Format::Blocks } else { Format::Events },
            may_alter_source: is_enabled(&configs.source, ALTER_SOURCE),
            may_drop_in_target: is_enabled(&configs.sink, DROP_IN_TARGET),
        }
    }

    /// Returns what a plan asks the user to confirm: the present format, and each permission that was not withheld.
    pub fn proposed_for(configs: &CopyConfigs) -> CopySpec {
        let stated = CopySpec::of(configs);

        CopySpec {
            may_alter_source: stated.may_alter_source || !configs.source.contains_key(ALTER_SOURCE),
            may_drop_in_target: stated.may_drop_in_target || !configs.sink.contains_key(DROP_IN_TARGET),
            ..stated
        }
    }

    /// Adds the settings that both formats have, and states both permissions.
    pub fn apply(self, [source, sink]: [CopySettings; 2], configs: &mut CopyConfigs) {
        let sides = [
            (source, &mut configs.source, ALTER_SOURCE, self.may_alter_source),
            (sink, &mut configs.sink, DROP_IN_TARGET, self.may_drop_in_target),
        ];

        for (settings, config, permission, is_granted) in sides {
            let is_stated = config.contains_key(permission) && is_enabled(config, permission) == is_granted;
            if settings.needs_permission() && !is_stated {
                config.insert(permission.to_owned(), is_granted.to_string());
            }

            settings.apply(config);
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn permission_is_proposed_until_it_is_withheld_and_counts_once_it_is_stated() {
        for (stored, is_granted, is_proposed) in
            [(None, false, true), (Some("false"), false, false), (Some(" TRUE"), true, true)]
        {
            let config = |setting| stored.map(|value| props([(setting, value)])).unwrap_or_default();
            let configs = CopyConfigs { source: config(ALTER_SOURCE), sink: config(DROP_IN_TARGET) };
            let permissions = |spec: CopySpec| [spec.may_alter_source, spec.may_drop_in_target];

            assert_eq!(permissions(CopySpec::of(&configs)), [is_granted; 2], "{stored:?}");
            assert_eq!(permissions(CopySpec::proposed_for(&configs)), [is_proposed; 2], "{stored:?}");
        }
    }
}
