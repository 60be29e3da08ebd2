//! Defines enums for the settings that take one of a fixed set of values.

use connect_api::ParsedConfig;

/// Defines enums with the setting value of each variant.
#[macro_export]
macro_rules! modes {
    ($($(#[$doc:meta])* $visibility:vis $name:ident { $($(#[$variant_doc:meta])* $variant:ident => $word:literal),* $(,)? })*) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, Copy, PartialEq, Eq)]
            $visibility enum $name {
                $($(#[$variant_doc])* $variant),*
            }

            impl $name {
                pub const WORDS: &'static [&'static str] = &[$($word),*];

                /// Parses a setting value, ignoring case.
                pub fn parse(word: &str) -> Option<Self> {
                    $(if word.eq_ignore_ascii_case($word) {
                        return Some($name::$variant);
                    })*
                    None
                }
            }
        )*
    };
}

modes! {
    /// `schema.name.adjustment.mode`, `field.name.adjustment.mode`
    pub NameMode {
        Unchanged => "none",
        /// Replaces characters that Avro does not allow with `_`.
        Avro => "avro",
        /// Replaces characters that Avro does not allow with a Unicode escape.
        AvroUnicode => "avro_unicode",
    }
}

pub fn mode<T>(config: &ParsedConfig, setting: &str, parse: fn(&str) -> Option<T>) -> Result<T, String> {
    let word = config.string(setting);
    parse(word).ok_or_else(|| format!("{setting}: unknown mode {word:?}"))
}
