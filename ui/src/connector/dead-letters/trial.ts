// Tries recent dead letters against a connector's converters and transformations.

import { api, path } from '../../api/client';
import type { Resource } from '../../api/hooks';
import { parseRecordsBody } from '../../api/json';
import type { TrialRequest, TrialResponse } from '../../api/types';
import type { Effect } from '../../components';
import { plural } from '../../format';
import { isRejected } from '../../records/trace';
import { visible } from '../../visible';

const RECORDS = 20;

export function tryDeadLetters(
  name: string,
  signal: AbortSignal,
  patch?: TrialRequest['patch'],
): Promise<TrialResponse> {
  const body: TrialRequest = { from: 'dead-letters', limit: RECORDS, patch };
  return api.post(path`connectors/${name}/trial`, { body, signal, parse: parseRecordsBody<TrialResponse> });
}

/** Summarizes a trial. `steps` names what was tried, such as "its converters and transformations". */
export function trialEffect({ data, error }: Resource<TrialResponse>, steps: string): Effect {
  if (error) return { kind: 'info', text: `The dead letters could not be tried: ${visible(error.message)}` };
  if (!data) return { kind: 'info', icon: 'clock', text: 'Trying recent dead letters…' };
  const total = data.results.length;
  const passed = data.results.filter((trace) => !isRejected(trace)).length;
  if (total === 0) return { kind: 'info', text: 'There are no dead letters to try.' };
  const text = `${passed} of ${plural(total, 'recent dead letter')} ${total === 1 ? 'passes' : 'pass'} ${steps}.`;
  return { kind: passed === total ? 'ok' : 'warn', text };
}
