import { useAction, useLoad } from '../api/hooks';
import { useCluster } from '../cluster/cluster';
import { Button } from '../components';
import { formatCount } from '../format';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { loadAllTopics, loadSettings, loadTopicsOf } from './requests';
import { allTablesPattern, cdcSources, sourcesWithMoreTopics, topicChoices, writtenTopics } from './topics';
import type { Editor } from './use-editor';

const SHOWN_MAX = 6;

/** Offers topic names, and all tables of a CDC source, below a sink's `topics`. */
export function TopicChoices({ editor }: { editor: Editor }) {
  const { can } = useSession();
  const { connectors = [] } = useCluster();
  const large = sourcesWithMoreTopics(connectors);
  const { data: more = [] } = useLoad((signal) => loadTopicsOf(large, signal), [JSON.stringify(large)]);
  const { data: others = [] } = useLoad(loadAllTopics, [], { enabled: can('admin') });

  const choices = topicChoices(editor.draft.get('topics') ?? '', [...writtenTopics(connectors), ...more], others);
  const sources = editor.draft.get('topics') ? [] : cdcSources(connectors, editor.copies).slice(0, SHOWN_MAX);
  const chooseSource = useAction(async (name: string) => {
    editor.change('topics.regex', allTablesPattern(await loadSettings(name)));
    editor.reveal('topics.regex');
  });
  if (choices.length + sources.length === 0 || editor.draft.get('topics.regex')) return null;

  const choose = (value: string) => {
    editor.change('topics', value);
    editor.reveal('topics');
  };
  return (
    <div class="row wrap topic-choices" role="group" aria-label="Suggested topics">
      {sources.map(({ name }) => (
        <Button key={`source ${name}`} small icon="plus" class="chip" onClick={() => chooseSource.run(name)}>
          <span class="clip">All tables of {visible(name)}</span>
        </Button>
      ))}
      {choices.slice(0, SHOWN_MAX).map(({ topic, value }) => (
        <Button key={topic} small icon="plus" class="chip" title={visible(topic)} onClick={() => choose(value)}>
          <span class="clip">{visible(topic)}</span>
        </Button>
      ))}
      {choices.length > SHOWN_MAX && (
        <span class="muted">Type to find {formatCount(choices.length - SHOWN_MAX)} more.</span>
      )}
    </div>
  );
}
