//! Parses `tieredStoreUrl`, and builds the client for it.
use crate::error::{Result, TierError};
use http::{HeaderMap, HeaderValue};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::local::LocalFileSystem;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig, StaticCredentialProvider};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

const FORMS: &str = "must be s3://BUCKET/PREFIX?region=REGION or file:///DIRECTORY";
/// The services that reject `If-None-Match`, each as its host name suffix and its own header for forbidding overwrites.
const OVERWRITE_HEADERS: [(&str, &str); 2] =
    [(".aliyuncs.com", "x-oss-forbid-overwrite"), (".myqcloud.com", "x-cos-forbid-overwrite")];

/// A parsed `tieredStoreUrl`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location(Backend);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Backend {
    Directory(PathBuf),
    S3 { bucket: String, prefix: String, region: Option<String>, uses_instance_credentials: bool },
}

/// How to reach an S3 service. Empty values fall back to the `AWS_*` environment variables.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Access {
    pub endpoint: String,
    pub access_key: String,
    pub secret_key: String,
}

/// An object store client, with the settings that depend on the kind of service.
pub(crate) struct Client {
    pub store: Arc<dyn ObjectStore>,
    /// Set if `store` takes the endpoint for the bucket's own host, which may only happen to begin with that name.
    pub by_path: Option<Arc<dyn ObjectStore>>,
    /// Whether a default header makes every PUT fail if its object exists.
    pub forbids_overwrites: bool,
}

impl Client {
    pub(crate) fn plain(store: Arc<dyn ObjectStore>) -> Self {
        Client { store, by_path: None, forbids_overwrites: false }
    }
}

impl Location {
    /// # Errors
    /// Returns a message that describes a valid URL. It never quotes `text`, which could hold a password.
    pub fn parse(text: &str) -> std::result::Result<Self, String> {
        let url = Url::parse(text).map_err(|_| FORMS)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("must not hold credentials; set objectStoreAccessKey and objectStoreSecretKey".into());
        }
        match (url.scheme(), url.host_str()) {
            ("file", None) if text.starts_with("file:/") && url.query().is_none() && url.fragment().is_none() => {
                Ok(Location(Backend::Directory(url.to_file_path().map_err(|()| FORMS)?)))
            }
            ("s3", Some(_)) if url.port().is_some() => {
                Err("names a bucket, not a server; set the server's address in objectStoreEndpoint".into())
            }
            ("s3", Some(bucket)) if url.fragment().is_none() => Self::of_s3(&url, bucket),
            _ => Err(FORMS.into()),
        }
    }

    fn of_s3(url: &Url, bucket: &str) -> std::result::Result<Self, String> {
        let is_name =
            |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        if !is_name(bucket) {
            return Err("needs a bucket name of letters, digits, '-', '.' and '_'".into());
        }
        let (mut region, mut uses_instance_credentials) = (None, false);
        for (name, value) in url.query_pairs() {
            match (&*name, &*value) {
                ("region", value) if is_name(value) => region = Some(value.to_owned()),
                ("credentials", "instance") => uses_instance_credentials = true,
                _ => return Err("takes only the options region=REGION and credentials=instance".into()),
            }
        }
        let prefix = object_store::path::Path::from_url_path(url.path())
            .map_err(|_| "needs a prefix without empty parts or control characters")?;
        Ok(Location(Backend::S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.into(),
            region,
            uses_instance_credentials,
        }))
    }

    /// The directory of a `file://` URL, and the prefix of all objects' names.
    pub(crate) fn root(&self) -> (Option<&PathBuf>, &str) {
        match &self.0 {
            Backend::Directory(dir) => (Some(dir), ""),
            Backend::S3 { prefix, .. } => (None, prefix),
        }
    }

    /// Blocks, but sends no request.
    pub(crate) fn connect(&self, access: &Access) -> Result<Client> {
        let wrong = |why: String| TierError::Misconfigured(format!("tieredStoreUrl {self}: {why}").into());
        match &self.0 {
            Backend::Directory(dir) => {
                let away = |why: String| TierError::Unavailable(format!("tieredStoreUrl {self}: {why}").into());
                std::fs::create_dir_all(dir).map_err(|e| away(format!("cannot create the directory: {e}")))?;
                let store = LocalFileSystem::new_with_prefix(dir).map_err(|e| away(e.to_string()))?;
                Ok(Client::plain(Arc::new(store.with_fsync(true))))
            }
            Backend::S3 { bucket, region, uses_instance_credentials, .. } => {
                // This fails only if another part of the process has installed a provider already.
                #[allow(deprecated, reason = "docs/internals/dependencies.md says why ring is used")]
                let _ = rustls::crypto::ring::default_provider().install_default();
                let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
                if let Some(region) = region {
                    builder = builder.with_region(region);
                }
                let builder = with_credentials(builder, access, *uses_instance_credentials).map_err(wrong)?;
                let (builder, forbids_overwrites) = with_endpoint(builder, access, bucket).map_err(wrong)?;
                let build = |builder: AmazonS3Builder| -> Result<Arc<dyn ObjectStore>> {
                    Ok(Arc::new(builder.build().map_err(|e| wrong(e.to_string()))?))
                };
                let is_virtual = builder.get_config_value(&Key::VirtualHostedStyleRequest).as_deref() == Some("true");
                let by_path = is_virtual.then(|| build(builder.clone().with_virtual_hosted_style_request(false)));
                Ok(Client { store: build(builder)?, by_path: by_path.transpose()?, forbids_overwrites })
            }
        }
    }
}

