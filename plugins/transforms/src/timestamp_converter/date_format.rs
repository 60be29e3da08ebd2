//! Formats and parses dates like `java.text.SimpleDateFormat`, in English and in UTC.

mod calendar;
mod read;
mod zones;

use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use calendar::{CalendarField, CivilTime};
use connect_api::java_text::calendar::{civil_date, days_from_civil};
pub(crate) use read::{ReadError, Strictness};

/// The maximum number of digits that Java pads a number to, regardless of how often the pattern letter is repeated.
const MAX_DIGITS: usize = 309;
/// The maximum number of repetitions of the pattern letter `X`. One to three letters select `+02`, `+0200` and
/// `+02:00`.
const MAX_ISO_LETTERS: usize = 3;
/// The number of years before now at which the 100-year window for two-digit years starts.
const CENTURY_START_YEARS_AGO: i64 = 80;
/// The digits of a fraction of a second that count milliseconds.
const MILLISECOND_DIGITS: usize = 3;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

const ERAS: &[&str] = &["BC", "AD"];
const AM_PM: &[&str] = &["AM", "PM"];
const WEEKDAYS: &[&str] = &["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
const MONTHS: &[&str] = &[
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// The length of abbreviated month and weekday names. Four or more pattern letters select the full name.
const SHORT_NAME_LEN: usize = 3;

/// How the value of a field is formatted and parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FieldStyle {
    Number,
    /// The decimal places of the seconds. See [`DateFormat::with_fractions`].
    Fraction,
    /// A number for which 0 is written as the given maximum, like hour 0 as 12 on a 12-hour clock.
    OneBased(i64),
    /// A number. Exactly two pattern letters select a two-digit year.
    Year,
    /// A number, or a name if there are three or more pattern letters.
    Month,
    /// One of these names, in full or abbreviated.
    Name(&'static [&'static str]),
    /// The number of a weekday, with Monday as 1.
    IsoWeekday,
    ZoneName,
    ZoneOffset,
    IsoOffset,
}

/// All supported pattern letters.
const LETTERS: &[(char, CalendarField, FieldStyle)] = &[
    ('G', CalendarField::Era, FieldStyle::Name(ERAS)),
    ('y', CalendarField::Year, FieldStyle::Year),
    ('Y', CalendarField::WeekYear, FieldStyle::Year),
    ('M', CalendarField::Month, FieldStyle::Month),
    ('L', CalendarField::Month, FieldStyle::Month),
    ('w', CalendarField::WeekOfYear, FieldStyle::Number),
    ('W', CalendarField::WeekOfMonth, FieldStyle::Number),
    ('D', CalendarField::DayOfYear, FieldStyle::Number),
    ('d', CalendarField::Day, FieldStyle::Number),
    ('F', CalendarField::WeekdayInMonth, FieldStyle::Number),
    ('E', CalendarField::Weekday, FieldStyle::Name(WEEKDAYS)),
    ('u', CalendarField::Weekday, FieldStyle::IsoWeekday),
    ('a', CalendarField::AmPm, FieldStyle::Name(AM_PM)),
    ('H', CalendarField::HourOfDay, FieldStyle::Number),
    ('k', CalendarField::HourOfDay, FieldStyle::OneBased(24)),
    ('K', CalendarField::HourOfAmPm, FieldStyle::Number),
    ('h', CalendarField::HourOfAmPm, FieldStyle::OneBased(12)),
    ('m', CalendarField::Minute, FieldStyle::Number),
    ('s', CalendarField::Second, FieldStyle::Number),
    ('S', CalendarField::Millisecond, FieldStyle::Number),
    ('z', CalendarField::Offset, FieldStyle::ZoneName),
    ('Z', CalendarField::Offset, FieldStyle::ZoneOffset),
    ('X', CalendarField::Offset, FieldStyle::IsoOffset),
];

/// A parsed pattern, such as `yyyy-MM-dd'T'HH:mm:ss.SSSXXX`.
#[derive(Debug)]
pub(crate) struct DateFormat {
    items: Vec<PatternItem>,
    /// The start of the 100-year window that two-digit years fall in, in milliseconds since 1970.
    century_start: i64,
}

#[derive(Debug, PartialEq, Eq)]
enum PatternItem {
    Literal(String),
    Field(PatternField),
}

/// A pattern letter that is repeated `count` times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PatternField {
    field: CalendarField,
    style: FieldStyle,
    count: usize,
}

