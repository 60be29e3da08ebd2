// Converts settings to and from the text of the JSON and properties views.

import type { Draft } from './draft';

export type TextFormat = 'json' | 'properties';

export class TextError extends Error {
  constructor(
    message: string,
    /** Counted from 1. */
    readonly line: number,
  ) {
    super(message);
  }
}

const FIRST_SETTINGS = ['name', 'connector.class'];

function sorted(draft: Draft): [string, string][] {
  const names = [...FIRST_SETTINGS.filter((name) => draft.has(name)), ...[...draft.keys()].sort()];
  return [...new Set(names)].map((name) => [name, draft.get(name) ?? '']);
}

export function formatSettings(format: TextFormat, draft: Draft): string {
  if (format === 'properties') {
    return sorted(draft)
      .map(([name, value]) => `${escapeProperty(name, /^[#!]|[=: ]/g)}=${escapeProperty(value, /^ /g)}\n`)
      .join('');
  }
  const members = sorted(draft).map(([name, value]) => `  ${JSON.stringify(name)}: ${JSON.stringify(value)}`);
  return `{\n${members.join(',\n')}\n}\n`;
}

/** Throws a `TextError` if the text is not valid. */
export function parseSettings(format: TextFormat, text: string): Draft {
  return format === 'json' ? new JsonReader(text).readDocument() : parseProperties(text);
}

function addOnce(settings: Map<string, string>, name: string, value: string, line: number): void {
  if (settings.has(name)) throw new TextError(`${name} is set twice. Remove one of the two.`, line);
  settings.set(name, value);
}

const ESCAPED_LETTERS: Record<string, string> = { n: '\n', r: '\r', t: '\t', f: '\f' };

function escapeProperty(text: string, special: RegExp): string {
  const escapeControl = (character: string) => {
    const letter = Object.keys(ESCAPED_LETTERS).find((key) => ESCAPED_LETTERS[key] === character);
    return `\\${letter ?? `u${character.charCodeAt(0).toString(16).padStart(4, '0')}`}`;
  };
  return text
    .replaceAll('\\', '\\\\')
    .replace(special, '\\$&')
    .replace(/\p{Cc}/gu, escapeControl);
}

function unescapeProperty(text: string, line: number): string {
  return text.replace(/\\(u[0-9a-fA-F]{4}|.)/gs, (_, escaped: string) => {
    if (escaped === 'u') throw new TextError('\\u needs four hexadecimal digits. Write \\\\ for a backslash.', line);
    if (escaped.length === 5) return String.fromCharCode(Number.parseInt(escaped.slice(1), 16));
    return ESCAPED_LETTERS[escaped] ?? escaped;
  });
}

/** Parses the format of `java.util.Properties`. */
function parseProperties(text: string): Draft {
  const lines = text.split(/\r\n?|\n/).map((line) => line.replace(/^[ \t\f]+/, ''));
  const continues = (line: string) => line.replaceAll('\\\\', '').endsWith('\\');
  const settings = new Map<string, string>();
  for (let index = 0; index < lines.length; index++) {
    const number = index + 1;
    let line = lines[index] ?? '';
    if (line === '' || /^[#!]/.test(line)) continue;
    while (continues(line)) line = line.slice(0, -1) + (lines[++index] ?? '');
    const [, name = '', value = ''] = /^((?:\\.|[^\\=: \t\f])*)[ \t\f]*[=:]?[ \t\f]*(.*)$/s.exec(line) ?? [];
    if (name === '') throw new TextError('The name of the setting is missing.', number);
    addOnce(settings, unescapeProperty(name, number), unescapeProperty(value, number), number);
  }
  return settings;
}

const JSON_STRING = /"(?:[^"\\\n]|\\.)*"/y;
const JSON_SCALAR = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false/y;

/**
 * Reads an object of settings, or the `{"name", "config"}` of `POST /connectors`. `JSON.parse` would round large
 * numbers and drop duplicates, and not every browser reports the position of an error.
 */
class JsonReader {
  private position = 0;
  private line = 1;

  constructor(private readonly text: string) {}

  readDocument(): Draft {
    const [outer, inner] = [new Map<string, string>(), new Map<string, string>()];
    let isWrapped = false;
    if (!this.take(/\{/y)) this.fail('Expected { at the start.');
    this.readMembers((name) => {
      if (name !== 'config' || !this.take(/\{/y)) return this.readValue(outer, name);
      isWrapped = true;
      this.readMembers((setting) => this.readValue(inner, setting));
    });
    if (this.take(/\S/y)) this.fail('Unexpected text after the closing }.');
    if (!isWrapped) return outer;
    for (const [name, value] of outer) {
      if (name !== 'name') this.fail(`${name} is outside of "config". Move it inside, or remove it.`);
      if ((inner.get(name) ?? value) !== value) this.fail('The name in "config" differs from the one outside.');
    }
    return new Map([...outer, ...inner]);
  }

  private readMembers(readValue: (name: string) => void): void {
    if (this.take(/\}/y)) return;
    for (;;) {
      const name = this.readString() ?? this.fail('Expected the name of a setting in double quotes.');
      if (!this.take(/:/y)) this.fail(`Expected a colon after "${name}".`);
      readValue(name);
      const { line } = this;
      const hasComma = this.take(/,/y);
      if (this.take(/\}/y)) {
        if (hasComma) throw new TextError('Remove the comma after the last setting.', line);
        return;
      }
      if (!hasComma) throw new TextError('Expected a comma or } after the value.', line);
    }
  }

  /** As in a PATCH request, null stands for a setting that is not set. */
  private readValue(settings: Map<string, string>, name: string): void {
    if (this.take(/null/y)) return;
    const value = this.readString() ?? this.take(JSON_SCALAR);
    addOnce(settings, name, value ?? this.fail(`The value of ${name} must be a string in double quotes.`), this.line);
  }

  private readString(): string | undefined {
    const literal = this.take(JSON_STRING);
    try {
      return literal === undefined ? undefined : JSON.parse(literal);
    } catch {
      return this.fail('The string has a tab or an invalid escape. Write \\t for a tab, and \\\\ for a backslash.');
    }
  }

  /** Skips whitespace, and consumes a sticky pattern if it matches. */
  private take(pattern: RegExp): string | undefined {
    while (/\s/.test(this.text[this.position] ?? '')) {
      if (this.text[this.position++] === '\n') this.line++;
    }
    pattern.lastIndex = this.position;
    const match = pattern.exec(this.text)?.[0];
    this.position += match?.length ?? 0;
    return match;
  }

  private fail(message: string): never {
    throw new TextError(message, this.line);
  }
}