/// Shows the location without its options, which do not change where the objects are.
impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Backend::Directory(dir) => write!(f, "file://{}", dir.components().collect::<PathBuf>().display()),
            Backend::S3 { bucket, prefix, .. } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

/// Checks the value of `objectStoreEndpoint`.
///
/// # Errors
/// Returns a message that describes a valid value.
pub fn check_endpoint(text: &str) -> std::result::Result<(), &'static str> {
    parse_endpoint(text).map(drop)
}

fn parse_endpoint(text: &str) -> std::result::Result<Url, &'static str> {
    let is_plain = |url: &Url| url.username().is_empty() && url.password().is_none() && url.query().is_none();
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && is_plain(url));
    let url = url.ok_or("must be https://HOST[:PORT] or http://HOST[:PORT]")?;
    if url.host_str().is_some_and(|host| host.ends_with(".googleapis.com")) {
        return Err("cannot be Google Cloud Storage, whose S3 interface lacks conditional writes (If-None-Match)");
    }
    Ok(url)
}

/// The certificates in the file that `AWS_CA_BUNDLE` names.
fn extra_authorities() -> std::result::Result<Vec<Certificate>, String> {
    let Some(path) = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty()) else { return Ok(Vec::new()) };
    let pem = std::fs::read(&path).map_err(|error| format!("cannot read AWS_CA_BUNDLE {}: {error}", path.display()))?;
    let certificates = Certificate::from_pem_bundle(&pem).ok().filter(|all| !all.is_empty());
    certificates.ok_or_else(|| format!("AWS_CA_BUNDLE {} has no certificate in PEM form", path.display()))
}

/// Sets the credentials from the configuration or the environment. If there are none, `object_store` would query the
/// cloud's instance metadata service, which is allowed only with `credentials=instance` in the URL.
fn with_credentials(
    builder: AmazonS3Builder,
    access: &Access,
    may_ask_instance: bool,
) -> std::result::Result<AmazonS3Builder, String> {
    let from_env = |key| builder.get_config_value(&key).filter(|value| !value.is_empty());
    let (key_id, secret_key, token) = match (access.access_key.as_str(), access.secret_key.as_str()) {
        ("", "") => match from_env(Key::AccessKeyId).zip(from_env(Key::SecretAccessKey)) {
            Some((key_id, secret_key)) => (key_id, secret_key, from_env(Key::Token)),
            None if may_ask_instance => return Ok(builder),
            None => {
                return Err(
                    "no credentials; set objectStoreAccessKey and objectStoreSecretKey, or AWS_ACCESS_KEY_ID and \
                            AWS_SECRET_ACCESS_KEY, or add credentials=instance to the URL"
                        .into(),
                );
            }
        },
        ("", _) | (_, "") => return Err("set both objectStoreAccessKey and objectStoreSecretKey, or neither".into()),
        (key_id, secret_key) => (key_id.to_owned(), secret_key.to_owned(), None),
    };
    // `object_store` panics on a value that is not valid in an HTTP header.
    if !key_id.bytes().chain(token.iter().flat_map(|token| token.bytes())).all(|byte| byte.is_ascii_graphic()) {
        return Err("objectStoreAccessKey and the session token must be ASCII without spaces".into());
    }
    Ok(builder.with_credentials(Arc::new(StaticCredentialProvider::new(AwsCredential { key_id, secret_key, token }))))
}

