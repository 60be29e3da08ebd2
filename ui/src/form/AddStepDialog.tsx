import { useId, useState } from 'preact/hooks';
import { Button, classes, Dialog, Icon } from '../components';
import { simpleClassName } from '../format';
import { aliasError, aliasesOf, type ChainKind, STEP_NOUNS, suggestAlias } from './chain';
import { classLabel } from './controls';
import type { Editor } from './use-editor';

interface Props {
  kind: ChainKind;
  editor: Editor;
  onAdd(alias: string, type: string): void;
  onClose(): void;
}

export function AddStepDialog({ kind, editor, onAdd, onClose }: Props) {
  const id = useId();
  const noun = STEP_NOUNS[kind];
  const installed = editor.plugins.filter((plugin) => plugin.type === noun).map((plugin) => plugin.class);
  const types = [...new Set(installed)].sort((a, b) => simpleClassName(a).localeCompare(simpleClassName(b)));
  const taken = aliasesOf(editor.draft, kind);
  const [type, setType] = useState(types[0] ?? '');
  const [typedAlias, setTypedAlias] = useState<string>();
  const alias = typedAlias ?? suggestAlias(type, taken);
  const error = aliasError(alias, taken);
  const submit = (event: Event) => {
    event.preventDefault();
    if (!error) onAdd(alias, type);
  };
  const footer = (
    <>
      <Button onClick={onClose}>Cancel</Button>
      <Button variant="primary" disabled={error !== undefined} onClick={submit}>
        Add {noun}
      </Button>
    </>
  );
  return (
    <Dialog title={`Add a ${noun}`} onClose={onClose} footer={footer}>
      <form class="stack" onSubmit={submit}>
        <label>
          <span class="label">Class</span>
          <span class="input dropdown">
            <select autofocus value={type} onChange={(event) => setType(event.currentTarget.value)}>
              {types.map((option) => (
                <option key={option} value={option}>
                  {classLabel(option, types)}
                </option>
              ))}
            </select>
            <Icon name="down" />
          </span>
        </label>
        <div>
          <label>
            <span class="label">Name</span>
            <span class={classes('input', error && 'invalid')}>
              <input
                class="mono"
                value={alias}
                autocomplete="off"
                spellcheck={false}
                aria-invalid={error !== undefined}
                aria-describedby={id}
                onInput={(event) => setTypedAlias(event.currentTarget.value)}
              />
            </span>
          </label>
          <p id={id} class={classes('help', error && 'bad')}>
            {error ?? `Its settings begin with ${kind}.${alias}.`}
          </p>
        </div>
      </form>
    </Dialog>
  );
}
