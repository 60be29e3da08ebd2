import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Configuration, Provider } from 'oidc-provider';
import { CLIENT_ID } from './issuer';
import { LOOPBACK } from './process';

/** The resource for which the provider issues access tokens as JWTs. Without one, they are opaque. */
export const RESOURCE = 'urn:example:connect';
export const RESOURCE_SCOPE = 'manage';

const USER = 'oidc-user';
const GROUPS = ['shop'];
const LIFETIME_SECONDS = 3600;

function configuration(redirectUri: string): Configuration {
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const artifacts = ['AccessToken', 'Grant', 'IdToken', 'Interaction', 'RefreshToken', 'Session'];
  return {
    clients: [
      {
        client_id: CLIENT_ID,
        token_endpoint_auth_method: 'none',
        grant_types: ['authorization_code', 'refresh_token'],
        redirect_uris: [redirectUri],
      },
    ],
    clientBasedCORS: (_, origin) => origin === new URL(redirectUri).origin,
    jwks: { keys: [privateKey.export({ format: 'jwk' })] },
    cookies: { keys: ['only for tests'] },
    ttl: Object.fromEntries(artifacts.map((name) => [name, LIFETIME_SECONDS])),
    claims: { openid: ['sub'], groups: ['groups'] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: GROUPS }) }),
    extraTokenClaims: () => ({ groups: GROUPS }),
    features: {
      // The built-in sign-in pages load a font from the internet.
      devInteractions: { enabled: false },
      resourceIndicators: {
        enabled: true,
        getResourceServerInfo: (_, audience) => ({ audience, scope: RESOURCE_SCOPE, accessTokenFormat: 'jwt' }),
      },
    },
  };
}

/** The `oidc-provider` package, which signs in the user `oidc-user` of the group `shop` without asking. */
export class OidcProvider {
  /** The successful token requests, by their `grant_type`. */
  readonly grants: unknown[] = [];
  /** Makes the requests fail whose path starts with `path`. */
  outage: { path: string; kind: 'down' | 'hanging' } | null = null;
  /** Makes sign-ins fail with this description. */
  denial: string | null = null;
  private handle = (_: IncomingMessage, response: ServerResponse): unknown => response.writeHead(503).end();
  private readonly server = createServer((request, response) => void this.handle(request, response));

  /** Takes a port. The provider is unavailable until `register` is called. */
  static async start(): Promise<OidcProvider> {
    const provider = new OidcProvider();
    await once(provider.server.listen(0, LOOPBACK), 'listening');
    return provider;
  }

  get url(): string {
    return `http://${LOOPBACK}:${(this.server.address() as AddressInfo).port}`;
  }

  /** Registers the UI as a public client. */
  async register(redirectUri: string): Promise<void> {
    // A static import would slow down the tests that do not use the package.
    const { Provider } = await import('oidc-provider');
    const provider = new Provider(this.url, configuration(redirectUri));
    provider.on('grant.success', (context) => this.grants.push(context.oidc.params?.grant_type));

    const respond = provider.callback();
    this.handle = (request, response) => {
      const { outage, denial } = this;
      if (outage && request.url?.startsWith(outage.path)) return outage.kind === 'down' && response.destroy();
      if (!request.url?.startsWith('/interaction/')) return respond(request, response);
      if (!denial) return consent(provider, request, response);

      return provider.interactionFinished(request, response, { error: 'access_denied', error_description: denial });
    };
  }

  close(): void {
    this.server.close();
    this.server.closeAllConnections();
  }
}

/** Signs the user in, and grants what the client has requested. */
async function consent(provider: Provider, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: USER, clientId: CLIENT_ID });
  grant.addOIDCScope(String(params.scope));
  if (params.resource) grant.addResourceScope(String(params.resource), RESOURCE_SCOPE);

  const grantId = await grant.save();
  await provider.interactionFinished(request, response, { login: { accountId: USER }, consent: { grantId } });
}
