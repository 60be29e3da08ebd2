// Sends requests to the worker that serves the page.

import { stringifyJson } from './json';
import { hasDotSegment, type Query, queryString } from './url';

export { path } from './url';

/** The worker ends a request after 90 s. */
const WRITE_TIMEOUT_MS = 100_000;
const READ_TIMEOUT_MS = 30_000;

type Method = 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE';

export interface RequestOptions<T = unknown> {
  query?: Query;
  body?: unknown;
  signal?: AbortSignal;
  ifMatch?: string | null;
  ifNoneMatch?: string | null;
  /** The reason for the change, which is recorded in the history. */
  note?: string | null;
  dryRun?: boolean;
  timeoutMs?: number;
  /** Replaces `JSON.parse` for a successful response. */
  parse?: (text: string) => T;
  /** Replaces the session's `Authorization` header. Null sends none. A 401 then does not end the session. */
  authorization?: string | null;
}

export interface ApiResponse<T> {
  body: T;
  etag: string | null;
  status: number;
}

export class ApiError extends Error {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number;

  constructor(status: number, message: string) {
    super(message);
    this.status = status;
  }
}

export function errorMessage(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export function toApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(0, errorMessage(error));
}

/** Returns whether an older worker, a proxy or a REST extension may have rejected a path that it does not know. */
export function isUnknownPath(error: unknown): boolean {
  return [400, 403, 404, 405].includes(toApiError(error).status);
}

export interface Authenticator {
  /** Returns the `Authorization` header. */
  header(): string | null;
  /** Is called when the worker has rejected `header`. Resolves to true if there are new credentials to try. */
  recover(header: string | null): Promise<boolean>;
}

let authenticator: Authenticator = { header: () => null, recover: async () => false };

export function setAuthenticator(value: Authenticator): void {
  authenticator = value;
}

function headersFor(options: RequestOptions, authorization: string | null): Record<string, string> {
  const headers = {
    Accept: 'application/json',
    // With this header, the worker's 401 does not make the browser show its own password prompt.
    'X-Requested-With': 'fetch',
    // Without this header, a worker sends only Kafka Connect's fields.
    'Extended-Response': 'true',
    Authorization: authorization,
    'Content-Type': options.body === undefined ? null : 'application/json',
    'If-Match': options.ifMatch,
    'If-None-Match': options.ifNoneMatch,
    'Change-Note': options.note && encodeURIComponent(options.note),
  };
  return Object.fromEntries(Object.entries(headers).filter((entry): entry is [string, string] => Boolean(entry[1])));
}

/** Returns the worker's message. A proxy's error page is not shown. */
function failureMessage(status: number, text: string): string {
  try {
    const { message } = JSON.parse(text) as { message?: unknown };
    if (typeof message === 'string' && message) return message;
  } catch {
    // The body is not JSON.
  }
  return `The request failed with HTTP status ${status}.`;
}

async function send(method: Method, path: string, options: RequestOptions, authorization: string | null) {
  const timeoutMs = options.timeoutMs ?? (method === 'GET' ? READ_TIMEOUT_MS : WRITE_TIMEOUT_MS);
  const controller = new AbortController();
  const abort = () => controller.abort();
  const timer = setTimeout(abort, timeoutMs);
  options.signal?.addEventListener('abort', abort);
  try {
    options.signal?.throwIfAborted();
    const query = queryString({ ...options.query, ...(options.dryRun && { dryRun: true }) });
    const response = await fetch(`../${path}${query}`, {
      method,
      headers: headersFor(options, authorization),
      body: options.body === undefined ? null : stringifyJson(options.body),
      cache: 'no-store',
      signal: controller.signal,
    });
    return { response, text: await response.text() };
  } catch {
    options.signal?.throwIfAborted();
    const cause = controller.signal.aborted
      ? `The worker did not respond within ${timeoutMs / 1000} s.`
      : 'The worker cannot be reached.';
    throw new ApiError(0, cause);
  } finally {
    clearTimeout(timer);
    options.signal?.removeEventListener('abort', abort);
  }
}

/** Sends a request to a path such as `connectors`. Throws an `ApiError` unless the status is 2xx. */
export async function request<T>(
  method: Method,
  path: string,
  options: RequestOptions<T> = {},
): Promise<ApiResponse<T>> {
  if (hasDotSegment(path)) {
    throw new ApiError(400, 'A browser cannot address the names "." and "..". Use the command line instead.');
  }
  const usesSession = options.authorization === undefined;
  const header = options.authorization === undefined ? authenticator.header() : options.authorization;
  let { response, text } = await send(method, path, options, header);
  if (response.status === 401 && usesSession && (await authenticator.recover(header))) {
    ({ response, text } = await send(method, path, options, authenticator.header()));
  }
  if (!response.ok) throw new ApiError(response.status, failureMessage(response.status, text));
  try {
    const body = (text ? (options.parse ?? JSON.parse)(text) : undefined) as T;
    // A proxy that compresses responses makes their tags weak, and a weak tag never satisfies If-Match.
    return { body, etag: response.headers.get('ETag')?.replace(/^W\//, '') ?? null, status: response.status };
  } catch {
    throw new ApiError(0, 'The response is not JSON. A proxy may have answered instead of the worker.');
  }
}

function bodyOf(method: Method) {
  return async <T = void>(path: string, options?: RequestOptions<T>): Promise<T> =>
    (await request(method, path, options)).body;
}

/** Like `request`, but resolves to the body. */
export const api = {
  get: bodyOf('GET'),
  post: bodyOf('POST'),
  put: bodyOf('PUT'),
  patch: bodyOf('PATCH'),
  delete: bodyOf('DELETE'),
};
