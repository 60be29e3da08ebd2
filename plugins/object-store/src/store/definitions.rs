//! Lists the settings that choose a store and log in to it.

use connect_api::{ConfigDef, ConfigKey, Importance, Type, Width};

use self::StoreFamily::{AivenS3, ConfluentAzure, ConfluentGcs, ConfluentHdfs, ConfluentS3, Native};

/// The connector classes that share the names of their store settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFamily {
    /// Our own classes, whose `store.url` can name any store.
    Native,
    ConfluentS3,
    ConfluentGcs,
    ConfluentAzure,
    /// Confluent's HDFS 2 and HDFS 3 sinks.
    ConfluentHdfs,
    AivenS3,
}

/// A setting's name, type and documentation.
type Setting = (&'static str, Type, &'static str);

const REQUIRED: [(StoreFamily, &str); 3] =
    [(Native, "store.url"), (ConfluentS3, "s3.bucket.name"), (ConfluentGcs, "gcs.bucket.name")];

const IGNORED: &str = "Accepted for compatibility. It has no effect.";
const PROXY_URL: &str = "The URL of an HTTP proxy for requests to the store. The default comes from HTTPS_PROXY and \
                         NO_PROXY.";
const PROXY_USER: &str = "The user name for the proxy.";
const PROXY_PASSWORD: &str = "The password for the proxy.";

