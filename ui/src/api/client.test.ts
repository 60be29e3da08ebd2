import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { api, path, request, setAuthenticator } from './client';

/** Answers each request with the next response, and returns the list of the requests. */
function respondWith(context: TestContext, ...responses: Response[]) {
  const requests: { url: string; headers: Headers }[] = [];
  context.mock.method(globalThis, 'fetch', async (url: string, init: RequestInit) => {
    requests.push({ url, headers: new Headers(init.headers) });
    return responses.shift() ?? Promise.reject(new TypeError('Failed to fetch'));
  });
  return requests;
}

test('URLs are relative, and names and notes are encoded', async (context) => {
  const requests = respondWith(context, new Response('{"a":1}', { headers: { ETag: 'W/"8"' } }));
  const options = { query: { expand: ['a&b', 'c'], since: null }, dryRun: true, ifMatch: '"7"', note: 'für\nmich' };
  const response = await request('PATCH', path`connectors/${'a/b?'}/config`, options);
  assert.deepEqual(response, { body: { a: 1 }, etag: '"8"', status: 200 });
  assert.equal(requests[0]?.url, '../connectors/a%2Fb%3F/config?expand=a%26b&expand=c&dryRun=true');
  assert.equal(requests[0]?.headers.get('If-Match'), '"7"');
  assert.equal(requests[0]?.headers.get('Change-Note'), 'f%C3%BCr%0Amich');
});

test('a name that would address another resource is refused', async (context) => {
  const requests = respondWith(context);
  await assert.rejects(api.delete(path`connectors/${'.'}/offsets`), { status: 400 });
  assert.equal(requests.length, 0);
});

test('errors have the status and the message of the worker', async (context) => {
  respondWith(
    context,
    new Response('{"error_code":404,"message":"no such connector"}', { status: 404 }),
    new Response('<html>', { status: 502 }),
    new Response('<html>'),
  );
  await assert.rejects(api.get('a'), { status: 404, message: 'no such connector' });
  await assert.rejects(api.get('a'), { status: 502, message: /HTTP status 502/ });
  await assert.rejects(api.get('a'), { status: 0, message: /not JSON/ });
  await assert.rejects(api.get('a'), { status: 0, message: /cannot be reached/ });
});

test('a rejected request is repeated once with renewed credentials', async (context) => {
  const requests = respondWith(context, new Response('', { status: 401 }), new Response('', { status: 401 }));
  let header = 'Bearer old';
  const recover = async () => {
    header = 'Bearer new';
    return true;
  };
  setAuthenticator({ header: () => header, recover });
  context.after(() => setAuthenticator({ header: () => null, recover: async () => false }));
  await assert.rejects(api.get('a'), { status: 401 });
  assert.deepEqual(
    requests.map(({ headers }) => headers.get('Authorization')),
    ['Bearer old', 'Bearer new'],
  );
});
