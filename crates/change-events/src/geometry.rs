//! Reads geometries, most of which arrive as well-known binary (WKB) with a spatial reference ID (SRID).

use connect_api::{Struct, Value};

const LITTLE_ENDIAN: u8 = 1;
/// The flag in the highest byte of a geometry's type which says that an SRID follows.
const HAS_SRID: u8 = 0x20;
/// The size of the byte order and the type.
const HEADER_BYTES: usize = 5;
const COUNT_BYTES: usize = 4;

/// Returns the WKB, and includes the SRID in it as PostGIS does.
pub(crate) fn extended_wkb(shape: &Struct) -> Option<Vec<u8>> {
    let Value::Bytes(wkb) = shape.get("wkb")? else { return None };
    let (header, body) = wkb.split_at_checked(HEADER_BYTES)?;

    let srid = shape.get("srid").and_then(Value::as_i64).unwrap_or(0) as u32;
    let (flags, srid_bytes) =
        if header[0] == LITTLE_ENDIAN { (4, srid.to_le_bytes()) } else { (1, srid.to_be_bytes()) };
    if srid == 0 || header[flags] & HAS_SRID != 0 {
        return Some(wkb.to_vec());
    }

    let mut extended = [header, &srid_bytes, body].concat();
    extended[flags] |= HAS_SRID;
    Some(extended)
}

/// Formats one of PostgreSQL's own geometric types.
pub(crate) fn text(shape: &Struct) -> Option<String> {
    match shape.values() {
        [Value::Float64(a), Value::Float64(b), Value::Float64(c)] => Some(format!("{{{a},{b},{c}}}")),
        [Value::Float64(x), Value::Float64(y), ..] => Some(format!("({x},{y})")),
        [Value::Struct(center), Value::Float64(radius)] => Some(format!("<{},{radius}>", text(center)?)),
        [Value::Bytes(wkb), _, Value::Map(extensions)] => sequence_text(wkb, extensions),
        _ => None,
    }
}

fn sequence_text(wkb: &[u8], extensions: &[(Value, Value)]) -> Option<String> {
    let extension = |name: &str| extensions.iter().find(|(key, _)| key.as_str() == Some(name))?.1.as_str();
    let kind = extension("type")?;

    // A polygon starts with its number of rings, and repeats its first point at the end.
    let counts = if matches!(kind, "box" | "polygon") { 2 } else { 1 };
    let (numbers, _) = wkb.get(HEADER_BYTES + counts * COUNT_BYTES..)?.as_chunks::<8>();
    let read = if wkb[0] == LITTLE_ENDIAN { f64::from_le_bytes } else { f64::from_be_bytes };
    let (pairs, _) = numbers.as_chunks::<2>();
    let points: Vec<String> = pairs.iter().map(|[x, y]| format!("({},{})", read(*x), read(*y))).collect();

    Some(match (kind, &points[..]) {
        ("box", [corner, _, opposite, ..]) => format!("{corner},{opposite}"),
        ("polygon", [ring @ .., _]) if !ring.is_empty() => format!("({})", ring.join(",")),
        _ if kind == "polygon" || extension("closed") == Some("true") => format!("({})", points.join(",")),
        _ => format!("[{}]", points.join(",")),
    })
}
