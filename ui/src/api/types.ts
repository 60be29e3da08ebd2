// The bodies of the REST API. They mirror crates/rest-model, which documents every field. `npm run check` compares
// them with the worker's OpenAPI document.
//
// Times are milliseconds since the Unix epoch, and rates are records per second. A figure that could not be measured is
// null or absent, never 0. Bodies that contain a `JsonNode` must be read and written with the functions in json.ts.

import type { JsonNode } from './json';

export type * from './table-types';

export type Config = Record<string, string>;

// Access

export type Role = 'probe' | 'monitor' | 'view' | 'operate' | 'edit' | 'admin';
export type SignInMethod = 'password' | 'token' | 'certificate' | 'oidc';

export interface WhoAmI {
  user: string | null;
  method: SignInMethod | null;
  groups: string[];
  groups_problem?: string;
  grants: GrantView[];
  has_roles: boolean;
  sign_in_methods: SignInMethod[];
  oidc?: OidcView;
}

export interface GrantView {
  role: Role;
  pattern: string;
  records: boolean;
}

export interface OidcView {
  issuer: string;
  audiences: string[];
  client_id: string | null;
  scopes?: string[];
  parameters?: Record<string, string>;
  uses_id_token?: boolean;
}

// Workers and the cluster

export interface ServerInfo {
  version: string;
  commit: string;
  kafka_cluster_id: string;
}

export interface HealthResponse {
  status: string;
  message: string;
}

export interface LoggerInfo {
  level: string;
  last_modified: number | null;
}

export interface MessageResponse {
  message: string;
}

export interface ErrorResponse {
  error_code: number;
  message: string;
}

export type CheckOutcome = 'ok' | 'skipped' | 'warning' | 'failure';

export interface ClusterChecks {
  checks: Check[];
}

export interface Check {
  name: string;
  outcome: CheckOutcome;
  message: string;
  remedy: string;
  workers: string[];
}

export interface ClusterView {
  worker: WorkerView;
  members: MemberView[];
  units?: UnitView[];
  next?: string;
}

export interface WorkerView {
  worker_id: string;
  incarnation: number | null;
  lease_age_ms: number | null;
  config_position: number;
  zombie_threads: number;
  zombies: ZombieView[];
}

export interface ZombieView {
  connector: string;
  task: number | null;
  phase: string;
  since_ms: number;
}

export interface MemberView {
  worker_id: string;
  incarnation: number;
  state: string;
  settled: boolean;
  load: number;
  version: string;
  heard: boolean | null;
  leased: boolean | null;
  rest_url: string;
}

export interface UnitView {
  name: string;
  owner: string | null;
  holder: HolderView | null;
  state: string | null;
  waiting: string | null;
  restart?: RestartView;
  stall?: StallView;
}

export interface HolderView {
  worker_id: string | null;
  incarnation: number;
}

export interface PlacementView {
  workers: WorkerPlacement[];
  drains: string[];
  pools: string[][];
  connectors: ConnectorPlacement[];
}

export interface WorkerPlacement {
  worker_id: string;
  name: string;
  labels: Record<string, string>;
  state: string;
  connectors: number;
  tasks: number;
}

export interface ConnectorPlacement {
  name: string;
  selector?: string;
  pool: number;
  worker_id: string | null;
  problem?: string;
  tasks: TaskPlacement[];
}

export interface TaskPlacement {
  task: number;
  worker_id: string | null;
  pinned_to?: string;
}

export interface RebalancePlan {
  moves: PlannedMove[];
  workers: PlannedWorker[];
  warnings: string[];
}

export interface PlannedMove {
  connector: string;
  task: number;
  from: string;
  to: string;
  cpu_cores: number;
}

export interface PlannedWorker {
  worker_id: string;
  cpu_cores: number;
  planned_cpu_cores: number;
}

export interface MoveTasksRequest {
  moves: TaskMove[];
}

export interface TaskMove {
  connector: string;
  task: number;
  to: string;
}

export interface EvictedWorker {
  worker_id: string;
  incarnation: number;
}

export interface TopicList {
  topics: Record<string, number>;
}

