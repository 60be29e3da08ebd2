//! Parses geometric types and encodes them in the Open Geospatial Consortium's well-known binary (WKB) format.

use connect_api::{SchemaRef, Value};
use connect_capture::hex;

use super::{ParseResult, build_struct};
use crate::records::format::Shape;

type Point = [f64; 2];

// The geometry type codes of WKB.
const POINT: u32 = 1;
const LINE_STRING: u32 = 2;
const POLYGON: u32 = 3;
/// A flag in the geometry type which indicates that a spatial reference ID (SRID) follows.
const HAS_SRID: u32 = 0x2000_0000;

/// The byte order markers of WKB.
const BIG_ENDIAN: u8 = 0;
const LITTLE_ENDIAN: u8 = 1;
const INVALID_SHAPE: &str = "not a valid geometric value of this type";

pub(super) fn point(schema: &SchemaRef, text: &str) -> ParseResult {
    let [x, y] = numbers(text)?[..] else { return Err(INVALID_SHAPE) };
    point_at(schema, [x, y])
}

fn point_at(schema: &SchemaRef, point: Point) -> ParseResult {
    let mut bytes = header(POINT);
    write_point(&mut bytes, &point);
    let [x, y] = point.map(Value::Float64);
    build_struct(schema, vec![x, y, Value::Bytes(bytes.into()), Value::Null])
}

/// Parses a circle such as `<(1,2),3>` into its center and radius.
pub(super) fn circle(schema: &SchemaRef, text: &str) -> ParseResult {
    let [x, y, radius] = numbers(text)?[..] else { return Err(INVALID_SHAPE) };
    let [center, ..] = schema.fields() else { return Err(INVALID_SHAPE) };
    build_struct(schema, vec![point_at(&center.schema, [x, y])?, Value::Float64(radius)])
}

/// Parses the coefficients of a line `{A,B,C}`, where `Ax + By + C = 0`.
pub(super) fn line(schema: &SchemaRef, text: &str) -> ParseResult {
    let [a, b, c] = numbers(text)?[..] else { return Err(INVALID_SHAPE) };
    build_struct(schema, [a, b, c].map(Value::Float64).to_vec())
}

/// Parses a sequence of points and puts the type name in the struct's `extensions` field.
pub(super) fn shape(schema: &SchemaRef, text: &str, shape: Shape) -> ParseResult {
    let numbers = numbers(text)?;
    let (points, []) = numbers.as_chunks::<2>() else { return Err(INVALID_SHAPE) };
    let mut extensions = vec![extension("type", shape.name())];
    let bytes = match (shape, points) {
        (Shape::Box, &[[x1, y1], [x2, y2]]) => polygon(&[[x1, y1], [x1, y2], [x2, y2], [x2, y1], [x1, y1]]),
        (Shape::Segment, [_, _]) => line_string(points),
        (Shape::Path, [_, ..]) => {
            // An open path is enclosed in square brackets.
            extensions.push(extension("closed", if text.starts_with('(') { "true" } else { "false" }));
            line_string(points)
        }
        (Shape::Polygon, [first, ..]) if points.len() > 1 && points.last() != Some(first) => {
            polygon(&[points, &[*first]].concat())
        }
        (Shape::Polygon, [_, ..]) => polygon(points),
        _ => return Err(INVALID_SHAPE),
    };
    build_struct(schema, vec![Value::Bytes(bytes.into()), Value::Null, Value::from(extensions)])
}

/// Parses a PostGIS geometry, whose text form is hex-encoded extended WKB: a byte order marker, four bytes of geometry
/// type and, optionally, four bytes of SRID come first.
pub(super) fn geometry(schema: &SchemaRef, text: &str) -> ParseResult {
    let bytes = hex::decode(text).ok_or(INVALID_SHAPE)?;
    let (&order, [t1, t2, t3, t4, s1, s2, s3, s4, ..]) = bytes.split_first().ok_or(INVALID_SHAPE)? else {
        return Err(INVALID_SHAPE);
    };
    let number = |bytes| if order == BIG_ENDIAN { u32::from_be_bytes(bytes) } else { u32::from_le_bytes(bytes) };
    let has_srid = number([*t1, *t2, *t3, *t4]) & HAS_SRID != 0;
    let srid = has_srid.then(|| number([*s1, *s2, *s3, *s4]) as i32);
    let mut values = vec![Value::Bytes(bytes.into()), Value::from(srid)];
    values.resize(schema.fields().len(), Value::Null);
    build_struct(schema, values)
}

impl Shape {
    fn name(self) -> &'static str {
        match self {
            Shape::Box => "box",
            Shape::Segment => "lseg",
            Shape::Path => "path",
            Shape::Polygon => "polygon",
        }
    }
}

fn extension(name: &'static str, value: &'static str) -> (Value, Value) {
    (Value::text(name), Value::text(value))
}

/// Extracts all numbers, ignoring the punctuation around them.
fn numbers(text: &str) -> Result<Vec<f64>, &'static str> {
    let parts = text.split(|ch: char| "()[]{}<>,".contains(ch)).filter(|part| !part.is_empty());
    parts.map(|part| part.parse().map_err(|_| INVALID_SHAPE)).collect()
}

/// Returns a little-endian WKB header.
fn header(kind: u32) -> Vec<u8> {
    let mut bytes = vec![LITTLE_ENDIAN];
    bytes.extend_from_slice(&kind.to_le_bytes());
    bytes
}

fn line_string(points: &[Point]) -> Vec<u8> {
    let mut bytes = header(LINE_STRING);
    write_points(&mut bytes, points);
    bytes
}

/// Encodes a polygon without holes. The last point of `ring` must equal the first.
fn polygon(ring: &[Point]) -> Vec<u8> {
    let mut bytes = header(POLYGON);
    let ring_count = 1u32;
    bytes.extend_from_slice(&ring_count.to_le_bytes());
    write_points(&mut bytes, ring);
    bytes
}

fn write_points(out: &mut Vec<u8>, points: &[Point]) {
    out.extend_from_slice(&(points.len() as u32).to_le_bytes());
    points.iter().for_each(|point| write_point(out, point));
}

fn write_point(out: &mut Vec<u8>, point: &Point) {
    point.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
}
