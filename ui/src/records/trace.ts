// Answers questions about the path of a record through converters and transformations.

import type { RecordTrace, RecordView, StepTrace } from '../api/types';

/** Returns the record as it entered the step at `index`. With the number of steps, returns its last known state. */
export function recordBefore(trace: RecordTrace, index: number): RecordView {
  return trace.steps.slice(0, index).findLast((step) => step.record)?.record ?? trace.input;
}

/** Returns the step that rejected or filtered the record, if any. */
export function finalStep(trace: RecordTrace): StepTrace | undefined {
  const last = trace.steps.at(-1);
  return last?.outcome === 'rejected' || last?.outcome === 'filtered' ? last : undefined;
}

export function isRejected(trace: RecordTrace): boolean {
  return finalStep(trace)?.outcome === 'rejected';
}
