import { useState } from 'preact/hooks';
import { useCluster } from '../cluster/cluster';
import { HealthBadge, Icon, Loading, useModal } from '../components';
import { formatCount } from '../format';
import { href } from '../router';
import { searchByName } from '../search';
import { visible } from '../visible';

const RESULTS_MAX = 9;

/** Finds a connector by name and opens it. */
export function Palette({ onClose }: { onClose(): void }) {
  const dialog = useModal();
  const { connectors } = useCluster();
  const [query, setQuery] = useState('');
  const [position, setPosition] = useState(0);
  const matches = searchByName(connectors ?? [], query);
  const shown = matches.slice(0, RESULTS_MAX);
  const active = Math.min(position, shown.length - 1);

  function onKeyDown(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    const chosen = shown[active];
    if (!chosen || (!step && event.key !== 'Enter')) return;
    event.preventDefault();
    if (step) return setPosition((active + step + shown.length) % shown.length);
    onClose();
    location.assign(href.connector(chosen.name));
  }

  return (
    <dialog
      ref={dialog}
      class="palette"
      aria-label="Go to a connector"
      onClose={onClose}
      onPointerDown={(event) => event.target === dialog.current && onClose()}
    >
      <label class="row palette-input">
        <Icon name="search" class="muted" />
        <input
          role="combobox"
          aria-label="Connector name"
          aria-expanded={shown.length > 0}
          aria-controls="palette-results"
          aria-activedescendant={active < 0 ? undefined : `palette-result-${active}`}
          placeholder="Go to a connector"
          autocomplete="off"
          spellcheck={false}
          onInput={(event) => {
            setQuery(event.currentTarget.value);
            setPosition(0);
          }}
          onKeyDown={onKeyDown}
        />
        <kbd>Esc</kbd>
      </label>
      <div id="palette-results" role="listbox" aria-label="Connectors" hidden={shown.length === 0}>
        {shown.map(({ name, health }, index) => (
          <a
            key={name}
            id={`palette-result-${index}`}
            href={href.connector(name)}
            role="option"
            tabIndex={-1}
            aria-selected={index === active}
            onClick={onClose}
            onPointerMove={() => setPosition(index)}
          >
            <span class="clip">{visible(name)}</span>
            <HealthBadge health={health} plain />
          </a>
        ))}
      </div>
      {!connectors && <Loading rows={3} />}
      {connectors && shown.length === 0 && <p class="table-empty">No connector has such a name.</p>}
      {matches.length > shown.length && (
        <p class="foot">Keep typing to find the other {formatCount(matches.length - shown.length)}.</p>
      )}
    </dialog>
  );
}