#[rustfmt::skip]
const SETTINGS: &[(&[StoreFamily], &[Setting])] = &[
    (&[Native], &[
        ("store.url", Type::String, "Where the files are: s3://bucket/prefix, gs://bucket/prefix, \
            az://container/prefix, abfss://container@account.dfs.core.windows.net/prefix, hdfs://host:port/path, \
            file:///path or an absolute path."),
        ("store.endpoint", Type::String, "The URL of a compatible service, a private endpoint or an emulator."),
        ("store.proxy.url", Type::String, PROXY_URL),
        ("store.proxy.user", Type::String, PROXY_USER),
        ("store.proxy.password", Type::Password, PROXY_PASSWORD),
    ]),
    (&[ConfluentS3], &[("s3.bucket.name", Type::String, "The S3 bucket.")]),
    (&[ConfluentGcs], &[("gcs.bucket.name", Type::String, "The GCS bucket.")]),
    (&[ConfluentAzure], &[("azblob.container.name", Type::String, "The container. The default is \"default\".")]),
    (&[ConfluentS3, ConfluentGcs, ConfluentAzure], &[
        ("store.url", Type::String, "The URL of a compatible service, a private endpoint or an emulator."),
    ]),
    (&[AivenS3], &[
        ("aws.s3.bucket.name", Type::String, "The S3 bucket."),
        ("aws.s3.region", Type::String, "The region of the bucket. The default is us-east-1."),
        ("aws.s3.endpoint", Type::String, "The URL of a service that is compatible with S3."),
        ("aws.s3.sse.algorithm", Type::String, "The server-side encryption: AES256, aws:kms or aws:kms:dsse."),
        ("aws.credentials.provider", Type::String, "A credentials provider class of the AWS SDK."),
        ("aws_s3_bucket", Type::String, "Deprecated: use aws.s3.bucket.name."),
        ("aws_s3_region", Type::String, "Deprecated: use aws.s3.region."),
        ("aws_s3_endpoint", Type::String, "Deprecated: use aws.s3.endpoint."),
        ("aws_access_key_id", Type::Password, "Deprecated: use aws.access.key.id."),
        ("aws_secret_access_key", Type::Password, "Deprecated: use aws.secret.access.key."),
    ]),
    (&[Native, ConfluentS3, AivenS3], &[
        ("aws.access.key.id", Type::Password, "The AWS access key. Without one, the worker's credentials are used."),
        ("aws.secret.access.key", Type::Password, "The secret of the AWS access key."),
        ("aws.session.token", Type::Password, "The session token of a temporary AWS access key."),
        ("aws.sts.role.arn", Type::String, "An IAM role to assume."),
        ("aws.sts.role.session.name", Type::String, "The session name for the role."),
        ("aws.sts.role.external.id", Type::Password, "The external ID that the role's trust policy requires."),
        ("aws.sts.role.session.duration", Type::Int, "The lifetime of the role's keys in seconds, from 900 to 43200."),
        ("aws.sts.config.endpoint", Type::String, "The URL of STS. The default is the endpoint of the region."),
    ]),
    (&[Native], &[("s3.region", Type::String, "The region of the bucket. The default is the worker's AWS region, or \
                                               else us-east-1.")]),
    (&[ConfluentS3], &[("s3.region", Type::String, "The region of the bucket. The default is us-west-2.")]),
    (&[Native, ConfluentS3], &[
        ("s3.path.style.access.enabled", Type::Boolean, "Whether the bucket is part of the path, not of the host. The \
                                                         default is true with an endpoint, and for Confluent's class."),
        ("s3.ssea.name", Type::String, "The server-side encryption: AES256, aws:kms or aws:kms:dsse."),
        ("s3.sse.kms.key.id", Type::String, "The KMS key for server-side encryption."),
        ("s3.sse.customer.key", Type::Password, "A 256-bit key in Base64, for server-side encryption with SSE-C."),
        ("s3.acl.canned", Type::String, "The canned ACL of new objects, such as bucket-owner-full-control."),
        ("s3.storage.class", Type::String, "The storage class of data files, such as STANDARD_IA. The commit log \
                                            keeps the bucket's default."),
    ]),
    (&[ConfluentS3], &[
        ("s3.credentials.provider.class", Type::String, "A credentials provider class of the AWS SDK, or Confluent's \
            AwsAssumeRoleCredentialsProvider."),
        ("s3.credentials.provider.sts.role.arn", Type::String, "The role for AwsAssumeRoleCredentialsProvider."),
        ("s3.credentials.provider.sts.role.session.name", Type::String, "The session name for that role."),
        ("s3.credentials.provider.sts.role.external.id", Type::Password, "The external ID for that role."),
        ("s3.proxy.url", Type::String, PROXY_URL),
        ("s3.proxy.user", Type::String, PROXY_USER),
        ("s3.proxy.password", Type::Password, PROXY_PASSWORD),
        ("s3.part.retries", Type::Int, IGNORED),
        ("s3.wan.mode", Type::Boolean, IGNORED),
        ("s3.http.send.expect.continue", Type::Boolean, IGNORED),
        ("s3.elastic.buffer.enable", Type::Boolean, IGNORED),
        ("s3.elastic.buffer.init.capacity", Type::Int, IGNORED),
        ("s3.send.digest", Type::Boolean, "Whether uploads to an endpoint have Content-MD5 even if the bucket does \
            not ask for it."),
    ]),
    (&[Native, ConfluentGcs], &[
        ("gcs.credentials.json", Type::Password, "The JSON key of a service account. Without a key, the worker's \
            application default credentials are used."),
        ("gcs.credentials.path", Type::String, "The path of a Google credentials file on the worker."),
    ]),
    (&[ConfluentGcs], &[
        ("gcs.proxy.url", Type::String, PROXY_URL),
        ("gcs.proxy.user", Type::String, PROXY_USER),
        ("gcs.proxy.password", Type::Password, PROXY_PASSWORD),
        ("gcs.part.retries", Type::Int, IGNORED),
    ]),
    (&[Native, ConfluentAzure], &[
        ("azblob.account.name", Type::String, "The storage account."),
        ("azblob.account.key", Type::Password, "The key of the storage account. Without a key, a SAS token or a \
            connection string, the worker's identity is used."),
        ("azblob.sas.token", Type::Password, "A shared access signature."),
        ("azblob.connection.string", Type::Password, "A connection string with an account key or a SAS token."),
    ]),
    (&[ConfluentAzure], &[
        ("azblob.proxy.url", Type::String, PROXY_URL),
        ("azblob.proxy.user", Type::String, PROXY_USER),
        ("azblob.proxy.password", Type::Password, PROXY_PASSWORD),
        ("azblob.retry.type", Type::String, IGNORED),
        ("azblob.retry.retries", Type::Int, IGNORED),
    ]),
    (&[ConfluentHdfs], &[
        ("store.url", Type::String, "The root directory, as an hdfs://, viewfs:// or file:// URL."),
        ("hdfs.url", Type::String, "The root directory, if store.url is not set."),
        ("hadoop.home", Type::String, "Hadoop's directory. Its etc/hadoop is the default for hadoop.conf.dir."),
        ("hdfs.namenode.principal", Type::String, "Accepted for compatibility. The name node announces its principal."),
        ("kerberos.ticket.renew.period.ms", Type::Long, IGNORED),
    ]),
    (&[Native, ConfluentHdfs], &[
        ("hadoop.conf.dir", Type::String, "The directory with core-site.xml and hdfs-site.xml, which a name service \
                                           needs. A missing directory causes only a warning. The default is \
                                           HADOOP_CONF_DIR."),
        ("hdfs.authentication.kerberos", Type::Boolean, "Whether to log in to HDFS with Kerberos. The worker needs \
                                                         libgssapi_krb5.so.2."),
        ("connect.hdfs.principal", Type::String, "The Kerberos principal. _HOST stands for the worker's host name."),
        ("connect.hdfs.keytab", Type::String, "The path of the principal's keytab on the worker."),
    ]),
];

impl StoreFamily {
    fn settings(self) -> impl Iterator<Item = &'static Setting> {
        SETTINGS.iter().filter(move |(families, _)| families.contains(&self)).flat_map(|(_, settings)| *settings)
    }

    /// Returns the type of a setting, if this family has it.
    pub(super) fn type_of(self, name: &str) -> Option<Type> {
        self.settings().find(|setting| setting.0 == name).map(|setting| setting.1)
    }

    /// Adds the settings that choose a store and log in to it.
    pub fn define(self, definition: ConfigDef) -> ConfigDef {
        self.settings().zip(1..).fold(definition, |definition, (&(name, setting_type, documentation), order)| {
            let is_required = REQUIRED.contains(&(self, name));
            let importance = match documentation {
                _ if is_required || order == 1 => Importance::High,
                IGNORED => Importance::Low,
                _ => Importance::Medium,
            };
            let key = ConfigKey::new(name, setting_type, importance, documentation);
            let key = key.group("Store", order, Width::Long, name);
            definition.define(if is_required { key } else { key.optional() })
        })
    }
}
