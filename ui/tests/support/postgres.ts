import { execFile, execFileSync } from 'node:child_process';
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { freePort, LOOPBACK, Server } from './process';

/** Where Debian installs the binaries of each version. */
const INSTALL_DIRECTORY = '/usr/lib/postgresql';
const SUPERUSER = 'postgres';

/** The superuser needs no password, and all other users do. */
const AUTHENTICATION = `host all ${SUPERUSER} ${LOOPBACK}/32 trust\nhost all all ${LOOPBACK}/32 scram-sha-256\n`;

const run = promisify(execFile);

export interface Postgres {
  port: number;
  /** Runs each statement as the superuser, and returns the output. */
  sql(database: string, ...statements: string[]): Promise<string>;
  stop(): Promise<void>;
}

function program(name: string): string {
  const selected = process.env.CONNECT_NODE_TEST_POSTGRES;
  if (selected) return join(selected, name);

  const versions = existsSync(INSTALL_DIRECTORY) ? readdirSync(INSTALL_DIRECTORY).map(Number) : [];
  if (versions.length === 0) throw new Error('PostgreSQL is not installed; on Debian: apt install postgresql');
  return join(INSTALL_DIRECTORY, String(Math.max(...versions)), 'bin', name);
}

/** PostgreSQL refuses to run as root. */
function findOwner(): { uid: number; gid: number } | undefined {
  const id = (option: string) => Number(execFileSync('id', [option, SUPERUSER], { encoding: 'utf8' }));
  return process.getuid?.() === 0 ? { uid: id('-u'), gid: id('-g') } : undefined;
}

/** Starts a server with logical decoding. */
export async function startPostgres(): Promise<Postgres> {
  const owner = findOwner();
  // Another user cannot enter the temporary directory of the test run.
  const directory = mkdtempSync('/tmp/connect-ui-postgres-');
  const removeFiles = () => rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  process.once('exit', removeFiles);
  if (owner) chownSync(directory, owner.uid, owner.gid);

  const data = join(directory, 'data');
  const options = ['-U', SUPERUSER, '-E', 'UTF8', '--locale=C.UTF-8', '--no-sync'];
  await run(program('initdb'), ['-D', data, ...options], { cwd: directory, ...owner });
  writeFileSync(join(data, 'pg_hba.conf'), AUTHENTICATION);

  const port = await freePort();
  const address = ['-h', LOOPBACK, '-p', String(port)];
  async function sql(database: string, ...statements: string[]): Promise<string> {
    const login = [...address, '-U', SUPERUSER, '-d', database];
    const commands = statements.flatMap((statement) => ['-c', statement]);
    const { stdout } = await run(program('psql'), [...login, '-qAtX', '-v', 'ON_ERROR_STOP=1', ...commands]);
    return stdout.trimEnd();
  }

  const server = new Server({
    program: program('postgres'),
    arguments: ['-D', data, '-k', directory, ...address, '-c', 'wal_level=logical', '-c', 'fsync=off'],
    directory,
    logFile: join(directory, 'postgres.log'),
    isReady: () => sql('postgres', 'SELECT 1').then(Boolean, () => false),
    owner,
    killSignal: 'SIGQUIT',
  });
  await server.start();
  return { port, sql, stop: () => server.kill().then(removeFiles) };
}
