import { authorization, type User } from './users';
import { TIMEOUT_MS, waitFor } from './wait';

export type Config = Record<string, string>;

/** A REST client with which tests prepare a cluster and check what the page has done to it. */
export class Api {
  constructor(
    readonly url: string,
    private readonly user: User | null,
  ) {}

  /** Returns a client for another user. */
  as(user: User): Api {
    return new Api(this.url, user);
  }

  /** Sends a request, and returns the response whatever its status. */
  send(method: string, path: string, body?: unknown, headers: Record<string, string> = {}): Promise<Response> {
    return fetch(this.url + path, {
      method,
      headers: {
        'Content-Type': 'application/json',
        ...(this.user && { Authorization: authorization(this.user) }),
        ...headers,
      },
      body: body === undefined ? null : JSON.stringify(body),
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
  }

  /** Sends a request that must succeed, and returns the JSON in the response. */
  async call<T>(method: string, path: string, body?: unknown, headers?: Record<string, string>): Promise<T> {
    const response = await this.send(method, path, body, headers);
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path} returned ${response.status}: ${text}`);
    return text ? JSON.parse(text) : (undefined as T);
  }

  get<T>(path: string): Promise<T> {
    return this.call('GET', path);
  }

  /** Creates or replaces a connector. */
  put(name: string, config: Config, note?: string): Promise<void> {
    return this.call('PUT', connectorPath(name, '/config'), config, noteHeader(note));
  }

  patch(name: string, changes: Record<string, string | null>, note?: string): Promise<void> {
    return this.call('PATCH', connectorPath(name, '/config'), changes, noteHeader(note));
  }

  /** Returns the stored configuration, including its secrets if the user is an editor. */
  config(name: string): Promise<Config> {
    return this.get(connectorPath(name, '/config'));
  }

  setState(name: string, action: 'pause' | 'resume' | 'stop'): Promise<void> {
    return this.call('PUT', connectorPath(name, `/${action}`));
  }

  /** Appends records without keys to a topic, and creates the topic if necessary. */
  produce(topic: string, values: string[]): Promise<void> {
    const records = values.map((value) => ({ value }));
    return this.call('POST', `/topics/${encodeURIComponent(topic)}/records`, { records });
  }

  async waitForHealth(name: string, health: string): Promise<void> {
    let summary: { health: string } | undefined;
    await waitFor(`${name} to be ${health}`, async () => {
      ({ summary } = await this.get<{ summary: { health: string } }>(connectorPath(name, '/health')));
      return summary.health === health;
    }).catch((error: Error) => {
      throw new Error(`${error.message}; its last state was ${JSON.stringify(summary)}`);
    });
  }

  async deleteAllConnectors(): Promise<void> {
    const names = await this.get<string[]>('/connectors');
    await Promise.all(names.map((name) => this.call('DELETE', connectorPath(name))));
  }
}

export function connectorPath(name: string, rest = ''): string {
  return `/connectors/${encodeURIComponent(name)}${rest}`;
}

function noteHeader(note: string | undefined): Record<string, string> {
  return note === undefined ? {} : { 'Change-Note': encodeURIComponent(note) };
}
