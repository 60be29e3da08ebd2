// Makes a dry run of a request that creates or changes a copy, and then sends the request itself.

import { useState } from 'preact/hooks';
import { errorMessage } from '../api/client';
import type { ReplicationPlan } from '../api/types';

export function hasFailure({ source, sink }: ReplicationPlan): boolean {
  return [...source.checks, ...sink.checks].some((check) => check.outcome === 'failure');
}

interface Outcome {
  /** The JSON of the request's body. */
  tested: string;
  plan?: ReplicationPlan;
  error?: string;
}

/** `request` sends `body`. It gets the plan that the user has accepted, and otherwise must make a dry run. */
export function usePlan(body: object, request: (accepted?: ReplicationPlan) => Promise<ReplicationPlan>) {
  const [outcome, setOutcome] = useState<Outcome>();
  const [busy, setBusy] = useState<'test' | 'apply'>();
  const current = JSON.stringify(body);

  // The findings stay while the user works through them, but only tested values can be submitted.
  const plan = outcome?.plan;
  const isStale = outcome?.tested !== current;
  const isReady = plan !== undefined && !isStale && !hasFailure(plan) && busy !== 'test';

  async function send(action: 'test' | 'apply') {
    if (busy) return;

    setBusy(action);
    try {
      setOutcome({ tested: current, plan: await request(action === 'apply' ? plan : undefined) });
    } catch (error) {
      setOutcome({ tested: current, error: errorMessage(error) });
    } finally {
      setBusy(undefined);
    }
  }

  function test(event: Event) {
    event.preventDefault();
    void send('test');
  }

  return { plan, error: outcome?.error, isStale, isReady, busy, test, apply: () => send('apply') };
}