// Connectors

export type ConnectorType = 'source' | 'sink' | 'unknown';

export interface ConnectorTaskId {
  connector: string;
  task: number;
}

export interface CreateConnectorRequest {
  name: string;
  config: Config;
  initial_state?: 'RUNNING' | 'PAUSED' | 'STOPPED';
}

export interface ConnectorInfo {
  name: string;
  config: Config;
  tasks: ConnectorTaskId[];
  type: ConnectorType;
}

export interface ExpandedConnector {
  info?: ConnectorInfo;
  status?: ConnectorStatus;
  change?: ChangeInfo;
  target_state?: string;
}

export interface TaskInfo {
  id: ConnectorTaskId;
  config: Config;
}

export interface ActiveTopics {
  topics: string[];
}

export type DryRunAction = 'create' | 'update' | 'delete';

export interface DryRunResponse {
  dry_run: boolean;
  action: DryRunAction;
  name: string;
  config: Config;
  message: string;
  warnings?: ValidationWarning[];
}

export interface ConnectorStatus {
  name: string;
  connector: UnitStatus;
  tasks: TaskStatus[];
  type: ConnectorType;
}

export interface TaskStatus extends UnitStatus {
  id: number;
}

export interface UnitStatus {
  state: string;
  worker_id: string;
  version?: string | null;
  trace?: string;
  restart?: RestartView;
  stall?: StallView;
  skipped?: SkippedView;
  runtime?: string;
  waiting?: string;
  stale?: string;
}

export interface RestartView {
  breaker: 'open' | 'closed';
  attempt: number;
  since_ms: number;
  next_at_ms?: number;
  reason: string;
}

export interface StallView {
  since_ms: number;
  reason: string;
}

export interface SkippedView {
  count: number;
  last_ms: number;
  reason: string;
}

// Plugins and validation

export interface PluginInfo {
  class: string;
  /** `source`, `sink`, `transformation`, `predicate`, `converter` or `header_converter`. */
  type: string;
  version?: string;
}

export interface ConfigKeyInfo {
  name: string;
  /** The `ConfigDef` type, such as `STRING` or `INT`. */
  type: string;
  required: boolean;
  default_value: string | null;
  importance: 'HIGH' | 'MEDIUM' | 'LOW';
  documentation: string;
  group: string | null;
  order_in_group: number;
  width: 'NONE' | 'SHORT' | 'MEDIUM' | 'LONG';
  display_name: string;
  dependents: string[];
}

export interface ValidationResponse {
  name: string;
  error_count: number;
  groups: string[];
  configs: ValidatedSetting[];
  warnings?: ValidationWarning[];
}

export interface ValidationWarning {
  setting: string;
  message: string;
  suggestion?: string;
}

export interface ValidatedSetting {
  definition: ConfigKeyInfo | null;
  value: ConfigValueInfo | null;
}

export interface ConfigValueInfo {
  name: string;
  value: string | null;
  recommended_values: string[];
  errors: string[];
  visible: boolean;
}

export interface ConnectionTestResponse {
  name: string;
  worker_id: string;
  outcome: CheckOutcome;
  checks: ConnectionCheck[];
}

export interface ConnectionCheck {
  name: string;
  outcome: CheckOutcome;
  message: string;
  setting: string | null;
  remedy: string;
}

// Health, rates and logs

export type Health =
  | 'failed'
  | 'unknown'
  | 'paused'
  | 'stopped'
  | 'stalled'
  | 'dropping_records'
  | 'dead_letters'
  | 'at_risk'
  | 'behind'
  | 'quiet'
  | 'healthy';

export type HealthCounts = Record<Health | 'total', number>;

export interface Overview {
  cluster: string;
  worker_id: string;
  time_ms: number;
  cursor: string;
  incremental: boolean;
  kafka_outage?: string;
  workers: WorkerSummary[];
  missing: MissingWorker[];
  counts: HealthCounts;
  source_rate: number | null;
  sink_rate: number | null;
  problems: Problem[];
  connectors: ConnectorSummary[];
}

