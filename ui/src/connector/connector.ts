// What all parts of the connector view know about their connector.

import type { ConnectorHealth } from '../api/types';

export interface Connector {
  name: string;
  health: ConnectorHealth;
  canOperate: boolean;
  canEdit: boolean;
  canSeeRecords: boolean;
  /** Fetches the health again, after an action. */
  reload(): void;
}

export interface ConnectorProps {
  connector: Connector;
}

export interface DialogProps extends ConnectorProps {
  onClose(): void;
}
