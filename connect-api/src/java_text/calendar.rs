//! Converts and formats dates like `java.util.GregorianCalendar`, which uses the Julian calendar before 15 October
//! 1582.

/// 15 October 1582, in days since 1970.
pub const FIRST_GREGORIAN_DAY: i64 = -141_427;
/// Days from 1 March of year 0 to the start of 1970, in each calendar.
const JULIAN_DAYS_TO_1970: i64 = 719_470;
const GREGORIAN_DAYS_TO_1970: i64 = 719_468;

/// Converts days since 1970 to a year, month (starting at 1) and day. Uses the Gregorian calendar from 15 October 1582
/// and the Julian calendar before that. Year 0 is 1 BC.
pub fn civil_date(days: i64) -> (i64, i64, i64) {
    if days >= FIRST_GREGORIAN_DAY {
        return gregorian_date(days);
    }
    // As in `gregorian_date`, but with 4-year eras.
    let days = days + JULIAN_DAYS_TO_1970;
    let (era, day_of_era) = (days.div_euclid(1_461), days.rem_euclid(1_461));
    let year = (day_of_era - day_of_era / 1_460) / 365;
    date_from_march_year(era * 4 + year, day_of_era - 365 * year)
}

/// Like [`civil_date`], but uses the proleptic Gregorian calendar, as ISO 8601 does.
pub fn gregorian_date(days: i64) -> (i64, i64, i64) {
    // Count days since 1 March of year 0, in 400-year eras. Starting the year in March puts the leap day last.
    let days = days + GREGORIAN_DAYS_TO_1970;
    let (era, day_of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    date_from_march_year(era * 400 + year, day_of_era - (365 * year + year / 4 - year / 100))
}

/// Converts a March-based year and day of year to a calendar date.
fn date_from_march_year(year: i64, day_of_year: i64) -> (i64, i64, i64) {
    let month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month + 2) / 5 + 1;
    if month < 10 { (year, month + 3, day) } else { (year + 1, month - 9, day) }
}

/// Converts a date to days since 1970; the inverse of [`civil_date`]. Out-of-range months and days roll over as in a
/// lenient `GregorianCalendar`. The ten days skipped in October 1582 are read as Julian dates.
pub fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    // Starting the year in March puts the leap day last.
    let year = year + (month - 3).div_euclid(12);
    let month = (month - 3).rem_euclid(12);
    let day_of_year = (153 * month + 2) / 5 + day - 1;
    let julian = year * 365 + year.div_euclid(4) + day_of_year;
    let gregorian = julian - year.div_euclid(100) + year.div_euclid(400) - GREGORIAN_DAYS_TO_1970;
    if gregorian >= FIRST_GREGORIAN_DAY { gregorian } else { julian - JULIAN_DAYS_TO_1970 }
}

/// Formats milliseconds since 1970 like `java.util.Date.toString`, for example `Thu Jan 01 00:00:00 UTC 1970`.
/// `utc_offset_seconds` is the UTC offset at that instant and `zone` is the time zone abbreviation.
pub fn date_text(millis: i64, utc_offset_seconds: i64, zone: &str) -> String {
    // 1 January 1970 was a Thursday.
    const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    const DAY_SECONDS: i64 = 24 * 60 * 60;
    let seconds = millis.div_euclid(1000) + utc_offset_seconds;
    let (days, second_of_day) = (seconds.div_euclid(DAY_SECONDS), seconds.rem_euclid(DAY_SECONDS));
    let (year, month, day) = civil_date(days);
    // Java has no year 0 or negative years. It prints 1 BC as 1, 2 BC as 2, and so on.
    let year = if year <= 0 { 1 - year } else { year };
    format!(
        "{} {} {day:02} {:02}:{:02}:{:02} {zone} {year}",
        WEEKDAYS[days.rem_euclid(7) as usize],
        MONTHS[month as usize - 1],
        second_of_day / 3600,
        second_of_day / 60 % 60,
        second_of_day % 60,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_dates_like_java() {
        const DAY_MS: i64 = 86_400_000;
        for (millis, text) in [
            (0, "Thu Jan 01 00:00:00 UTC 1970"),
            (951_827_696_789, "Tue Feb 29 12:34:56 UTC 2000"),
            (FIRST_GREGORIAN_DAY * DAY_MS, "Fri Oct 15 00:00:00 UTC 1582"),
            ((FIRST_GREGORIAN_DAY - 1) * DAY_MS, "Thu Oct 04 00:00:00 UTC 1582"),
            // 1 January of the year 1 in the Julian calendar was a Saturday.
            (-719_164 * DAY_MS, "Sat Jan 01 00:00:00 UTC 1"),
            (-719_165 * DAY_MS, "Fri Dec 31 00:00:00 UTC 1"),
        ] {
            assert_eq!(date_text(millis, 0, "UTC"), text);
        }
        assert_eq!(date_text(1, -5 * 3600, "EST"), "Wed Dec 31 19:00:00 EST 1969");
    }

    #[test]
    fn days_and_dates_are_inverse() {
        for days in (-800_000..800_000).step_by(97).chain(FIRST_GREGORIAN_DAY - 3..FIRST_GREGORIAN_DAY + 3) {
            let (year, month, day) = civil_date(days);
            assert_eq!(days_from_civil(year, month, day), days);
        }
        assert_eq!(days_from_civil(2019, 13, 1), days_from_civil(2020, 1, 1));
    }

    #[test]
    fn ten_days_are_skipped_in_1582() {
        assert_eq!(civil_date(FIRST_GREGORIAN_DAY), (1582, 10, 15));
        assert_eq!(civil_date(FIRST_GREGORIAN_DAY - 1), (1582, 10, 4));
        assert_eq!(gregorian_date(FIRST_GREGORIAN_DAY - 1), (1582, 10, 14));
        assert_eq!(gregorian_date(11_016), (2000, 2, 29));
    }
}
