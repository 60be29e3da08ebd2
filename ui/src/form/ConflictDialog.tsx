import { useState } from 'preact/hooks';
import type { HistoryEntry } from '../api/types';
import { Ago, Button, Dialog, Segmented } from '../components';
import { ConfigDiff } from '../components/ConfigDiff';
import { visible } from '../visible';
import { changesBetween, type Draft, HIDDEN, rebase, withSettingsFrom } from './draft';
import type { ConcurrentChange } from './requests';
import { maskChanges } from './settings';
import type { Editor } from './use-editor';

const SIDES = [
  { value: 'mine', label: 'Keep mine' },
  { value: 'theirs', label: 'Take theirs' },
] as const;

interface Props {
  change: ConcurrentChange;
  editor: Editor;
  onClose(): void;
}

/** Shows what someone else has saved, and moves the user's edits on top of it. It saves nothing. */
export function ConflictDialog({ change: { newer, entries }, editor, onClose }: Props) {
  const stored: Draft = editor.connector?.config ?? new Map();
  // A changed secret looks the same before and after, so only the history shows it.
  const secrets = [...new Set(entries.flatMap((entry) => entry.changes.map(({ name }) => name)))].filter(
    (name) => newer.config.get(name)?.includes(HIDDEN) && newer.config.get(name) === stored.get(name),
  );
  const theirChanges = [
    ...changesBetween(stored, newer.config),
    ...secrets.map((name) => ({ name, before: stored.get(name) ?? null, after: stored.get(name) ?? null })),
  ];
  const { draft, conflicts } = rebase(stored, editor.draft, newer.config, secrets);
  const mine = maskChanges(editor.changes, editor.settings).filter(({ name }) => conflicts.includes(name));
  const [yielded, setYielded] = useState<string[]>([]);
  const choose = (name: string, side: string) =>
    setYielded(side === 'theirs' ? [...yielded, name] : yielded.filter((other) => other !== name));
  const proceed = () => {
    editor.moveTo(newer, withSettingsFrom(draft, newer.config, yielded));
    onClose();
  };
  const footer = (
    <Button variant="primary" onClick={proceed}>
      Continue editing
    </Button>
  );
  return (
    <Dialog title="The connector changed while you were editing" onClose={onClose} footer={footer}>
      <p>Nothing was saved. Continue to put your edits on top of this change, and then save again.</p>
      {entries.map((entry) => (
        <SavedVersion key={entry.id} entry={entry} />
      ))}
      <div class="card">
        <ConfigDiff changes={theirChanges} />
      </div>
      {mine.length > 0 && <h3>Settings that you have changed too</h3>}
      {mine.map(({ name, after }) => (
        <div key={name} class="row wrap conflict">
          <code>{visible(after === null ? `${name} is removed` : `${name} = ${after}`)}</code>
          <Segmented
            class="push"
            label={visible(name)}
            value={yielded.includes(name) ? 'theirs' : 'mine'}
            options={SIDES}
            onChange={(side) => choose(name, side)}
          />
        </div>
      ))}
    </Dialog>
  );
}

function SavedVersion({ entry }: { entry: HistoryEntry }) {
  return (
    <p>
      <b>{visible(entry.user ?? 'Someone')}</b> saved version {entry.version} <Ago time={entry.time} />
      {entry.note && <span class="muted">: {visible(entry.note)}</span>}
    </p>
  );
}
