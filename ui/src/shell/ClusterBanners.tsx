import { useCluster } from '../cluster/cluster';
import { Banner, Button } from '../components';
import { formatTime, listNames, sentence } from '../format';
import { href } from '../router';

/** Ends a message from the worker with exactly one period. */
const asSentence = (text: string) => `${sentence(text).replace(/\.$/, '')}.`;

function CurrentBanner({ onWorkersPage }: { onWorkersPage: boolean }) {
  const { overview, error, reload } = useCluster();
  if (!overview || error?.status === 401) return null;
  if (error) {
    return (
      <Banner
        tone="bad"
        title={
          [0, 502, 504].includes(error.status) ? 'The connection to the worker is lost' : 'This page is not up to date'
        }
        actions={
          <Button icon="restart" onClick={reload}>
            Try now
          </Button>
        }
      >
        {asSentence(error.message)} This page shows the state at {formatTime(overview.time_ms)}, and keeps trying.
      </Banner>
    );
  }
  const showWorkers = !onWorkersPage && <Button href={href.workers()}>Show workers</Button>;
  if (overview.kafka_outage) {
    return (
      <Banner tone="bad" title={`${overview.worker_id} cannot reach Kafka`} actions={showWorkers}>
        {asSentence(overview.kafka_outage)} Statuses may be out of date, and changes are disabled until Kafka is back.
      </Banner>
    );
  }
  const [first, ...others] = overview.missing;
  if (!first) return null;
  const names = listNames(overview.missing.map((worker) => worker.worker_id));
  return (
    <Banner tone="warn" title={`${names} ${others.length > 0 ? 'do' : 'does'} not respond`} actions={showWorkers}>
      {others.length > 0
        ? 'Rates, lag and logs of their tasks are missing.'
        : `${asSentence(first.reason)} Rates, lag and logs of its tasks are missing.`}
    </Banner>
  );
}

/** Reports the most serious condition that affects every view. */
export function ClusterBanners(props: { onWorkersPage: boolean }) {
  return (
    <div class="cluster-banners" role="alert">
      <CurrentBanner {...props} />
    </div>
  );
}