export interface WorkerSummary {
  worker_id: string;
  version: string;
  state: string;
  reaches_kafka: boolean | null;
  tasks: number;
  memory_bytes: number | null;
  cpu_cores?: number;
  name?: string;
  labels?: Record<string, string>;
}

export interface MissingWorker {
  worker_id: string;
  reason: string;
}

export interface ConnectorSummary {
  name: string;
  type: ConnectorType;
  class: string;
  health: Health;
  reason?: string;
  since_ms?: number;
  tasks: TaskCounts;
  topics: string[];
  rate?: number;
  cpu_cores?: number;
  lag_records?: number;
  lag_ms?: number;
  dead_letters?: number;
  changed?: LatestChange;
  backlog?: BacklogView;
  conditions?: ConditionView[];
}

export interface BacklogView {
  records?: number;
  bytes?: number;
  age_ms?: number;
  retained_bytes?: number;
}

export type ConditionSeverity = 'blocked' | 'warning' | 'info';

export interface ConditionView {
  severity: ConditionSeverity;
  message: string;
  task?: number;
  setting?: string;
  remedy?: string;
  since_ms: number;
  done?: number;
  total?: number;
}

export interface TaskCounts {
  total: number;
  running: number;
  failed: number;
}

export interface LatestChange {
  version: number;
  user: string;
  time_ms: number;
  note?: string;
}

export interface PrecedingChange extends LatestChange {
  connector: string;
}

export type SuggestedAction =
  | 'show_change'
  | 'restart_failed'
  | 'edit_config'
  | 'skip_record'
  | 'copy_tables'
  | 'resume'
  | 'show_logs'
  | 'show_dead_letters'
  | 'show_workers'
  | 'show_connectors';

export interface Problem {
  health: Health;
  cause: string;
  connectors: string[];
  tasks: number;
  since_ms?: number;
  next_restart_ms?: number;
  change?: PrecedingChange;
  action: SuggestedAction;
  setting?: string;
  rollback_version?: number;
  record?: FailedRecord;
  tables?: string[];
}

export interface FailedRecord {
  topic: string;
  partition: number;
  offset: number;
}

export interface ConnectorHealth {
  summary: ConnectorSummary;
  time_ms: number;
  problem?: Problem;
  connector: UnitHealth;
  tasks: UnitHealth[];
  pipeline: PipelineStep[];
  errors: RejectionCause[];
  rejected_rate: number | null;
  missing: MissingWorker[];
}

export interface UnitHealth {
  task: number | null;
  state: string;
  state_since_ms: number | null;
  worker_id: string | null;
  health: Health;
  reason?: string;
  trace?: string;
  failure?: FailureView;
  stall?: StallCauseView;
  restart?: RestartView;
  rate: number | null;
  lag_records: number | null;
  lag_ms: number | null;
  cpu_cores?: number;
}

export interface FailureView {
  phase?: string;
  step?: string;
  record?: FailedRecord;
  isolating: boolean;
  position?: number;
  error: DiagnosisView;
}

export interface StallCauseView {
  kind?: string;
  phase?: string;
  error: DiagnosisView;
}

export interface DiagnosisView {
  kind?: string;
  external: boolean;
  remedy?: string;
  setting?: string;
}

export interface PipelineStep {
  kind: 'topics' | 'converter' | 'transformation' | 'connector';
  name: string;
  class?: string;
  rate: number | null;
  filtered_rate: number | null;
  rejected_rate: number | null;
  failed: boolean;
}

export interface RejectionCause {
  step: string;
  cause: string;
  records: number;
  first_ms: number;
  last_ms: number;
}

/** Equally spaced values, in which null marks a gap. */
export type Samples = (number | null)[];

export interface ConnectorSeries {
  start_ms: number;
  step_ms: number;
  read: Samples;
  written: Samples;
  rejected: Samples;
  lag_records: Samples;
  lag_ms: Samples;
  missing: MissingWorker[];
}

export interface ClusterSeries {
  start_ms: number;
  step_ms: number;
  sources: Samples;
  sinks: Samples;
  connectors: Record<string, Samples>;
  missing: MissingWorker[];
}

