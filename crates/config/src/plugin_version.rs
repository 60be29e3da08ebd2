//! Compares plugin versions and matches them against version ranges, following Maven's rules (KIP-891; Java:
//! `VersionRange` and `ComparableVersion` in maven-artifact).

use std::cmp::Ordering;

/// Compares two plugin versions. The newer one is greater.
pub fn compare(one: &str, other: &str) -> Ordering {
    Version::parse(one).cmp(&Version::parse(other))
}

/// The versions that `connector.plugin.version` accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionRange {
    /// A version matches if any interval contains it. An empty list matches every version.
    intervals: Vec<Interval>,
}

/// A version interval. Either side may be unbounded.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Interval {
    lower: Option<VersionBound>,
    upper: Option<VersionBound>,
}

/// An inclusive or exclusive bound of an interval.
#[derive(Debug, Clone, PartialEq, Eq)]
struct VersionBound {
    version: Version,
    included: bool,
}

/// The error for an invalid version range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{range:?} is not a valid version or version range such as [1.0,2.0): {reason}")]
pub struct RangeError {
    range: String,
    reason: &'static str,
}

impl VersionRange {
    /// Parses `latest`, a version, or ranges such as `[1.0,2.0),[3.0,)`. A bare version matches only itself.
    pub fn parse(text: &str) -> Result<Self, RangeError> {
        let error = |reason| RangeError { range: text.to_owned(), reason };
        let mut rest = text.trim();
        if rest.is_empty() || rest == "latest" {
            return Ok(VersionRange { intervals: Vec::new() });
        }
        if !rest.starts_with(['[', '(']) {
            return Ok(VersionRange { intervals: vec![Interval::exactly(Version::parse(rest))] });
        }
        let mut intervals: Vec<Interval> = Vec::new();
        while rest.starts_with(['[', '(']) {
            let end = rest.find([']', ')']).ok_or_else(|| error("a bracket is not closed"))?;
            let interval = Interval::parse(&rest[..=end]).map_err(error)?;
            if intervals.last().is_some_and(|previous| !previous.is_below(&interval)) {
                return Err(error("the ranges overlap or are out of order"));
            }
            intervals.push(interval);
            rest = rest[end + 1..].trim_start();
            rest = rest.strip_prefix(',').map_or(rest, str::trim_start);
        }
        if rest.is_empty() { Ok(VersionRange { intervals }) } else { Err(error("unexpected text after the ranges")) }
    }

    /// Returns whether the range contains `version`.
    pub fn contains(&self, version: &str) -> bool {
        let version = Version::parse(version);
        self.intervals.is_empty() || self.intervals.iter().any(|interval| interval.contains(&version))
    }

    /// Returns whether the range contains a version that is older than `version`.
    pub fn starts_before(&self, version: &str) -> bool {
        let lowest = self.intervals.first().and_then(|interval| interval.lower.as_ref());

        lowest.is_none_or(|bound| bound.version < Version::parse(version))
    }
}

impl Interval {
    fn exactly(version: Version) -> Self {
        let bound = VersionBound { version, included: true };
        Interval { lower: Some(bound.clone()), upper: Some(bound) }
    }

    /// Parses one interval, including its brackets.
    fn parse(text: &str) -> Result<Self, &'static str> {
        let (lower_included, upper_included) = (text.starts_with('['), text.ends_with(']'));
        let inner = &text[1..text.len() - 1];
        let Some((lower, upper)) = inner.split_once(',') else {
            let exact = lower_included && upper_included;
            return exact
                .then(|| Interval::exactly(Version::parse(inner.trim())))
                .ok_or("a single version must be enclosed in [ ]");
        };
        let parse_bound = |text: &str, included| {
            let text = text.trim();
            (!text.is_empty()).then(|| VersionBound { version: Version::parse(text), included })
        };
        let (lower, upper) = (parse_bound(lower, lower_included), parse_bound(upper, upper_included));
        if let (Some(lower), Some(upper)) = (&lower, &upper) {
            match lower.version.cmp(&upper.version) {
                Ordering::Greater => return Err("the lower bound is greater than the upper bound"),
                Ordering::Equal if !(lower.included && upper.included) => return Err("the range is empty"),
                _ => {}
            }
        }
        Ok(Interval { lower, upper })
    }

    fn is_below(&self, next: &Interval) -> bool {
        match (&self.upper, &next.lower) {
            (Some(upper), Some(lower)) => upper.version <= lower.version,
            // Java checks for overlap only if there is an upper bound.
            (None, _) => true,
            (Some(_), None) => false,
        }
    }

    fn contains(&self, version: &Version) -> bool {
        let satisfies_lower = self.lower.as_ref().is_none_or(|bound| match version.cmp(&bound.version) {
            Ordering::Greater => true,
            Ordering::Equal => bound.included,
            Ordering::Less => false,
        });
        let satisfies_upper = self.upper.as_ref().is_none_or(|bound| match version.cmp(&bound.version) {
            Ordering::Less => true,
            Ordering::Equal => bound.included,
            Ordering::Greater => false,
        });
        satisfies_lower && satisfies_upper
    }
}

