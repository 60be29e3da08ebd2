// The bodies for database copies and their tables. Import them from types.ts.

import type { Config, ConnectionCheck, MissingWorker } from './types';

export interface ReplicationRequest {
  source: { url: string; password?: string };
  target: { url: string; password?: string };
  tables?: string;
  name?: string;
}

export interface ReplicationPlan {
  name: string;
  source: PlannedConnector;
  sink: PlannedConnector;
}

export interface PlannedConnector {
  name: string;
  database: string;
  config: Config;
  exists: boolean;
  creates: string[];
  checks: ConnectionCheck[];
  needs_password: boolean;
}

export interface CopyPlugins {
  sources: CopyPlugin[];
  targets: CopyPlugin[];
}

export interface CopyPlugin {
  classes: string[];
  products: string[];
  url_forms: string[];
  settings: Config;
  copy_settings: Config;
  copy_effects: string[];
  namespace_field: string | null;
}

export interface ExternalResources {
  resources: string[];
}

export interface TableList {
  tables: TableView[];
  time_ms: number;
  missing: MissingWorker[];
  can_copy: boolean;
}

export interface TableView {
  name: string;
  topic: string | null;
  state: 'pending' | 'copying' | 'streaming' | 'waiting' | 'not_captured' | 'inactive';
  rows_done: number | null;
  /** An estimate. */
  rows_total: number | null;
  last_change_ms: number | null;
  problem: string | null;
  /** The SQL statement that fixes the problem. */
  statement: string | null;
  setting: string | null;
  marks: TableMark[];
  copy_requested_ms: number | null;
  verification: LastVerification | null;
}

/** A known difference between a table and its copy. */
export interface TableMark {
  difference: 'missing_rows' | 'extra_rows' | 'wrong_values';
  message: string;
  since_ms: number;
}

export interface DismissMarksRequest {
  tables: string[];
}

export interface LastVerification {
  outcome: 'equal' | 'differs' | 'skipped';
  time_ms: number;
  rows: number;
  missing: number;
  extra: number;
  changed: number;
  undecided: number;
}

export interface CopyTablesRequest {
  /** Absent for all tables. */
  tables?: string[];
}

export interface CopyTablesResponse {
  tables: string[] | null;
  waiting: string | null;
}
