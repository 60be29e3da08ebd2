//! Converts between instants and Java's calendar fields. As in the US locale, weeks start on Sunday and the first week
//! of a year is the one that contains 1 January.

use connect_api::java_text::calendar::{civil_date, days_from_civil};

use super::DAY_MS;

/// The year to use if a date does not specify one.
const DEFAULT_YEAR: i64 = 1970;
const SUNDAY: i64 = 1;
const DAYS_PER_WEEK: i64 = 7;

/// A calendar field. Values are numbered as in Java, except that months start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CalendarField {
    /// 0 for BC, 1 for AD.
    Era,
    /// The year of the era.
    Year,
    /// The year that the week belongs to.
    WeekYear,
    Month,
    WeekOfYear,
    WeekOfMonth,
    Day,
    DayOfYear,
    /// Sunday is 1.
    Weekday,
    /// Which occurrence of its weekday the day is within the month, such as 2 for the second Friday.
    WeekdayInMonth,
    /// 0 for AM, 1 for PM.
    AmPm,
    /// 0 to 11.
    HourOfAmPm,
    HourOfDay,
    Minute,
    Second,
    Millisecond,
    /// Minutes ahead of UTC.
    Offset,
}

impl CalendarField {
    const COUNT: usize = CalendarField::Offset as usize + 1;

    /// Returns the value that corresponds to the field's first name, such as January or Sunday.
    pub(super) fn first_value(self) -> i64 {
        i64::from(matches!(self, CalendarField::Month | CalendarField::Weekday))
    }
}

/// Returns the Sunday on or before `day`. Days are counted from 1 January 1970, which was a Thursday.
fn week_start(day: i64) -> i64 {
    on_or_before(day, SUNDAY)
}

fn on_or_before(day: i64, weekday: i64) -> i64 {
    day - (weekday_of(day) - weekday).rem_euclid(DAYS_PER_WEEK)
}

fn weekday_of(day: i64) -> i64 {
    (day + 4).rem_euclid(DAYS_PER_WEEK) + SUNDAY
}

/// A UTC instant, split into its date and time of day.
#[derive(Debug, Clone, Copy)]
pub(super) struct CivilTime {
    day_since_1970: i64,
    ms_of_day: i64,
    /// Year 0 is 1 BC.
    year: i64,
    month: i64,
    day: i64,
}

impl CivilTime {
    pub(super) fn new(millis: i64) -> Self {
        let day_since_1970 = millis.div_euclid(DAY_MS);
        let (year, month, day) = civil_date(day_since_1970);
        CivilTime { day_since_1970, ms_of_day: millis.rem_euclid(DAY_MS), year, month, day }
    }

    pub(super) fn get(&self, field: CalendarField) -> i64 {
        let (day, hour) = (self.day_since_1970, self.ms_of_day / 3_600_000);
        let first_of_month = || days_from_civil(self.year, self.month, 1);
        match field {
            CalendarField::Era => i64::from(self.year > 0),
            CalendarField::Year if self.year > 0 => self.year,
            CalendarField::Year => 1 - self.year,
            CalendarField::WeekYear => self.year + i64::from(self.is_in_first_week_of_next_year()),
            CalendarField::Month => self.month,
            CalendarField::WeekOfYear if self.is_in_first_week_of_next_year() => 1,
            CalendarField::WeekOfYear => (day - week_start(days_from_civil(self.year, 1, 1))) / DAYS_PER_WEEK + 1,
            CalendarField::WeekOfMonth => (day - week_start(first_of_month())) / DAYS_PER_WEEK + 1,
            CalendarField::Day => self.day,
            CalendarField::DayOfYear => day - days_from_civil(self.year, 1, 1) + 1,
            CalendarField::Weekday => weekday_of(day),
            CalendarField::WeekdayInMonth => (day - first_of_month()) / DAYS_PER_WEEK + 1,
            CalendarField::AmPm => hour / 12,
            CalendarField::HourOfAmPm => hour % 12,
            CalendarField::HourOfDay => hour,
            CalendarField::Minute => self.ms_of_day / 60_000 % 60,
            CalendarField::Second => self.ms_of_day / 1000 % 60,
            CalendarField::Millisecond => self.ms_of_day % 1000,
            CalendarField::Offset => 0,
        }
    }

    fn is_in_first_week_of_next_year(&self) -> bool {
        self.day_since_1970 >= week_start(days_from_civil(self.year + 1, 1, 1))
    }
}

/// The calendar fields parsed from a string. Out-of-range values roll over: 32 January is 1 February.
#[derive(Debug, Clone, Default)]
pub(super) struct ParsedFields {
    values: [i64; CalendarField::COUNT],
    /// The order in which the fields were set, starting at 1; 0 means unset. If fields conflict, the ones set later
    /// win.
    set_orders: [u32; CalendarField::COUNT],
}

/// The combination of fields that determines the day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DayRule {
    Day,
    WeekOfMonth,
    WeekdayInMonth,
    DayOfYear,
    WeekOfYear,
}

impl ParsedFields {
    pub(super) fn set(&mut self, field: CalendarField, value: i64) {
        let last = self.set_orders.iter().copied().max().unwrap_or_default();
        self.set_orders[field as usize] = last + 1;
        self.values[field as usize] = value;
    }

    pub(super) fn add_years(&mut self, years: i64) {
        for field in [CalendarField::Year, CalendarField::WeekYear] {
            self.values[field as usize] += years;
        }
    }

    fn set_order(&self, field: CalendarField) -> u32 {
        self.set_orders[field as usize]
    }

