import { useState } from 'preact/hooks';
import { api, path } from '../api/client';
import type { EndedCopy } from '../api/types';
import { ConfirmDialog, type Effect, toast } from '../components';
import { listNames, plural, sentence } from '../format';
import { href, navigateLater } from '../router';
import { visible } from '../visible';
import { Checkbox } from './fields';

function effectsOf({ connectors, topics, warnings }: EndedCopy): Effect[] {
  const deleted = [
    ...connectors,
    ...(topics.length > 0 ? [plural(topics.length, 'topic')] : []),
    ...(warnings.length === 0 ? ['the offsets'] : []),
  ];

  return [
    { kind: 'warn', text: visible(`Deletes ${listNames(deleted, deleted.length)}. The copy cannot be resumed.`) },
    ...warnings.map((warning): Effect => ({ kind: 'warn', text: visible(sentence(warning)) })),
    { kind: 'info', text: 'The target keeps its tables and rows, but receives no more changes.' },
  ];
}

export function EndCopyDialog({ name, onClose }: { name: string; onClose(): void }) {
  const url = path`replications/${name}`;
  const [resources, setResources] = useState<string[]>([]);
  // Unlike a deleted connector, an ended copy has no further use for its slot.
  const [drops, setDrops] = useState(true);

  async function preview(signal: AbortSignal): Promise<Effect[]> {
    const planned = await api.delete<EndedCopy>(url, { dryRun: true, signal });
    setResources(planned.resources);

    return effectsOf(planned);
  }

  async function end(note: string) {
    const navigate = navigateLater();
    const query = { drop_resources: drops && resources.length > 0 };
    const { warnings } = await api.delete<EndedCopy>(url, { note, query });

    toast([`Ended the copy ${name}.`, ...warnings.map(sentence)].join(' '), warnings.length > 0 ? 'warn' : 'ok');
    navigate(href.overview());
  }

  return (
    <ConfirmDialog
      title={`End the copy ${name}?`}
      confirmLabel="End the copy"
      danger
      preview={preview}
      withNote
      onConfirm={end}
      onClose={onClose}
    >
      {resources.length > 0 && (
        <Checkbox
          label={visible(`Also remove ${listNames(resources, resources.length)}`)}
          help="What is kept is no longer monitored, and can fill the disk of the source database."
          value={drops}
          onInput={setDrops}
        />
      )}
    </ConfirmDialog>
  );
}