export interface ConnectorLogs {
  lines: LogLine[];
  cursor: string;
  truncated: boolean;
  missing: MissingWorker[];
}

export interface LogLine {
  time_ms: number;
  level: string;
  worker_id: string;
  task: number | null;
  logger: string;
  message: string;
  withheld: boolean;
}

// History

export interface ChangeInfo {
  version: number;
  etag: string;
  time: number;
  user: string | null;
  note: string | null;
  outside: boolean;
  apply_set: string | null;
  applied_version: number | null;
  in_effect: boolean;
}

export interface HistoryPage {
  entries: HistoryEntry[];
  next: string | null;
  warning: string | null;
}

export interface HistoryEntry {
  id: string;
  connector: string;
  time: number;
  /**
   * `created`, `changed`, `rolled_back`, `deleted`, `paused`, `resumed`, `stopped`, `restarted`, `offsets_changed`,
   * `replayed`, `records_viewed`, `failed`, `recovered` or `dropped_records`. Later releases may add actions.
   */
  action: string;
  summary: string;
  user: string | null;
  note: string | null;
  outside: boolean;
  apply_set: string | null;
  version: number | null;
  restored_version: number | null;
  task: number | null;
  worker: string | null;
  changes: SettingChange[];
  config: Config | null;
}

/** Secrets are hidden, so `before` and `after` can be equal. */
export interface SettingChange {
  name: string;
  before: string | null;
  after: string | null;
}

export interface RollbackRequest {
  version?: number;
  secrets?: Config;
}

export interface RollbackResponse {
  dry_run: boolean;
  name: string;
  action: DryRunAction;
  restored_version: number;
  version: number;
  replaced_etag: string | null;
  changes: SettingChange[];
  config: Config;
  lifted_rules?: string[];
  missing_secrets: string[];
  dead_letters?: RollbackDeadLetters;
  message: string;
}

export interface RollbackDeadLetters {
  topic: string;
  records: number;
  loses_queue: boolean;
  replay_obstacle: string | null;
}

// Offsets and savepoints. Read these with `parseOffsetsBody`.

export interface ConnectorOffsets {
  offsets: ConnectorOffset[];
}

export interface ConnectorOffset {
  partition: JsonNode;
  offset: JsonNode | null;
}

export interface AlterOffsetsRequest {
  offsets: OffsetChange[];
}

export interface OffsetChange {
  partition: JsonNode;
  /** Null removes the offset. */
  offset: JsonNode | null;
}

export interface OffsetsPreview {
  offsets: PartitionPreview[];
}

export interface PartitionPreview {
  partition: JsonNode;
  from: JsonNode | null;
  to: JsonNode | null;
  read_again?: JsonNode;
  left_out?: JsonNode;
}

export interface MoveOffsetsRequest {
  at?: string;
  offsets?: OffsetChange[];
  reset?: boolean;
  savepoint?: string;
  /** The offsets are 64-bit integers. */
  skip?: { topic: string; partition: number; offset: JsonNode; position: JsonNode; phase: string }[];
}

export interface MoveOffsetsResponse {
  offsets: PartitionPreview[];
  savepoint: string | null;
  state: 'RUNNING' | 'PAUSED' | 'STOPPED';
}

export interface SavepointList {
  savepoints: SavepointSummary[];
}

export interface SavepointSummary {
  name: string;
  saved_ms: number;
}

export interface SavepointInfo extends SavepointSummary {
  offsets: ConnectorOffset[];
}

// Records, the tap and dry runs. Read these with `parseRecordsBody`.

/** Bytes (a string or `{"base64": ...}`) in a raw record, and otherwise Connect data, with or without a schema. */
export type RecordData = JsonNode;

export interface RecordView {
  topic: string;
  key: RecordData | null;
  value: RecordData | null;
  headers: HeaderView[];
  timestamp: number | null;
  partition: number | null;
  offset?: JsonNode;
  raw?: boolean;
  truncated?: boolean;
}

export interface HeaderView {
  key: string;
  value: RecordData | null;
}

