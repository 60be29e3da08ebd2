import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Button, Card, CopyButton, type Effect, Effects } from '../components';
import { visible, visibleLines } from '../visible';
import { type Draft, HIDDEN, withSettingsFrom } from './draft';
import { formatSettings, parseSettings, TextError, type TextFormat } from './text-formats';
import { ANY_SETTING, type Editor } from './use-editor';

export const TEXT_EDITOR_ID = 'configuration-text';

interface Props {
  format: TextFormat;
  editor: Editor;
  error: TextError | undefined;
  onError(error: TextError | undefined): void;
}

/** The settings as text. The draft follows the text whenever that is valid. */
export function TextEditor({ format, editor, error, onError }: Props) {
  const area = useRef<HTMLTextAreaElement>(null);
  const [text, setText] = useState('');
  const parsed = useRef<Draft | null>(null);
  const reset = () => {
    setText(formatSettings(format, editor.draft));
    onError(undefined);
  };
  useLayoutEffect(() => {
    if (parsed.current !== editor.draft) reset();
  }, [editor.draft]);

  const onInput = (typed: string) => {
    setText(typed);
    try {
      const settings = parseSettings(format, typed);
      // Configuration files often leave out the name.
      parsed.current = settings.has('name') ? settings : withSettingsFrom(settings, editor.draft, ['name']);
      editor.replace(parsed.current);
      onError(undefined);
    } catch (thrown) {
      if (!(thrown instanceof TextError)) throw thrown;
      onError(thrown);
    }
  };
  const lines = text.split('\n');
  const title = format === 'json' ? 'JSON' : 'Properties';
  const notices = error ? [syntaxNotice(error, area.current)] : validationNotices(editor);
  return (
    <Card
      class="text-editor"
      title={title}
      subtitle={
        editor.connector && text.includes(HIDDEN) && `Leave a setting with ${HIDDEN} as it is to keep its secret`
      }
      actions={
        error ? (
          <Button small icon="undo" onClick={reset}>
            Restore the last valid text
          </Button>
        ) : (
          <CopyButton text={text} label="Copy the text" />
        )
      }
    >
      <div class="text-lines">
        <pre aria-hidden="true">{lines.map((_, index) => index + 1).join('\n')}</pre>
        <textarea
          ref={area}
          id={TEXT_EDITOR_ID}
          class="mono"
          aria-label={`Configuration as ${title}`}
          aria-invalid={error !== undefined}
          rows={Math.max(lines.length + 1, 12)}
          wrap="off"
          spellcheck={false}
          autocapitalize="off"
          value={text}
          onFocus={() => editor.setFocus(ANY_SETTING)}
          onBlur={() => editor.setFocus(undefined)}
          onInput={(event) => onInput(event.currentTarget.value)}
        />
      </div>
      <div role="status">{notices.length > 0 && <Effects effects={notices} />}</div>
    </Card>
  );
}

function selectLine(area: HTMLTextAreaElement, line: number): void {
  const lines = area.value.split('\n');
  const start = lines.slice(0, line - 1).reduce((sum, { length }) => sum + length + 1, 0);
  area.focus();
  area.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
}

function syntaxNotice({ line, message }: TextError, area: HTMLTextAreaElement | null): Effect {
  const text = (
    <>
      <button type="button" class="link" onClick={() => area && selectLine(area, line)}>
        Line {line}
      </button>
      : {visible(message)}
    </>
  );
  return { kind: 'bad', text };
}

function validationNotices({ settings }: Editor): Effect[] {
  const notice = (kind: Effect['kind'], name: string, message: string): Effect => ({
    kind,
    text: (
      <>
        <code>{visible(name)}</code>: {visibleLines(message)}
      </>
    ),
  });
  return [
    ...settings.flatMap(({ name, errors }) => errors.map((error) => notice('bad', name, error))),
    ...settings.flatMap(({ name, warnings }) => warnings.map((warning) => notice('warn', name, warning))),
  ];
}
