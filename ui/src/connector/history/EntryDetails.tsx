import { useState } from 'preact/hooks';
import type { HistoryEntry } from '../../api/types';
import { Card, Select, Tag } from '../../components';
import { ConfigDiff } from '../../components/ConfigDiff';
import { diffConfigs } from '../../components/config-diff';
import { formatDateTime, sentence } from '../../format';
import { visible, visibleLines } from '../../visible';
import { Facts } from '../Facts';

interface Props {
  entry: HistoryEntry;
  entries: HistoryEntry[];
  isCurrent: boolean;
}

function factsOf(entry: HistoryEntry) {
  const user = entry.outside ? 'A worker that keeps no history' : entry.user;
  return {
    [entry.version === null ? 'By' : 'Saved by']: user,
    When: formatDateTime(entry.time),
    Through: entry.apply_set
      ? `apply of ${entry.apply_set}${entry.worker ? `, at ${entry.worker}` : ''}`
      : entry.worker,
    Restores: entry.restored_version === null ? null : `version ${entry.restored_version}`,
    Note: entry.note,
  };
}

export function EntryDetails({ entry, entries, isCurrent }: Props) {
  const [baseId, setBaseId] = useState('');
  const { config } = entry;
  if (entry.version === null) {
    return (
      <Card title={visible(sentence(entry.action.replaceAll('_', ' ')))}>
        <Facts facts={factsOf(entry)} />
        {config ? (
          <ConfigDiff changes={diffConfigs(config, {})} />
        ) : (
          <pre class="text-block">{visibleLines(sentence(entry.summary))}</pre>
        )}
      </Card>
    );
  }
  const others = config ? entries.filter((other) => other !== entry && other.version !== null && other.config) : [];
  const base = others.find((other) => other.id === baseId)?.config;
  const options = [
    { value: '', label: 'Changes in this version' },
    ...others.map((other) => ({ value: other.id, label: `Compare with version ${other.version}` })),
  ];
  return (
    <Card
      title={`Version ${entry.version}`}
      subtitle={isCurrent && <Tag tone="accent">current</Tag>}
      actions={others.length > 0 && <Select label="Comparison" value={baseId} options={options} onChange={setBaseId} />}
    >
      <Facts facts={factsOf(entry)} />
      {config ? (
        <ConfigDiff changes={base ? diffConfigs(base, config) : entry.changes} config={config} />
      ) : (
        <p class="card-note muted">The history does not have the settings of this version.</p>
      )}
    </Card>
  );
}
