// Hooks that load data into components and run actions.

import { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { dismissToasts, toast } from '../components/Toasts';
import { sentence } from '../format';
import { type ApiError, errorMessage } from './client';
import { type Poller, startPolling } from './poller';

export interface Resource<T> {
  /** The latest successful result. It is kept if a later request fails. */
  data: T | undefined;
  /** Set if the latest request failed. */
  error: ApiError | undefined;
  reload(): void;
}

type Load<T> = (signal: AbortSignal, previous: T | undefined) => Promise<T>;

/**
 * Calls `load` repeatedly, with a pause of `intervalMs` after each response, while the tab is visible. A change of `deps`
 * discards the data and starts again. While `enabled` is false, the data is kept and nothing is loaded.
 */
export function usePoll<T>(
  load: Load<T>,
  intervalMs: number | null | ((data: T | undefined) => number | null),
  deps: readonly unknown[],
  { enabled = true } = {},
): Resource<T> {
  const result = useMemo<{ data?: T; error?: ApiError }>(() => ({}), deps);
  const [, setRevision] = useState(0);
  const latest = useRef({ load, intervalMs });
  latest.current = { load, intervalMs };
  const poller = useRef<Poller | null>(null);

  useLayoutEffect(() => {
    if (!enabled) return;
    poller.current = startPolling<T>({
      load: (signal) => latest.current.load(signal, result.data),
      pauseMs(data) {
        const interval = latest.current.intervalMs;
        return typeof interval === 'function' ? interval(data) : interval;
      },
      onResult(data, error) {
        Object.assign(result, error ? { error } : { data, error });
        setRevision((revision) => revision + 1);
      },
    });
    return poller.current.stop;
  }, [result, enabled]);

  const reload = useCallback(() => poller.current?.reload(), []);
  return { data: result.data, error: result.error, reload };
}

/** Calls `load` once, and again when `deps` change. */
export function useLoad<T>(load: Load<T>, deps: readonly unknown[], options?: { enabled?: boolean }): Resource<T> {
  return usePoll(load, null, deps, options);
}

/** Wraps an action so that `busy` is true while it runs, and a failure is shown as a toast until it succeeds. */
export function useAction<Args extends unknown[]>(action: (...args: Args) => Promise<unknown>) {
  const [running, setRunning] = useState(0);
  const subject = useRef(null);
  async function run(...args: Args): Promise<void> {
    setRunning((count) => count + 1);
    try {
      await action(...args);
      dismissToasts(subject);
    } catch (error) {
      toast(sentence(errorMessage(error)), 'bad', subject);
    } finally {
      setRunning((count) => count - 1);
    }
  }
  return { run, busy: running > 0 };
}

/** Returns `value` once it has not changed for `delayMs`, and the previous value until then. */
export function useDebounced<T>(value: T, delayMs: number): T {
  const [settled, setSettled] = useState(() => value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(() => value), delayMs);
    return () => clearTimeout(timer);
  }, [value, delayMs]);
  return settled;
}