/// Sets the endpoint and the HTTP options. The returned flag is true if the service is one of `OVERWRITE_HEADERS`, in
/// which case every PUT fails if its object exists.
fn with_endpoint(
    mut builder: AmazonS3Builder,
    access: &Access,
    bucket: &str,
) -> std::result::Result<(AmazonS3Builder, bool), String> {
    let from_env = || [Key::S3Endpoint, Key::Endpoint].iter().find_map(|key| builder.get_config_value(key));
    let endpoint = Some(access.endpoint.clone()).filter(|text| !text.is_empty()).or_else(from_env);
    // Disable the fixed timeout of `object_store`, because `Bucket` applies one that grows with the request's size.
    let mut options = ClientOptions::new().with_timeout_disabled();
    let (mut is_encrypted, mut header) = (true, None);
    if let Some(text) = endpoint {
        let url = parse_endpoint(&text).map_err(|why| format!("objectStoreEndpoint {why}"))?;
        let host = url.host_str().unwrap_or_default();
        is_encrypted = url.scheme() == "https";
        header = OVERWRITE_HEADERS.iter().find(|(end, _)| host.ends_with(end)).map(|(_, header)| *header);
        let is_virtual = host.strip_prefix(bucket).is_some_and(|rest| rest.starts_with('.'));
        builder = builder.with_config(Key::S3Endpoint, url.as_str().trim_end_matches('/'));
        builder = builder.with_virtual_hosted_style_request(is_virtual);
    }
    if is_encrypted {
        options = extra_authorities()?.into_iter().fold(options, ClientOptions::with_root_certificate);
    }
    if let Some(header) = header {
        let headers = HeaderMap::from_iter([(http::HeaderName::from_static(header), HeaderValue::from_static("true"))]);
        options = options.with_default_headers(headers);
        builder = builder.with_disable_bulk_delete(true);
    }
    let backoff =
        BackoffConfig { init_backoff: Duration::from_millis(50), max_backoff: Duration::from_secs(1), base: 2.0 };
    let builder = builder
        .with_client_options(options.with_allow_http(!is_encrypted).with_no_system_certificates(!is_encrypted))
        .with_retry(RetryConfig { backoff, max_retries: 2, retry_timeout: Duration::from_secs(5) })
        // TLS protects the body already, and hashing it would cost as much as compressing it.
        .with_unsigned_payload(is_encrypted);
    Ok((builder, header.is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_shown_without_options() {
        for (text, shown) in [
            ("s3://logs/mq/prod/?region=eu-west-1&credentials=instance", "s3://logs/mq/prod"),
            ("s3://logs", "s3://logs/"),
            ("file:///mnt/my%20tier/", "file:///mnt/my tier"),
        ] {
            assert_eq!(Location::parse(text).unwrap().to_string(), shown);
        }
    }

    #[test]
    fn a_wrong_url_is_explained_and_never_quoted() {
        for (text, why) in [
            ("/mnt/tier", "must be s3://"),
            ("file://mnt/tier", "must be s3://"),
            ("file:tier", "must be s3://"),
            ("https://logs.example/mq", "must be s3://"),
            ("s3://", "must be s3://"),
            ("s3://key:hunter2@logs/mq", "must not hold credentials"),
            ("s3://minio:9000/logs", "objectStoreEndpoint"),
            ("s3://logs/mq?secret=hunter2", "takes only the options"),
            ("s3://logs/mq?region=", "takes only the options"),
            ("s3://logs/a//b", "needs a prefix"),
        ] {
            let error = Location::parse(text).unwrap_err();
            assert!(error.contains(why) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn the_instance_is_asked_for_credentials_only_with_the_option() {
        let keys = |access_key: &str, secret_key: &str, may_ask| {
            let access = Access { access_key: access_key.into(), secret_key: secret_key.into(), ..Access::default() };
            with_credentials(AmazonS3Builder::new(), &access, may_ask).map(drop)
        };
        assert!(keys("", "", false).unwrap_err().contains("credentials=instance"));
        assert!(keys("", "", true).is_ok() && keys("id", "secret", false).is_ok());
        assert!(keys("id", "", true).unwrap_err().contains("both"));
        assert!(keys("i\nd", "secret", false).unwrap_err().contains("ASCII"));
    }

    #[test]
    fn the_endpoint_decides_the_address_style_and_the_overwrite_header() {
        let of = |endpoint: &str| {
            let access = Access { endpoint: endpoint.into(), ..Access::default() };
            let (builder, has_header) = with_endpoint(AmazonS3Builder::new(), &access, "logs").unwrap();
            (builder.get_config_value(&Key::VirtualHostedStyleRequest).unwrap() == "true", has_header)
        };
        assert_eq!(of("http://127.0.0.1:9000"), (false, false));
        assert_eq!(of("https://logstore.example"), (false, false));
        assert_eq!(of("https://logs.oss-cn-hangzhou.aliyuncs.com"), (true, true));
        assert!(check_endpoint("127.0.0.1:9000").is_err() && check_endpoint("http://a:b@host").is_err());
        assert!(check_endpoint("https://storage.googleapis.com").unwrap_err().contains("Google Cloud Storage"));
    }
}
