//! Parses dates as Java does, and then checks the result as far as the [`Strictness`] demands.

use connect_api::java_text::calendar::civil_date;

use super::calendar::{CalendarField, CivilTime, ParsedFields};
use super::{
    DAY_MS, DateFormat, FieldStyle, MILLISECOND_DIGITS, MONTHS, PatternField, PatternItem, SHORT_NAME_LEN, zones,
};

/// The full names of the eras. Java parses them in addition to the abbreviations that it writes.
const ERAS_IN_FULL: &[&str] = &["Before Christ", "Anno Domini"];
const CENTURY: i64 = 100;
const MINUTE_MS: i64 = 60 * 1000;

/// Which strings are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// As in Java, numbers may have any number of digits and may be out of range, and trailing text is ignored.
    Lenient,
    /// The date and time must also exist.
    Valid,
    /// The string must also have the pattern's digits, and no trailing text.
    Exact,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadError {
    /// The string does not match the pattern.
    Mismatch,
    /// A field is out of range, or contradicts another.
    Impossible,
}

struct DateParser<'a> {
    text: &'a str,
    /// The number of bytes consumed.
    position: usize,
    fields: ParsedFields,
    /// Whether a two-digit year matches the year in which the 100-year window starts. The rest of the date then decides
    /// between that year and the one 100 years later.
    is_year_ambiguous: bool,
    /// Whether every number has at least as many digits as its pattern field has letters, and no fraction has more.
    has_expected_digits: bool,
}

impl DateFormat {
    /// Parses a string into milliseconds since 1970.
    pub(crate) fn read(&self, text: &str, strictness: Strictness) -> Result<i64, ReadError> {
        let (parser, millis) = self.parse_fields(text).ok_or(ReadError::Mismatch)?;

        let is_valid = match strictness {
            Strictness::Lenient => true,
            Strictness::Valid => self.is_in_range(&normalized_clock(parser.fields)),
            Strictness::Exact if parser.has_expected_digits && parser.position == text.len() => {
                self.is_in_range(&parser.fields)
            }
            Strictness::Exact => return Err(ReadError::Mismatch),
        };
        if is_valid { Ok(millis) } else { Err(ReadError::Impossible) }
    }

    /// Returns whether the instant that the fields resolve to has these same fields.
    fn is_in_range(&self, fields: &ParsedFields) -> bool {
        let offset = fields.get(CalendarField::Offset).unwrap_or(0) * MINUTE_MS;
        let local = CivilTime::new(fields.millis().wrapping_add(offset));

        self.items.iter().all(|item| match item {
            PatternItem::Field(part) if part.field != CalendarField::Offset => {
                fields.get(part.field) == Some(local.get(part.field))
            }
            PatternItem::Field(_) | PatternItem::Literal(_) => true,
        })
    }

    /// Parses a string and returns the final parser state and the resulting instant.
    fn parse_fields<'a>(&self, text: &'a str) -> Option<(DateParser<'a>, i64)> {
        let mut parser = DateParser {
            text,
            position: 0,
            fields: ParsedFields::default(),
            is_year_ambiguous: false,
            has_expected_digits: true,
        };
        for (index, item) in self.items.iter().enumerate() {
            match item {
                PatternItem::Literal(literal) => {
                    text[parser.position..].strip_prefix(literal.as_str())?;
                    parser.position += literal.len();
                }
                PatternItem::Field(part) => {
                    // If two numbers have no separator, the pattern determines the width of the first.
                    let next = self.items.get(index + 1);
                    let is_fixed_width = matches!(next, Some(PatternItem::Field(next)) if next.is_number());
                    parser.read(*part, is_fixed_width, self.century_start)?;
                }
            }
        }
        let mut millis = parser.fields.millis();
        if parser.is_year_ambiguous && millis < self.century_start {
            parser.fields.add_years(CENTURY);
            millis = parser.fields.millis();
        }
        Some((parser, millis))
    }
}

/// Brings the clock readings into range that are out of it, but name the instant that Java reads: the end of a day as
/// 24:00, a leap second, and an afternoon hour for an `hh` without AM or PM.
fn normalized_clock(mut fields: ParsedFields) -> ParsedFields {
    use CalendarField::{AmPm, HourOfAmPm, HourOfDay, Millisecond, Minute, Second};

    let is_full_hour = [Minute, Second, Millisecond].into_iter().all(|field| fields.get(field).unwrap_or(0) == 0);
    if fields.get(HourOfDay) == Some(24) && is_full_hour {
        fields.set(HourOfDay, 0);
    }
    if fields.get(Minute) == Some(59) && fields.get(Second) == Some(60) {
        fields.set(Second, 59);
    }
    if let (Some(hour @ 13..24), None) = (fields.get(HourOfAmPm), fields.get(AmPm)) {
        fields.set(HourOfAmPm, hour - 12);
    }
    fields
}

