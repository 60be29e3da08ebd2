// The worker lists the same settings as Kafka Connect, which leaves out those that only connect-node has.

import type { ConfigKeyInfo, ConnectorType } from '../api/types';

export interface Definition extends ConfigKeyInfo {
  choices?: string[];
}

const DEAD_LETTER_TOPIC = 'errors.deadletterqueue.topic.name';
const DEAD_LETTER_REPLICAS = 'errors.deadletterqueue.topic.replication.factor';
const DEAD_LETTER_HEADERS = 'errors.deadletterqueue.context.headers.enable';

/** The settings that become relevant once another one is set, in addition to the dependents in its definition. */
export const EXTRA_DEPENDENTS: ReadonlyMap<string, string[]> = new Map([
  [DEAD_LETTER_TOPIC, [DEAD_LETTER_REPLICAS, DEAD_LETTER_HEADERS]],
]);

function define(name: string, label: string, documentation: string, rest: Partial<Definition>): Definition {
  return {
    name,
    display_name: label,
    documentation,
    type: 'STRING',
    required: false,
    default_value: null,
    importance: 'MEDIUM',
    group: null,
    order_in_group: -1,
    width: 'MEDIUM',
    dependents: [],
    ...rest,
  };
}

const RESTART_POLICY = define('restart.policy', 'Automatic restarts', 'Whether the worker restarts failed tasks.', {
  default_value: 'on-outage',
  choices: ['never', 'on-outage', 'on-failure'],
});

const PUT_TOLERANCE = define(
  'errors.put.tolerance',
  'Tolerance of write errors',
  'Whether to skip records that the target system rejects. It requires errors.tolerance=all and a dead letter queue.',
  { default_value: 'none', choices: ['none', 'all'] },
);

const SOURCE_DEAD_LETTERS = [
  define(DEAD_LETTER_TOPIC, 'Dead letter queue', 'The topic that receives a copy of each bad record.', {}),
  define(DEAD_LETTER_REPLICAS, 'Replicas of the dead letter queue', 'Applies if the worker creates the topic.', {
    type: 'SHORT',
    default_value: '3',
  }),
  define(
    DEAD_LETTER_HEADERS,
    'Headers in the dead letter queue',
    "Whether the origin and the error of each copy have Kafka's header names.",
    {
      type: 'BOOLEAN',
      default_value: 'true',
    },
  ),
];

export function extraDefinitions(type: ConnectorType): Definition[] {
  return type === 'source' ? [...SOURCE_DEAD_LETTERS, RESTART_POLICY] : [PUT_TOLERANCE, RESTART_POLICY];
}
