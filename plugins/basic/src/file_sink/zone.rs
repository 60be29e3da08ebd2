//! Resolves the machine's time zone the way a JVM does. The C library does the lookup, because it uses the same sources
//! as a JVM: the `TZ` variable, then `/etc/localtime`.

use std::ffi::CStr;
use std::mem::MaybeUninit;
use std::sync::LazyLock;

/// 1900-01-01 in seconds since the Unix epoch. For all earlier dates, Java uses the zone's present-day UTC offset
/// without daylight saving time.
const START_OF_1900: i64 = -2_208_988_800;

/// A day in January 2026 and one in July 2026, in seconds since the Unix epoch. If the zone has daylight saving time,
/// it is in effect on one of them.
const REFERENCE_DAYS: [i64; 2] = [1_768_435_200, 1_784_073_600];

static REFERENCE_TIMES: LazyLock<[LocalTime; 2]> = LazyLock::new(|| REFERENCE_DAYS.map(query_local_time));

#[derive(Clone)]
struct LocalTime {
    utc_offset_seconds: i64,
    is_dst: bool,
    /// The zone abbreviation, or `None` for the many zones whose abbreviation is only a number.
    name: Option<String>,
}

/// Returns the UTC offset in seconds and the time zone abbreviation at a time given in seconds since the Unix epoch.
pub(super) fn local_time(seconds: i64) -> (i64, String) {
    let present_day_time = |is_dst: bool| REFERENCE_TIMES.iter().find(|time| time.is_dst == is_dst);
    let standard_time = REFERENCE_TIMES.iter().find(|time| !time.is_dst);
    let time = match standard_time {
        Some(standard) if seconds < START_OF_1900 => standard.clone(),
        _ => query_local_time(seconds),
    };
    // Java uses today's abbreviations for all dates. For example, London was on British Standard Time at the start of
    // 1970, but Java prints GMT.
    let name = present_day_time(time.is_dst).and_then(|today| today.name.clone()).or(time.name);
    (time.utc_offset_seconds, name.unwrap_or_else(|| offset_name(time.utc_offset_seconds)))
}

/// Returns the name that Java uses for a zone without an abbreviation.
fn offset_name(utc_offset_seconds: i64) -> String {
    let (sign, minutes) = (if utc_offset_seconds < 0 { '-' } else { '+' }, utc_offset_seconds.abs() / 60);
    format!("GMT{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

fn query_local_time(seconds: i64) -> LocalTime {
    let mut time = MaybeUninit::<libc::tm>::zeroed();
    // SAFETY: both pointers are valid for the duration of the call, which retains neither.
    unsafe { libc::localtime_r(&seconds, time.as_mut_ptr()) };
    // SAFETY: all zeros is a valid `tm`, so this holds even if the call failed.
    let time = unsafe { time.assume_init() };
    let name = (!time.tm_zone.is_null()).then(|| {
        // SAFETY: `tm_zone` points to a zone name that the C library keeps for the lifetime of the process.
        unsafe { CStr::from_ptr(time.tm_zone) }.to_string_lossy().into_owned()
    });
    let is_alphabetic_name = |name: &String| name.starts_with(|c: char| c.is_ascii_alphabetic());
    LocalTime { utc_offset_seconds: time.tm_gmtoff, is_dst: time.tm_isdst > 0, name: name.filter(is_alphabetic_name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnamed_zones_are_formatted_as_gmt_offsets() {
        assert_eq!([0, 12_600, -10_800].map(offset_name), ["GMT+00:00", "GMT+03:30", "GMT-03:00"]);
    }

    /// The exact results depend on `TZ`. They are tested in `tests/it/standalone.rs`, which sets that variable.
    #[test]
    fn extreme_timestamps_have_a_local_time() {
        for seconds in [i64::MIN / 1000, START_OF_1900 - 1, 0, REFERENCE_DAYS[0], i64::MAX / 1000] {
            let (utc_offset_seconds, name) = local_time(seconds);
            assert!(utc_offset_seconds.abs() < 86_400 && !name.is_empty(), "{seconds}: {utc_offset_seconds} {name}");
        }
    }
}
