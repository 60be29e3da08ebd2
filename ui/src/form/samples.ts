// Turns pasted text into the records of a trial.

import { JsonLiteral, type JsonNode, memberOf, parseJson, stringOf } from '../api/json';
import type { RecordView } from '../api/types';
import { type Draft, splitList } from './draft';

function tryJson(text: string): JsonNode | undefined {
  try {
    return parseJson(text);
  } catch {
    return undefined;
  }
}

/** Takes the text as one JSON document, or else each line as a record. Each is a complete record, or only its value. */
export function pastedRecords(text: string, draft: Draft): (RecordView | JsonNode)[] {
  const topic = splitList(draft.get('topics') ?? draft.get('topic'))[0] ?? 'sample';
  const items = tryJson(text) ? [text.trim()] : text.split(/\r?\n/).filter((line) => line.trim() !== '');
  return items.map((item) => {
    const json = tryJson(item);
    if (json && stringOf(memberOf(json, 'topic')) !== undefined && memberOf(json, 'value')) return json;
    const value = new JsonLiteral(JSON.stringify(item));
    return { topic, key: null, value, headers: [], timestamp: null, partition: null, raw: true };
  });
}