impl DateParser<'_> {
    fn read(&mut self, part: PatternField, is_fixed_width: bool, century_start: i64) -> Option<()> {
        let text = self.text;
        let rest = text[self.position..].trim_start_matches([' ', '\t']);
        if rest.is_empty() {
            return None;
        }
        let start = text.len() - rest.len();
        let (value, length) = match part.style {
            FieldStyle::ZoneName | FieldStyle::ZoneOffset => zones::read(rest)?,
            FieldStyle::IsoOffset => zones::read_iso(rest, part.count)?,
            FieldStyle::Fraction => {
                let (millis, length) = read_fraction(rest)?;
                self.has_expected_digits &= (part.count..=part.count.max(MILLISECOND_DIGITS)).contains(&length);
                (millis, length)
            }
            _ if part.is_number() => {
                let end = if is_fixed_width { self.position + part.count } else { text.len() };
                let (value, length) = read_number(text.get(start..end)?)?;
                self.has_expected_digits &= length >= part.count;
                (self.field_value(part, value, length, century_start), length)
            }
            // Java skips whitespace only before numbers.
            _ if start > self.position => return None,
            FieldStyle::Name(names) => read_name(rest, part.field, names)?,
            _ => read_name(rest, part.field, MONTHS)?,
        };
        self.fields.set(part.field, value);
        self.position = start + length;
        Some(())
    }

    /// Converts a parsed number to the value of its calendar field.
    fn field_value(&mut self, part: PatternField, number: i64, length: usize, century_start: i64) -> i64 {
        match part.style {
            FieldStyle::OneBased(max_value) if number == max_value => 0,
            FieldStyle::IsoWeekday if (1..=7).contains(&number) => number % 7 + 1,
            FieldStyle::Year if part.count <= 2 && length == 2 && number >= 0 => {
                let (first_year, ..) = civil_date(century_start.div_euclid(DAY_MS));
                let first_year_in_century = first_year % CENTURY;
                self.is_year_ambiguous = number == first_year_in_century;
                first_year - first_year_in_century + number + if number < first_year_in_century { CENTURY } else { 0 }
            }
            _ => number,
        }
    }
}

/// Parses the decimal places at the start of `text`, and returns their whole milliseconds and their length.
fn read_fraction(text: &str) -> Option<(i64, usize)> {
    let length = text.bytes().take_while(u8::is_ascii_digit).count();
    let kept = length.min(MILLISECOND_DIGITS);

    Some((text[..kept].parse::<i64>().ok()? * 10i64.pow((MILLISECOND_DIGITS - kept) as u32), length))
}

/// Parses the integer at the start of `text` and returns it with its length. Like Java, keeps only the low 32 bits of a
/// long number.
fn read_number(text: &str) -> Option<(i64, usize)> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let digits = unsigned.len() - unsigned.trim_start_matches(|char: char| char.is_ascii_digit()).len();
    if digits == 0 {
        return None;
    }
    let length = text.len() - unsigned.len() + digits;
    let number = match text[..length].parse::<i64>() {
        Ok(number) => number as i32,
        Err(_) if text.starts_with('-') => i32::MIN,
        Err(_) => i32::MAX,
    };
    Some((number.into(), length))
}

/// Matches the longest full or abbreviated name at the start of `text`, ignoring case. Returns its value and length.
fn read_name(text: &str, field: CalendarField, names: &[&str]) -> Option<(i64, usize)> {
    let full_names = if field == CalendarField::Era { ERAS_IN_FULL } else { names };
    let candidates = names.iter().map(|name| &name[..name.len().min(SHORT_NAME_LEN)]).chain(full_names.iter().copied());
    let values = (field.first_value()..).take(names.len());
    let matches = candidates.zip(values.clone().chain(values)).filter(|(name, _)| starts_with_ignore_case(text, name));
    matches.max_by_key(|(name, _)| name.len()).map(|(name, value)| (value, name.len()))
}

/// Returns whether `text` starts with `name`, ignoring ASCII case.
pub(super) fn starts_with_ignore_case(text: &str, name: &str) -> bool {
    text.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
}
