// Turns records into lines of text, and finds the lines in which two records differ.

import {
  JsonArray,
  JsonLiteral,
  type JsonNode,
  JsonObject,
  memberOf,
  parseJson,
  stringifyJson,
  stringOf,
} from '../api/json';
import type { RecordData, RecordView } from '../api/types';

export interface RecordLine {
  /** Identifies the line across versions of a record. */
  id: string;
  /** The indentation and the name of the field. */
  prefix: string;
  text: string;
  hasComma?: boolean;
  /** The field's type, if the record has a schema. */
  type?: string;
  /** Whether the line only opens or closes an object or array. */
  isBracket?: boolean;
  /** Whether the line is shown only if it has changed. */
  isDetail?: boolean;
  isChanged?: boolean;
  /** Whether the type is worth showing, because it has changed or explains the value. */
  showsType?: boolean;
}

interface Data {
  payload: JsonNode;
  schema?: JsonNode;
  /** Bytes that are shown as they are. In quotes, they would look like a JSON string. */
  text?: string;
}

const NULL = new JsonLiteral('null');

/** Moves the schema of the JSON converter's envelope to the end, because it is usually much longer than the data. */
function payloadFirst(node: JsonNode): JsonNode {
  const isEnvelope = node instanceof JsonObject && node.entries.map(([name]) => name).join() === 'schema,payload';
  return isEnvelope ? new JsonObject([...node.entries].reverse()) : node;
}

/** Separates Connect data from its schema. Bytes that are a JSON object or array are shown as such. */
function unwrap(data: RecordData | null | undefined, isRaw: boolean): Data {
  if (!data) return { payload: NULL };
  if (isRaw) {
    const text = stringOf(data) ?? '';
    // Without quotes, this could not be told from a missing value or from nothing.
    const plain = ['', 'null'].includes(text.trim()) ? { payload: data } : { payload: data, text };
    try {
      return /^\s*[[{]/.test(text) ? { payload: payloadFirst(parseJson(text)) } : plain;
    } catch {
      return plain;
    }
  }
  const [schema, payload] = [memberOf(data, 'schema'), memberOf(data, 'payload')];
  const isEnvelope = data instanceof JsonObject && data.entries.length === 2;
  return isEnvelope && schema && payload ? { payload, schema } : { payload: data };
}

/** Returns the name of a logical type such as `Timestamp`, or else the type such as `int32`. */
function typeOf(schema: JsonNode | undefined): string | undefined {
  const type = stringOf(memberOf(schema, 'type'));
  return (type !== 'struct' && stringOf(memberOf(schema, 'name'))?.split('.').at(-1)) || type;
}

function fieldSchema(schema: JsonNode | undefined, name: string): JsonNode | undefined {
  const fields = memberOf(schema, 'fields');
  if (!(fields instanceof JsonArray)) return memberOf(schema, 'values');
  return fields.items.find((field) => stringOf(memberOf(field, 'field')) === name);
}

function valueLines(
  { payload, schema, text }: Data,
  id: string,
  depth: number,
  name: string,
  hasComma: boolean,
): RecordLine[] {
  const indent = '  '.repeat(depth);
  const prefix = indent + name;
  const children: [string | number, JsonNode][] =
    payload instanceof JsonObject ? payload.entries : payload instanceof JsonArray ? [...payload.items.entries()] : [];
  if (children.length === 0)
    return [{ id, prefix, text: text ?? stringifyJson(payload), hasComma, type: typeOf(schema) }];
  const inner = children.flatMap(([key, child], index) => {
    const isField = typeof key === 'string';
    const data = { payload: child, schema: isField ? fieldSchema(schema, key) : memberOf(schema, 'items') };
    const quoted = JSON.stringify(key);
    return valueLines(data, `${id}.${quoted}`, depth + 1, isField ? `${quoted}: ` : '', index < children.length - 1);
  });
  const isObject = payload instanceof JsonObject;
  return [
    { id, prefix, text: isObject ? '{' : '[', isBracket: true },
    ...inner,
    { id: `${id} end`, prefix: indent, text: isObject ? '}' : ']', hasComma, isBracket: true },
  ];
}

function inline({ payload, text }: Data): string {
  return text ?? stringifyJson(payload);
}

function allLines(record: RecordView): RecordLine[] {
  const isRaw = record.raw === true;
  const line = (name: string, text: string, isDetail: boolean): RecordLine => ({
    id: name,
    prefix: `${name} `,
    text,
    isDetail,
  });
  const [key, value] = [unwrap(record.key, isRaw), unwrap(record.value, isRaw)];
  const schemaName = ['name', 'version'].flatMap((field) => memberOf(value.schema, field) ?? []).map(stringifyJson);
  const seen = new Map<string, number>();
  const headers = record.headers.map((header) => {
    const occurrence = (seen.get(header.key) ?? 0) + 1;
    seen.set(header.key, occurrence);
    const name = `header ${JSON.stringify(header.key)}:`;
    return { ...line(name, inline(unwrap(header.value, isRaw)), false), id: `${name} ${occurrence}` };
  });
  return [
    line('topic', record.topic, true),
    line('partition', String(record.partition), true),
    line('timestamp', String(record.timestamp), true),
    line('schema', schemaName.join(' version ') || 'without a name', true),
    ...valueLines(value, 'value', 0, '', false),
    { ...line('key', inline(key), record.key === null), type: typeOf(key.schema) },
    ...headers,
  ];
}

function marked(lines: RecordLine[], others: RecordLine[]): RecordLine[] {
  const counterparts = new Map(others.map((line) => [line.id, line]));
  return lines
    .map((line) => {
      const other = counterparts.get(line.id);
      const hasNewType = line.type !== undefined && other?.type !== undefined && line.type !== other.type;
      const isLogical = /^[A-Z]/.test(line.type ?? '');
      return { ...line, isChanged: other?.text !== line.text || hasNewType, showsType: hasNewType || isLogical };
    })
    .filter((line) => line.isChanged || !line.isDetail);
}

/** Returns the lines of a record that is not compared with another. */
export function recordLines(record: RecordView): RecordLine[] {
  const lines = allLines(record);
  return marked(lines, lines);
}

export interface Comparison {
  before: RecordLine[];
  after: RecordLine[];
  /** The number of fields that were added, removed or changed. */
  changes: number;
}

export function compareRecords(before: RecordView, after: RecordView): Comparison {
  const [old, current] = [allLines(before), allLines(after)];
  const sides = { before: marked(old, current), after: marked(current, old) };
  const changed = [...sides.before, ...sides.after].filter((line) => line.isChanged && !line.isBracket);
  return { ...sides, changes: new Set(changed.map((line) => line.id)).size };
}
