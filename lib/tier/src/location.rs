//! Parses `tieredStoreUrl`, and builds the client for it.
use crate::error::{Result, TierError};
use http::{HeaderMap, HeaderValue};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::local::LocalFileSystem;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig, StaticCredentialProvider};
use std::sync::Arc;
use std::time::Duration;
use uringmq_config::tier_url::{Location, parse_endpoint};

/// The services that reject `If-None-Match`, each as its host name suffix and its own header for forbidding overwrites.
const OVERWRITE_HEADERS: [(&str, &str); 2] =
    [(".aliyuncs.com", "x-oss-forbid-overwrite"), (".myqcloud.com", "x-cos-forbid-overwrite")];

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

/// Blocks, but sends no request.
pub(crate) fn connect(location: &Location, access: &Access) -> Result<Client> {
    let wrong = |why: String| TierError::Misconfigured(format!("tieredStoreUrl {location}: {why}").into());
    match location {
        Location::Directory(dir) => {
            let away = |why: String| TierError::Unavailable(format!("tieredStoreUrl {location}: {why}").into());
            std::fs::create_dir_all(dir).map_err(|e| away(format!("cannot create the directory: {e}")))?;
            let store = LocalFileSystem::new_with_prefix(dir).map_err(|e| away(e.to_string()))?;
            Ok(Client::plain(Arc::new(store.with_fsync(true))))
        }
        Location::S3 { bucket, region, uses_instance_credentials, .. } => {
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

/// The certificates in the file that `AWS_CA_BUNDLE` names.
fn extra_authorities() -> std::result::Result<Vec<Certificate>, String> {
    let Some(path) = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty()) else { return Ok(Vec::new()) };
    let pem = uringmq_base::kept_files::read_current(path.as_ref())
        .map_err(|error| format!("cannot read AWS_CA_BUNDLE {}: {error}", path.display()))?;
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
    }
}
