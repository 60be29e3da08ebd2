import { api } from '../api/client';
import { useLoad } from '../api/hooks';
import type { Overview, PluginInfo } from '../api/types';
import { Button, Card, CopyButton, Empty, Icon } from '../components';
import { pluginLabel, plural } from '../format';
import { href } from '../router';
import { useSession } from '../session/session';

const MONITORING_ROLES = ['probe', 'monitor'];

function Starts() {
  const { data: plugins = [] } = useLoad((signal) => api.get<PluginInfo[]>('connector-plugins', { signal }), []);
  const generator = plugins.find((plugin) => pluginLabel(plugin.class) === 'Datagen');
  const command = `connect-node apply connectors/ --url ${new URL('..', location.href).href.replace(/\/$/, '')}`;
  return (
    <div class="panels starts">
      <section>
        <h3 class="row">
          <Icon name="plug" class="accent" /> Connect a system
        </h3>
        <p class="muted">Choose a source or a sink, and fill in its form. Each setting is checked as you type.</p>
        <div class="row wrap">
          <Button write href={href.create()}>
            Choose a plugin
          </Button>
          <Button write href={href.replicate()}>
            Copy a database
          </Button>
        </div>
      </section>
      {generator && (
        <section>
          <h3 class="row">
            <Icon name="play" class="accent" /> Try it with sample data
          </h3>
          <p class="muted">
            The data generator needs no other system. Watch its records pass through your transformations.
          </p>
          <Button write href={href.create({ class: generator.class })}>
            Generate records
          </Button>
        </section>
      )}
      <section>
        <h3 class="row">
          <Icon name="copy" class="accent" /> Bring your configurations
        </h3>
        <p class="muted">JSON and properties files from Kafka Connect work as they are.</p>
        <div class="row command">
          <code class="clip">{command}</code>
          <CopyButton text={command} label="Copy the command" />
        </div>
      </section>
    </div>
  );
}

/** The overview of a cluster without connectors. */
export function Welcome({ overview }: { overview: Overview }) {
  const { can, identity } = useSession();
  const seesAll = identity?.grants.some((grant) => grant.pattern === '*' && !MONITORING_ROLES.includes(grant.role));
  return (
    <Card>
      <Empty icon="plug" title={seesAll ? 'No connectors yet' : 'No connectors that you may view'}>
        <p>A connector moves records between Kafka and another system.</p>
        <p>This cluster has {plural(overview.workers.length, 'worker')} to run them.</p>
      </Empty>
      {can('edit') && <Starts />}
    </Card>
  );
}
