// Configurations of built-in plugins for tests and the demo.
import type { Config } from './api';

const TRANSFORMS = 'org.apache.kafka.connect.transforms';

/** Generates orders. Their field `coupon` is a string that one in `couponOneIn` times cannot be cast to a number. */
export function ordersSource(topic: string, rate = 10, couponOneIn = 5): Config {
  return {
    'connector.class': 'DatagenSource',
    topic,
    rate: String(rate),
    template: 'orders',
    fields: 'order_id,item,quantity,price,email,coupon',
    'field.email.type': 'string',
    'field.email.pattern': 'buyer-##@example.com',
    'field.coupon.type': 'choice',
    'field.coupon.values': ['WINTER10', ...Array.from({ length: couponOneIn - 1 }, (_, index) => 100 + index)].join(),
  };
}

export function templateSource(topic: string, template: string, rate = 10): Config {
  return { 'connector.class': 'DatagenSource', topic, template, rate: String(rate) };
}

/** Stalls while the file does not exist. */
export function fileSource(topic: string, file: string): Config {
  return { 'connector.class': 'FileStreamSource', topic, file };
}

export function fileSink(topics: string, file: string): Config {
  return { 'connector.class': 'FileStreamSink', topics, file };
}

export function sqliteSink(topics: string, file: string): Config {
  return {
    'connector.class': 'io.confluent.connect.jdbc.JdbcSinkConnector',
    topics,
    'connection.url': `jdbc:sqlite:${file}?journal_mode=WAL`,
    'auto.create': 'true',
  };
}

/** Settings for a sink of `ordersSource` that mask the address and cast the quantity. */
export const MASK_AND_CAST: Config = {
  transforms: 'mask,cast',
  'transforms.mask.type': `${TRANSFORMS}.MaskField$Value`,
  'transforms.mask.fields': 'email',
  'transforms.mask.replacement': '***',
  'transforms.cast.type': `${TRANSFORMS}.Cast$Value`,
  'transforms.cast.spec': 'quantity:int64',
};

/** A change to `MASK_AND_CAST` that rejects some orders. */
export const CAST_COUPON: Config = { 'transforms.cast.spec': 'quantity:int64,coupon:int32' };

export function deadLetterQueue(topic: string): Config {
  return {
    'errors.tolerance': 'all',
    'errors.deadletterqueue.topic.name': topic,
    'errors.deadletterqueue.topic.replication.factor': '1',
    'errors.deadletterqueue.context.headers.enable': 'true',
  };
}
