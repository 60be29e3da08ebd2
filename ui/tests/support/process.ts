import { type ChildProcess, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { closeSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { waitFor } from './wait';

export const LOOPBACK = '127.0.0.1';

const START_TIMEOUT_MS = 120_000;
const usedPorts = new Set<number>();

/** Returns a free port below the ephemeral range, so that no outgoing connection takes it while its server is down. */
export async function freePort(): Promise<number> {
  for (let attempt = 0; attempt < 1000; attempt++) {
    const port = randomInt(10_000, 15_000);
    if (usedPorts.has(port)) continue;
    usedPorts.add(port);
    const isFree = await new Promise((resolve) => {
      const server = createServer().on('error', () => resolve(false));
      server.listen(port, LOOPBACK, () => server.close(() => resolve(true)));
    });
    if (isFree) return port;
  }
  throw new Error('no free port between 10000 and 15000');
}

export function writeProperties(path: string, settings: Record<string, string | number>): string {
  const lines = Object.entries(settings).map(([name, value]) => `${name}=${value}\n`);
  writeFileSync(path, lines.join(''));
  return path;
}

interface ServerCommand {
  program: string;
  arguments: string[];
  directory: string;
  logFile: string;
  isReady: () => Promise<boolean>;
  /** The system user, for a program that refuses to run as root. */
  owner?: { uid: number; gid: number };
  /** Replaces SIGKILL, for a program that has to end its own child processes. */
  killSignal?: NodeJS.Signals;
}

/** A server process that can be killed and started again, and that never outlives this process. */
export class Server {
  private running?: { child: ChildProcess; exited: Promise<unknown> };

  constructor(private readonly command: ServerCommand) {}

  async start(): Promise<void> {
    const { program, directory, logFile, isReady, owner } = this.command;
    if (this.running) throw new Error(`${program} is already running`);
    const log = openSync(logFile, 'a');
    // A worker would take settings from the developer's CONNECT_* variables, and from several others.
    const { JAVA_HOME, TMPDIR, CONNECT_NODE_LOG } = process.env;
    // It needs a pg_dump that is as new as the server.
    const PATH = [process.env.CONNECT_NODE_TEST_POSTGRES, process.env.PATH].filter(Boolean).join(':');
    const env = { PATH, JAVA_HOME, TMPDIR, CONNECT_NODE_LOG };
    const child = spawn(program, this.command.arguments, {
      cwd: directory,
      env,
      stdio: ['ignore', log, log],
      ...owner,
    });
    closeSync(log);
    let failure: string | undefined;
    const exited = new Promise((resolve) => child.on('close', resolve));
    child.on('error', (error) => {
      failure = error.message;
    });
    child.on('close', (code, signal) => {
      failure ??= `it exited with ${signal ?? code}`;
      this.running = undefined;
    });
    this.running = { child, exited };
    killWithThisProcess(child);
    await waitFor(`${program} to start`, () => failure !== undefined || isReady(), START_TIMEOUT_MS);
    if (failure) throw new Error(`cannot start ${program}: ${failure}\n${this.log().slice(-4000)}`);
  }

  /** Kills the process immediately, like a machine failure. Its files are kept. */
  async kill(): Promise<void> {
    this.running?.child.kill(this.command.killSignal ?? 'SIGKILL');
    await this.running?.exited;
  }

  /** Makes the process unresponsive until `thaw`. */
  freeze(): void {
    this.running?.child.kill('SIGSTOP');
  }

  thaw(): void {
    this.running?.child.kill('SIGCONT');
  }

  get pid(): number | undefined {
    return this.running?.child.pid;
  }

  log(): string {
    return readFileSync(this.command.logFile, 'utf8');
  }
}

/** Starts a shell that kills `child` when its standard input closes, which happens however this process ends. */
export function killWithThisProcess(child: ChildProcess): void {
  if (child.pid === undefined) return;
  const watchdog = spawn('sh', ['-c', 'read -r _; kill -KILL "$1"', 'watchdog', String(child.pid)], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  child.on('exit', () => watchdog.kill('SIGKILL'));
}
