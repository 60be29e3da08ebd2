import { useState } from 'preact/hooks';
import type { Config, SettingChange } from '../api/types';
import { visible } from '../visible';
import { type DiffLine, diffLines } from './config-diff';
import './config-diff.css';

const STYLES: Record<DiffLine['kind'], { class: string; spoken: string }> = {
  same: { class: 'muted', spoken: '' },
  removed: { class: 'del', spoken: 'Before: ' },
  added: { class: 'add', spoken: 'After: ' },
  secret: { class: 'add', spoken: '' },
};

interface Props {
  changes: SettingChange[];
  /** The configuration after the changes. It provides context, and the user can expand the diff to all of it. */
  config?: Config | null;
}

/** The old and new values of changed settings. */
export function ConfigDiff({ changes, config }: Props) {
  const [showsAll, setShowsAll] = useState(false);
  const lines = diffLines(changes, config ?? {}, showsAll);
  const canExpand = showsAll || diffLines(changes, config ?? {}, true).length > lines.length;
  return (
    <>
      <pre class="code config-diff" role="group" aria-label="Changed settings">
        {changes.length === 0 && <span class="muted">No setting differs.</span>}
        {lines.map(({ kind, name, parts: [head, changed, tail] }) => (
          <span key={`${kind} ${name}`} class={STYLES[kind].class}>
            <span class="sr">{STYLES[kind].spoken}</span>
            {visible(`${name} = ${head}`)}
            {changed && <mark>{visible(changed)}</mark>}
            {visible(tail)}
            {kind === 'secret' && <i> (the secret has changed)</i>}
          </span>
        ))}
      </pre>
      {canExpand && (
        <p class="foot">
          <button type="button" class="link" onClick={() => setShowsAll(!showsAll)}>
            {showsAll ? 'Show only the changes' : `Show all ${Object.keys(config ?? {}).length} settings`}
          </button>
        </p>
      )}
    </>
  );
}
