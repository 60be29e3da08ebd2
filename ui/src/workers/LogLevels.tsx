import { useState } from 'preact/hooks';
import { api, path } from '../api/client';
import { useAction, usePoll } from '../api/hooks';
import type { LoggerInfo } from '../api/types';
import { Ago, Button, Card, type Column, Empty, Loaded, Menu, Select, Table, toast } from '../components';
import { visible } from '../visible';

const LEVELS = ['OFF', 'ERROR', 'WARN', 'INFO', 'DEBUG', 'TRACE'];
const POLL_MS = 10_000;

type Logger = [name: string, info: LoggerInfo];
type SetLevel = (logger: string, level: string) => Promise<void>;

function LevelForm({ names, busy, onSet }: { names: string[]; busy: boolean; onSet: SetLevel }) {
  const [logger, setLogger] = useState('');
  const [level, setLevel] = useState('DEBUG');
  function submit(event: SubmitEvent) {
    event.preventDefault();
    void onSet(logger.trim(), level);
  }
  return (
    <form class="save level-form" onSubmit={submit}>
      <label class="input">
        <input
          aria-label="Logger"
          placeholder="Logger, class or package"
          list="logger-names"
          required
          pattern=".*\S.*"
          value={logger}
          onInput={(event) => setLogger(event.currentTarget.value)}
        />
      </label>
      <datalist id="logger-names">
        {names.map((name) => (
          <option key={name} value={name} />
        ))}
      </datalist>
      <Select
        label="Level"
        value={level}
        options={LEVELS.map((value) => ({ value, label: value }))}
        onChange={setLevel}
      />
      <Button type="submit" write busy={busy}>
        Set level
      </Button>
    </form>
  );
}

function LevelTable({ loggers, onSet }: { loggers: Logger[]; onSet: SetLevel }) {
  const items = ([name, { level }]: Logger) =>
    LEVELS.map((label) => ({ label, checked: label === level, write: true, onSelect: () => onSet(name, label) }));
  const columns: Column<Logger>[] = [
    { header: 'Logger', cell: ([name]) => <code title={visible(name)}>{visible(name)}</code> },
    {
      header: 'Changed',
      width: 110,
      numeric: true,
      cell: ([, info]) => (
        <span class="muted">
          <Ago time={info.last_modified} />
        </span>
      ),
    },
    {
      header: 'Level',
      width: 116,
      numeric: true,
      cell: (logger) => <Menu small label={logger[1].level} items={items(logger)} />,
    },
  ];
  return <Table label="Log levels" columns={columns} rows={loggers} rowKey={([name]) => name} minWidth={340} />;
}

/** Lists the root logger and those whose level has been changed, and changes levels on all workers. */
export function LogLevels() {
  const loggers = usePoll((signal) => api.get<Record<string, LoggerInfo>>('admin/loggers', { signal }), POLL_MS, []);
  const setting = useAction(async (logger: string, level: string) => {
    await api.put(path`admin/loggers/${logger}`, { query: { scope: 'cluster' }, body: { level } });
    toast(`Set ${logger} to ${level} on all workers.`);
    loggers.reload();
  });
  const listed = (all: Logger[]) => all.filter(([name, info]) => name === 'root' || info.last_modified !== null);
  return (
    <Card title="Log levels" subtitle="on all workers, until they restart">
      {loggers.error?.status === 404 ? (
        <Empty icon="lock" title="Not available at this address">
          The worker setting <code>admin.listeners</code> has moved or disabled the log level API.
        </Empty>
      ) : (
        <Loaded resource={loggers}>
          {(data) => (
            <>
              <LevelTable loggers={listed(Object.entries(data))} onSet={setting.run} />
              <LevelForm names={Object.keys(data)} busy={setting.busy} onSet={setting.run} />
            </>
          )}
        </Loaded>
      )}
    </Card>
  );
}
