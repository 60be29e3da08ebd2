import { useEffect, useRef } from 'preact/hooks';
import type { ConnectionCheck } from '../api/types';
import { Button, classes, type Effect, Effects, findingsOf, Icon, OUTCOMES } from '../components';
import { plural, sentence } from '../format';
import { visible, visibleLines } from '../visible';
import { asksForUnwrap, type TestRun } from './connection-test';
import { hasUnwrap, withUnwrap } from './suggestions';
import type { Editor } from './use-editor';

/** All findings of the latest connection test. They stay while the user works through them. */
export function TestResults({ editor, run }: { editor: Editor; run: TestRun }) {
  const section = useRef<HTMLElement>(null);
  useEffect(() => section.current?.scrollIntoView({ block: 'nearest' }), [run]);

  const { response } = run;
  const isStale = editor.test.current === undefined;
  const findings = findingsOf(response?.checks ?? []);
  const passed = response?.checks.filter((check) => check.outcome === 'ok') ?? [];
  const notices = noticesOf(run, isStale);
  return (
    <section ref={section} class={classes('test-results', isStale && 'stale')} aria-label="Connection test">
      <h3>Connection test {response && <span class="muted">from {visible(response.worker_id)}</span>}</h3>
      {notices.length > 0 && <Effects effects={notices} />}
      {findings.length > 0 && <Checks checks={findings} editor={editor} />}
      {passed.length > 0 && (
        <details open={findings.length === 0}>
          <summary>{plural(passed.length, 'check')} passed</summary>
          <Checks checks={passed} editor={editor} />
        </details>
      )}
    </section>
  );
}

function noticesOf({ response, failure }: TestRun, isStale: boolean): Effect[] {
  if (isStale) return [{ kind: 'warn', text: 'The settings have changed since this test.' }];
  if (failure !== undefined) return [{ kind: 'warn', text: `The test could not be made: ${visibleLines(failure)}` }];
  return response ? [] : [{ kind: 'info', text: 'This worker cannot test connections.' }];
}

/** Lists checks. With an editor, they link to their settings. */
export function Checks({ checks, editor }: { checks: ConnectionCheck[]; editor?: Editor }) {
  return (
    <ul class="effects">
      {checks.map((check, index) => (
        <Check key={index} check={check} editor={editor} />
      ))}
    </ul>
  );
}

function Check({ check, editor }: { check: ConnectionCheck; editor?: Editor }) {
  const { name, outcome, message, setting, remedy } = check;
  const { label, tone, icon } = OUTCOMES[outcome];
  const addUnwrap = () => {
    editor?.replace(withUnwrap(editor.draft));
    editor?.reveal('transforms');
  };
  return (
    <li>
      <Icon name={icon} class={tone} />
      <div>
        <p>
          <span class="sr">{label}: </span>
          <b>{visible(sentence(name))}:</b> {visibleLines(message)}
        </p>
        {remedy && <p class="remedy">{visibleLines(sentence(remedy))}</p>}
        {editor && asksForUnwrap(check) && !hasUnwrap(editor.draft) && (
          <Button small icon="plus" onClick={addUnwrap}>
            Add ExtractNewRecordState
          </Button>
        )}
        {editor && setting && outcome !== 'ok' && (
          <button type="button" class="link" onClick={() => editor.reveal(setting)}>
            Go to <code>{visible(setting)}</code>
          </button>
        )}
      </div>
    </li>
  );
}
