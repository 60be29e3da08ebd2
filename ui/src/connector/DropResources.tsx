import { useState } from 'preact/hooks';
import { api, path } from '../api/client';
import type { ExternalResources } from '../api/types';
import { listNames } from '../format';
import { visible } from '../visible';

/** Lets a dialog that deletes connectors offer to drop their replication slots. Its preview calls `find` for each. */
export function useDropResources() {
  const [resources, setResources] = useState<string[]>([]);
  const [isChosen, setChosen] = useState(false);

  async function find(name: string, signal: AbortSignal) {
    // A worker of an earlier release can still delete the connector.
    const request = api.get<ExternalResources>(path`connectors/${name}/external-resources`, { signal });
    const found = await request.catch(() => ({ resources: [] }));
    if (found.resources.length > 0) setResources((known) => [...new Set([...known, ...found.resources])]);
  }

  const control = resources.length > 0 && (
    <div>
      <label class="row">
        <input type="checkbox" checked={isChosen} onChange={(event) => setChosen(event.currentTarget.checked)} />
        Also drop {visible(listNames(resources))}
      </label>
      <p class="help">
        {isChosen
          ? 'Unread changes are lost, so a restored connector cannot resume.'
          : 'What is kept is no longer monitored, and can fill the disk of the database.'}
      </p>
    </div>
  );
  return { find, control, query: isChosen ? { dropResources: true } : undefined };
}
