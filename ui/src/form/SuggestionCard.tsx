import { useDebounced, useLoad } from '../api/hooks';
import { useCluster } from '../cluster/cluster';
import { Button, Card, Effects } from '../components';
import { ConfigDiff } from '../components/ConfigDiff';
import { visible } from '../visible';
import { changesBetween, splitList } from './draft';
import { focusSetting } from './Field';
import { loadWriter } from './requests';
import { maskChanges } from './settings';
import { suggestFor, suggestForSource } from './suggestions';
import { possibleWriters } from './topics';
import type { Editor } from './use-editor';

const DELAY_MS = 300;

/** Offers the settings that fit the other end of a connector's topics. A connector that works needs none. */
export function SuggestionCard({ editor }: { editor: Editor }) {
  const { connector, draft, settings, copies } = editor;
  const { connectors = [] } = useCluster();
  const topics = splitList(useDebounced(draft.get('topics'), DELAY_MS));
  const subscription = { topics, pattern: useDebounced(draft.get('topics.regex'), DELAY_MS) };
  const isWanted = editor.type === 'sink' && (!connector || connector.summary?.health === 'failed');
  const candidates = isWanted ? possibleWriters(connectors, subscription, copies) : [];
  const { data: writer } = useLoad(
    (signal) => loadWriter(candidates, subscription, signal),
    [JSON.stringify([candidates.map(({ name }) => name), subscription])],
  );

  const defaultOf = (name: string) =>
    settings.find((each) => each.name === name)?.definition?.default_value ?? undefined;
  const isNewSource = editor.type === 'source' && !connector;
  const suggestion = isNewSource
    ? suggestForSource(draft, copies)
    : writer && suggestFor(draft, writer, defaultOf, { isNew: !connector, copies });
  if (!suggestion) return null;

  const accept = () => {
    editor.replace(suggestion.draft);
    focusSetting(isNewSource ? 'name' : 'topics');
  };
  const action = (
    <Button small variant="primary" icon="tick" onClick={accept}>
      Use these settings
    </Button>
  );
  return (
    <Card class="suggestion" title="Suggested settings" actions={action}>
      <Effects effects={suggestion.reasons.map((reason) => ({ kind: 'info', text: visible(reason) }))} />
      <ConfigDiff changes={maskChanges(changesBetween(draft, suggestion.draft), settings)} />
    </Card>
  );
}
