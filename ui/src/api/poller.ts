// Repeats a request, one at a time, while someone is looking.

import { createStore } from '../store';
import { type ApiError, toApiError } from './client';

const RETRY_MIN_MS = 1000;
const RETRY_MAX_MS = 10_000;

/** False while the tab is hidden or the user has to sign in. */
export const pollingAllowed = createStore(true);

export interface PollOptions<T> {
  load(signal: AbortSignal, previous: T | undefined): Promise<T>;
  /** Returns the pause before the next request, or null to stop until `reload` is called. */
  pauseMs(data: T | undefined): number | null;
  /** Receives the latest successful result, and the error if the latest request failed. */
  onResult(data: T | undefined, error: ApiError | undefined): void;
}

export interface Poller {
  /** Sends the next request at once. It replaces a request that is under way, whose result could be out of date. */
  reload(): void;
  stop(): void;
}

/** Sends the first request at once, even in a hidden tab, and the following ones while `pollingAllowed` is true. */
export function startPolling<T>({ load, pauseMs, onResult }: PollOptions<T>): Poller {
  let data: T | undefined;
  let failures = 0;
  let controller: AbortController | undefined;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let overdue = false;
  let stopped = false;

  function cancel() {
    controller?.abort();
    clearTimeout(timer);
    overdue = false;
  }

  async function run() {
    if (stopped) return;
    cancel();
    controller = new AbortController();
    const { signal } = controller;
    let error: ApiError | undefined;
    try {
      const result = await load(signal, data);
      if (!signal.aborted) data = result;
    } catch (thrown) {
      error = toApiError(thrown);
    }
    if (signal.aborted) return;
    failures = error ? failures + 1 : 0;
    schedule();
    onResult(data, error);
  }

  function schedule() {
    const pause = pauseMs(data);
    if (pause === null) return;
    const delay = failures > 0 ? Math.min(RETRY_MIN_MS * 2 ** (failures - 1), RETRY_MAX_MS) : pause;
    timer = setTimeout(() => {
      if (pollingAllowed.get()) void run();
      else overdue = true;
    }, delay);
  }

  const unsubscribe = pollingAllowed.subscribe(() => {
    if (pollingAllowed.get() && (overdue || failures > 0)) void run();
  });
  void run();
  return {
    reload: () => void run(),
    stop() {
      stopped = true;
      cancel();
      unsubscribe();
    },
  };
}
