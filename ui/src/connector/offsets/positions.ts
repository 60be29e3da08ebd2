// Describes partitions and offsets. Kafka offsets are 64-bit integers, so all arithmetic uses `bigint`.

import { JsonLiteral, type JsonNode, memberOf, parseJson, stringifyJson, stringOf } from '../../api/json';
import type { ConnectorHealth, ConnectorOffset, ConnectorStatus, SavepointSummary } from '../../api/types';

const OFFSET_MAX = 2n ** 63n - 1n;

/** The number of automatic savepoints that are kept. The `offsets` command uses the same names and limit. */
const AUTOMATIC_SAVEPOINTS_MAX = 10;

export function integerOf(node: JsonNode | null | undefined): bigint | undefined {
  return node instanceof JsonLiteral && /^-?\d+$/.test(node.text) ? BigInt(node.text) : undefined;
}

export function formatInteger(value: bigint | undefined): string {
  return value === undefined ? '–' : value.toLocaleString('en');
}

export function sinkOffset(offset: JsonNode | null | undefined): bigint | undefined {
  return integerOf(memberOf(offset, 'kafka_offset'));
}

/** Returns `orders-0` for a sink's partition, and JSON for a source's. */
export function partitionName(partition: JsonNode): string {
  const [topic, number] = [
    stringOf(memberOf(partition, 'kafka_topic')),
    integerOf(memberOf(partition, 'kafka_partition')),
  ];
  return topic === undefined || number === undefined ? stringifyJson(partition) : `${topic}-${number}`;
}

export function offsetText(offset: JsonNode | null): string {
  if (offset === null) return 'none';
  const number = sinkOffset(offset);
  return number === undefined ? stringifyJson(offset) : formatInteger(number);
}

export interface OffsetRow extends ConnectorOffset {
  name: string;
  end?: bigint;
  behind?: bigint;
}

/** Lists the partitions that have an offset or, for a sink, an end. */
export function offsetRows(committed: ConnectorOffset[], ends: ConnectorOffset[]): OffsetRow[] {
  const rows = new Map<string, OffsetRow>();
  for (const { partition, offset } of ends) {
    const name = partitionName(partition);
    rows.set(name, { name, partition, offset: null, end: sinkOffset(offset) });
  }
  for (const { partition, offset } of committed) {
    const name = partitionName(partition);
    const [end, position] = [rows.get(name)?.end, sinkOffset(offset)];
    const behind = end === undefined || position === undefined ? undefined : end > position ? end - position : 0n;
    rows.set(name, { name, partition, offset, end, behind });
  }
  const collator = new Intl.Collator('en', { numeric: true });
  return [...rows.values()].sort((a, b) => collator.compare(a.name, b.name));
}

/** Parses an offset that the user has typed. Returns the offset, or a message that says what is wrong. */
export function parseOffset(text: string, isSink: boolean): JsonNode | string {
  if (isSink) {
    const digits = text.trim().replace(/,(?=\d{3}(,|$))/g, '');
    const isValid = /^\d+$/.test(digits) && BigInt(digits) <= OFFSET_MAX;
    return isValid ? parseJson(`{"kafka_offset":${BigInt(digits)}}`) : 'Enter a whole number, such as 1500.';
  }
  try {
    if (text.trim().startsWith('{')) return parseJson(text);
  } catch {
    // The message below covers invalid JSON too.
  }
  return 'Enter a JSON object with the fields that the plugin defines.';
}

export type TargetState = 'resume' | 'pause' | 'stop';

/** Returns the state to return to after a change. A failed connector without tasks may have been stopped. */
export function formerState({ connector, tasks }: ConnectorStatus | ConnectorHealth): TargetState {
  if (connector.state === 'STOPPED' || (connector.state === 'FAILED' && tasks.length === 0)) return 'stop';
  return [connector, ...tasks].some((unit) => unit.state === 'PAUSED') ? 'pause' : 'resume';
}

/** Names the next automatic savepoint, and the old ones that make room for it. It never deletes `keep`. */
export function planSavepoint(existing: SavepointSummary[], nowMs: number, keep?: string) {
  let name = `auto-${new Date(nowMs).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-')}`;
  while (existing.some((savepoint) => savepoint.name === name)) name += 'x';
  const obsolete = existing
    .filter((savepoint) => /^auto-\d{8}-\d{6}x*$/.test(savepoint.name) && savepoint.name !== keep)
    .sort((a, b) => b.saved_ms - a.saved_ms)
    .slice(AUTOMATIC_SAVEPOINTS_MAX - 1);
  return { name, obsolete: obsolete.map((savepoint) => savepoint.name) };
}
