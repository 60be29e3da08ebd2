import { useEffect, useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { useAction, usePoll } from '../../api/hooks';
import type { HistoryPage } from '../../api/types';
import { extendPage, VERSION_ACTIONS } from './entries';

const POLL_MS = 5000;

/** Follows the newest entries of a connector's history, and loads older ones on request. */
export function useHistory(name: string, onlyVersions: boolean, currentVersion: number | undefined) {
  const fetchPage = (before: string | null, signal?: AbortSignal) =>
    api.get<HistoryPage>(path`connectors/${name}/history`, {
      query: { action: onlyVersions ? VERSION_ACTIONS : null, before },
      signal,
    });
  const newest = usePoll<HistoryPage>(
    async (signal, known) => extendPage(await fetchPage(null, signal), known),
    POLL_MS,
    [name, onlyVersions],
  );
  useEffect(() => {
    if (newest.data) newest.reload();
  }, [currentVersion]);

  // Older pages belong to the filter and the cursor that they continue from.
  const start = `${onlyVersions} ${newest.data?.next}`;
  const [loaded, setLoaded] = useState<{ start: string; pages: HistoryPage[] }>();
  const older = loaded?.start === start ? loaded.pages : [];
  const pages = newest.data ? [newest.data, ...older] : [];
  const next = pages.at(-1)?.next ?? null;
  const loadOlder = useAction(async () => setLoaded({ start, pages: [...older, await fetchPage(next)] }));
  return { newest, entries: pages.flatMap((page) => page.entries), loadOlder: next ? loadOlder : undefined };
}
