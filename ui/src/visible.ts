// Names, settings, logs and records come from other people. A control character or a bidirectional override in them
// could hide or reorder the text around it, so it is shown as an escape sequence.

const INVISIBLE = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060\ufeff]/gu;
const SHORT_ESCAPES: Record<string, string> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

function escapeCharacter(character: string): string {
  return SHORT_ESCAPES[character] ?? `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}

/** Returns the text as one line, with invisible characters escaped. */
export function visible(text: string): string {
  return text.replace(INVISIBLE, escapeCharacter);
}

/** Like `visible`, but keeps line breaks and tabs. */
export function visibleLines(text: string): string {
  return text.replace(INVISIBLE, (character) => ('\n\t'.includes(character) ? character : escapeCharacter(character)));
}
