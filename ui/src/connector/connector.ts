// What all parts of the connector view know about their connector.

import type { ConnectorHealth } from '../api/types';
import type { Permissions } from '../session/grants';

export interface Connector {
  name: string;
  health: ConnectorHealth;
  canOperate: boolean;
  canEdit: boolean;
  canSeeRecords: boolean;
  /** Fetches the health again, after an action. */
  reload(): void;
}

export function toConnector(
  health: ConnectorHealth,
  { can, canSeeRecords }: Permissions,
  reload: () => void,
): Connector {
  const { name } = health.summary;

  return {
    name,
    health,
    canOperate: can('operate', name),
    canEdit: can('edit', name),
    canSeeRecords: canSeeRecords(name),
    reload,
  };
}

/** Returns whether the connector is paused or stopped. */
export function isIdle({ health: { connector, tasks } }: Connector): boolean {
  return connector.state === 'STOPPED' || [connector, ...tasks].some((unit) => unit.state === 'PAUSED');
}

export interface ConnectorProps {
  connector: Connector;
}

export interface DialogProps extends ConnectorProps {
  onClose(): void;
}
