// Reads and writes JSON without loss. `JSON.parse` rounds 64-bit integers and long decimals, and reorders keys that look
// like numbers. That would misrepresent a record, and would turn a source partition into a different one.

/** A string, number, boolean or null, as it was written. */
export class JsonLiteral {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

export class JsonArray {
  readonly items: JsonNode[];

  constructor(items: JsonNode[]) {
    this.items = items;
  }
}

export class JsonObject {
  readonly entries: [string, JsonNode][];

  constructor(entries: [string, JsonNode][]) {
    this.entries = entries;
  }
}

export type JsonNode = JsonLiteral | JsonArray | JsonObject;

/** The functions that walk a `JsonNode` are recursive, so a deeper document could overflow the stack. */
const DEPTH_MAX = 200;

/** Parses JSON text. Throws a `SyntaxError` if it is invalid or nested too deeply. */
export function parseJson(text: string): JsonNode {
  JSON.parse(text);
  // The text is valid, so commas and colons carry no information.
  const tokens = text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{}]|[^\s,:[\]{}"]+/g) ?? [];
  let position = 0;
  const read = (depth: number): JsonNode => {
    if (depth > DEPTH_MAX) throw new SyntaxError(`The JSON has more than ${DEPTH_MAX} levels.`);
    const token = tokens[position++] ?? 'null';
    if (token === '[') {
      const items: JsonNode[] = [];
      while (tokens[position] !== ']') items.push(read(depth + 1));
      position++;
      return new JsonArray(items);
    }
    if (token === '{') {
      const entries: [string, JsonNode][] = [];
      while (tokens[position] !== '}') entries.push([stringOf(read(depth)) ?? '', read(depth + 1)]);
      position++;
      return new JsonObject(entries);
    }
    return new JsonLiteral(token);
  };
  return read(0);
}

/** Like `JSON.stringify`, but also accepts a `JsonNode` anywhere in the value. */
export function stringifyJson(value: unknown): string {
  if (value instanceof JsonLiteral) return value.text;
  if (value instanceof JsonArray) return stringifyJson(value.items);
  if (Array.isArray(value)) return `[${value.map(stringifyJson).join(',')}]`;
  if (typeof value !== 'object' || value === null) return JSON.stringify(value ?? null);
  const entries: [string, unknown][] = value instanceof JsonObject ? value.entries : Object.entries(value);
  const present = entries.filter(([, member]) => member !== undefined);
  return `{${present.map(([name, member]) => `${JSON.stringify(name)}:${stringifyJson(member)}`).join(',')}}`;
}

/** Returns the value of a string, or `undefined` for any other node. */
export function stringOf(node: JsonNode | null | undefined): string | undefined {
  return node instanceof JsonLiteral && node.text.startsWith('"') ? (JSON.parse(node.text) as string) : undefined;
}

/** Returns a member of an object, or `undefined` if there is none. */
export function memberOf(node: JsonNode | null | undefined, name: string): JsonNode | undefined {
  return node instanceof JsonObject ? node.entries.find(([key]) => key === name)?.[1] : undefined;
}

/** Decides whether a field stays a `JsonNode`. `parent` is the name of the enclosing field. */
type IsExact = (name: string, parent: string) => boolean;

function toPlain(node: JsonNode, isExact: IsExact, parent: string): unknown {
  if (node instanceof JsonLiteral) return JSON.parse(node.text);
  if (node instanceof JsonArray) return node.items.map((item) => toPlain(item, isExact, parent));
  return Object.fromEntries(
    node.entries.map(([name, member]) => {
      const isNull = member instanceof JsonLiteral && member.text === 'null';
      return [name, !isNull && isExact(name, parent) ? member : toPlain(member, isExact, name)];
    }),
  );
}

/** Parses a response that contains records: a `TapResponse`, `TrialResponse` or `DeadLetterPage`. */
export function parseRecordsBody<T>(text: string): T {
  const isExact: IsExact = (name, parent) =>
    name === 'value' || (name === 'key' && parent !== 'headers') || (name === 'offset' && parent !== 'source');
  return toPlain(parseJson(text), isExact, '') as T;
}

/** Parses a response that contains offsets: `ConnectorOffsets`, an `OffsetsPreview` or a `SavepointInfo`. */
export function parseOffsetsBody<T>(text: string): T {
  return toPlain(parseJson(text), (_, parent) => parent === 'offsets', '') as T;
}

/** Parses `TaskFailures`. */
export function parseFailuresBody<T>(text: string): T {
  return toPlain(parseJson(text), (name) => name === 'offset' || name === 'position', '') as T;
}
