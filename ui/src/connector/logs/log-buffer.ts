// Collects the log lines of consecutive responses.

import type { ConnectorLogs, LogLine } from '../../api/types';

export const LINES_MAX = 1000;

export interface NumberedLine extends LogLine {
  id: number;
  /** Whether the worker overwrote lines before this one, so that they could not be fetched. */
  followsGap: boolean;
}

export interface LogBuffer {
  lines: NumberedLine[];
  cursor: string;
  /** Whether the next line follows a gap. */
  hasGap: boolean;
  /** The workers that did not respond the latest request. */
  missing: string[];
}

export function addLines(buffer: LogBuffer | undefined, response: ConnectorLogs): LogBuffer {
  const { lines, cursor, truncated } = response;
  const missing = response.missing.map((worker) => worker.worker_id);
  const known = buffer?.lines ?? [];
  const hasGap = truncated || Boolean(buffer?.hasGap);
  if (lines.length === 0) return { lines: known, cursor, hasGap, missing };
  const firstId = (known.at(-1)?.id ?? 0) + 1;
  const added = lines.map((line, index) => ({ ...line, id: firstId + index, followsGap: hasGap && index === 0 }));
  return { lines: [...known, ...added].slice(-LINES_MAX), cursor, hasGap: false, missing };
}

/** Formats a line for a file. */
export function lineText({ time_ms, level, task, worker_id, logger, message }: LogLine): string {
  const unit = task === null ? 'connector' : `task ${task}`;
  return `${new Date(time_ms).toISOString()} ${level} ${unit} ${worker_id} ${logger}: ${message}`;
}
