// The state behind the overview's table: the visible rows, their order, their sparklines and the selection.

import type { RefObject } from 'preact';
import { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { api } from '../api/client';
import { usePoll } from '../api/hooks';
import type { ClusterSeries, ConnectorSummary, Problem } from '../api/types';
import { pollIntervalMs } from '../cluster/snapshot';
import { type Filter, keepOrder, type Line, selectRows } from './rows';

/** Must match the height of `td` in the style sheet. */
export const ROW_HEIGHT = 36;
/** Rows are rendered in blocks, with one spare block on each side for scrolling and for the Tab key. */
const BLOCK_ROWS = 6;
const SERIES_STEP_MS = 10_000;
const SERIES_NAMES_MAX = 50;
/** Proxies commonly reject a request line of more than 8 kB. */
const SERIES_QUERY_MAX = 6000;
const POINTER_REST_MS = 4000;

/** Returns the range of the rows of `body` that are in or near the window. */
export function useVisibleRange(body: RefObject<HTMLElement | null>, count: number): [number, number] {
  const [first, setFirst] = useState(0);
  const [size, setSize] = useState(0);
  const measure = useCallback(() => {
    const above = -(body.current?.getBoundingClientRect().top ?? 0) / ROW_HEIGHT;
    setFirst(Math.max(Math.floor(above / BLOCK_ROWS) - 1, 0) * BLOCK_ROWS);
    setSize(Math.ceil(innerHeight / ROW_HEIGHT) + 3 * BLOCK_ROWS);
  }, []);
  useLayoutEffect(measure, [count]);
  useLayoutEffect(() => {
    const listeners = new AbortController();
    for (const event of ['scroll', 'resize']) addEventListener(event, measure, { signal: listeners.signal });
    return () => listeners.abort();
  }, []);
  const start = Math.min(first, Math.max(count - size, 0));
  return [start, Math.min(start + size, count)];
}

/** Returns the table's rows. While `held` is true, only a change of the filter moves or removes a row. */
export function useLines(all: ConnectorSummary[], problems: Problem[], filter: Filter, held: boolean): Line[] {
  const shown = useRef({ filter, lines: [] as Line[] });
  const lines = useMemo(() => {
    const previous = held && shown.current.filter === filter ? shown.current.lines : [];
    return keepOrder(previous, selectRows(all, filter, problems), all);
  }, [all, filter, held, filter.problemOf && problems]);
  shown.current = { filter, lines };
  return lines;
}

/** Returns `value`, but holds the previous one while the pointer is moving over the element that gets `handlers`. */
export function useSteadyWhilePointing<T>(value: T) {
  const [moving, setMoving] = useState(false);
  const timer = useRef<ReturnType<typeof setTimeout> | undefined>(undefined);
  const steady = useRef(value);
  if (!moving) steady.current = value;
  useEffect(() => () => clearTimeout(timer.current), []);
  const handlers = {
    onPointerMove() {
      setMoving(true);
      clearTimeout(timer.current);
      timer.current = setTimeout(() => setMoving(false), POINTER_REST_MS);
    },
    onPointerLeave: () => setMoving(false),
  };
  return [steady.current, handlers] as const;
}

function withinRequestLimits(names: readonly string[]): string[] {
  let length = 0;
  return names.slice(0, SERIES_NAMES_MAX).filter((name) => {
    length += `&connector=${encodeURIComponent(name)}`.length;
    return length <= SERIES_QUERY_MAX;
  });
}

/** Polls the cluster's rates, together with those of the connectors that were last passed to `watch`. */
export function useSeries(connectorCount: number) {
  const names = useRef({ wanted: [] as string[], requested: [] as string[] });
  const timer = useRef<ReturnType<typeof setTimeout> | undefined>(undefined);
  const { data, reload } = usePoll(
    (signal) => {
      names.current.requested = names.current.wanted;
      return api.get<ClusterSeries>('overview/series', { query: { connector: names.current.wanted }, signal });
    },
    Math.max(SERIES_STEP_MS, 3 * pollIntervalMs(connectorCount)),
    [],
  );
  useEffect(() => () => clearTimeout(timer.current), []);
  const watch = useCallback((visible: string[]) => {
    names.current.wanted = withinRequestLimits(visible);
    clearTimeout(timer.current);
    // Waits until scrolling or typing has paused.
    timer.current = setTimeout(() => {
      const { wanted, requested } = names.current;
      if (wanted.some((name) => !requested.includes(name))) reload();
    }, 300);
  }, []);
  return { series: data, watch };
}

export interface Selection {
  /** The selected connectors that the filter shows. An action never affects a hidden one. */
  names: string[];
  has(name: string): boolean;
  /** With `extend`, also changes all rows since the one that was toggled last. */
  toggle(name: string, extend: boolean): void;
  setAll(selected: boolean): void;
}

export function useSelection(lines: readonly Line[]): Selection {
  const [marked, setMarked] = useState<ReadonlySet<string>>(new Set());
  const anchor = useRef('');
  const listed = useMemo(() => lines.filter((line) => line.summary).map((line) => line.name), [lines]);
  const names = useMemo(() => listed.filter((name) => marked.has(name)), [listed, marked]);
  return {
    names,
    has: (name) => marked.has(name),
    toggle(name, extend) {
      const ends = [listed.indexOf(name), extend ? listed.indexOf(anchor.current) : -1].filter((index) => index >= 0);
      const next = new Set(marked);
      for (const member of listed.slice(Math.min(...ends), Math.max(...ends) + 1)) {
        if (marked.has(name)) next.delete(member);
        else next.add(member);
      }
      anchor.current = name;
      setMarked(next);
    },
    setAll: (selected) => setMarked(new Set(selected ? listed : [])),
  };
}