export interface TapResponse {
  steps: string[];
  samples: TapSample[];
  last_rejected: TapSample[];
  cursor: string;
  tasks: number[];
  missing: MissingWorker[];
}

export interface TapSample {
  task: number;
  worker_id: string;
  time: number;
  trace: RecordTrace;
}

export interface RecordTrace {
  input: RecordView;
  steps: StepTrace[];
}

export type StepKind = 'converter' | 'transformation' | 'task';
export type StepOutcome = 'passed' | 'bypassed' | 'filtered' | 'rejected';

export interface StepTrace {
  kind: StepKind;
  name: string;
  outcome: StepOutcome;
  record?: RecordView;
  error?: string;
}

export type TrialInput = 'topic' | 'tap' | 'dead-letters';

export interface TrialRequest {
  config?: Config;
  patch?: Record<string, string | null>;
  /** Each one is a `RecordView`, or the parsed text of one. */
  records?: (RecordView | JsonNode)[];
  from?: TrialInput;
  limit?: number;
}

export interface TrialResponse {
  steps: string[];
  results: RecordTrace[];
  missing: MissingWorker[];
  note?: string;
  warnings?: ConditionView[];
}

// Migration

export interface MigrationStatus {
  source: string;
  target: string;
  time_ms: number;
  topics: TopicMigration[];
  groups: GroupMigration[];
  problems: MigrationProblem[];
  warnings: string[];
}

export interface TopicMigration {
  topic: string;
  remote_topic: string;
  partitions: number;
  state: string;
  uncopied: number | null;
  mirror_state?: string;
}

export interface GroupMigration {
  group: string;
  state: string;
  may_repeat: number;
  offsets: GroupOffset[];
}

export interface GroupOffset {
  topic: string;
  partition: number;
  source_offset: number | null;
  target_offset: number | null;
  committed_offset: number | null;
  checkpoint: CheckpointView | null;
}

export interface CheckpointView {
  source_offset: number;
  target_offset: number;
  time_ms: number;
}

export interface MigrationProblem {
  kind: string;
  temporary: boolean;
  topic: string | null;
  group: string | null;
  message: string;
}

// Dead letters

export interface DeadLetterSummary {
  connector: string;
  topic: string;
  records: number;
  not_replayed: number;
  left_out: number;
  newest: number | null;
  estimated: boolean;
  causes: DeadLetterCause[];
  replay: ReplayStatus | null;
}

export interface DeadLetterCause {
  stage: string | null;
  class: string | null;
  exception: string | null;
  message: string | null;
  records: number;
  not_replayed: number;
  oldest: number | null;
  newest: number | null;
}

/** Read this with `parseRecordsBody`. */
export interface DeadLetterPage {
  records: DeadLetter[];
  next: string | null;
}

export interface DeadLetter {
  topic: string;
  partition: number;
  offset: JsonNode;
  timestamp: number | null;
  original: TopicPosition | null;
  source: SourcePosition | null;
  connector: string | null;
  task: string | null;
  stage: string | null;
  class: string | null;
  exception: string | null;
  message: string | null;
  trace: string | null;
  replayed?: boolean;
  left_out?: boolean;
  key?: RecordData | null;
  value?: RecordData | null;
  headers?: HeaderView[];
  raw?: boolean;
}

export interface TopicPosition {
  topic: string;
  partition: number;
  offset: JsonNode;
}

/** The partition and offset are JSON text. */
export interface SourcePosition {
  partition: string;
  offset: string;
  topic: string;
}

export interface ReplayRequest {
  from?: number;
  since?: number;
  left_out?: boolean;
  topic?: string;
}

export interface ReplayResponse {
  topic: string;
  records: number;
  left_out: number;
  estimated: boolean;
  replay: ReplayStatus | null;
}

export type ReplayState = 'waiting' | 'running' | 'completed' | 'failed' | 'cancelled';

export interface ReplayStatus {
  id: string;
  state: ReplayState;
  reason: string | null;
  worker_id: string | null;
  requested_ms: number;
  updated_ms: number | null;
  records: number;
  written: number;
  rejected: number;
  duplicates: number;
}
