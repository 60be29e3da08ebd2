import { useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { useAction } from '../../api/hooks';
import type { UnitHealth } from '../../api/types';
import { Button, Card, type Column, CopyButton, Dialog, HEALTH, Status, Table, toast } from '../../components';
import { formatAge, formatCpu, formatDateTime, formatRate, sentence, UNKNOWN } from '../../format';
import { href } from '../../router';
import { visible, visibleLines } from '../../visible';
import type { ConnectorProps, DialogProps } from '../connector';
import { Facts } from '../Facts';

const unitName = (unit: UnitHealth) => (unit.task === null ? 'the connector' : `task ${unit.task}`);

function UnitState({ unit }: { unit: UnitHealth }) {
  // A task that rejects records or is behind is still running, and the connector's banner says the rest.
  const isRunning = unit.state === 'RUNNING' && unit.health !== 'stalled' && unit.health !== 'unknown';
  const { tone, icon, label } = HEALTH[isRunning ? 'healthy' : unit.health];
  const isStarting = unit.health === 'stalled' && unit.state !== 'RUNNING';
  return (
    <Status tone={tone} icon={icon}>
      {isRunning || isStarting ? sentence(unit.state.toLowerCase()) : label}
    </Status>
  );
}

export function TasksCard({ connector }: ConnectorProps) {
  const { name, health } = connector;
  const [opened, setOpened] = useState<UnitHealth>();
  const restart = useAction(async (unit: UnitHealth) => {
    await api.post(
      unit.task === null ? path`connectors/${name}/restart` : path`connectors/${name}/tasks/${unit.task}/restart`,
    );
    toast(unit.state === 'STOPPED' ? `${name} stays stopped. Resume it to start it.` : `Restarted ${unitName(unit)}.`);
    connector.reload();
  });
  const buttons = (unit: UnitHealth) => (
    <span class="row row-buttons">
      <Button
        small
        variant="quiet"
        icon="info"
        label={`Details of ${unitName(unit)}`}
        onClick={() => setOpened(unit)}
      />
      {connector.canOperate && (
        <Button
          small
          write
          variant="quiet"
          icon="restart"
          label={`Restart ${unitName(unit)}`}
          onClick={() => restart.busy || restart.run(unit)}
        />
      )}
    </span>
  );
  const showsInstance = ['failed', 'stalled', 'unknown'].includes(health.connector.health);
  const columns: Column<UnitHealth>[] = [
    { header: 'Task', width: showsInstance ? 92 : 54, cell: (unit) => unit.task ?? 'Connector' },
    { header: 'State', width: 108, cell: (unit) => <UnitState unit={unit} /> },
    { header: 'Worker', cell: (unit) => <span class="muted">{visible(unit.worker_id ?? UNKNOWN)}</span> },
    { header: 'Records/s', width: 82, numeric: true, cell: (unit) => formatRate(unit.rate) },
    { header: 'CPU', width: 58, numeric: true, cell: (unit) => formatCpu(unit.cpu_cores) },
    {
      header: 'For',
      width: 70,
      numeric: true,
      cell: (unit) => <span class="muted">{formatAge(unit.state_since_ms, health.time_ms)}</span>,
    },
    { header: '', width: connector.canOperate ? 72 : 44, cell: buttons },
  ];
  return (
    <Card title="Tasks">
      <Table
        label="Tasks"
        stacks
        columns={columns}
        rows={showsInstance ? [health.connector, ...health.tasks] : health.tasks}
        rowKey={(unit) => unit.task ?? -1}
        minWidth={540}
        empty={
          health.connector.state === 'STOPPED' ? 'A stopped connector has no tasks.' : 'The connector has no tasks.'
        }
      />
      {opened && <TraceDialog connector={connector} unit={opened} onClose={() => setOpened(undefined)} />}
    </Card>
  );
}

/** The state and trace of a task or connector instance. It does not update, so that a restart cannot clear the trace. */
export function TraceDialog({ connector, unit: initial, onClose }: DialogProps & { unit: UnitHealth }) {
  const [unit] = useState(initial);
  const footer = (
    <>
      {unit.trace && <CopyButton text={unit.trace} label="Copy the trace" />}
      <Button href={href.connector(connector.name, 'logs', { task: unit.task })}>Show logs</Button>
    </>
  );
  const facts = {
    State: sentence(unit.state.toLowerCase()),
    Since: formatDateTime(unit.state_since_ms),
    Worker: unit.worker_id,
    Reason: unit.trace ? undefined : unit.reason,
    'Automatic restart': unit.restart?.reason,
  };
  return (
    <Dialog
      title={sentence(`${unitName(unit)} of ${connector.name}`)}
      wide={Boolean(unit.trace)}
      footer={footer}
      onClose={onClose}
    >
      <Facts facts={facts} class="plain-facts" />
      {unit.trace && (
        <pre class="text-block boxed" role="group" aria-label="Trace" tabIndex={0}>
          {visibleLines(unit.trace)}
        </pre>
      )}
    </Dialog>
  );
}
