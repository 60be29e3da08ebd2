import { useEffect, useState } from 'preact/hooks';
import type { ConnectorSummary } from '../api/types';
import { Banner, Button, classes, HEALTH, PageHeader, SearchInput, Segmented } from '../components';
import { formatCause, pluginLabel, sentence } from '../format';
import { writesChangeEvents } from '../plugins/copies';
import { href, useLeaveGuard, useQuery } from '../router';
import { visible, visibleLines } from '../visible';
import { focusSetting } from './Field';
import { Review } from './Review';
import type { FormSource } from './requests';
import { SectionList } from './SectionList';
import { buildSections } from './sections';
import { TEXT_EDITOR_ID, TextEditor } from './TextEditor';
import type { TextError, TextFormat } from './text-formats';
import { type Editor, useEditor } from './use-editor';

const VIEWS = [
  { value: 'form', label: 'Form' },
  { value: 'json', label: 'JSON' },
  { value: 'properties', label: 'Properties' },
] as const;

export function EditorView({ source }: { source: FormSource }) {
  const editor = useEditor(source);
  const { connector, draft, validation } = editor;
  const [view, setView] = useState<TextFormat | 'form'>('form');
  const [query, setQuery] = useState('');
  const [showsAll, setShowsAll] = useState(false);
  const [textError, setTextError] = useState<TextError>();
  useLeaveGuard(editor.isDirty || textError !== undefined);

  // A stored connector's name cannot be changed.
  const settings = editor.settings.filter(({ name, errors }) => name !== 'name' || !connector || errors.length > 0);
  const sections = buildSections(settings, draft);
  const showError = () => {
    if (view !== 'form') return document.getElementById(TEXT_EDITOR_ID)?.focus();
    const first = sections.flatMap((section) => section.settings).find((setting) => setting.errors.length > 0);
    setQuery('');
    requestAnimationFrame(() => first && focusSetting(first.name));
  };
  useLinkedSetting(editor);
  useEffect(() => {
    const name = editor.revealed.at(-1);
    if (name === undefined) return;
    if (textError) return showError();
    setView('form');
    setQuery('');
    requestAnimationFrame(() => focusSetting(name));
  }, [editor.revealed]);
  const actions = (
    <>
      {view === 'form' && (
        <SearchInput
          label="Find a setting"
          placeholder={`Find any of ${settings.length} settings`}
          value={query}
          onInput={setQuery}
          shortcut
        />
      )}
      {/* Another view could not show text that has a syntax error. */}
      <Segmented label="View" value={view} options={VIEWS} onChange={textError ? showError : setView} />
    </>
  );
  const parent = connector
    ? { label: connector.name, href: href.connector(connector.name) }
    : { label: 'Choose a plugin', href: href.create() };
  const className = draft.get('connector.class') ?? '';
  const kind = writesChangeEvents(editor.copies.sources, className) ? 'CDC source' : editor.type;
  const plugin = `${pluginLabel(className)} ${kind === 'unknown' ? '' : kind}`;
  return (
    <>
      <PageHeader
        title={connector ? 'Edit configuration' : 'New connector'}
        crumbs={[{ label: 'Connectors', href: href.overview() }, parent]}
        actions={actions}
      >
        <span class="muted">{visible(plugin)}</span>
      </PageHeader>
      <CurrentProblem summary={connector?.summary} />
      {validation.failure && <ValidationFailure message={validation.failure} onRetry={validation.retry} />}
      <div class={classes('editor', view !== 'form' && 'editor-text')}>
        {view === 'form' ? (
          <SectionList sections={sections} filter={{ query, showsAll }} editor={editor} onShowAll={setShowsAll} />
        ) : (
          <TextEditor key={view} format={view} editor={editor} error={textError} onError={setTextError} />
        )}
        <Review editor={editor} hasSyntaxError={textError !== undefined} onShowError={showError} />
      </div>
    </>
  );
}

/** Reveals the `setting` in the route's query. The fields are complete only after the first validation. */
function useLinkedSetting({ validation, isDirty, reveal }: Editor): void {
  const setting = useQuery()[0].get('setting');
  const isReady = validation.response !== undefined || validation.isCurrent;
  useEffect(() => {
    // A user who has begun to type keeps the focus.
    if (setting && isReady && !isDirty) reveal(setting);
  }, [setting, isReady]);
}

/** Keeps the error in view that the user has probably come to fix. */
function CurrentProblem({ summary }: { summary: ConnectorSummary | undefined }) {
  if (!summary?.reason || (summary.health !== 'failed' && summary.health !== 'stalled')) return null;
  const { tone, icon } = HEALTH[summary.health];
  return <Banner tone={tone} icon={icon} title={visible(formatCause(summary.reason))} />;
}

function ValidationFailure({ message, onRetry }: { message: string; onRetry(): void }) {
  return (
    <Banner
      tone="warn"
      title="The settings could not be validated"
      actions={<Button onClick={onRetry}>Try again</Button>}
    >
      {visibleLines(sentence(message))}
    </Banner>
  );
}
