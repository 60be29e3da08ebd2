// The bodies for database copies and their tables. Import them from types.ts.

import type { Config, ConnectionCheck, MissingWorker } from './types';

/** In a request, an absent option stays as it is. In a response, it stands for a setting that was written by hand. */
export interface CopyOptions {
  alter_source?: boolean;
  drop_in_target?: boolean;
  take_over?: string;
  private_topics?: boolean;
  tables?: string;
  exclude_tables?: string;
  exclude_columns?: string;
  mask_columns?: string;
  target_schema?: string;
}

export interface CopySummary {
  name: string;
  source: string;
  sink: string;
  has_private_topics: boolean;
  missing_connector: string | null;
}

export interface CopyDetails extends CopySummary {
  source_database: string;
  target_database: string;
  is_hiding_pending: boolean;
  is_promoted: boolean;
  options: CopyOptions;
}

export interface EndedCopy {
  connectors: string[];
  topics: string[];
  resources: string[];
  warnings: string[];
}

export interface ReplicationRequest extends CopyOptions {
  source: { url: string; password?: string };
  target: { url: string; password?: string };
  name?: string;
  prepare_schema?: boolean;
}

export interface ReplicationPlan {
  name: string;
  source: PlannedConnector;
  sink: PlannedConnector;
  notes: string[];
  version?: number;
}

export interface PlannedConnector {
  name: string;
  database: string;
  config: Config;
  exists: boolean;
  creates: string[];
  permits: string[];
  changes: string[];
  destructive_changes: string[];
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
  state: 'pending' | 'copying' | 'streaming' | 'waiting' | 'not_captured' | 'unsupported' | 'inactive';
  rows_done: number | null;
  /** An estimate. */
  rows_total: number | null;
  last_change_ms: number | null;
  problem: string | null;
  /** The SQL statement that fixes the problem. */
  statement: string | null;
  setting: string | null;
  unreadable?: boolean;
  marks: TableMark[];
  copy_requested_ms: number | null;
  verification: LastVerification | null;
}

/** A known difference between a table and its copy. */
export interface TableMark {
  difference: 'missing_rows' | 'extra_rows' | 'wrong_values';
  /** Why the table is marked, such as `verification`. Absent before version 0.6. */
  cause?: string;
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
  is_scheduled?: boolean;
}

export interface CopyTablesRequest {
  /** Absent for all tables. */
  tables?: string[];
}

export interface CopyTablesResponse {
  tables: string[] | null;
  waiting: string | null;
}

export type CopyState = 'caught_up' | 'behind' | 'copying' | 'needs_copy' | 'waiting' | 'not_running' | 'unknown';

export interface CopyAge {
  has_positions: boolean;
  state: CopyState;
  age_ms: number | null;
  complete_through_ms: number | null;
  commit_interval_ms?: number;
  time_ms: number;
}

export interface VerificationRequest {
  /** Absent for all tables. */
  tables?: string[];
}

export interface RepairRequest {
  id: string;
}

export interface Verification {
  id: string;
  sink: string;
  source: string;
  worker_id: string;
  state: 'running' | 'finished' | 'failed' | 'cancelled';
  equal: boolean;
  started_ms: number;
  activity: string | null;
  error: string | null;
  tables: VerifiedTable[];
}

export interface VerifiedTable {
  name: string;
  target: string | null;
  outcome: 'pending' | 'equal' | 'differs' | 'skipped';
  reason: string | null;
  rows: number;
  target_rows: number;
  missing: number;
  extra: number;
  changed: number;
  busy: number;
  /** Whether the counts are lower bounds. */
  partial: boolean;
  changed_columns: string[];
  mismatched_columns?: string[];
  ignored_columns: string[];
  examples: DifferingRow[];
}

export interface DifferingRow {
  difference: 'missing' | 'extra' | 'changed';
  key: Record<string, string | null>;
}
