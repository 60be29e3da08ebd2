import { createHash, generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { LOOPBACK } from './process';

export const CLIENT_ID = 'connect-ui';
export const AUDIENCE = 'connect';

const encode = (value: unknown) => Buffer.from(JSON.stringify(value)).toString('base64url');

/** An OpenID Connect provider that signs in the user `oidc-user` of the group `shop` without asking. It checks PKCE. */
export class Issuer {
  /** Makes the next sign-in fail with this description. */
  refusal: string | null = null;
  /** The successful token requests, by their `grant_type`. */
  readonly grants: string[] = [];
  /** Each can be used once. */
  readonly refreshTokens = new Set<string>();
  private readonly codes = new Map<string, URLSearchParams>();
  private readonly keys = generateKeyPairSync('rsa', { modulusLength: 2048 });
  private readonly server = createServer((request, response) => void this.respond(request, response));

  static async start(): Promise<Issuer> {
    const issuer = new Issuer();
    await once(issuer.server.listen(0, LOOPBACK), 'listening');
    return issuer;
  }

  get url(): string {
    return `http://${LOOPBACK}:${(this.server.address() as AddressInfo).port}`;
  }

  close(): void {
    this.server.close();
    this.server.closeAllConnections();
  }

  /** Returns a signed token. A negative lifetime gives one that has expired. */
  token(audience: string, lifetimeSeconds = 3600): string {
    const iat = Math.floor(Date.now() / 1000);
    const claims = {
      iss: this.url,
      aud: audience,
      sub: 'oidc-user',
      groups: ['shop'],
      iat,
      exp: iat + lifetimeSeconds,
    };
    const content = `${encode({ alg: 'RS256', kid: 'key' })}.${encode({ ...claims, jti: randomUUID() })}`;
    return `${content}.${sign('sha256', Buffer.from(content), this.keys.privateKey).toString('base64url')}`;
  }

  private async respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { url } = this;
    const { pathname, searchParams } = new URL(request.url ?? '/', url);
    const json = (status: number, body: unknown) => {
      response.writeHead(status, { 'Content-Type': 'application/json', 'Access-Control-Allow-Origin': '*' });
      response.end(JSON.stringify(body));
    };
    if (pathname === '/.well-known/openid-configuration') {
      json(200, {
        issuer: url,
        jwks_uri: `${url}/keys`,
        authorization_endpoint: `${url}/authorize`,
        token_endpoint: `${url}/token`,
      });
    } else if (pathname === '/keys') {
      json(200, { keys: [{ ...this.keys.publicKey.export({ format: 'jwk' }), kid: 'key', alg: 'RS256', use: 'sig' }] });
    } else if (pathname === '/authorize') {
      response
        .writeHead(302, { Location: `${searchParams.get('redirect_uri')}?${this.authorize(searchParams)}` })
        .end();
    } else if (pathname === '/token') {
      const tokens = this.redeem(new URLSearchParams(await text(request)));
      json(tokens ? 200 : 400, tokens ?? { error: 'invalid_grant' });
    } else {
      json(404, {});
    }
  }

  private authorize(request: URLSearchParams): URLSearchParams {
    const state = request.get('state') ?? '';
    const { refusal } = this;
    this.refusal = null;
    if (refusal) return new URLSearchParams({ state, error: 'access_denied', error_description: refusal });
    const code = randomUUID();
    this.codes.set(code, request);
    return new URLSearchParams({ state, code });
  }

  private redeem(form: URLSearchParams) {
    const code = form.get('code') ?? '';
    const authorized = this.codes.get(code);
    const challenge = createHash('sha256')
      .update(form.get('code_verifier') ?? '')
      .digest('base64url');
    const isValid = this.codes.delete(code)
      ? authorized?.get('code_challenge') === challenge && authorized.get('redirect_uri') === form.get('redirect_uri')
      : this.refreshTokens.delete(form.get('refresh_token') ?? '');
    if (!isValid || form.get('client_id') !== CLIENT_ID) return null;
    const refresh_token = randomUUID();
    this.refreshTokens.add(refresh_token);
    this.grants.push(form.get('grant_type') ?? '');
    return { token_type: 'Bearer', access_token: this.token(AUDIENCE), id_token: this.token(CLIENT_ID), refresh_token };
  }
}