    /// Returns the value of a field, if it was set.
    pub(super) fn get(&self, field: CalendarField) -> Option<i64> {
        (self.set_order(field) > 0).then(|| self.values[field as usize])
    }

    /// Returns the set order of whichever field was set last. Returns 0 if either field is unset.
    fn joint_set_order(&self, a: CalendarField, b: CalendarField) -> u32 {
        let (a, b) = (self.set_order(a), self.set_order(b));
        if a.min(b) == 0 { 0 } else { a.max(b) }
    }

    /// Resolves the fields to milliseconds since 1970.
    pub(super) fn millis(&self) -> i64 {
        let get = |field| self.get(field).unwrap_or(0);
        let am_pm_set_order = self.joint_set_order(CalendarField::HourOfAmPm, CalendarField::AmPm);
        let hours = match self.set_order(CalendarField::HourOfDay) > am_pm_set_order {
            true => get(CalendarField::HourOfDay),
            false => get(CalendarField::AmPm) * 12 + get(CalendarField::HourOfAmPm),
        };
        let minutes = hours * 60 + get(CalendarField::Minute) - get(CalendarField::Offset);
        let millis_of_day = (minutes * 60 + get(CalendarField::Second)) * 1000 + get(CalendarField::Millisecond);
        // For dates millions of years away, the result wraps around, as in Java.
        self.day().wrapping_mul(DAY_MS).wrapping_add(millis_of_day)
    }

    /// Resolves the fields to days since 1970.
    fn day(&self) -> i64 {
        let in_era = |year: i64| if self.get(CalendarField::Era) == Some(0) { 1 - year } else { year };
        if self.set_order(CalendarField::WeekYear) > self.set_order(CalendarField::Year) {
            return self.day_in_week_year(in_era(self.values[CalendarField::WeekYear as usize]));
        }
        let year = in_era(self.get(CalendarField::Year).unwrap_or(DEFAULT_YEAR));
        let month = self.get(CalendarField::Month).unwrap_or(1);
        let (first_of_month, first_of_year) = (days_from_civil(year, month, 1), days_from_civil(year, 1, 1));
        let in_week = |start: i64| {
            start + (self.get(CalendarField::Weekday).unwrap_or(SUNDAY) - SUNDAY).rem_euclid(DAYS_PER_WEEK)
        };
        let get_or_one = |field| self.get(field).unwrap_or(1);
        match self.day_rule() {
            DayRule::Day => days_from_civil(year, month, get_or_one(CalendarField::Day)),
            DayRule::WeekOfMonth => {
                in_week(week_start(first_of_month)) + DAYS_PER_WEEK * (get_or_one(CalendarField::WeekOfMonth) - 1)
            }
            DayRule::WeekdayInMonth => {
                // Negative numbers count from the end of the month.
                let count = get_or_one(CalendarField::WeekdayInMonth);
                let next_month = days_from_civil(year, month + 1, 1);
                let period_end = if count >= 0 {
                    first_of_month + DAYS_PER_WEEK * count
                } else {
                    next_month + DAYS_PER_WEEK * (count + 1)
                };
                on_or_before(period_end - 1, self.get(CalendarField::Weekday).unwrap_or(SUNDAY))
            }
            DayRule::DayOfYear => first_of_year + get_or_one(CalendarField::DayOfYear) - 1,
            DayRule::WeekOfYear => {
                in_week(week_start(first_of_year)) + DAYS_PER_WEEK * (get_or_one(CalendarField::WeekOfYear) - 1)
            }
        }
    }

    /// Resolves the week and the weekday within a week year to days since 1970.
    fn day_in_week_year(&self, year: i64) -> i64 {
        let mut week = self.get(CalendarField::WeekOfYear).unwrap_or(1);
        let mut weekday = self.get(CalendarField::Weekday).unwrap_or(SUNDAY);
        // An out-of-range weekday comes from the pattern letter `u`, for which Monday is 1.
        if !(SUNDAY..=DAYS_PER_WEEK).contains(&weekday) {
            week += (weekday - 1).div_euclid(DAYS_PER_WEEK);
            weekday = (weekday - 1).rem_euclid(DAYS_PER_WEEK) + 1;
            weekday = weekday % DAYS_PER_WEEK + 1;
        }
        week_start(days_from_civil(year, 1, 1)) + weekday - SUNDAY + DAYS_PER_WEEK * (week - 1)
    }

    /// Chooses how to determine the day, following "Calendar Fields Resolution" in the documentation of
    /// `java.util.Calendar`: the most recently completed combination of fields wins. Incomplete combinations are a
    /// fallback.
    fn day_rule(&self) -> DayRule {
        // Each rule with its main field and whether it also needs a weekday.
        const RULES: [(DayRule, CalendarField, bool); 5] = [
            (DayRule::Day, CalendarField::Day, false),
            (DayRule::WeekOfMonth, CalendarField::WeekOfMonth, true),
            (DayRule::WeekdayInMonth, CalendarField::WeekdayInMonth, true),
            (DayRule::DayOfYear, CalendarField::DayOfYear, false),
            (DayRule::WeekOfYear, CalendarField::WeekOfYear, true),
        ];
        let candidates = RULES.into_iter().filter(|&(_, field, _)| self.get(field).is_some());
        let best = candidates.max_by_key(|&(_, field, needs_weekday)| {
            let completed_order =
                if needs_weekday { self.joint_set_order(field, CalendarField::Weekday) } else { self.set_order(field) };
            (completed_order, self.set_order(field))
        });
        match best {
            Some((rule, ..)) => rule,
            None if self.get(CalendarField::Weekday).is_some() => DayRule::WeekdayInMonth,
            None => DayRule::Day,
        }
    }
}
