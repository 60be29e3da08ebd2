import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { connect } from 'node:net';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { freePort, LOOPBACK, Server, writeProperties } from './process';

/** Any 16 bytes in URL-safe base64. */
const CLUSTER_ID = 'Y29ubmVjdC1ub2RlLXVpcw';

/** Options that favor a quick start over throughput. */
const JVM_OPTIONS = [
  '-Xmx384m',
  '-XX:+UseSerialGC',
  '-XX:TieredStopAtLevel=1',
  '-Dorg.slf4j.simpleLogger.defaultLogLevel=warn',
];

/** Formats the storage of a single-node Kafka cluster, and returns the broker without starting it. */
export async function createBroker(directory: string): Promise<{ broker: Server; bootstrap: string }> {
  const libs = resolve(process.env.KAFKA_LIBS ?? '../target/kafka/lib');
  if (!existsSync(libs)) throw new Error(`${libs} does not exist; set KAFKA_LIBS to the directory of Kafka's JARs`);
  const port = await freePort();
  const [bootstrap, controller] = [`${LOOPBACK}:${port}`, `${LOOPBACK}:${await freePort()}`];
  const properties = writeProperties(join(directory, 'server.properties'), {
    'process.roles': 'broker,controller',
    'node.id': 1,
    'controller.quorum.voters': `1@${controller}`,
    listeners: `PLAINTEXT://${bootstrap},CONTROLLER://${controller}`,
    'advertised.listeners': `PLAINTEXT://${bootstrap}`,
    'controller.listener.names': 'CONTROLLER',
    'log.dirs': join(directory, 'kafka'),
    'offsets.topic.replication.factor': 1,
    'offsets.topic.num.partitions': 1,
    'transaction.state.log.replication.factor': 1,
    'transaction.state.log.min.isr': 1,
    'transaction.state.log.num.partitions': 1,
    'group.initial.rebalance.delay.ms': 0,
    // Lets a killed broker register again sooner.
    'broker.session.timeout.ms': 3000,
    'broker.heartbeat.interval.ms': 500,
    'log.cleaner.dedupe.buffer.size': 4_194_304,
  });
  const java = [...JVM_OPTIONS, '-cp', `${libs}/*`];
  await promisify(execFile)('java', [...java, 'kafka.tools.StorageTool', 'format', '-t', CLUSTER_ID, '-c', properties]);
  const broker = new Server({
    program: 'java',
    arguments: [...java, 'kafka.Kafka', properties],
    directory,
    logFile: join(directory, 'broker.log'),
    isReady: () => acceptsConnections(port),
  });
  return { broker, bootstrap };
}

function acceptsConnections(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(port, LOOPBACK, () => {
      socket.destroy();
      resolve(true);
    });
    socket.on('error', () => resolve(false));
  });
}
