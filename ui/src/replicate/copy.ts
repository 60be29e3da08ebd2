// What all parts of a copy's page know about it.

import type { CopyDetails } from '../api/types';
import type { Connector } from '../connector/connector';

export interface Copy {
  name: string;
  details: CopyDetails;
  source: Connector;
  sink: Connector;
  /** A role counts only if the user has it for both connectors. */
  canOperate: boolean;
  canEdit: boolean;
  reload(): void;
}

export interface CopyProps {
  copy: Copy;
}

export interface CopyDialogProps extends CopyProps {
  onClose(): void;
}