impl DateFormat {
    /// Parses a pattern, or returns a message that explains why it is invalid.
    pub(crate) fn new(pattern: &str) -> Result<Self, String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self::with_now(pattern, i64::try_from(now.as_millis()).unwrap_or(0))
    }

    /// Like `new`, but with an explicit current time, which determines the century of two-digit years.
    fn with_now(pattern: &str, now: i64) -> Result<Self, String> {
        let (year, month, day) = civil_date(now.div_euclid(DAY_MS));
        let first_day = days_from_civil(year - CENTURY_START_YEARS_AGO, month, day);
        Ok(DateFormat { items: items(pattern)?, century_start: first_day * DAY_MS + now.rem_euclid(DAY_MS) })
    }

    /// Treats the `S` in `ss.S`, `ss,S` and `ssS` as decimal places. Java takes it for a number of milliseconds, which is
    /// only the same with three digits.
    pub(crate) fn with_fractions(mut self) -> Self {
        for index in 0..self.items.len() {
            let (before, rest) = self.items.split_at_mut(index);
            let before = match &*before {
                [before @ .., PatternItem::Literal(point)] if point == "." || point == "," => before,
                before => before,
            };

            if let [PatternItem::Field(part), after @ ..] = rest
                && part.field == CalendarField::Millisecond
                && matches!(before.last(), Some(PatternItem::Field(last)) if last.field == CalendarField::Second)
                && !matches!(after.first(), Some(PatternItem::Field(next)) if next.is_number())
            {
                part.style = FieldStyle::Fraction;
            }
        }
        self
    }

    /// Formats an instant given in milliseconds since 1970.
    pub(crate) fn write(&self, millis: i64) -> String {
        let moment = CivilTime::new(millis);
        let mut out = String::new();
        for item in &self.items {
            match item {
                PatternItem::Literal(text) => out.push_str(text),
                PatternItem::Field(part) => part.write(&mut out, moment.get(part.field)),
            }
        }
        out
    }
}

/// Splits a pattern into items. ASCII letters are fields. Other characters and text in single quotes are literals, and
/// two single quotes are a literal quote.
fn items(pattern: &str) -> Result<Vec<PatternItem>, String> {
    let mut items = Vec::new();
    let mut chars = pattern.chars().peekable();
    let mut is_quoted = false;
    while let Some(char) = chars.next() {
        if char == '\'' && chars.next_if_eq(&'\'').is_none() {
            is_quoted = !is_quoted;
        } else if is_quoted || !char.is_ascii_alphabetic() {
            match items.last_mut() {
                Some(PatternItem::Literal(text)) => text.push(char),
                _ => items.push(PatternItem::Literal(char.into())),
            }
        } else {
            let mut count = 1;
            while chars.next_if_eq(&char).is_some() {
                count += 1;
            }
            items.push(PatternItem::Field(PatternField::new(char, count)?));
        }
    }
    if is_quoted { Err("unterminated quote".to_owned()) } else { Ok(items) }
}

impl PatternField {
    fn new(letter: char, count: usize) -> Result<Self, String> {
        let Some(&(_, field, style)) = LETTERS.iter().find(|(known, ..)| *known == letter) else {
            return Err(format!("unknown pattern letter {letter}; put literal text in single quotes"));
        };
        if style == FieldStyle::IsoOffset && count > MAX_ISO_LETTERS {
            return Err(format!("{letter} is repeated {count} times, but the maximum is {MAX_ISO_LETTERS}"));
        }
        Ok(PatternField { field, style, count })
    }

    /// Returns whether the field is formatted as a number.
    fn is_number(self) -> bool {
        match self.style {
            FieldStyle::Number
            | FieldStyle::Fraction
            | FieldStyle::OneBased(_)
            | FieldStyle::Year
            | FieldStyle::IsoWeekday => true,
            FieldStyle::Month => self.count < SHORT_NAME_LEN,
            FieldStyle::Name(_) | FieldStyle::ZoneName | FieldStyle::ZoneOffset | FieldStyle::IsoOffset => false,
        }
    }

    fn write(self, out: &mut String, value: i64) {
        match self.style {
            FieldStyle::Fraction if value != 0 => {
                write_number(out, value, MILLISECOND_DIGITS);
                out.push_str(&"0".repeat(self.count.min(MAX_DIGITS).saturating_sub(MILLISECOND_DIGITS)));
            }
            FieldStyle::Number | FieldStyle::Fraction => write_number(out, value, self.count),
            FieldStyle::OneBased(max_value) => {
                write_number(out, if value == 0 { max_value } else { value }, self.count)
            }
            FieldStyle::Year if self.count == 2 => write_number(out, value % 100, 2),
            FieldStyle::Year => write_number(out, value, self.count),
            FieldStyle::Month if self.is_number() => write_number(out, value, self.count),
            FieldStyle::Month => self.write_name(out, MONTHS, value),
            FieldStyle::Name(names) => self.write_name(out, names, value),
            // `value` counts from Sunday as 1.
            FieldStyle::IsoWeekday => write_number(out, (value + 5) % 7 + 1, self.count),
            FieldStyle::ZoneName => {
                out.push_str(if self.count > SHORT_NAME_LEN { zones::UTC_NAME } else { zones::UTC })
            }
            FieldStyle::ZoneOffset => out.push_str("+0000"),
            FieldStyle::IsoOffset => out.push('Z'),
        }
    }

    fn write_name(self, out: &mut String, names: &[&str], value: i64) {
        let index = usize::try_from(value - self.field.first_value()).unwrap_or_default();
        let name = names.get(index).copied().unwrap_or_default();
        let length = if self.count > SHORT_NAME_LEN { name.len() } else { name.len().min(SHORT_NAME_LEN) };
        out.push_str(&name[..length]);
    }
}

fn write_number(out: &mut String, value: i64, digits: usize) {
    if value < 0 {
        out.push('-');
    }
    // Writing to a `String` cannot fail.
    _ = write!(out, "{:0width$}", value.unsigned_abs(), width = digits.min(MAX_DIGITS));
}

#[cfg(test)]
mod tests;