/// A comparable version: `1.10` is newer than `1.9`, `1.0-rc1` is older than `1.0`, and `1.0` equals `1`.
#[derive(Debug, Clone)]
struct Version(Vec<Token>);

/// A token of Maven's "Version Order Specification". The variants are declared so that the derived `Ord` gives Maven's
/// order: `1-sp < 1-1 < 1.1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Token {
    Qualifier(Qualifier),
    /// A hyphen, or a transition between digits and letters.
    Hyphen,
    /// Digits without leading zeros. The derived `Ord` compares `length` before `digits`, which orders numbers of any
    /// size correctly.
    Number {
        length: usize,
        digits: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Qualifier {
    Alpha,
    Beta,
    Milestone,
    ReleaseCandidate,
    Snapshot,
    Release,
    ServicePack,
    Other(String),
}

impl Token {
    fn new(text: &str, precedes_digit: bool) -> Self {
        if text.bytes().all(|byte| byte.is_ascii_digit()) {
            let digits = text.trim_start_matches('0');
            return Token::Number { length: digits.len(), digits: digits.to_owned() };
        }
        Token::Qualifier(match (text, precedes_digit) {
            ("alpha", _) | ("a", true) => Qualifier::Alpha,
            ("beta", _) | ("b", true) => Qualifier::Beta,
            ("milestone", _) | ("m", true) => Qualifier::Milestone,
            ("rc" | "cr", _) => Qualifier::ReleaseCandidate,
            ("snapshot", _) => Qualifier::Snapshot,
            ("ga" | "final" | "release", _) => Qualifier::Release,
            ("sp", _) => Qualifier::ServicePack,
            _ => Qualifier::Other(text.to_owned()),
        })
    }

    /// Returns the neutral token of the same kind, which pads the shorter version in a comparison.
    fn padding(&self) -> Token {
        match self {
            Token::Qualifier(_) => Token::Qualifier(Qualifier::Release),
            Token::Hyphen => Token::Hyphen,
            Token::Number { .. } => Token::Number { length: 0, digits: String::new() },
        }
    }
}

impl Version {
    fn parse(text: &str) -> Self {
        let text = text.to_lowercase();
        let is_digit = |character: char| character.is_ascii_digit();
        let mut tokens = Vec::new();
        let mut rest = text.as_str();
        while !rest.is_empty() {
            let is_number = rest.starts_with(is_digit);
            let end = rest.find(|next| matches!(next, '.' | '-') || is_digit(next) != is_number);
            let (token_text, tail) = rest.split_at(end.unwrap_or(rest.len()));
            let token = Token::new(token_text, tail.starts_with(is_digit));
            // `1.0.rc1` equals `1.0-rc1`, but `1.0.rc.1` does not equal `1.0-rc.1`.
            let follows_dot = tokens.last().is_some_and(|last| *last != Token::Hyphen);
            if matches!(token, Token::Qualifier(_)) && follows_dot && !tail.starts_with(['.', '-']) {
                push_hyphen(&mut tokens);
            }
            tokens.push(token);
            if !tail.starts_with('.') {
                push_hyphen(&mut tokens);
            }
            rest = tail.strip_prefix(['.', '-']).unwrap_or(tail);
        }
        // Trailing zeros, release qualifiers and hyphens do not affect the order.
        while tokens.pop_if(|last| *last == last.padding()).is_some() {}
        Version(tokens)
    }
}

/// Appends a hyphen. Zeros and release qualifiers directly before it are dropped, so `1.0-rc` equals `1-rc`.
fn push_hyphen(tokens: &mut Vec<Token>) {
    while tokens.pop_if(|last| *last != Token::Hyphen && *last == last.padding()).is_some() {}
    tokens.push(Token::Hyphen);
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let padded = |own: &[Token], other: &[Token]| -> Vec<Token> {
            own.iter().cloned().chain(other.iter().skip(own.len()).map(Token::padding)).collect()
        };
        padded(&self.0, &other.0).cmp(&padded(&other.0, &self.0))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Version {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_order_matches_maven() {
        let ascending = [
            "1-alpha2snapshot",
            "1-alpha2",
            "1-alpha-123",
            "1-beta-2",
            "1-beta123",
            "1.0.Beta124",
            "1-m2",
            "1-m11",
            "1-rc",
            "1-cr2",
            "1-rc123",
            "1-SNAPSHOT",
            "1",
            "1-sp",
            "1-sp2",
            "1-sp123",
            "1-abc",
            "1.0.abd",
            "1-def",
            "1-pom-1",
            "1-1-snapshot",
            "1-1",
            "1-2",
            "1-123",
        ];
        for (index, one) in ascending.iter().enumerate() {
            for other in &ascending[index + 1..] {
                assert!(Version::parse(one) < Version::parse(other), "{one} < {other}");
                assert!(Version::parse(other) > Version::parse(one), "{other} > {one}");
            }
        }
        for equal in [
            &["1", "1.0", "1.0.0", "1-0", "1.ga", "1.0-final", "1.0.Final", "1release", "01", "1--"][..],
            &["2.7.0.Beta1", "2.7.0-Beta1", "2.7-b1"],
        ] {
            for other in equal {
                assert_eq!(Version::parse(equal[0]), Version::parse(other), "{other}");
            }
        }
        assert!(Version::parse("1.9") < Version::parse("1.10"));
        assert!(Version::parse("99999999999999999999999") < Version::parse("100000000000000000000000"));
    }

    #[test]
    fn ranges_contain_versions_within_bounds() {
        let contains = |range: &str, version: &str| VersionRange::parse(range).unwrap().contains(version);
        for (range, inside, outside) in [
            ("4.3.0", &["4.3.0", "4.3"][..], &["4.3.1", "4.2.9"][..]),
            ("[4.3.0]", &["4.3.0"], &["4.3.1"]),
            ("[1,2)", &["1", "1.9.9"], &["0.9", "2", "1-rc1"]),
            ("(1,2]", &["1.1", "2.0"], &["1.0", "2.0.1"]),
            ("[4.0,)", &["4.0", "5"], &["3.9"]),
            ("(,4.0)", &["3", "4.0-rc1"], &["4.0"]),
            ("[1,2), [3,4)", &["1.5", "3.5"], &["2.5", "4"]),
            (" latest ", &["1", "99"], &[]),
            ("", &["1"], &[]),
        ] {
            inside.iter().for_each(|version| assert!(contains(range, version), "{version} in {range}"));
            outside.iter().for_each(|version| assert!(!contains(range, version), "{version} not in {range}"));
        }
    }

    #[test]
    fn invalid_range_error_gives_reason() {
        for (text, reason) in [
            ("[1,2", "a bracket is not closed"),
            ("(1)", "a single version must be enclosed in [ ]"),
            ("[2,1]", "the lower bound is greater than the upper bound"),
            ("(1,1]", "the range is empty"),
            ("[1,3],[2,4]", "the ranges overlap or are out of order"),
            ("[1,2],3", "unexpected text after the ranges"),
        ] {
            let error = VersionRange::parse(text).unwrap_err().to_string();
            assert!(error.contains(reason) && error.contains(text), "{text}: {error}");
        }
        // Any other string parses as a version.
        assert!(!VersionRange::parse("é[,").unwrap().contains("1"));
    }
}
